//! Releases whose tree is not the folder as it stands: settings are checked and their secrets sealed, and `--encrypt`
//! hides all files.

use std::cell::Cell;
use std::path::Path;

use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::DefinitionSource;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::disk::parent;
use groundswell_release::encryption::DataKey;
use groundswell_release::encryption::envelope::{Audience, Envelope, Header};
use groundswell_release::encryption::release::{Encryption, KEYS_FILE, encrypt};
use groundswell_release::encryption::source::KeySource;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_release::unfinished;
use groundswell_settings::check::{Findings, check};
use groundswell_settings::folder::Folder;
use groundswell_settings::overlay;
use groundswell_settings::secrets::{self, Sealing};
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_units::formatting::count;
use tempfile::TempDir;

use super::build::report_progress;
use super::build_args::BuildArgs;
use crate::context::Context;
use crate::release::overlays::{name_machines, refuse_findings};

const UNBUILT: &str = "the release was not built";

/// A folder that stays out of releases, and that a later command removes if this one is killed.
pub(super) struct Scratch {
    folder: TempDir,
    _in_use: std::fs::File,
}

impl Scratch {
    fn beside(out: &Path) -> Result<Self, Problem> {
        let (folder, lock) =
            unfinished::folder(parent(out)).map_err(|error| Problem::writing(out, &error))?;
        Ok(Self { folder, _in_use: lock })
    }

    pub(super) fn path(&self) -> &Path {
        self.folder.path()
    }
}

/// The folder to build from, if that is not `--tree`.
pub(super) fn prepare(
    (args, tree): (&BuildArgs, &Path),
    definition: Option<&DefinitionSource>,
    (fleet, select): (&FleetBundle, &Select),
    out: &Path,
    context: &Context,
    warnings: &mut Vec<String>,
) -> Result<Option<Scratch>, CliError> {
    // A release for nobody is refused when it is built.
    let Some(census) = fleet.census() else { return Ok(None) };
    let directory = &context.directory;
    let progress = ProgressDisplay::new(context.screen);
    // Those who get secrets must not be an agent's word alone.
    let own_documents = || directory.read_bundle().map(drop);
    let scratch = || Scratch::beside(out);
    let mut prepared = None;
    if let Some(source) = definition.filter(|source| source.definition.is_settings()) {
        let mut folder = Folder::read_source(tree)?;
        name_machines(&mut folder, Some(fleet), directory);
        warnings.extend(refuse_findings(
            &check(&folder, &source.definition, Some((census, select))),
            UNBUILT,
            args.force,
        )?);
        if folder.files().any(|(_, name, _)| secrets::name_of(name).is_some()) {
            own_documents()?;
            let source = args.secrets_key.needed(context)?;
            let done = Cell::new(0);
            let of_secrets = folder.files().filter(|(_, name, _)| secrets::name_of(name).is_some());
            let total: usize = of_secrets
                .filter_map(|(overlay, ..)| Some(overlay.audience(select)?.members(census).count()))
                .sum();
            let sealed = || progress.step("sealing secrets", done.replace(done.get() + 1), total as u64);
            let doubts = secrets::seal(
                &mut folder,
                &Sealing { fleet: fleet.fleet(), census, select, source: source.as_ref(), sealed: &sealed },
            )?;
            warnings.extend(refuse_findings(
                &Findings { doubts, ..Findings::default() },
                UNBUILT,
                args.force,
            )?);
        }
        folder.write(prepared.insert(scratch()?).path())?;
    } else if looks_like_settings(tree) {
        warnings.push("its overlays and secrets are copied as they are: only a component.toml with kind = \"config\" applies them".to_owned());
    }
    let earlier: Vec<Header> =
        args.from.iter().filter_map(|path| header_of(&ReleaseDirectory::open(path).ok()?)).collect();
    if !args.encrypt {
        return Ok(prepared);
    }
    own_documents()?;
    let audience = Audience { selects: vec![select.clone()], only: None };
    let source = args.secrets_key.existing_or_new(context)?;
    let key = match earlier_key(&earlier, census, &audience, source.as_ref()) {
        Ok(key) => key,
        Err(why) => {
            warnings.extend(
                (!args.from.is_empty()).then(|| format!("it has a new key, so it travels whole: {why}")),
            );
            DataKey::generate()?
        }
    };
    let kept = Some(source.wrap(&key)?);
    let about = serde_json::Value::Null;
    let header =
        Header { fleet: fleet.fleet(), census: census.version, audience, key_id: key.id(), kept, about };
    let encrypted = scratch()?;
    let plain = prepared.as_ref().map_or(tree, Scratch::path);
    encrypt(plain, Encryption { key: &key, header, census, definition }, encrypted.path(), &|at| {
        report_progress(&progress, at);
    })?;
    Ok(Some(encrypted))
}

fn looks_like_settings(tree: &Path) -> bool {
    let mut secrets = std::fs::read_dir(tree.join("secrets")).into_iter().flatten().flatten();
    secrets.any(|entry| entry.path().extension().is_some_and(|end| end == "secret"))
        || ["environment", "zone", "class", "machine"]
            .iter()
            .any(|kind| tree.join(overlay::FOLDER).join(kind).is_dir())
}

/// A key serves again only while nobody can have left its audience.
fn earlier_key(
    earlier: &[Header],
    census: &Census,
    audience: &Audience,
    source: &dyn KeySource,
) -> Result<DataKey, String> {
    let same = earlier.iter().find(|header| header.census == census.version && header.audience == *audience);
    let why = if earlier.is_empty() {
        "--from names no encrypted release"
    } else {
        "the census or the audience has changed"
    };
    source.unwrap(same.and_then(|header| header.kept.as_ref()).ok_or(why)?).map_err(|problem| problem.why)
}

/// The envelopes in a release, each with whether it is that of the whole release. What cannot be read is left to others.
fn envelopes(release: &ReleaseDirectory) -> Vec<(bool, Vec<u8>)> {
    let Ok(tree) = release.read_tree() else { return Vec::new() };
    let paths = tree.entries().iter().map(|entry| entry.path.as_str());
    let sealed = paths.filter(|path| *path == KEYS_FILE || path.ends_with(".secret"));
    let files = sealed.filter_map(|path| Some((path == KEYS_FILE, release.read_file(&tree, path).ok()??)));
    files.filter(|(_, bytes)| Envelope::parse(bytes).is_some()).collect()
}

fn header_of(release: &ReleaseDirectory) -> Option<Header> {
    let (_, bytes) = envelopes(release).into_iter().find(|(is_whole, _)| *is_whole)?;
    Some(Envelope::parse(&bytes)?.binding.header)
}

/// A line for the report of a build, or nothing.
pub(super) fn describe(release: &ReleaseDirectory) -> String {
    let all = envelopes(release);
    let most =
        all.iter().filter_map(|(_, bytes)| Some(Envelope::parse(bytes)?.recipients().count() as u64)).max();
    match (most, all.iter().any(|(is_whole, _)| *is_whole)) {
        (None, _) => String::new(),
        (Some(most), true) => format!("sealed  all files, for {}\n", count(most, "machine")),
        (Some(most), false) => {
            format!("sealed  {}, for up to {}\n", count(all.len() as u64, "secret"), count(most, "machine"))
        }
    }
}

pub(super) fn review_warning(release: &ReleaseDirectory) -> Option<String> {
    header_of(release).map(|_| "its files are encrypted, so a signer cannot see them".to_owned())
}

/// A machine may have left since the build.
pub(super) fn check_recipients(
    release: &ReleaseDirectory,
    fleet: &FleetBundle,
    what: &str,
    names: &Admitted,
) -> Result<(), CliError> {
    // A rollback carries only what the fleet had already.
    let Some(census) = fleet.census().filter(|_| !release.manifest().rolls_back) else { return Ok(()) };
    for (_, bytes) in envelopes(release) {
        let Some(envelope) = Envelope::parse(&bytes).filter(|one| one.binding.header.census < census.version)
        else {
            continue;
        };
        if let Some(gone) =
            envelope.recipients().find(|node| !envelope.binding.header.audience.includes(census, node))
        {
            let why = format!(
                "it is sealed for {}, which has left the fleet or its audience",
                names.describe(&gone)
            );
            return Err(CliError::new(Code::Refused, what, why, "build it again"));
        }
    }
    Ok(())
}

//! Prepares the trees of a release that is not built from its folder as it stands: settings are checked and their
//! secrets sealed, and `--encrypt` hides all files.

use std::cell::Cell;
use std::path::Path;

use groundswell_protocol::trust::census::Census;
use groundswell_release::build::PlatformTree;
use groundswell_release::definition::Definition;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::disk::parent;
use groundswell_release::encryption::DataKey;
use groundswell_release::encryption::envelope::{Audience, Header};
use groundswell_release::encryption::release::{Encryption, encrypt};
use groundswell_release::encryption::source::KeySource;
use groundswell_release::observer::Meter;
use groundswell_release::problem::Problem;
use groundswell_settings::check::{Findings, check};
use groundswell_settings::folder::Folder;
use groundswell_settings::secrets::{self, Sealing};
use groundswell_settings::variables::sealing::is_sealed;
use groundswell_settings::variables::{are_variables, plain};
use groundswell_settings::{overlay, unsealed};

use super::UNBUILT;
use super::inputs::Inputs;
use super::progress::report_progress;
use crate::catalog::envelopes::encryption_header;
use crate::catalog::{Agent, model};
use crate::release::overlays::{name_machines, refuse_findings};
use crate::release::scratch::Scratch;
use crate::secret_readers::{Readership, is_directory};

/// The trees to build from. Those that are copies are deleted with this value.
pub(super) struct PreparedTrees {
    pub(super) trees: Vec<PlatformTree>,
    _copies: Vec<Scratch>,
}

/// `withheld` has the files that stay out of the trees.
pub(super) fn prepare(
    inputs: &Inputs<'_>,
    withheld: &[String],
    warnings: &mut Vec<String>,
) -> Result<PreparedTrees, Problem> {
    let mut trees = inputs.draft.trees.clone();
    let mut copies = Vec::new();
    // Without a census the release is for nobody, and is refused when it is built.
    if let Some(census) = inputs.fleet.census() {
        for tree in &mut trees {
            let progress = inputs.context.observer.meter();
            let mut sealer = Sealer { inputs, withheld, census, progress, warnings };
            if let Some(copy) = sealer.prepare_tree(&tree.path)? {
                tree.path = copy.path().to_owned();
                copies.push(copy);
            }
        }
    }
    Ok(PreparedTrees { trees, _copies: copies })
}

/// Why an encrypted release cannot have the key of an earlier one.
#[derive(Debug, thiserror::Error)]
enum NewKey {
    #[error("--from names no encrypted release of this component")]
    NoEarlier,
    #[error("the members or the targets have changed")]
    OtherMachines,
    #[error("{}", .0.why)]
    Locked(Problem),
}

/// Seals one tree for the members of a census.
struct Sealer<'a> {
    inputs: &'a Inputs<'a>,
    withheld: &'a [String],
    census: &'a Census,
    progress: Box<dyn Meter>,
    warnings: &'a mut Vec<String>,
}

impl Sealer<'_> {
    /// Returns the folder to build from, if that is not `tree` itself.
    fn prepare_tree(&mut self, tree: &Path) -> Result<Option<Scratch>, Problem> {
        let mut settings = None;
        if let Some(definition) = self.inputs.definition()
            && definition.is_settings()
        {
            settings = Some(self.prepare_settings(tree, definition)?);
        } else if looks_like_settings(tree) {
            let warning = "its overlays and secrets are copied as they are: only a component.toml with kind = \"config\" applies them";
            self.warnings.push(warning.to_owned());
        }
        if !self.inputs.draft.encrypt {
            return Ok(settings);
        }
        let plain = settings.as_ref().map_or(tree, Scratch::path);
        Ok(Some(self.encrypt_tree(plain)?))
    }

    fn prepare_settings(&mut self, tree: &Path, definition: &Definition) -> Result<Scratch, Problem> {
        let Inputs { draft, context, fleet, select, out, .. } = self.inputs;
        let mut folder = Folder::read_source(tree)?;
        name_machines(&mut folder, Some(fleet), &context.directory);
        let mut findings = check(&folder, definition, Some((self.census, select)));
        if !are_variables(&draft.component, &folder) {
            findings.mistakes.extend(unsealed::credentials(&folder, tree));
        }
        self.warnings.extend(refuse_findings(&findings, UNBUILT, draft.force)?);

        // Variables and a Compose service's plain values come sealed, since the key for secrets may not be here.
        let comes_sealed = are_variables(&draft.component, &folder) || !plain::envelopes(&folder).is_empty();
        let is_ready = comes_sealed && is_sealed(&folder);
        if !is_ready && folder.files().any(|(_, name, _)| secrets::name_of(name).is_some()) {
            self.refuse_strangers(&folder)?;
            self.seal_secrets(&mut folder)?;
        }
        let copy = scratch_beside(out)?;
        folder.write(copy.path())?;
        Ok(copy)
    }

    fn refuse_strangers(&self, folder: &Folder) -> Result<(), Problem> {
        let Inputs { draft, daemon, node, select, source, .. } = self.inputs;
        let definition = source.as_ref().map_or("", |source| &source.text);
        // A deployment checks this once it has built the readers too.
        if draft.everywhere || draft.purpose.is_deploy() || !is_directory(&draft.component, definition) {
            return Ok(());
        }
        let fleet = Agent::if_any(*daemon, node.as_ref()).map(model::read).transpose()?.unwrap_or_default();
        let paths = folder.files().map(|(.., file)| file.origin.as_str());
        let readership = Readership::new(&draft.component, select, self.census, &fleet, &[]);
        readership.refuse_strangers(paths, UNBUILT, "`swell config publish` or `swell release build`")
    }

    fn seal_secrets(&mut self, folder: &mut Folder) -> Result<(), Problem> {
        let Inputs { draft, context, fleet, select, .. } = self.inputs;
        self.require_fleet_directory()?;
        let source = draft.secrets_key.needed(context)?;

        // Progress counts one step for each secret and each machine that gets it.
        let mut total = 0;
        for (overlay, name, _) in folder.files() {
            if secrets::name_of(name).is_some()
                && let Some(audience) = overlay.audience(select)
            {
                total += audience.members(self.census).count() as u64;
            }
        }
        let done = Cell::new(0);
        let count_step = || {
            self.progress.step("sealing secrets", done.get(), total);
            done.set(done.get() + 1);
        };

        let sealing = Sealing {
            component: &draft.component,
            fleet: fleet.fleet(),
            census: self.census,
            select,
            source: source.as_ref(),
            sealed: &count_step,
        };
        let findings = Findings { doubts: secrets::seal(folder, &sealing)?, ..Findings::default() };
        self.warnings.extend(refuse_findings(&findings, UNBUILT, draft.force)?);
        Ok(())
    }

    fn encrypt_tree(&mut self, plain: &Path) -> Result<Scratch, Problem> {
        let Inputs { draft, context, fleet, select, out, .. } = self.inputs;
        self.require_fleet_directory()?;
        let audience = Audience { selects: vec![select.clone()], only: None };
        let source = draft.secrets_key.existing_or_new(context)?;
        let key = match self.earlier_key(&audience, source.as_ref()) {
            Ok(key) => key,
            Err(why) => {
                if !draft.from.is_empty() {
                    self.warnings.push(format!("it has a new key, so it is transferred in full: {why}"));
                }
                DataKey::generate()?
            }
        };

        let header = Header {
            fleet: fleet.fleet(),
            census: self.census.version,
            audience,
            key_id: key.id(),
            kept: Some(source.wrap(&key)?),
            about: serde_json::Value::Null,
        };
        let header = header.bound_to(&draft.component, &key);
        let encryption = Encryption {
            key: &key,
            header,
            census: self.census,
            definition: self.inputs.source.as_ref(),
            withheld: self.withheld,
        };
        let encrypted = scratch_beside(out)?;
        encrypt(plain, encryption, encrypted.path(), &|at| report_progress(&*self.progress, at))?;
        Ok(encrypted)
    }

    /// Returns the key of a release in `--from`, or why there is none. A key serves again only while nobody can have left
    /// its audience.
    fn earlier_key(&self, audience: &Audience, source: &dyn KeySource) -> Result<DataKey, NewKey> {
        let earlier = self.inputs.draft.from.iter().filter_map(|path| ReleaseDirectory::open(path).ok());
        // With a shared key, one component could have the files of another opened.
        let earlier = earlier.filter(|release| release.manifest().component == self.inputs.draft.component);
        let headers: Vec<Header> = earlier.filter_map(|release| encryption_header(&release)).collect();
        if headers.is_empty() {
            return Err(NewKey::NoEarlier);
        }
        let same = headers
            .iter()
            .find(|header| header.census == self.census.version && header.audience == *audience);
        let Some(wrapped) = same.and_then(|header| header.kept.as_ref()) else {
            return Err(NewKey::OtherMachines);
        };
        source.unwrap(wrapped).map_err(NewKey::Locked)
    }

    /// Fails without the operator's own documents: who gets secrets must not rest on an agent's word alone.
    fn require_fleet_directory(&self) -> Result<(), Problem> {
        self.inputs.context.directory.read_bundle()?;
        Ok(())
    }
}

fn scratch_beside(out: &Path) -> Result<Scratch, Problem> {
    Scratch::inside(parent(out)).map_err(|error| Problem::writing(out, &error))
}

fn looks_like_settings(tree: &Path) -> bool {
    let overlays = tree.join(overlay::FOLDER);
    if ["environment", "zone", "class", "machine"].iter().any(|kind| overlays.join(kind).is_dir()) {
        return true;
    }
    let Ok(entries) = std::fs::read_dir(tree.join("secrets")) else { return false };
    entries.filter_map(Result::ok).any(|entry| entry.path().extension().is_some_and(|end| end == "secret"))
}

//! Saves a change to a folder of settings, and builds, signs and publishes the folder in one step.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use groundswell_protocol::facts::{Fact, RolloutId, Statement};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::{Manifest, ReleaseOrder, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::audiences::{self, describe};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::disk::{parent, read_bounded, write_atomic, write_json};
use groundswell_release::exposure;
use groundswell_release::problem::Problem;
use groundswell_release::publish::publish_set;
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::restores::next_sequence;
use groundswell_release::rollback::PastRelease;
use groundswell_release::sign::sign;
use groundswell_release::signers::choose_signers;
use groundswell_settings::folder::File;
use groundswell_settings::formats::decode;
use groundswell_settings::overlay::Overlay;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::truncated_list;
use serde::{Deserialize, Serialize};

use super::folder::Settings;
use super::waiting::{Outcome, wait_for_end};
use crate::context::Context;
use crate::context::path_word;
use crate::daemon::Daemon;
use crate::options::{AudienceArgs, parse_note};
use crate::release::audience::watch_for_twin;
use crate::release::build::build_release;
use crate::release::build_args::{BuildArgs, parse_lane, parse_version};
use crate::release::overlays::refuse_findings;
use crate::release::predecessors::{Encrypted, Predecessors, name};
use crate::release::publish::{check_release, render_unwatched};
use crate::release::released_files::Holders;
use crate::release::{known_releases, newest_documents, render_warnings};
use crate::secrets_key::SecretsKeyArgs;

const UNPUBLISHED: &str = "the settings were not published";
const RECORD_MAX: usize = 4_096;

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Publishing")]
pub(super) struct PublishArgs {
    /// Set by `config publish` alone: elsewhere these options name an overlay.
    #[arg(skip)]
    pub(super) audience: Select,
    /// Wait for the rollout's end, and exit with 1 if it is stopped or its end is not seen
    #[arg(long)]
    wait: bool,
    /// The rollout plan [default: short waves, within the policy's limits]
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// critical, high, normal or low [default: the plan's]
    #[arg(long, value_parser = parse_lane)]
    lane: Option<Lane>,
    /// A short description of the release [default: what the command changed]
    #[arg(long, value_name = "TEXT", value_parser = parse_note)]
    note: Option<String>,
    /// The release's version label [default: its sequence number]
    #[arg(long, value_name = "VERSION", value_parser = parse_version)]
    release_version: Option<String>,
    /// Publish even if the fleet has a release that this folder is not based on
    #[arg(long)]
    replace: bool,
    /// Go on even if something looks unintended, such as a rule that matches nobody
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    pub(super) secrets_key: SecretsKeyArgs,
}

/// For commands that change the folder.
#[derive(Args, Clone, Debug)]
pub(super) struct SaveArgs {
    /// Also build, sign and publish the folder
    #[arg(long)]
    publish: bool,
    #[command(flatten)]
    pub(super) how: PublishArgs,
}

/// The folder's note of the release that it was last published as.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Published {
    pub(super) component: ComponentName,
    version: String,
    order: ReleaseOrder,
    rollout: RolloutId,
    /// `None` in the notes of older programs.
    #[serde(default)]
    encrypted: Option<bool>,
    #[serde(default, skip_serializing_if = "Select::is_everybody")]
    select: Select,
}

impl Published {
    pub(crate) fn of(release: &ReleaseDirectory, encrypted: bool) -> Self {
        let Manifest { component, version, order, select, .. } = Manifest::clone(release.manifest());
        Self { component, version, order, rollout: release.rollout(), encrypted: Some(encrypted), select }
    }

    pub(crate) fn read(path: &Path) -> Result<Option<Self>, Problem> {
        if !path.exists() {
            return Ok(None);
        }
        let parsed =
            decode(&read_bounded(path, RECORD_MAX)?).ok().and_then(|text| serde_json::from_str(&text).ok());
        parsed.map(Some).ok_or_else(|| {
            let what = format!("cannot read {}", path.display());
            Problem::bad_input(
                what,
                "it is damaged, or has the marks of a merge",
                "keep the side with the higher sequence",
            )
        })
    }
}

#[derive(Serialize)]
pub(super) struct PublishReport {
    #[serde(flatten)]
    release: Published,
    /// Where it waits for more signatures, in which case it is not published.
    unsigned: Option<PathBuf>,
    #[serde(skip)]
    has_waited: bool,
    /// With `--wait`.
    ending: Option<Ending>,
    stopped_why: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unwatched: Vec<String>,
    warnings: Vec<String>,
}

/// New content for some files.
pub(super) struct Edit {
    pub(super) files: Vec<(Overlay, String, File)>,
    /// A line for each change. It never holds a secret.
    pub(super) lines: Vec<String>,
    /// Nothing is lost if it is taken back, should the fleet not take it.
    pub(super) may_undo: bool,
}

impl Edit {
    /// Refuses a change to overlays that no machine of the folder's audience can have.
    fn check_reaches(&self, audience: &Select) -> Result<(), CliError> {
        let is_outside = |overlay: &Overlay| {
            overlay
                .audience(audience)
                .is_some_and(|both| both.selects.iter().any(|one| !one.overlaps(audience)))
        };
        match self.files.first().filter(|_| self.files.iter().all(|(overlay, ..)| is_outside(overlay))) {
            None => Ok(()),
            Some((overlay, ..)) => Err(CliError::new(
                Code::Refused,
                UNPUBLISHED,
                format!(
                    "the change is for {overlay}, and this folder is published only for {}",
                    describe(audience)
                ),
                "make it in the folder that is published for those machines, with --tree",
            )),
        }
    }
}

/// Goes on a line about a change that these overlays override.
pub(super) fn exceptions(overlays: &[String], context: &Context) -> String {
    if overlays.is_empty() {
        String::new()
    } else {
        format!(
            ", EXCEPT where an overlay has its own: {}",
            context.names().add_names(&truncated_list(overlays, 8))
        )
    }
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), Problem> {
    std::fs::create_dir_all(parent(path)).map_err(|error| Problem::writing(path, &error))?;
    let mode = path.metadata().map_or(0o644, |found| found.permissions().mode() & 0o777);
    // A link stays a link.
    write_atomic(&path.canonicalize().unwrap_or_else(|_| path.to_owned()), bytes, mode)
}

impl SaveArgs {
    /// Refuses a change that adds a mistake. Others may be on their way to being corrected.
    pub(super) fn save(
        &self,
        mut settings: Settings,
        edit: &Edit,
        screen: Screen,
    ) -> Result<CommandOutput, CliError> {
        let context = settings.context.clone();
        let publish = settings.publish_command();
        let before = settings.check();
        let mut old = Vec::new();
        for (overlay, name, file) in &edit.files {
            let replaced = settings
                .folder
                .overlays
                .entry(overlay.clone())
                .or_default()
                .insert(name.clone(), file.clone());
            old.push((settings.path.join(&file.origin), replaced));
        }
        let mut found = settings.check();
        let publishes = self.publish || self.how.wait;
        if !publishes {
            found.mistakes.retain(|one| !before.mistakes.contains(one) && !one.lacks_secret);
            found.doubts.retain(|one| !before.doubts.contains(one));
        }
        let warnings = refuse_findings(&found, "nothing was changed", self.how.force)?;
        edit.files.iter().try_for_each(|(.., file)| write(&settings.path.join(&file.origin), &file.bytes))?;
        let mut text: String = edit.lines.iter().map(|line| format!("{line}\n")).collect();
        let published = publishes.then(|| self.how.publish(&settings, Some(edit))).transpose();
        let has_failed = published
            .as_ref()
            .map_or(true, |report| report.as_ref().is_some_and(|one| one.stopped_why.is_some()));
        if has_failed && edit.may_undo {
            for (path, file) in old {
                file.map_or_else(
                    || std::fs::remove_file(&path).map_err(|error| Problem::writing(&path, &error)),
                    |file| write(&path, &file.bytes),
                )?;
            }
        }
        let fate = if edit.may_undo { "the folder is as it was" } else { "the folder keeps the new value" };
        let published =
            published.map_err(|error| CliError { todo: format!("{}; {fate}", error.todo), ..error })?;
        match &published {
            Some(report) => text += &report.render(&context),
            None => text += &(render_warnings(&warnings, screen) + &context.next(&publish)),
        }
        text.extend(has_failed.then(|| format!("{fate}\n")));
        let json = serde_json::json!({ "changes": edit.lines, "warnings": warnings, "published": published });
        Ok(CommandOutput::new(text, &json).with_success(published.is_none_or(|one| one.is_success())))
    }
}

impl PublishReport {
    pub(super) fn output(&self, context: &Context) -> CommandOutput {
        CommandOutput::new(self.render(context), self).with_success(self.is_success())
    }

    fn is_success(&self) -> bool {
        self.stopped_why.is_none() && (!self.has_waited || self.ending.is_some())
    }

    fn render(&self, context: &Context) -> String {
        let screen = context.screen;
        let Published { component, version, rollout, select, .. } = &self.release;
        let explain = format!("rollout explain {}", rollout.0.short());
        let (state, next) = match (&self.unsigned, &self.stopped_why, self.ending) {
            (Some(path), ..) => (
                "needs more signatures".to_owned(),
                Some(format!("release sign {} --key FILE", path_word(path))),
            ),
            (_, Some(why), _) => (screen.bad(&format!("was stopped: {why}")), Some(explain)),
            (.., Some(Ending::Done)) => (screen.good("is done"), None),
            (.., Some(_)) => ("was overtaken by a later release".to_owned(), None),
            _ => ("published".to_owned(), Some(explain)),
        };
        let next = next.map(|next| context.next(&next)).unwrap_or_default();
        format!(
            "{}{} {state}\n{next}",
            render_warnings(&self.warnings, screen) + &render_unwatched(&self.unwatched, screen),
            screen.strong(&format!("{component} {version}{}", audiences::suffix(select)))
        )
    }
}

/// The component's newest release for machines of this audience that was not stopped.
fn newest_release(
    node: &Status,
    component: &ComponentName,
    audience: &Select,
) -> Option<(ReleaseOrder, RolloutId)> {
    let counts = |id: &RolloutId| match node.rollouts.iter().find(|one| one.rollout == *id) {
        Some(kept) => kept.stopped_why.is_none() && kept.select.overlaps(audience),
        // The agent does not say whom a retired one was for.
        None => {
            audience.is_everybody()
                && !node.ended.iter().any(|one| one.rollout == *id && one.ending == Ending::Stopped)
        }
    };
    known_releases(node, component).filter(|(_, id)| counts(id)).max()
}

fn manifest_of(daemon: &Daemon, node: &Status, rollout: RolloutId) -> Option<Arc<Manifest>> {
    let facts = daemon.request(async |client| client.release(rollout).await).ok()?;
    facts.iter().find_map(|fact| match Fact::read_body(&fact.body, Some(node.fleet)) {
        Ok((_, Statement::Manifest(manifest))) => Some(manifest),
        _ => None,
    })
}

/// Otherwise the folder would silently undo somebody's change.
pub(crate) fn check_base(
    base: Option<&Published>,
    daemon: &Daemon,
    node: &Status,
    (component, audience): (&ComponentName, &Select),
) -> Result<(), CliError> {
    let Some((order, rollout)) = newest_release(node, component, audience) else { return Ok(()) };
    if base.is_some_and(|base| base.rollout == rollout || base.order > order) {
        return Ok(());
    }
    let known = node.rollouts.iter().find(|one| one.rollout == rollout);
    let name = known.map_or_else(|| format!("sequence {}", order.sequence), |one| one.version.clone());
    let own = base.map_or_else(
        || "was never published".to_owned(),
        |base| format!("was last published as {}", base.version),
    );
    if manifest_of(daemon, node, rollout).is_some_and(|manifest| manifest.rolls_back) {
        let why = format!("the fleet was rolled back to {component} {name}, and this folder {own}");
        return Err(CliError::new(
            Code::Refused,
            UNPUBLISHED,
            why,
            "take out what `swell config diff` shows and is not meant, and add --replace",
        ));
    }
    Err(CliError::new(
        Code::Refused,
        UNPUBLISHED,
        format!("the fleet has {component} {name}, and this folder {own}: it would undo what others changed"),
        "get their change, with its `.published`; or look at `swell config diff`, and add --replace",
    ))
}

impl PublishArgs {
    pub(super) fn publish(
        &self,
        settings: &Settings,
        edit: Option<&Edit>,
    ) -> Result<PublishReport, CliError> {
        let component = settings.component()?;
        let mut daemon = settings.context.daemon()?;
        let fleet = newest_documents(settings.context.directory.read_bundle()?, &daemon)?;
        let node = daemon.status()?.node;
        let noted = match Published::read(&settings.published_path()) {
            Err(_) if self.replace => None,
            noted => noted?.filter(|noted| noted.component == component),
        };
        let audience = self.choose_audience(noted.as_ref(), &daemon, &node, &component)?;
        edit.iter().try_for_each(|edit| edit.check_reaches(&audience))?;
        let change = &edit.map(|edit| edit.lines.join("; ")).unwrap_or_default();
        let base = noted.filter(|_| !self.replace);
        if !self.replace {
            check_base(base.as_ref(), &daemon, &node, (&component, &audience))?;
        }
        let known =
            known_releases(&node, &component).map(|(order, _)| order).chain(base.map(|base| base.order));
        let known = known.chain(settings.context.directory.exported(&component)?);
        let sequence = next_sequence(known.map(|order| order.sequence).max().unwrap_or(0), &fleet);
        let scratch = tempfile::tempdir().map_err(|error| Problem::writing(&std::env::temp_dir(), &error))?;
        let mut args = self.build_args(settings, component.clone(), sequence, change, scratch.path());
        args.audience = AudienceArgs::of(audience.clone());
        args.encrypt = self.was_encrypted(&args, settings, &fleet, (&daemon, &node))?;
        let built = build_release(&args, Some(&daemon), &settings.context)?;
        let mut release = built.release.release;
        let mut warnings = built.warnings;
        let is_signed = sign_settings(&mut release, &fleet, &settings.context)?;
        let rollout = release.rollout();
        let unwatched = exposure::unwatched(release.manifest());
        let set = ReleaseSet::open(release.path())?;
        let published = Published::of(&release, args.encrypt);
        let mut unsigned = None;
        if is_signed {
            warnings.extend(check_release(
                &release,
                &daemon.status()?,
                &fleet,
                self.force,
                &settings.context.names(),
            )?);
            publish_set(&set, &mut daemon, None, &|_, _| {})?;
            watch_for_twin(&daemon, &[(rollout, release.manifest())])?;
        } else {
            let name = format!("{}-{}.release", published.component, published.version.replace('/', "_"));
            set.copy_to(unsigned.insert(PathBuf::from(name)))?;
        }
        if let Err(problem) = write_json(&settings.published_path(), &published, 0o644) {
            warnings
                .push(format!("the next publication will need --replace: {}: {}", problem.what, problem.why));
        }
        let has_waited = is_signed && self.wait;
        let outcome = match has_waited.then(|| wait_for_end(daemon, rollout, &settings.context)) {
            Some(Err(error)) => {
                warnings.push(format!("its end is not known: {}", error.why));
                Outcome::default()
            }
            outcome => outcome.and_then(Result::ok).unwrap_or_default(),
        };
        warnings.dedup();
        let Outcome { ending, stopped_why } = outcome;
        Ok(PublishReport {
            release: published,
            unsigned,
            has_waited,
            ending,
            stopped_why,
            unwatched,
            warnings,
        })
    }

    fn build_args(
        &self,
        settings: &Settings,
        component: ComponentName,
        sequence: Option<u64>,
        change: &str,
        scratch: &Path,
    ) -> BuildArgs {
        let change: String = change.chars().filter(|letter| !letter.is_control()).collect();
        let version = self.release_version.clone().unwrap_or_else(|| sequence.unwrap_or(0).to_string());
        BuildArgs {
            plan: self.plan.clone(),
            sequence,
            note: self.note.clone().unwrap_or_else(|| change[..change.floor_char_boundary(200)].to_owned()),
            lane: self.lane,
            out: Some(scratch.join("release")),
            force: self.force,
            secrets_key: self.secrets_key.clone(),
            ..BuildArgs::new(component, version, settings.path.clone())
        }
    }

    /// The one that was named, or else that of the release which the folder's machines have.
    fn choose_audience(
        &self,
        noted: Option<&Published>,
        daemon: &Daemon,
        node: &Status,
        component: &ComponentName,
    ) -> Result<Select, CliError> {
        if !self.audience.is_everybody() {
            return Ok(self.audience.clone());
        }
        let own = noted.map(|noted| noted.select.clone()).unwrap_or_default();
        let present = audiences::present(node, component, &own);
        if present.len() > 1 {
            let name = |one: &&RolloutStatus| format!("{} for {}", one.version, describe(&one.select));
            let all: Vec<String> = present.iter().map(name).collect();
            return if self.force {
                Ok(own)
            } else {
                Err(CliError::new(
                    Code::Refused,
                    UNPUBLISHED,
                    format!("{component} has releases for several audiences: {}", all.join("; ")),
                    format!(
                        "give this folder one, as in `swell config publish --tree FOLDER --ring RING --replace` (`--force --replace` for {}), and repeat any other command after that",
                        describe(&own)
                    ),
                ))
            };
        }
        // Older agents report no audience in their status.
        let newest =
            present.first().map(|one| one.rollout).or_else(|| Some(newest_release(node, component, &own)?.1));
        let theirs = newest.and_then(|rollout| manifest_of(daemon, node, rollout));
        Ok(theirs.and_then(|manifest| manifest.select.intersection(&own)).unwrap_or(own))
    }

    /// Of the releases that it replaces, whichever machines have them.
    fn was_encrypted(
        &self,
        args: &BuildArgs,
        settings: &Settings,
        fleet: &FleetBundle,
        agent: (&Daemon, &Status),
    ) -> Result<bool, CliError> {
        let select = args.audience.select();
        let before = Predecessors::find(
            (&args.component, &select),
            fleet,
            Holders { local: &[], agent: Some(agent) },
            &[],
        );
        let noted = Published::read(&settings.published_path()).ok().flatten();
        match before
            .encrypted(|one: &PastRelease| noted.as_ref().filter(|own| own.rollout == one.rollout)?.encrypted)
        {
            Encrypted::Unknown(release) if !self.force => Err(CliError::new(
                Code::Refused,
                UNPUBLISHED,
                format!("no machine that answers can tell whether {} is encrypted", name(release)),
                "wait for one that has it, or use `swell release build --encrypt`; --force publishes them unencrypted",
            )),
            answer => Ok(matches!(answer, Encrypted::Yes(_))),
        }
    }
}

/// Returns whether the signatures are enough.
fn sign_settings(
    release: &mut ReleaseDirectory,
    fleet: &FleetBundle,
    context: &Context,
) -> Result<bool, Problem> {
    let mut keys = context.keys(RoleName::Release)?;
    if !context.has_named_keys() {
        let chosen =
            choose_signers(fleet.newest_policy(), RoleName::Release, &keys, "cannot sign the settings")?;
        let chosen: Vec<_> = chosen.iter().map(|key| key.public()).collect();
        keys.retain(|key| chosen.contains(&key.public()));
    }
    Ok(sign(release, fleet, &keys)?.signatures.is_enough())
}

//! Builds the releases that a deployment needs: of the project's code and of its settings, each only if it has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::rollout::gate::Hold;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::{self, describe};
use groundswell_release::definition::Definition;
use groundswell_release::dependencies::PUBLISH_BOTH;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::rollback::PastRelease;
use groundswell_terminal::failure::{CliError, Code};
use serde::Serialize;

use super::changes::Changes;
use super::session::Session;
use super::{FleetArgs, UNDEPLOYED};
use crate::following::{has_only_failed, is_failing};
use crate::options::AudienceArgs;
use crate::release::build::{QUICKER_DELTA, build_release};
use crate::release::build_args::{BuildArgs, DefaultPlan};
use crate::release::predecessors::{Encrypted, Predecessors};
use crate::release::released_files::ReleasedFiles;
use crate::settings::folder::Settings;
use crate::settings::publish::{Published, check_base};

/// Begins the version of settings that were deployed. The digest of their folder follows, so that any checkout can tell
/// whether they have changed: sealed secrets differ with each build.
pub(super) const SETTINGS_MARK: &str = "s-";
/// A deployment should not wait long for a smaller delta. The quick one saves most of the bytes, and is waited for.
const SMALLEST_DELTA_SECONDS: u32 = 20;

#[derive(Serialize)]
pub(super) struct Part {
    #[serde(skip)]
    pub(super) release: ReleaseDirectory,
    /// The version that it replaces.
    pub(super) before: Option<String>,
    pub(super) changes: Option<Changes>,
    /// With its digest, and where it comes from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) image: Option<(String, &'static str)>,
    /// Of a release without a delta: what its machines lack of it.
    #[serde(skip)]
    pub(super) new_bytes: Option<u64>,
    /// For settings: their folder's note of its last publication, and whether they are encrypted.
    #[serde(skip)]
    pub(super) note: Option<(PathBuf, bool)>,
}

/// The parts so far, in the order in which they go live.
pub(super) struct Parts<'a> {
    pub(super) session: &'a Session,
    pub(super) args: &'a FleetArgs,
    pub(super) audience: Select,
    pub(super) built: Vec<Part>,
    /// Of what is unchanged, and still on its way.
    pub(super) under_way: Vec<RolloutId>,
    pub(super) warnings: Vec<String>,
    pub(super) unchanged: Vec<ComponentName>,
}

impl<'a> Parts<'a> {
    pub(super) fn new(session: &'a Session, args: &'a FleetArgs, audience: Select) -> Self {
        Self {
            session,
            args,
            audience,
            built: Vec::new(),
            under_way: Vec::new(),
            warnings: Vec::new(),
            unchanged: Vec::new(),
        }
    }

    fn present(&self, component: &ComponentName) -> Vec<&'a RolloutStatus> {
        audiences::present(&self.session.node, component, &self.audience)
    }

    /// Whether it cannot end well, by its own fault or by that of another part of its bundle.
    fn is_stuck(&self, rollout: &RolloutStatus) -> bool {
        let is_part = |other: &&RolloutStatus| {
            rollout.gates.bundle.iter().any(|part| part.rollout == Some(other.rollout))
        };
        is_failing(rollout)
            || rollout.ending.is_none() && self.session.node.rollouts.iter().filter(is_part).any(is_failing)
    }

    /// Whether every machine has, or is getting, a release for which `is_same` holds.
    pub(super) fn is_there(
        &mut self,
        component: &ComponentName,
        before: &Predecessors<'_>,
        is_same: impl Fn(&Manifest) -> bool,
    ) -> bool {
        let present = self.present(component);
        let reaches = |member| before.in_force.iter().any(|one| one.manifest.select.selects(member));
        let is_there = !self.args.force
            && before.in_force.iter().all(|one| is_same(&one.manifest))
            && audiences::members(&self.session.node, &self.audience).all(reaches)
            && !present.iter().any(|one| self.is_stuck(one));
        self.unchanged.extend(is_there.then(|| component.clone()));
        self.under_way
            .extend(present.iter().filter(|one| is_there && one.ending.is_none()).map(|one| one.rollout));
        is_there
    }

    /// A second release would take the place of one that somebody is watching.
    fn refuse_second(&self, component: &ComponentName) -> Result<(), CliError> {
        let is_at_work = |one: &&RolloutStatus| {
            let is_usual = matches!(
                one.hold,
                Hold::None | Hold::WaitingForHealth | Hold::WaitingForLeader | Hold::Bundle
            );
            one.ending.is_none()
                && one.stopped_why.is_none()
                && is_usual
                && !has_only_failed(one)
                && !self.is_stuck(one)
        };
        let Some(other) = self.present(component).into_iter().find(is_at_work).filter(|_| !self.args.force)
        else {
            return Ok(());
        };
        let id = other.rollout.0.short();
        let todo = format!(
            "wait for it with `swell rollout wait {id}`, stop it with `swell rollout abort {id}`, or overtake it with --force"
        );
        Err(CliError::new(
            Code::Refused,
            UNDEPLOYED,
            format!("{component} {} is being rolled out", other.version),
            todo,
        ))
    }

    /// A machine would refuse it only after the signing, and could not say whose the port is.
    pub(super) fn refuse_taken_port(
        &self,
        component: &ComponentName,
        own: &Definition,
    ) -> Result<(), CliError> {
        let ports_of = |name: &ComponentName| -> Vec<SocketAddr> {
            let in_force = self.session.predecessors(name, &self.audience).in_force;
            let definitions = in_force.iter().filter_map(|one| definition_of(&one.manifest));
            definitions.flat_map(|one| one.ports).map(|port| port.address).collect()
        };
        let had = ports_of(component);
        let new: Vec<_> =
            own.ports.iter().map(|port| port.address).filter(|address| !had.contains(address)).collect();
        let clashes = |other: &SocketAddr| {
            new.iter().any(|own| {
                own.port() == other.port()
                    && (own.ip() == other.ip() || own.ip().is_unspecified() || other.ip().is_unspecified())
            })
        };
        let others: BTreeSet<_> = self.session.node.rollouts.iter().map(|one| &one.component).collect();
        let others =
            others.into_iter().filter(|other| *other != component && !new.is_empty() && !self.args.force);
        let holds =
            |other: &'a ComponentName| Some((other, ports_of(other).into_iter().find(clashes)?.port()));
        others.into_iter().find_map(holds).map_or(Ok(()), |(other, port)| {
            let todo = "give it another port; or add --force, if each machine's agent.toml moves one of them";
            Err(CliError::new(
                Code::Refused,
                UNDEPLOYED,
                format!("{other} has the port {port} on these machines"),
                todo,
            ))
        })
    }

    /// With all that the options and the fleet decide.
    pub(super) fn build_args(
        &self,
        component: &ComponentName,
        version: String,
        tree: &Path,
        before: &Predecessors<'_>,
    ) -> BuildArgs {
        let runs = |one: &PastRelease| {
            let is_removal = definition_of(&one.manifest).is_some_and(|definition| definition.is_removal());
            !is_removal
                && !self
                    .present(component)
                    .iter()
                    .any(|known| known.rollout == one.rollout && has_only_failed(known))
        };
        let has_done = !audiences::done(&self.session.node, component, &self.audience).is_empty();
        let is_first = !before.in_force.iter().any(runs)
            && (!has_done || before.in_force.iter().all(|one| one.completed));
        BuildArgs {
            plan: self.args.plan.clone(),
            lane: self.args.lane,
            note: self.args.note.clone().unwrap_or_default(),
            audience: AudienceArgs::of(self.audience.clone()),
            out: Some(self.session.path(&format!("{component}.release"))),
            smallest_delta_seconds: Some(SMALLEST_DELTA_SECONDS),
            force: self.args.force,
            allow_refusals: self.args.allow_refusals,
            encrypt: matches!(before.encrypted(|_| None), Encrypted::Yes(_)),
            default_plan: DefaultPlan::OfDeploy { is_first },
            ..BuildArgs::new(component.clone(), version, tree.to_owned())
        }
    }

    pub(super) fn build(
        &mut self,
        args: &BuildArgs,
        before: &Predecessors<'_>,
    ) -> Result<&mut Part, CliError> {
        self.refuse_second(&args.component)?;
        let built = build_release(args, Some(&self.session.daemon), &self.session.context)
            .map_err(|error| self.session.reword(error))?;
        // The overview says what is sent, and nothing here could make that less. All parts go out together.
        let warnings = built
            .warnings
            .iter()
            .filter(|warning| !warning.starts_with(QUICKER_DELTA) && !warning.ends_with(PUBLISH_BOTH));
        self.warnings.extend(warnings.map(|warning| self.session.with_project_paths(warning)));
        let present = self.present(&args.component);
        let has_run = |one: &&PastRelease| {
            !present.iter().any(|known| known.rollout == one.rollout && has_only_failed(known))
        };
        let before = before.in_force.iter().find(has_run).map(|one| one.manifest.version.clone());
        let index = self.built.len();
        self.built.push(Part {
            release: built.release.release,
            before,
            changes: None,
            image: None,
            new_bytes: None,
            note: None,
        });
        Ok(&mut self.built[index])
    }

    pub(super) fn add_settings(
        &mut self,
        settings: &Settings,
        adjust: impl FnOnce(&mut BuildArgs),
    ) -> Result<(), CliError> {
        let session = self.session;
        let component = settings.component()?;
        let version = version_of(settings);
        let before = session.predecessors(&component, &self.audience);
        if self.is_there(&component, &before, |other| other.version == version) {
            return Ok(());
        }
        let is_deployed = |one: &PastRelease| one.manifest.version.starts_with(SETTINGS_MARK);
        if !self.args.force && !before.in_force.iter().all(is_deployed) {
            // Somebody has published them by hand, perhaps from another checkout.
            let base = Published::read(&settings.published_path())?;
            check_base(base.as_ref(), &session.daemon, &session.node, (&component, &self.audience))
                .map_err(|error| CliError { todo: error.todo.replace("--replace", "--force"), ..error })?;
        }
        let mut args = self.build_args(&component, version, &settings.path, &before);
        adjust(&mut args);
        self.build(&args, &before)?.note = Some((settings.published_path(), args.encrypt));
        Ok(())
    }

    /// The release that is done in another environment, and its files for each platform.
    pub(super) fn done_in(
        &mut self,
        component: &ComponentName,
        environment: &str,
    ) -> Result<(PastRelease, Vec<(String, ReleasedFiles<'a>)>), CliError> {
        let session = self.session;
        let there = Select { rings: vec![environment.to_owned()], ..self.audience.clone() };
        let refuse = |why: String, todo: &str| CliError::new(Code::Refused, UNDEPLOYED, why, todo);
        let present = audiences::present(&session.node, component, &there);
        let rollout = match &present[..] {
            [one] if one.ending == Some(Ending::Done) && !is_failing(one) => one.rollout,
            [one] => {
                return Err(refuse(
                    format!("{component} {} is not done in {environment}", one.version),
                    "see `swell rollout wait`",
                ));
            }
            [] => {
                return Err(refuse(
                    format!("{component} has no release for {}", describe(&there)),
                    "deploy it there first",
                ));
            }
            _ => {
                return Err(refuse(
                    format!("{component} has several versions in {environment}"),
                    "narrow it with --zone or --class",
                ));
            }
        };
        let newest = audiences::newest_for_members(&session.node, component, &there, |_| true);
        self.warnings.extend(newest.iter().filter(|one| one.rollout != rollout).map(|one| {
            format!(
                "{component} {} was stopped in {environment}, so this is the version before it",
                one.version
            )
        }));
        let before = session.predecessors(component, &there);
        let release = before.in_force.iter().find(|one| one.rollout == rollout && !one.withdrawn);
        let open = |release: &PastRelease| -> Option<Vec<_>> {
            let builds = release.manifest.all_builds().into_iter();
            builds
                .map(|one| before.holders.open_for(release, &one.platform).map(|files| (one.platform, files)))
                .collect()
        };
        match release.and_then(|release| Some((release.clone(), open(release)?))) {
            Some((_, files)) if files[0].1.is_encrypted() => Err(refuse(
                format!("{component} is encrypted for {environment}"),
                "deploy it from its project",
            )),
            Some(found) => Ok(found),
            None => Err(refuse(
                format!("no machine that answers has the files of {component} in {environment}"),
                "start one, or deploy it from its project",
            )),
        }
    }
}

pub(super) fn definition_of(manifest: &Manifest) -> Option<Definition> {
    Definition::parse(manifest.definition.as_deref()?).ok()
}

pub(super) fn version_of(settings: &Settings) -> String {
    let definition = std::fs::read(settings.path.join(groundswell_release::tree_files::DEFINITION_FILE))
        .unwrap_or_default();
    let files: BTreeMap<_, _> = settings.folder.files().map(|(.., file)| (&file.origin, file)).collect();
    let each = files.iter().map(|(origin, file)| {
        Digest::of_parts("file", &[origin.as_bytes(), &[0, file.is_executable.into()], &file.bytes]).0
    });
    let digest =
        Digest::of_parts("groundswell settings", &[&definition, &each.flatten().collect::<Vec<u8>>()]);
    format!("{SETTINGS_MARK}{:.12}", digest.to_string())
}

//! Gathers the releases that a deployment needs, each only if it has changed.
//!
//! This file has what all parts share. `code.rs`, `processes.rs`, `settings.rs`, `values.rs`, `same_as.rs` and
//! `removal.rs` each add one kind of part.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use groundswell_application::routes::Claim;
use groundswell_application::{Release, Stage};
use groundswell_explain::behind::is_everybody_fetching;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::rollout::gate::Hold;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;
use serde::Serialize;

use super::certificates::UnsavedRoot;
use super::changes::Changes;
use super::same_as::Promoted;
use super::session::Session;
use super::supply::Supply;
use super::takeover::Takeover;
use super::variables::django_key::MissingKeys;
use super::{Options, UNDEPLOYED};
use crate::catalog::predecessors::{Encrypted, Predecessors};
use crate::catalog::{is_removal, tracked_rollout};
use crate::following::{has_only_failed, is_failing};
use crate::release::build::{Draft, Purpose};
use crate::replicas::homes::Home;
use crate::secrets_key::SecretsKey;

/// A deployment should not wait long for a smaller delta. The quick one saves most of the bytes, and is waited for.
const SMALLEST_DELTA_SECONDS: u32 = 20;
/// Nobody misses the delta of a smaller release.
const NOTABLE_BYTES: u64 = 1 << 20;

/// The unsigned release of one component, and how it came about.
#[derive(Clone, Serialize)]
pub struct Part {
    #[serde(skip)]
    pub release: Release,
    /// It replaces this version.
    pub before: Option<String>,
    pub changes: Option<Changes>,
    /// Git ignores these paths, and they go along as the build's output.
    #[serde(skip)]
    pub built: Vec<String>,
    /// This is the image's name with its digest, and where it comes from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<(String, &'static str)>,
    /// How much its machines must fetch if it has no delta.
    #[serde(skip)]
    pub new_bytes: Option<u64>,
    /// Only a dry run asks for these.
    #[serde(skip)]
    pub set_variables: Vec<SetVariables>,
    #[serde(skip)]
    pub(super) is_encrypted: bool,
    /// A folder of settings notes its last publication in this file.
    #[serde(skip)]
    pub(super) published_note: Option<PathBuf>,
}

/// The variables that an application has from `swell env` in one environment.
#[derive(Clone)]
pub struct SetVariables {
    /// It is `None` in a fleet whose environments have no names.
    pub environment: Option<String>,
    pub names: Result<Vec<String>, Problem>,
}

impl Part {
    pub(super) fn of(release: Release) -> Self {
        Self {
            release,
            before: None,
            changes: None,
            built: Vec::new(),
            image: None,
            new_bytes: None,
            set_variables: Vec::new(),
            is_encrypted: false,
            published_note: None,
        }
    }
}

pub(super) fn unpublished(directory: &ReleaseDirectory) -> Release {
    Release::new(directory.rollout(), Arc::clone(directory.manifest()), Stage::Waiting)
}

/// All that a deployment consists of.
#[derive(Default)]
pub(super) struct Contents {
    /// This is the name of the project, or of what is removed.
    pub(super) name: String,
    pub(super) audience: Select,
    /// The parts go live in this order.
    pub(super) built: Vec<Part>,
    pub(super) directories: BTreeMap<ComponentName, ReleaseDirectory>,
    pub(super) unchanged: Vec<ComponentName>,
    /// These rollouts of unchanged components have not ended. They are followed if nothing is built.
    pub(super) under_way: Vec<RolloutId>,
    pub(super) supplies: Vec<Supply>,
    /// The hosts of all components, changed or not.
    pub(super) claims: Vec<Claim>,
    pub(super) warnings: Vec<String>,
    /// The releases that `--same-as` repeats.
    pub(super) promoted: Vec<Promoted>,
    pub(super) takeover: Takeover,
    pub(super) missing_keys: MissingKeys,
    pub(super) unsaved_roots: Vec<UnsavedRoot>,
    /// The parts are sealed with this. If it is new, it is saved once they are signed.
    pub(super) secrets_key: SecretsKey,
}

/// Builds the parts of a deployment, one after the other.
pub(super) struct Parts<'a> {
    pub(super) session: &'a Session,
    pub(super) options: &'a Options,
    /// The next part is for these machines.
    pub(super) audience: Select,
    /// Where the services of a Compose project run, which is decided for all of them together.
    pub(super) homes: BTreeMap<ComponentName, Home>,
    pub(super) contents: Contents,
}

impl<'a> Parts<'a> {
    pub(super) fn new(session: &'a Session, options: &'a Options, name: &str, audience: Select) -> Self {
        Self {
            session,
            options,
            contents: Contents {
                name: name.to_owned(),
                audience: audience.clone(),
                secrets_key: options.secrets_key.deferred(),
                ..Contents::default()
            },
            audience,
            homes: BTreeMap::new(),
        }
    }

    /// Whether every machine has, or is getting, a release for which `is_same` holds.
    pub(super) fn fleet_already_has(
        &self,
        component: &ComponentName,
        before: &Predecessors<'_>,
        is_same: impl Fn(&Manifest) -> bool,
    ) -> bool {
        let has_release =
            |member| before.in_force.iter().any(|release| release.manifest.select.selects(member));
        before.in_force.iter().all(|release| is_same(&release.manifest))
            && audiences::members(&self.session.node, &self.audience).all(has_release)
            && !self.is_due(component)
    }

    /// Whether a release is forced, or the fleet lacks one for which `is_same` holds.
    pub(super) fn needs_release(
        &self,
        component: &ComponentName,
        before: &Predecessors<'_>,
        is_same: impl Fn(&Manifest) -> bool,
    ) -> bool {
        self.options.force || !self.fleet_already_has(component, before, is_same)
    }

    /// Whether the component needs a release even if its files are the same.
    pub(super) fn is_due(&self, component: &ComponentName) -> bool {
        let present = self.present(component);
        self.contents.takeover.involves(component)
            || present.iter().any(|rollout| self.is_stuck(rollout))
            || present.iter().any(|rollout| is_everybody_fetching(&self.session.node, rollout.rollout))
    }

    pub(super) fn mark_unchanged(&mut self, component: &ComponentName) {
        self.contents.unchanged.push(component.clone());
        self.note_running_rollouts(component);
    }

    pub(super) fn note_running_rollouts(&mut self, component: &ComponentName) {
        for rollout in self.present(component) {
            if rollout.ending.is_none() {
                self.contents.under_way.push(rollout.rollout);
            }
        }
    }

    /// Returns the draft of a release, with all that the options and the fleet decide.
    pub(super) fn draft(
        &self,
        component: &ComponentName,
        version: String,
        tree: &Path,
        before: &Predecessors<'_>,
    ) -> Draft {
        Draft {
            plan: self.options.plan.clone(),
            lane: self.options.lane,
            note: self.options.note.clone().unwrap_or_default(),
            audience: self.audience.clone(),
            out: Some(self.session.path(&format!("{component}.release"))),
            smallest_delta_seconds: Some(SMALLEST_DELTA_SECONDS),
            force: self.options.force,
            allow_refusals: self.options.allow_refusals,
            is_final: self.contents.takeover.involves(component),
            encrypt: matches!(before.encrypted(|_| None), Encrypted::Yes(_)),
            secrets_key: self.contents.secrets_key.clone(),
            purpose: Purpose::Deploy { is_first: self.runs_nowhere(component, before) },
            ..Draft::new(component.clone(), version, tree.to_owned())
        }
    }

    /// Builds a release, and adds it as the last part.
    pub(super) fn build(&mut self, draft: &Draft, before: &Predecessors<'_>) -> Result<&mut Part, Problem> {
        self.refuse_second_rollout(&draft.component)?;
        let session = self.session;
        let built = draft
            .build(Some(&session.daemon), &session.context)
            .map_err(|error| session.error_with_project_paths(error))?;
        self.contents
            .warnings
            .extend(built.warnings.iter().map(|warning| session.with_project_paths(warning)));
        if built.output.release.manifest().bytes >= NOTABLE_BYTES {
            for why in built.output.deltas.iter().filter_map(|delta| delta.why_none.as_ref()) {
                self.warn_of_no_delta(why);
            }
        }

        let replaced = before.in_force.iter().find(|release| !self.has_only_failed(release));
        let part = Part {
            before: replaced.map(|release| release.manifest.version.clone()),
            is_encrypted: draft.encrypt,
            ..Part::of(unpublished(&built.output.release))
        };
        self.contents.directories.insert(draft.component.clone(), built.output.release);
        Ok(self.contents.built.push_mut(part))
    }

    pub(super) fn warn_of_no_delta(&mut self, why: &impl std::fmt::Display) {
        self.contents.warnings.push(format!("it has no delta from the version before: {why}"));
    }

    /// Refuses to take the place of a rollout that somebody may be watching.
    pub(super) fn refuse_second_rollout(&self, component: &ComponentName) -> Result<(), Problem> {
        if self.options.force {
            return Ok(());
        }
        let Some(other) = self.present(component).into_iter().find(|rollout| self.is_advancing(rollout))
        else {
            return Ok(());
        };
        let id = other.rollout.0.short();
        let why = format!("{component} {} is being rolled out", other.version);
        let todo = format!(
            "wait for it with `swell rollout wait {id}`, stop it with `swell rollout abort {id}`, or supersede it \
             with --force"
        );
        Err(Problem::refused(UNDEPLOYED, why, todo))
    }

    /// Returns the rollouts that the audience runs, or is on its way to.
    fn present(&self, component: &ComponentName) -> Vec<&'a RolloutStatus> {
        audiences::present(&self.session.node, component, &self.audience)
    }

    /// Whether no machine of the audience runs any version of the component.
    fn runs_nowhere(&self, component: &ComponentName, before: &Predecessors<'_>) -> bool {
        if before
            .in_force
            .iter()
            .any(|release| !is_removal(&release.manifest) && !self.has_only_failed(release))
        {
            return false;
        }
        // Until the release in force has completed, machines may still run one that was done before it.
        let none_was_done = audiences::done(&self.session.node, component, &self.audience).is_empty();
        none_was_done || before.in_force.iter().all(|release| release.completed)
    }

    fn has_only_failed(&self, release: &PastRelease) -> bool {
        let present = self.present(&release.manifest.component);
        present.iter().any(|rollout| rollout.rollout == release.rollout && has_only_failed(rollout))
    }

    fn is_advancing(&self, rollout: &RolloutStatus) -> bool {
        let is_running = rollout.ending.is_none() && rollout.stopped_why.is_none();
        let has_usual_hold = matches!(
            rollout.hold,
            Hold::None | Hold::WaitingForHealth | Hold::WaitingForLeader | Hold::Bundle
        );
        is_running && has_usual_hold && !has_only_failed(rollout) && !self.is_stuck(rollout)
    }

    /// Whether a rollout cannot end well, by its own fault or by that of another part of its bundle.
    fn is_stuck(&self, rollout: &RolloutStatus) -> bool {
        if is_failing(rollout) {
            return true;
        }
        let mut bundled =
            rollout.gates.bundle.iter().filter_map(|part| tracked_rollout(&self.session.node, part.rollout?));
        rollout.ending.is_none() && bundled.any(is_failing)
    }
}

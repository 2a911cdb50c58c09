//! What this machine has of one component: its section of `agent.toml`, its slots, and its record.
//!
//! Nothing here starts or stops a process. The record is changed only through these methods, and written by
//! `Installation::save`.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::output::without_output;
use groundswell_config::ComponentConfig;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_proxy::distribution::Distribution;
use groundswell_release::definition::{Definition, Instances, Keep};
use groundswell_running::self_update::channel::Launched;
use groundswell_running::service::{Account, RunAs, Supervisor};
use groundswell_secrets::keyring::Keyring;
use groundswell_state::dataset::Directories;
use groundswell_state::snapshots::Snapshots;
use groundswell_storage::access::reopen_version;
use groundswell_storage::beneath::Bounds;
use groundswell_storage::slots::{Component, FileAccess, SlotError, Slots};
use groundswell_units::clock::unix_ms;
use tokio::sync::watch;

use crate::bounds::{bounds_of, snapshots_of};
use crate::custody::{Custody, Fleet};
use crate::decryption;
use crate::envelopes;
use crate::error::{WorkError, blocking};
use crate::file_access;
use crate::jobs::{Release, Report};
use crate::keep::retained;
use crate::links::{Reader, cannot_link};
use crate::needs::wait_for_variables;
use crate::offer::ReaderState;
use crate::outbox::Outbox;
use crate::permission::{Commands, Permitted, Verdict, check_version};
use crate::record::{
    ComponentRecord, Direction, DriverRecords, Purpose, Replacement, StoppedBy, SwitchRecord, SwitchStep,
    Validated, VersionRecord, parse_definition,
};
use crate::status::Statuses;
use crate::summary::{latest_history, traits};
use crate::tenants::{Tenancy, Tenants};
use crate::unfit::Unfit;
use crate::version::{Copies, Version, snapshot_interval};
use crate::visitors::{Visitors, Visits, copy_to_memory, visits_of};
use crate::warning::Warning;

/// Which old versions stay, for releases with a definition. Others keep none unless `agent.toml` says so.
const DEFAULT_KEEP: Keep =
    Keep { versions: 3, age: Some(Duration::from_secs(30 * 86_400)), bytes: Some(2_000_000_000) };

/// What all components of an agent share.
#[derive(Clone)]
pub struct Host {
    pub data: PathBuf,
    pub slots: Arc<Slots>,
    pub statuses: Statuses,
    pub visitors: Visitors,
    pub tenants: Tenants,
    pub keyring: Arc<Keyring>,
    /// The machine's environment. After a move it changes only once all that cannot come along has stopped.
    pub settled_environment: watch::Receiver<Option<String>>,
    /// What the fleet's newest policy allows releases to do.
    pub limits: watch::Receiver<ReleaseLimits>,
    /// It is set once the agent's network is up.
    pub fleet: watch::Receiver<Option<Arc<dyn Fleet>>>,
    /// The channel to the launcher, if one has started this agent.
    pub launcher: Option<Arc<Launched>>,
    pub started_unix_ms: u64,
}

/// What this agent has found out about the component's right to its state.
#[derive(Default)]
pub(crate) struct Clearance {
    /// It has been admitted, and has not been stopped or restored since.
    pub(crate) is_cleared: bool,
    /// An operator has started it although the machine was retired.
    pub(crate) ignores_retirement: bool,
    /// An operator has started it as it is, so it waits for no witness.
    pub(crate) is_accepted: bool,
}

pub(crate) struct Installation {
    config: ComponentConfig,
    host: Host,
    outbox: Outbox,
    slots: Component,
    record: ComponentRecord,
    /// The record as it is on the disk.
    saved: ComponentRecord,
    pub(crate) clearance: Clearance,
}

/// These methods leave the record as it is.
impl Installation {
    pub(crate) async fn open(config: ComponentConfig, host: Host, outbox: Outbox) -> Result<Self, WorkError> {
        let all_slots = Arc::clone(&host.slots);
        let name = config.name.clone();
        let slots = blocking(move || all_slots.component(name.as_str())).await??;
        let name = config.name.as_str();
        let record = ComponentRecord::read(&host.data, name).map_err(|error| {
            WorkError::Blocked(format!(
                "services/{name}/component.json cannot be read ({error}): restore or remove it"
            ))
        })?;
        Ok(Self {
            config,
            host,
            outbox,
            slots,
            saved: record.clone(),
            record,
            clearance: Clearance::default(),
        })
    }

    pub(crate) fn name(&self) -> &str {
        self.config.name.as_str()
    }

    pub(crate) fn config(&self) -> &ComponentConfig {
        &self.config
    }

    pub(crate) fn data(&self) -> &Path {
        &self.host.data
    }

    /// Returns the folder of its slots, and of what is made from them.
    pub(crate) fn folder(&self) -> PathBuf {
        self.data().join("components").join(self.name())
    }

    /// Returns the folder of the agent's own files about it.
    pub(crate) fn service_folder(&self) -> PathBuf {
        self.data().join("services").join(self.name())
    }

    pub(crate) fn statuses(&self) -> &Statuses {
        &self.host.statuses
    }

    pub(crate) fn tenancy(&self) -> Tenancy {
        Tenancy { component: self.config.name.clone(), tenants: self.host.tenants.clone() }
    }

    pub(crate) fn keyring(&self) -> &Keyring {
        &self.host.keyring
    }

    pub(crate) fn has_settled_in(&self, environment: &str) -> bool {
        self.host.settled_environment.borrow().as_deref() == Some(environment)
    }

    /// Whether it has no version here, or only its removal.
    pub(crate) fn is_vacant(&self) -> bool {
        self.current().is_none_or(|tree| self.definition_of(tree).is_removal())
    }

    pub(crate) fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    pub(crate) fn slots(&self) -> &Component {
        &self.slots
    }

    pub(crate) fn record(&self) -> &ComponentRecord {
        &self.record
    }

    pub(crate) fn snapshots(&self) -> Snapshots {
        snapshots_of(&self.config, Some(&self.record), self.data())
    }

    pub(crate) fn started_unix_ms(&self) -> u64 {
        self.host.started_unix_ms
    }

    /// Returns `None` until the agent's network is up.
    pub(crate) fn fleet_revision(&self) -> Option<u64> {
        self.host.fleet.borrow().as_ref().map(|fleet| fleet.revision())
    }

    /// Returns its dataset, which is in `folders`, or without any in all of its state directory.
    pub(crate) async fn custody(&self, folders: Vec<PathBuf>) -> io::Result<Custody> {
        Ok(Custody {
            has_version: self.current().is_some() || !folders.is_empty(),
            directories: self.directories(folders),
            data: self.data().to_owned(),
            snapshots: self.snapshots(),
            fleet: self.fleet().await?,
            component: self.config.name.clone(),
        })
    }

    /// Returns these directories of its state, or all of `$STATE_DIRECTORY`.
    pub(crate) fn directories(&self, folders: Vec<PathBuf>) -> Directories {
        let current = self.current().and_then(|tree| self.record.released(tree));
        let bounds = bounds_of(&self.config, current.as_ref(), self.data());
        let log = current.as_ref().and_then(Definition::replayed_log);
        Directories::new(self.data(), &self.config.name, folders, bounds).with_log(log)
    }

    /// Returns the dataset of a component whose volume this one mounts.
    pub(crate) async fn custody_of_other(&self, component: &ComponentName) -> io::Result<Custody> {
        let bounds = Bounds::of_component(self.data(), component.as_str());
        Ok(Custody {
            component: component.clone(),
            data: self.data().to_owned(),
            directories: Directories::new(self.data(), component, Vec::new(), bounds),
            snapshots: Snapshots::new(self.data(), component.as_str()),
            fleet: self.fleet().await?,
            has_version: true,
        })
    }

    async fn fleet(&self) -> io::Result<Arc<dyn Fleet>> {
        let mut fleet = self.host.fleet.clone();
        let known = fleet.wait_for(Option::is_some).await.ok().and_then(|fleet| fleet.clone());
        known.ok_or_else(|| io::Error::other("the agent is shutting down"))
    }

    /// Returns the snapshot whose restore must be repeated before anything uses the state.
    pub(crate) fn interrupted_restore(&self) -> Option<u64> {
        self.record.restoring.or_else(|| self.snapshots().interrupted_restore())
    }

    /// Fails while a restore is unfinished, or would be repeated after a crash and drop what is written now.
    pub(crate) fn check_restored(&self) -> Result<(), WorkError> {
        if let Some(id) = self.interrupted_restore() {
            return Err(WorkError::Blocked(format!("snapshot {id} is only half restored")));
        }
        let unfinished = self.saved.switch.filter(|switch| switch.next <= SwitchStep::Restore);
        match self.saved.restoring.or(unfinished.and_then(|switch| switch.restore)) {
            Some(id) => Err(WorkError::Blocked(format!(
                "it cannot be recorded that snapshot {id} is restored: free some space in the agent's data directory"
            ))),
            None => Ok(()),
        }
    }

    /// Returns the component in its role as a reader of settings.
    pub(crate) fn as_reader(&self) -> Reader<'_> {
        Reader { config: &self.config, record: &self.record, statuses: self.statuses(), data: self.data() }
    }

    /// Returns the version that runs or should run.
    pub(crate) fn current(&self) -> Option<Digest> {
        match self.record.switch {
            Some(switch) => Some(switch.to),
            None => self.slots.active().map(|slot| slot.tree),
        }
    }

    /// Returns the active version, and those to go back to.
    pub(crate) fn linked_trees(&self) -> Vec<Digest> {
        let linked = [self.slots.active(), self.slots.previous(), self.slots.anchor()];
        linked.into_iter().flatten().map(|slot| slot.tree).collect()
    }

    /// Returns the version that `tree` has replaced, if it is still on disk. That is never one that the fleet has
    /// stopped, or has rolled back from.
    pub(crate) fn version_before(&self, tree: Digest) -> Option<Digest> {
        let switch = self.record.switch?;
        let went_forward = !switch.is_revert && switch.direction == Some(Direction::Forward);
        if switch.to != tree || !went_forward {
            return None;
        }
        switch.from.filter(|from| self.slots.has(from))
    }

    /// Returns the version that this machine may run by itself in place of `tree`. It does so only once.
    pub(crate) fn substitute_for(&self, tree: Digest) -> Option<Digest> {
        if self.record.healed.is_some() {
            return None;
        }
        self.version_before(tree).filter(|before| !self.is_from_other_environment(*before))
    }

    /// Whether this machine has moved since it installed the version, which may then be only for its former environment.
    fn is_from_other_environment(&self, tree: Digest) -> bool {
        let labels = self.record.version(tree).and_then(|version| version.labels.as_ref());
        let Some(then) = labels else { return false };
        self.keyring().labels().is_some_and(|now| now.ring != then.ring)
    }

    /// Says why an older version runs in place of the installed one, if one does.
    pub(crate) fn describe_replacement(&self) -> Option<String> {
        let Replacement { failed, instead, has_drifted } = self.record.healed?;
        if self.current() != Some(instead) {
            return None;
        }

        let failed = self.record.version_name(failed);
        let instead = self.record.version_name(instead);
        let what = if has_drifted { "drifted" } else { "kept failing" };
        Some(format!(
            "version {failed} {what}, so version {instead} runs in its place; `swell component restart {}` tries {failed} again",
            self.name()
        ))
    }

    /// Returns how many instances should run: an operator's number, or else the autoscaler's, within the definition's
    /// range.
    pub(crate) fn instance_count(&self, version: &Version) -> u16 {
        let Instances { min, max } = version.definition.instances;
        let autoscaled = if version.definition.scaling.is_some() { self.record.scaled_to } else { None };
        let wanted = self.record.instances.or(autoscaled).unwrap_or(min);
        wanted.min(max).max(min)
    }

    /// Returns a version's definition with this machine's overrides.
    pub(crate) fn definition_of(&self, tree: Digest) -> Definition {
        self.config.resolve(self.record.released(tree).as_ref())
    }

    fn limits(&self) -> ReleaseLimits {
        self.host.limits.borrow().clone()
    }

    /// Checks that this machine may install the release.
    pub(crate) fn permit<'a>(&self, release: &'a Release) -> Result<Permitted<'a>, Unfit> {
        Permitted::check(release, &self.record, &self.config, &self.limits())
    }

    /// Loads a version from its slot. Decrypts its files and links its settings, if need be.
    pub(crate) async fn load(&self, tree: Digest) -> Result<Version, WorkError> {
        let slot = self.slots.slots().into_iter().find(|slot| slot.tree == tree);
        let slot = slot.ok_or_else(|| SlotError::NotHere { component: self.name().to_owned(), tree })?;
        let name = self.record.version_name(tree);
        if let Some(binding) = envelopes::of_encrypted(&slot) {
            let sealed = format!("the encrypted release {name}");
            envelopes::check(&sealed, &binding.header, &self.config.name, self.record.version(tree))?;
        }
        if self.record.moved_unix_ms.is_some() && !self.is_from_other_environment(tree) {
            reopen_version(&slot.path);
        }
        let slot = decryption::decrypt(slot, &name, &self.folder(), self.keyring()).await?;
        self.as_reader().link(tree)?;

        let mut released =
            parse_definition(self.record.definition_to_run(tree).as_deref()).map_err(WorkError::failed)?;
        if let Some(released) = &mut released {
            released.closes_state_directory &=
                self.record.version(tree).is_some_and(|version| version.may_close_state_directory);
        }
        let verdict = Verdict::on(released, &self.config, &self.limits());
        let links = self.as_reader().links(tree, verdict.definition());
        let mut version = Version::load(slot, name, verdict, links, &self.config, self.data()).await?;
        let visits = self.visits(tree, &version.definition, version.base.account.as_ref());
        self.host.visitors.add(self.data(), &self.config.name, visits);
        for settings in &version.definition.config {
            copy_to_memory(self.data(), settings);
        }
        if file_access::of_version(&version) == FileAccess::Writable {
            let detached = self.on_slots(move |slots| slots.stop_sharing(&tree)).await;
            detached.map_err(WorkError::blocked)?;
        }
        let labels = self.record.version(tree).and_then(|version| version.labels.as_ref());
        version.ring = labels.map(|labels| labels.ring.clone());
        let source = self.as_reader().variables_source(tree);
        if let Some(source) = source {
            wait_for_variables(&source, self.statuses()).await?;
            let variables = self.as_reader().variables(tree, &source);
            version.add_application_variables(source, variables);
        }
        self.tenancy().introduce(&version).await;
        Ok(version)
    }

    fn visits(&self, tree: Digest, definition: &Definition, account: Option<&Account>) -> Visits {
        if account.is_none() && RunAs::of(definition).is_some() {
            // A user that cannot be found must not pass for root.
            return Visits::new();
        }
        let slot = self.slots.slots().into_iter().find(|slot| slot.tree == tree);
        let is_encrypted = slot.is_some_and(|slot| envelopes::of_encrypted(&slot).is_some());
        visits_of(&self.config.name, definition, account.map(Account::uid), is_encrypted)
    }

    /// Shuts out the users that its versions in use do not need. It waits while the service is being replaced.
    pub(crate) async fn review_visitors(&self, supervisor: &Supervisor) {
        let trees: BTreeSet<Digest> = self.current().into_iter().chain(self.slots.held_trees()).collect();
        if supervisor.has_other_version() || self.host.visitors.is_reviewed(&self.config.name, &trees) {
            return;
        }
        let mut visits = Visits::new();
        for &tree in &trees {
            let definition = self.definition_of(tree);
            let account = match RunAs::of(&definition) {
                Some(wanted) => wanted.look_up().await.ok(),
                None => None,
            };
            visits.extend(self.visits(tree, &definition, account.as_ref()));
            // The process keeps its user if `agent.toml` has changed since, or the user database does not answer.
            if let Some(running) = supervisor.current().and_then(|service| service.program.account.as_ref()) {
                visits.extend(self.visits(tree, &definition, Some(running)));
            }
        }
        self.host.visitors.replace(self.data(), &self.config.name, trees, visits, &self.statuses().names());
    }

    /// Whether a loaded version has other variables than it should. During their switch, their driver sees to that.
    pub(crate) fn has_stale_variables(&self, version: &Version) -> bool {
        let Some(source) = &version.variables_source else { return false };
        let is_settled = self.statuses().get(source).is_some_and(|status| !status.borrow().is_switching);
        is_settled && self.as_reader().variables(version.tree, source) != version.application_variables
    }

    /// Runs `work` on the component's slots, on a thread that may block.
    pub(crate) async fn on_slots<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Component) -> Result<T, SlotError> + Send + 'static,
    ) -> Result<T, WorkError> {
        let slots = self.slots.clone();
        Ok(blocking(move || work(&slots)).await??)
    }

    /// Deletes the keys that others have given this machine for the component's versions.
    pub(crate) async fn forget_keys(&self) -> Result<(), WorkError> {
        let slots = self.slots.slots();
        let record = self.record.clone();
        let keyring = Arc::clone(&self.host.keyring);
        let forget = move || {
            let mut bindings = slots.iter().flat_map(|slot| envelopes::in_slot(slot, &record));
            bindings.try_for_each(|binding| keyring.forget(&binding))
        };
        Ok(blocking(forget).await??)
    }

    /// Returns the versions that may still run, or be gone back to.
    pub(crate) fn trees_in_use(&self) -> Vec<Digest> {
        self.linked_trees().into_iter().chain(self.current()).chain(self.slots().held_trees()).collect()
    }
}

/// These methods change the record.
impl Installation {
    pub(crate) fn configure(&mut self, config: ComponentConfig) {
        self.config = config;
    }

    /// Records the release's name and definition.
    pub(crate) fn record_release(&mut self, release: &Release) {
        // Releases with the same files share a record, so one that is refused must leave no trace in it.
        if release.is_trial && self.permit(release).is_err() {
            return;
        }
        let earlier = self.earlier_in_this_environment(release);
        let is_vouched_for = earlier.is_some_and(|version| !version.is_limited);
        let was_open_ended = earlier.is_some_and(|version| version.is_open_ended);
        let is_open_ended =
            release.manifest.as_ref().is_some_and(|manifest| manifest.select.rings.is_empty());
        let is_installed_now = release.is_trial || self.record.version(release.tree).is_none();
        let version = self.record.make_latest(release.tree, unix_ms(), |tree| self.slots.has(tree));
        version.may_close_state_directory |= is_installed_now;
        // Nothing is known of the signers of a release that the core has forgotten.
        if release.is_trial || release.manifest.is_some() {
            version.is_limited = release.is_limited && !is_vouched_for;
            version.is_open_ended = is_open_ended || was_open_ended;
        }
        if release.is_trial || version.labels.is_none() {
            version.labels = self.host.keyring.labels();
        }
        version.adopt(&release.version, release.manifest.as_deref());
    }

    /// Returns the record of an earlier release with the same files, unless that was only for a former environment.
    fn earlier_in_this_environment(&self, release: &Release) -> Option<&VersionRecord> {
        let is_installed = !release.is_trial || self.current() == Some(release.tree);
        if !is_installed && self.is_from_other_environment(release.tree) {
            return None;
        }
        self.record.version(release.tree)
    }

    pub(crate) fn set_environment(&mut self, environment: String) {
        self.record.environment = Some(environment);
    }

    /// Records that a former environment's files were put away, and forgets what its programs have printed.
    pub(crate) fn record_move(&mut self, environment: String) {
        self.set_environment(environment);
        self.record.moved_unix_ms = Some(unix_ms());
        self.record.warning = None;
        for entry in &mut self.record.history {
            entry.what = without_output(&entry.what);
        }
        self.outbox.update(|status| {
            status.last_lines.clear();
            status.task_lines.clear();
        });
    }

    /// Counts a trial of this version, unless it is the current one already.
    pub(crate) fn count_trial(&mut self, tree: Digest) {
        let is_switch = self.current() != Some(tree);
        if is_switch && let Some(version) = self.record.version_mut(tree) {
            version.trials = version.trials.saturating_add(1);
        }
    }

    /// Records a switch. `snapshot` has the state as the old version left it.
    pub(crate) async fn begin_switch(
        &mut self,
        switch: SwitchRecord,
        snapshot: Option<u64>,
    ) -> Result<(), WorkError> {
        let before = self.record.clone();
        for version in &mut self.record.versions {
            if version.tree == switch.to {
                version.ran_unix_ms = unix_ms();
            } else if Some(version.tree) == switch.from {
                version.ran_unix_ms = unix_ms();
                version.snapshot = snapshot;
            }
        }
        self.record.switch = Some(switch);

        // Only a revert goes on without being on the disk.
        if switch.is_revert {
            return Ok(());
        }
        let saved = self.save().await;
        if saved.is_err() {
            self.record = before;
        }
        saved
    }

    pub(crate) fn set_switch(&mut self, switch: Option<SwitchRecord>) {
        self.record.switch = switch;
    }

    pub(crate) fn set_restoring(&mut self, snapshot: Option<u64>) {
        self.record.restoring = snapshot;
    }

    pub(crate) fn set_stopped(&mut self, by: Option<StoppedBy>) {
        self.record.stopped = by;
        // It may be moved while it is stopped.
        self.clearance.is_cleared &= self.record.stopped.is_none();
    }

    pub(crate) fn set_healed(&mut self, replacement: Option<Replacement>) {
        self.record.healed = replacement;
    }

    /// Ends a stop by healing, and a replacement for which `is_over` holds.
    pub(crate) fn end_healing(&mut self, is_over: impl FnOnce(&Replacement) -> bool) {
        if matches!(self.record.stopped, Some(StoppedBy::Healing { .. })) {
            self.record.stopped = None;
        }
        if self.record.healed.as_ref().is_some_and(is_over) {
            self.record.healed = None;
        }
    }

    /// Sets the number of instances that an operator has chosen.
    pub(crate) fn set_instances(&mut self, count: Option<u16>) {
        self.record.instances = count;
    }

    /// Sets the number of instances that `[scaling]` has chosen.
    pub(crate) fn set_scaled_to(&mut self, count: Option<u16>) {
        self.record.scaled_to = count;
    }

    pub(crate) fn set_warning(&mut self, warning: Option<Warning>) {
        self.record.warning = warning;
    }

    pub(crate) fn set_shortage(&mut self, shortage: Option<String>) {
        self.record.shortage = shortage;
    }

    pub(crate) fn set_baseline(&mut self, tree: Digest, baseline: Distribution) {
        if let Some(version) = self.record.version_mut(tree) {
            version.baseline = Some(baseline);
        }
    }

    pub(crate) fn set_validated(&mut self, tree: Digest, validated: Option<Validated>) {
        if let Some(version) = self.record.version_mut(tree) {
            version.validated = validated;
        }
    }

    pub(crate) fn driver_records(&mut self) -> &mut DriverRecords {
        &mut self.record.drivers
    }

    /// Records that the fleet has completed the rollout of `tree`. Removes the slots that neither `keep` nor the
    /// component's rule holds.
    pub(crate) async fn confirm(
        &mut self,
        tree: Digest,
        mut keep: Vec<Digest>,
        listed_at: Instant,
    ) -> Result<(), WorkError> {
        if let Some(version) = self.record.version_mut(tree) {
            version.confirmed = true;
        }
        if self.record.healed.is_some_and(|healed| healed.failed != tree) {
            self.record.healed = None;
        }
        self.on_slots(move |slots| slots.set_anchor(&tree)).await?;

        keep.extend(self.record.still_needed());
        keep.extend(retained(&self.record, &self.linked_trees(), unix_ms()));
        self.on_slots(move |slots| slots.remove_unused(&keep, listed_at)).await?;
        decryption::prune(&self.folder(), self.slots.slots()).await
    }

    /// Makes `tree` the anchor in place of the version that was just left, which then has to prove itself anew.
    pub(crate) async fn take_back_confirmation(&mut self, tree: Digest) -> Result<(), WorkError> {
        let left = self.record.switch.and_then(|switch| switch.from);
        let Some(undone) = self.slots.anchor().filter(|anchor| Some(anchor.tree) == left) else {
            return Ok(());
        };
        if let Some(version) = self.record.version_mut(undone.tree) {
            version.confirmed = false;
        }
        self.on_slots(move |slots| slots.set_anchor(&tree)).await
    }

    /// Adds to the component's history, and to the agent's events.
    pub(crate) async fn note(&mut self, step: ServiceStep, what: String) {
        self.record.add_to_history(unix_ms(), step, what.clone());
        self.outbox.show(|status| &mut status.history, latest_history(&self.record));
        self.outbox.report(Report::Event { step, what }).await;
    }

    /// Notes a failure, and keeps it in the status.
    pub(crate) async fn warn(&mut self, warning: impl Into<Warning>) {
        let warning: Warning = warning.into();
        let what = warning.text().to_owned();
        self.record.warning = Some(warning);
        self.note(ServiceStep::Failure, what).await;
    }

    /// Turns the failure of a step into a warning if it is part of a revert, since the old version must serve again.
    pub(crate) async fn tolerate(
        &mut self,
        purpose: Purpose,
        outcome: Result<(), WorkError>,
    ) -> Result<(), WorkError> {
        match outcome {
            Err(error) if purpose == Purpose::Revert => {
                self.warn(format!("it was rolled back, although {error}")).await;
                Ok(())
            }
            outcome => outcome,
        }
    }
}

/// These methods write the record, and show it in the status.
impl Installation {
    /// Publishes and writes the record, if it has changed.
    pub(crate) async fn save(&mut self) -> Result<(), WorkError> {
        if self.saved == self.record {
            return Ok(());
        }
        self.publish();

        let record = self.record.clone();
        let data = self.data().to_owned();
        let name = self.name().to_owned();
        let written = blocking(move || record.write(&data, &name).map(|()| record)).await?;
        self.saved =
            written.map_err(|problem| WorkError::Failed(format!("{}: {}", problem.what, problem.why)))?;
        Ok(())
    }

    /// Saves the record, and only shows a failure: a full disk must not keep a service from running. The next call
    /// tries again.
    pub(crate) async fn save_or_warn(&mut self) {
        if let Err(error) = self.save().await {
            self.outbox.show_activity(error.to_string());
        }
    }

    /// Goes by the last version where none is installed: a machine whose replica has moved away may have the only
    /// copies of the versions that a rollback needs.
    fn default_keep(&self) -> Keep {
        let last = self.record.versions.last().map(|version| version.tree);
        let version = self.current().or(last).and_then(|tree| self.record.version(tree));
        if version.is_some_and(|version| version.definition.is_some()) {
            DEFAULT_KEEP
        } else {
            Keep::default()
        }
    }

    /// Shows in the status what follows from the record and the current definition. Also updates the record's rule
    /// for old versions.
    pub(crate) fn publish(&mut self) {
        let current = self.current();
        let released = current.and_then(|tree| self.record.released(tree));
        let definition = self.config.resolve(released.as_ref());
        self.record.keep = self.config.keep.unwrap_or_else(|| self.default_keep());

        let mut objection = None;
        let mut reader_state = ReaderState::default();
        if let Some(tree) = current {
            objection = self.describe_replacement().or_else(|| self.refusal(released.as_ref()));
            reader_state = ReaderState {
                trials: self.record.trials_of(tree),
                has_shared_links: self.as_reader().links(tree, &definition).are_shared(),
                linked: self.linked_trees(),
                is_validated: definition.model().is_some_and(|model| model.validation.is_some()),
            };
        }

        let variables_source = current.and_then(|tree| self.as_reader().variables_source(tree));
        self.outbox.update(|status| {
            status.is_open = true;
            status.reader_state = reader_state;
            status.has_process = definition.has_process();
            status.drains_machine = self.record.drivers.drained.is_some();
            status.upgrade_phase = self.record.drivers.upgrade_phase();
            status.is_removed = definition.is_removal();
            status.version = current.map(|tree| (tree, self.record.version_name(tree)));
            status.traits = traits(&definition, &self.config, &self.record, &status.traits);
            status.schedules.clone_from(&definition.schedules);
            status.history = latest_history(&self.record);
            status.needs = definition.all_needs();
            status.reads.clone_from(&definition.config);
            status.reads.extend(variables_source);
            status.snapshot_interval = definition.snapshot_interval();
            status.has_state = definition.state.is_some();
            status.copies = definition.state.as_ref().map_or(0, |state| state.copies);
            status.leaves_state_undeclared = current.is_some() && definition.leaves_state_undeclared();
            status.excluded_state = definition.state.iter().flat_map(|state| state.exclude.clone()).collect();
            status.state_folders = definition.state.iter().flat_map(|state| state.folders.clone()).collect();
            let reserves = current.is_some() && !definition.has_replicas();
            status.reservation = if reserves { definition.reservation() } else { Default::default() };
            status.has_schedule = snapshot_interval(&definition, Copies::Possible).is_some();
            status.stopped.clone_from(&self.record.stopped);
            status.warning = self.record.warning.as_ref().map(|warning| warning.text().to_owned());
            status.activity = None;
            status.objection = objection;
        });
    }

    /// Says why the current version would be refused now. `agent.toml` or the policy's limits may have changed since
    /// it was installed.
    fn refusal(&self, released: Option<&Definition>) -> Option<String> {
        if let Err(why) = check_version(released, Commands::Defined, &self.config, &self.limits()) {
            return Some(format!(
                "this version would be refused now, and none of its programs is started again: {why}"
            ));
        }
        let why = self.config.check_allowed(released?).err()?;
        Some(format!("this version would be refused now: {why}"))
    }

    /// Points the shared links at the settings for a version that has no links of its own. They may lead to what
    /// another version keeps.
    pub(crate) fn link_shared_settings(&mut self, version: &Version) -> Result<(), WorkError> {
        if !version.links.are_shared() || !version.definition.has_process() {
            return Ok(());
        }
        for name in &version.definition.config {
            let is_kept = self.statuses().get(name).is_some_and(|status| !status.borrow().kept.is_empty());
            if is_kept && let Some(offer) = self.as_reader().offer_for(version.tree, name) {
                // The settings' driver follows the status, and must not move them back.
                self.publish();
                version.links.point_at(&offer).map_err(|error| cannot_link(name, &error))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
impl Host {
    /// Returns a machine that is in no fleet.
    pub(crate) fn for_test(data: &Path, slots: Arc<Slots>) -> Self {
        let identity = groundswell_protocol::identity::KeyPair::from_seed(&[1; 32]);
        let keyring = Keyring::new(identity, watch::channel(None).1, None, data);
        Self {
            data: data.to_owned(),
            slots,
            statuses: Statuses::default(),
            visitors: Visitors::default(),
            keyring: Arc::new(keyring),
            settled_environment: watch::channel(None).1,
            limits: watch::Sender::default().subscribe(),
            fleet: watch::channel(Some(Arc::new(crate::custody::Alone) as Arc<dyn Fleet>)).1,
            tenants: Tenants::default(),
            launcher: None,
            started_unix_ms: unix_ms(),
        }
    }
}

//! What this machine has of one component: its section of `agent.toml`, its slots, and its record.
//!
//! Nothing here starts or stops a process. The record is changed only through these methods, and written by
//! `Installation::save`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_config::ComponentConfig;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_proxy::distribution::Distribution;
use groundswell_release::definition::{Definition, Instances, Keep};
use groundswell_secrets::keyring::Keyring;
use groundswell_storage::slots::{Component, SlotError, Slots};
use groundswell_storage::snapshots::Snapshots;
use groundswell_units::clock::unix_ms;
use tokio::sync::watch;

use crate::decryption;
use crate::error::{WorkError, blocking};
use crate::jobs::{Release, Report};
use crate::keep::retained;
use crate::links::{Reader, cannot_link};
use crate::offer::Reading;
use crate::outbox::Outbox;
use crate::permission::{Permitted, Verdict, check_version};
use crate::record::{
    ComponentRecord, Direction, DriverRecords, Replacement, StoppedBy, SwitchRecord, parse_definition,
};
use crate::status::Statuses;
use crate::summary::{latest_history, traits};
use crate::version::{Version, snapshot_interval};

/// For releases with a definition. Others keep no old versions unless `agent.toml` says so.
const DEFAULT_KEEP: Keep =
    Keep { versions: 3, age: Some(Duration::from_secs(30 * 86_400)), bytes: Some(2_000_000_000) };

/// What all components of an agent are installed with.
#[derive(Clone)]
pub struct Host {
    pub data: PathBuf,
    pub slots: Arc<Slots>,
    pub statuses: Statuses,
    pub keyring: Arc<Keyring>,
    /// Of the newest policy.
    pub limits: watch::Receiver<ReleaseLimits>,
}

pub(crate) struct Installation {
    config: ComponentConfig,
    host: Host,
    outbox: Outbox,
    slots: Component,
    record: ComponentRecord,
    /// As it is on the disk.
    saved: ComponentRecord,
}

/// Reading.
impl Installation {
    pub(crate) async fn open(config: ComponentConfig, host: Host, outbox: Outbox) -> Result<Self, WorkError> {
        let all = Arc::clone(&host.slots);
        let name = config.name.clone();
        let slots = blocking(move || all.component(name.as_str())).await??;
        let name = config.name.as_str();
        let record = ComponentRecord::read(&host.data, name).map_err(|error| {
            WorkError::Blocked(format!(
                "services/{name}/component.json cannot be read ({error}): restore or remove it"
            ))
        })?;
        Ok(Self { config, host, outbox, slots, saved: record.clone(), record })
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

    /// Holds its slots, and what is made from them.
    pub(crate) fn folder(&self) -> PathBuf {
        self.data().join("components").join(self.name())
    }

    /// Holds the agent's own files about it.
    pub(crate) fn service_folder(&self) -> PathBuf {
        self.data().join("services").join(self.name())
    }

    pub(crate) fn statuses(&self) -> &Statuses {
        &self.host.statuses
    }

    pub(crate) fn keyring(&self) -> &Keyring {
        &self.host.keyring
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
        Snapshots::new(self.data(), self.name())
    }

    pub(crate) fn as_reader(&self) -> Reader<'_> {
        Reader { config: &self.config, record: &self.record, statuses: self.statuses(), data: self.data() }
    }

    /// The version that runs or should run.
    pub(crate) fn current(&self) -> Option<Digest> {
        self.record.switch.map(|switch| switch.to).or_else(|| self.slots.active().map(|slot| slot.tree))
    }

    /// The active version, and those to go back to.
    pub(crate) fn linked_trees(&self) -> Vec<Digest> {
        let linked = [self.slots.active(), self.slots.previous(), self.slots.anchor()];
        linked.into_iter().flatten().map(|slot| slot.tree).collect()
    }

    /// Never a version that the fleet has stopped, or has rolled back from.
    pub(crate) fn version_before(&self, tree: Digest) -> Option<Digest> {
        let switch = self.record.switch.filter(|switch| {
            switch.to == tree && !switch.is_revert && switch.direction == Some(Direction::Forward)
        })?;
        switch.from.filter(|from| self.slots.has(from))
    }

    /// The version that this machine may run by itself in place of `tree`. It does so only once.
    pub(crate) fn substitute_for(&self, tree: Digest) -> Option<Digest> {
        self.version_before(tree).filter(|_| self.record.healed.is_none())
    }

    pub(crate) fn describe_replacement(&self) -> Option<String> {
        let Replacement { failed, instead, has_drifted } =
            self.record.healed.filter(|healed| self.current() == Some(healed.instead))?;
        let failed = self.record.version_name(failed);
        let instead = self.record.version_name(instead);
        let what = if has_drifted { "drifted" } else { "kept failing" };
        Some(format!(
            "version {failed} {what}, so version {instead} runs in its place; `swell component restart {}` tries {failed} again",
            self.name()
        ))
    }

    pub(crate) fn instance_count(&self, version: &Version) -> u16 {
        let Instances { min, max } = version.definition.instances;
        let scaled_to = self.record.scaled_to.filter(|_| version.definition.scaling.is_some());
        self.record.instances.or(scaled_to).unwrap_or(min).min(max).max(min)
    }

    /// With this machine's overrides.
    pub(crate) fn definition_of(&self, tree: Digest) -> Definition {
        self.config.resolve(self.record.released(tree).as_ref())
    }

    fn limits(&self) -> ReleaseLimits {
        self.host.limits.borrow().clone()
    }

    pub(crate) fn permit<'a>(&self, release: &'a Release) -> Result<Permitted<'a>, String> {
        Permitted::check(release, &self.record, &self.config, &self.limits())
    }

    /// Decrypts its files and links its settings, if need be.
    pub(crate) async fn load(&self, tree: Digest) -> Result<Version, WorkError> {
        let slot = self.slots.slots().into_iter().find(|slot| slot.tree == tree);
        let slot = slot.ok_or_else(|| SlotError::NotHere { component: self.name().to_owned(), tree })?;
        let name = self.record.version_name(tree);
        let slot = decryption::decrypt(slot, &name, &self.folder(), self.keyring()).await?;
        self.as_reader().link(tree)?;
        let text = self.record.version(tree).and_then(|version| version.definition.as_deref());
        let released = parse_definition(text).map_err(WorkError::Failed)?;
        let verdict = Verdict::on(released, &self.config, &self.limits());
        let links = self.as_reader().links(tree, verdict.definition());
        Version::load(slot, name, verdict, links, &self.config, self.data()).await
    }

    pub(crate) async fn on_slots<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Component) -> Result<T, SlotError> + Send + 'static,
    ) -> Result<T, WorkError> {
        let slots = self.slots.clone();
        Ok(blocking(move || work(&slots)).await??)
    }

    /// The versions that may still run, or be gone back to.
    pub(crate) fn trees_in_use(&self) -> Vec<Digest> {
        self.linked_trees().into_iter().chain(self.current()).collect()
    }
}

/// Changing the record.
impl Installation {
    pub(crate) fn configure(&mut self, config: ComponentConfig) {
        self.config = config;
    }

    /// Releases with the same files share a record, so one that is refused must leave no trace in it.
    pub(crate) fn learn(&mut self, release: &Release) {
        if release.is_trial && self.permit(release).is_err() {
            return;
        }
        let version = self.record.make_latest(release.tree, unix_ms(), |tree| self.slots.has(tree));
        if release.is_trial || version.labels.is_none() {
            version.labels = self.host.keyring.labels();
        }
        version.adopt(&release.version, release.manifest.as_deref());
    }

    pub(crate) fn count_trial(&mut self, tree: Digest) {
        let is_switch = self.current() != Some(tree);
        if let Some(version) = self.record.version_mut(tree).filter(|_| is_switch) {
            version.trials = version.trials.saturating_add(1);
        }
    }

    /// `snapshot` has the state as the old version left it. Only a revert goes on without being on the disk.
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
        if switch.is_revert {
            return Ok(());
        }
        self.save().await.inspect_err(|_| self.record = before)
    }

    pub(crate) fn set_switch(&mut self, switch: Option<SwitchRecord>) {
        self.record.switch = switch;
    }

    pub(crate) fn set_restoring(&mut self, snapshot: Option<u64>) {
        self.record.restoring = snapshot;
    }

    pub(crate) fn set_stopped(&mut self, by: Option<StoppedBy>) {
        self.record.stopped = by;
    }

    pub(crate) fn set_healed(&mut self, replacement: Option<Replacement>) {
        self.record.healed = replacement;
    }

    /// Ends a stop by healing, and a replacement for which `is_over` holds.
    pub(crate) fn end_healing(&mut self, is_over: impl FnOnce(&Replacement) -> bool) {
        self.record.stopped.take_if(|by| *by != StoppedBy::Operator);
        self.record.healed.take_if(|healed| is_over(healed));
    }

    /// An operator's number.
    pub(crate) fn set_instances(&mut self, count: Option<u16>) {
        self.record.instances = count;
    }

    /// The number that `[scaling]` has chosen.
    pub(crate) fn set_scaled_to(&mut self, count: Option<u16>) {
        self.record.scaled_to = count;
    }

    pub(crate) fn set_warning(&mut self, warning: Option<String>) {
        self.record.warning = warning;
    }

    pub(crate) fn set_baseline(&mut self, tree: Digest, baseline: Distribution) {
        if let Some(version) = self.record.version_mut(tree) {
            version.baseline = Some(baseline);
        }
    }

    pub(crate) fn driver_records(&mut self) -> &mut DriverRecords {
        &mut self.record.drivers
    }

    /// The fleet has completed the rollout of `tree`. Removes the slots that neither `keep` nor the rule holds.
    pub(crate) async fn confirm(
        &mut self,
        tree: Digest,
        mut keep: Vec<Digest>,
        listed_at: Instant,
    ) -> Result<(), WorkError> {
        if let Some(version) = self.record.version_mut(tree) {
            version.confirmed = true;
        }
        self.record.healed.take_if(|healed| healed.failed != tree);
        self.on_slots(move |slots| slots.set_anchor(&tree)).await?;
        keep.extend(self.record.still_needed());
        keep.extend(retained(&self.record, &self.linked_trees(), unix_ms()));
        self.on_slots(move |slots| slots.remove_unused(&keep, listed_at)).await?;
        decryption::prune(&self.folder(), self.slots.slots()).await
    }

    /// Adds to the component's history, and to the agent's events.
    pub(crate) async fn note(&mut self, step: ServiceStep, what: String) {
        self.record.add_to_history(unix_ms(), step, what.clone());
        self.outbox.show(|status| &mut status.history, latest_history(&self.record));
        self.outbox.report(Report::Event { step, what }).await;
    }

    /// Notes a failure, and keeps it in the status.
    pub(crate) async fn warn(&mut self, what: String) {
        self.record.warning = Some(what.clone());
        self.note(ServiceStep::Failure, what).await;
    }

    /// In a revert a failed step is noted and passed over: the old version must serve again.
    pub(crate) async fn tolerate(
        &mut self,
        is_revert: bool,
        outcome: Result<(), WorkError>,
    ) -> Result<(), WorkError> {
        match outcome {
            Err(error) if is_revert => {
                self.warn(format!("it went back, although {error}")).await;
                Ok(())
            }
            outcome => outcome,
        }
    }
}

/// Writing and showing it.
impl Installation {
    pub(crate) async fn save(&mut self) -> Result<(), WorkError> {
        if self.saved != self.record {
            self.publish();
            let record = self.record.clone();
            let data = self.data().to_owned();
            let name = self.name().to_owned();
            self.saved = blocking(move || record.write(&data, &name).map(|()| record))
                .await?
                .map_err(WorkError::Failed)?;
        }
        Ok(())
    }

    /// A full disk must not keep a service from running. The write is repeated.
    pub(crate) async fn save_or_warn(&mut self) {
        if let Err(error) = self.save().await {
            self.outbox.show_activity(error.to_string());
        }
    }

    /// Shows in the status what follows from the record and the current definition.
    pub(crate) fn publish(&mut self) {
        let current = self.current();
        let released = current.and_then(|tree| self.record.released(tree));
        let definition = self.config.resolve(released.as_ref());
        self.record.keep = self.config.keep.or(released.as_ref().map(|_| DEFAULT_KEEP)).unwrap_or_default();
        let objection =
            self.describe_replacement().or_else(|| current.and_then(|_| self.refusal(released.as_ref())));
        let reading = current.map(|tree| Reading {
            trials: self.record.trials_of(tree),
            has_shared_links: self.as_reader().links(tree, &definition).are_shared(),
            linked: self.linked_trees(),
        });
        self.outbox.update(|status| {
            status.is_open = true;
            status.reading = reading.unwrap_or_default();
            status.has_process = definition.has_process();
            status.is_removed = definition.is_removal();
            status.version = current.map(|tree| (tree, self.record.version_name(tree)));
            status.traits = traits(&definition, &self.config);
            status.history = latest_history(&self.record);
            status.needs = definition.all_needs();
            status.reads.clone_from(&definition.config);
            status.copies = definition.state.as_ref().map_or(0, |state| state.copies);
            status.state_folders = definition.state.iter().flat_map(|state| state.folders.clone()).collect();
            let reserves = current.is_some() && !definition.has_replicas();
            status.reservation = if reserves { definition.reservation() } else { Default::default() };
            status.has_schedule = snapshot_interval(&definition, true).is_some();
            status.stopped.clone_from(&self.record.stopped);
            status.warning.clone_from(&self.record.warning);
            status.activity = None;
            status.objection = objection;
        });
    }

    /// `agent.toml` or the policy's limits may have changed since the current version was installed.
    fn refusal(&self, released: Option<&Definition>) -> Option<String> {
        if let Err(why) = check_version(released, false, &self.config, &self.limits()) {
            return Some(format!(
                "this version would be refused now, and none of its programs is started again: {why}"
            ));
        }
        let why = self.config.check_allowed(released?).err()?;
        Some(format!("this version would be refused now: {why}"))
    }

    /// A version without links of its own moves the shared ones, if they may lead to what another version keeps.
    pub(crate) fn link_shared_settings(&mut self, version: &Version) -> Result<(), WorkError> {
        if !version.links.are_shared() || !version.definition.has_process() {
            return Ok(());
        }
        for name in &version.definition.config {
            let is_kept = self.statuses().get(name).is_some_and(|status| !status.borrow().kept.is_empty());
            if let Some(offer) = self.as_reader().offer_for(version.tree, name).filter(|_| is_kept) {
                // The settings' driver follows the status, and must not move them back.
                self.publish();
                version.links.point_at(&offer).map_err(|error| cannot_link(name, &error))?;
            }
        }
        Ok(())
    }
}

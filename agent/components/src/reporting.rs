//! What a worker writes to its record, and shows in its status.

use std::time::Duration;

use groundswell_api::components::HistoryEntry;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::Keep;
use groundswell_running::service::runner::RunnerKind;
use groundswell_running::service::sandbox;
use groundswell_units::clock::unix_ms;

use crate::error::{WorkError, blocking};
use crate::record::VersionRecord;
use crate::schedule;
use crate::version::old_systemd_remark;
use crate::worker::{Release, Report, Worker};

const HISTORY_MAX: usize = 200;
/// Remembered versions whose slots are gone.
const GONE_VERSIONS_MAX: usize = 20;
/// For releases with a definition. Others keep no old versions unless `agent.toml` says so.
const DEFAULT_KEEP: Keep =
    Keep { versions: 3, age: Some(Duration::from_secs(30 * 86_400)), bytes: Some(2_000_000_000) };

impl Worker {
    /// Releases with the same files share a record, so one that is refused must leave no trace in it.
    pub(super) fn learn(&mut self, release: &Release) {
        if release.is_trial && self.check_permission(release).is_err() {
            return;
        }
        let versions = &mut self.record.versions;
        let known = versions
            .iter()
            .position(|version| version.tree == release.tree)
            .map(|index| versions.remove(index));
        let mut version = known.unwrap_or_else(|| VersionRecord {
            tree: release.tree,
            version: String::new(),
            bytes: 0,
            definition: None,
            confirmed: false,
            ran_unix_ms: unix_ms(),
            snapshot: None,
            labels: None,
            baseline: None,
            displaced: None,
            trials: 0,
        });
        if release.is_trial || version.labels.is_none() {
            version.labels = self.context.keyring.labels();
        }
        version.adopt(&release.version, release.manifest.as_deref());
        let is_gone = |version: &VersionRecord| !self.slots.has(&version.tree);
        let surplus =
            versions.iter().filter(|version| is_gone(version)).count().saturating_sub(GONE_VERSIONS_MAX);
        versions.extract_if(.., |version| is_gone(version)).take(surplus).for_each(drop);
        versions.push(version);
    }

    /// Adds to the component's history, and to the agent's events.
    pub(super) async fn note(&mut self, step: ServiceStep, what: String) {
        let history = &mut self.record.history;
        history.push(HistoryEntry { unix_ms: unix_ms(), step, what: what.clone() });
        if history.len() > HISTORY_MAX {
            // A crash loop or a changing load must not push everything else out.
            let routine = history[..HISTORY_MAX - 20].iter().position(|entry| {
                matches!(entry.step, ServiceStep::HealRestart | ServiceStep::Scale | ServiceStep::Maintenance)
            });
            history.remove(routine.unwrap_or(0));
        }
        self.context.report(Report::Event { step, what }).await;
    }

    /// Notes a failure, and keeps it in the status.
    pub(super) async fn warn(&mut self, what: String) {
        self.record.warning = Some(what.clone());
        self.note(ServiceStep::Failure, what).await;
    }

    pub(super) async fn save(&mut self) -> Result<(), WorkError> {
        if self.saved != self.record {
            self.publish();
            let (record, data, name) =
                (self.record.clone(), self.context.data.clone(), self.name().to_owned());
            self.saved = blocking(move || record.write(&data, &name).map(|()| record))
                .await?
                .map_err(WorkError::Failed)?;
        }
        Ok(())
    }

    /// A full disk must not keep a service from running. The write is repeated.
    pub(super) async fn save_or_warn(&mut self) {
        if let Err(error) = self.save().await {
            self.context.status.send_modify(|status| status.remark = Some(error.to_string()));
        }
    }

    pub(super) fn publish(&mut self) {
        self.show_model();
        let (current, config) = (self.current(), &self.context.config);
        let released = current.and_then(|tree| self.released(tree));
        let definition = config.resolve(released.as_ref());
        let forbidden = self.permission_remark().or_else(|| {
            let why = config.check_allowed(released.as_ref()?).err()?;
            Some(format!("this version would be refused now: {why}"))
        });
        self.record.keep = config.keep.or(released.map(|_| DEFAULT_KEEP)).unwrap_or_default();
        let own = self.supervisor.current().filter(|service| service.runner == RunnerKind::Agent);
        let remark = self
            .describe_replacement()
            .or(forbidden)
            .or_else(|| self.packages_remark())
            .or_else(|| self.record.warning.clone())
            .or_else(|| self.settings_remark())
            .or_else(|| old_systemd_remark(config, self.running.as_ref()?))
            .or_else(|| sandbox::unenforced(&own?.program));
        let reading = self.reading(&definition);
        self.context.status.send_modify(|status| {
            (status.is_open, status.reading) = (true, reading);
            status.has_process = definition.has_process();
            status.version = current.map(|tree| (tree, self.record.version_name(tree)));
            status.needs = definition.all_needs();
            status.reads.clone_from(&definition.config);
            status.service_status = Some(self.supervisor.status());
            status.copies = definition.state.as_ref().map_or(0, |state| state.copies);
            status.state_folders = definition.state.iter().flat_map(|state| state.folders.clone()).collect();
            status.has_schedule = schedule::interval(&definition, true).is_some();
            status.stopped.clone_from(&self.record.stopped);
            status.remark = remark;
            status.overview = Some(self.supervisor.overview());
        });
    }
}

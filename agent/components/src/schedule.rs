//! Snapshots a component's state at intervals, so that its copies on other members stay fresh.

use std::time::Duration;

use groundswell_release::definition::{Definition, Hook};
use groundswell_storage::snapshots::Reason;
use groundswell_units::clock::unix_ms;
use tokio::time::Instant;

use crate::error::{WorkError, blocking};
use crate::version::Version;
use crate::worker::Worker;

/// With the time to send it, and a backup every quarter of an hour, at most 30 minutes are lost.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(600);
const FIRST_AFTER: Duration = Duration::from_secs(30);

/// A service is stopped for a snapshot unless it has a backup hook, so then the definition must ask for it.
pub(super) fn interval(definition: &Definition, is_copied: bool) -> Option<Duration> {
    let state = definition.state.as_ref()?;
    let is_harmless = definition.hooks.commands.contains_key(&Hook::Backup) || !definition.has_process();
    state
        .every
        .or((is_copied && is_harmless && state.copies > 0).then_some(DEFAULT_INTERVAL))
        .filter(|every| !every.is_zero())
}

impl Worker {
    pub(super) async fn snapshot_if_due(&mut self) {
        let Some(version) =
            self.running.as_ref().filter(|version| self.is_running() || !version.definition.has_process())
        else {
            return;
        };
        let Some(every) = interval(&version.definition, self.context.has_recovery_key) else { return };
        let due = self
            .snapshot_at
            .unwrap_or_else(|| Instant::now() + self.first_pause(every))
            .min(Instant::now() + every);
        self.snapshot_at = Some(due);
        let must_stop = !version.has_hook(Hook::Backup) && version.definition.has_process();
        if Instant::now() < due || must_stop && self.supervisor.previous().is_some() {
            return;
        }
        let version = version.clone();
        let must_stop = must_stop && version.base.forbidden.is_none();
        if must_stop {
            self.stop_probes();
            self.supervisor.pause().await;
        }
        let problem = self
            .snapshot_on_schedule(&version)
            .await
            .err()
            .map(|error| format!("the scheduled snapshot failed: {error}"));
        if must_stop {
            // A failure shows in the status, and is retried.
            let _ = self.start_again().await;
        }
        problem.iter().for_each(|why| tracing::warn!(component = self.name(), "{why}"));
        self.context.status.send_modify(|status| status.snapshot_problem = problem);
        self.snapshot_at = Some(Instant::now() + every);
    }

    /// Restarts of the agent neither put snapshots off nor bring them forward.
    fn first_pause(&self, every: Duration) -> Duration {
        let newest = self
            .snapshots()
            .list()
            .unwrap_or_default()
            .into_iter()
            .rfind(|snapshot| snapshot.reason != Reason::Fetched);
        let started = self
            .current()
            .and_then(|tree| self.record.version(tree))
            .map_or(0, |version| version.ran_unix_ms);
        let (since, pause) = newest.map_or((started, FIRST_AFTER), |snapshot| (snapshot.unix_ms, every));
        pause.saturating_sub(Duration::from_millis(unix_ms().saturating_sub(since)))
    }

    /// Adds nothing to the history, which it would crowd.
    pub(super) async fn run_backup_hook(&self, version: &Version) -> Result<(), WorkError> {
        if let Some(hook) = version.hook(Hook::Backup, &version.name, &version.name) {
            version.prepare_folders().await?;
            let ran = self
                .supervisor
                .runner(version.runner)
                .run_once(Hook::Backup.name(), hook, version.definition.hooks.timeout)
                .await;
            ran.map_err(|failure| WorkError::Failed(format!("`backup` ended with {}", failure.exit)))?;
        }
        Ok(())
    }

    async fn snapshot_on_schedule(&mut self, version: &Version) -> Result<(), WorkError> {
        version.check_snapshot_permitted()?;
        self.run_backup_hook(version).await?;
        let (snapshots, folders, name) = (self.snapshots(), version.state_folders(), version.name.clone());
        let made = blocking(move || {
            snapshots.create(&folders, &name, Reason::Scheduled).and_then(|_| snapshots.prune_scheduled())
        })
        .await?;
        made.map_err(|error| WorkError::Failed(error.to_string()))
    }
}

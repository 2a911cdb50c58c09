//! Restores the state of a time between two snapshots: the `replay` hook applies the later one's log to the earlier.
//!
//! Until the hook has succeeded, the record says that what it replaces is being restored. So after a failure or a crash
//! that data comes back, and nothing starts on a snapshot that has not reached its time.

use std::path::PathBuf;

use groundswell_api::components::Replay;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::Hook;
use groundswell_state::order::Made;
use groundswell_state::snapshots::{Reason, Snapshot, SnapshotError, Snapshots};
use groundswell_units::clock::unix_ms;

use super::{State, check_room_to_restore};
use crate::error::{WorkError, blocking};
use crate::live_snapshot::Wanted;
use crate::version::Version;

/// The two snapshots between which a time lies.
struct Span {
    base: Snapshot,
    later: Snapshot,
}

impl State<'_> {
    /// Restores the snapshot `id`, and brings it forward. Returns the snapshot of what it has replaced.
    pub(crate) async fn replay_for_operator(
        &mut self,
        version: &Version,
        id: u64,
        replay: Replay,
    ) -> Result<u64, WorkError> {
        let Some(log) = version.replayed_log() else {
            return Err(WorkError::Failed(format!("version {} has no `replay` hook", version.name)));
        };
        if replay.unix_ms > unix_ms() {
            return Err(WorkError::Failed("by the machine's clock, that time is in the future".to_owned()));
        }
        // Half-restored data must not come back as if it were whole.
        self.installed.check_restored()?;
        let _in_use = replay.log_from.and_then(|later| self.installed.snapshots().hold(later).ok());
        let _sharers = self.stop_sharers(id).await?;

        let span = self.find_span(version, id, replay).await?;
        let later = span.later.id;
        let replaced = self.save_replaced(version).await?;
        // There must be room for the way back too.
        for needed in [id, later, replaced] {
            let bytes = self.on_snapshots(move |snapshots| snapshots.bytes_to_restore(needed)).await?;
            check_room_to_restore(&version.state_folders(), bytes)?;
        }

        self.installed.set_restoring(Some(replaced));
        let replayed = self.restore_and_run_hook(version, &span, replay, log.clone(), replaced).await;
        let removed = self.on_snapshots(move |snapshots| snapshots.remove_later_log(&log)).await;
        if let Err(error) = replayed.and(removed) {
            // They say why, but no error takes a program's output off the machine. The operator fetches them with a key.
            let lines = error.last_lines().to_vec();
            self.installed.outbox().update(|status| {
                status.task_lines.insert(Hook::Replay.name().to_owned(), lines);
            });
            self.replace_folders(replaced).await?;
            return Err(WorkError::Failed(format!("it keeps the data that it had, since {error}")));
        }

        self.on_snapshots(Snapshots::abandon_restore).await?;
        self.installed.set_restoring(None);
        self.installed.set_warning(None);
        let what = format!("restored the state of snapshot {id}, and replayed the log of snapshot {later}");
        self.installed.note(ServiceStep::Restore, what).await;
        self.installed.save_or_warn().await;
        self.note_consent(id, version.state_folders()).await?;
        self.save_restored(version).await;
        Ok(replaced)
    }

    /// Lets a later restore reach the time since the last snapshot. What is set aside cannot, having no position.
    pub(super) async fn keep_end_of_log(&mut self, version: &Version) {
        if !version.has_hook(Hook::Replay) || !self.processes.is_running() {
            return;
        }
        if let Err(error) = self.save_last_of_generation(version).await {
            tracing::warn!(component = self.installed.name(), "The end of its log was not saved: {error}.");
        }
    }

    async fn save_last_of_generation(&mut self, version: &Version) -> Result<Snapshot, WorkError> {
        let wanted = Wanted::of(self.installed, version, Reason::Scheduled);
        let wanted = wanted.placed_in_history(self.installed).await?;
        self.save_stopped(version, wanted).await
    }

    /// Finds the snapshot whose log is replayed, and checks that it leads from the snapshot `id` to the time.
    async fn find_span(&mut self, version: &Version, id: u64, replay: Replay) -> Result<Span, WorkError> {
        let base = self.on_snapshots(move |snapshots| snapshots.get(id)).await?;
        let later = match replay.log_from {
            Some(later) => {
                self.keep_end_of_log(version).await;
                self.on_snapshots(move |snapshots| snapshots.get(later)).await?
            }
            None => self.save_last_of_generation(version).await?,
        };
        let is_between = (base.unix_ms..=later.unix_ms).contains(&replay.unix_ms);
        if !is_between || !Made::from(&later).continues(Made::from(&base)) {
            return Err(WorkError::Failed(format!("no log leads from snapshot {id} to that time")));
        }
        // The operator's command has seen every snapshot but this new one, and has asked for consent to any gap.
        if replay.log_from.is_none()
            && base.left_out.is_none()
            && let Some(lacks) = &later.left_out
        {
            return Err(WorkError::Failed(format!(
                "the log is that of the present state, whose snapshot is incomplete: it lacks {lacks}"
            )));
        }
        Ok(Span { base, later })
    }

    async fn restore_and_run_hook(
        &mut self,
        version: &Version,
        span: &Span,
        replay: Replay,
        log: PathBuf,
        replaced: u64,
    ) -> Result<(), WorkError> {
        let id = span.base.id;
        self.installed.save().await?;
        self.on_snapshots(move |snapshots| {
            snapshots.restore_with_later_log(id, &log, replay.log_from, replaced)
        })
        .await?;
        // Another machine may have had another id for the user.
        version.prepare_folders().await?;

        let time = replay.unix_ms.to_string();
        let base_time = span.base.unix_ms.to_string();
        let later_time = span.later.unix_ms.to_string();
        let variables = [
            ("SWELL_REPLAY_UNIX_MS", time.as_str()),
            ("SWELL_REPLAY_BASE_UNIX_MS", base_time.as_str()),
            ("SWELL_REPLAY_LATER_UNIX_MS", later_time.as_str()),
        ];
        let hook = version.hook_with(Hook::Replay, &variables);
        let hook = hook.expect("BUG: a definition with `state.log` has this hook");
        let timeout = version.definition.hooks.timeout;
        self.processes.site(self.installed).run_command(version, Hook::Replay.name(), hook, timeout).await
    }

    async fn on_snapshots<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Snapshots) -> Result<T, SnapshotError> + Send + 'static,
    ) -> Result<T, WorkError> {
        let snapshots = self.installed.snapshots().excluding(self.left_alone());
        blocking(move || work(&snapshots)).await?.map_err(WorkError::failed)
    }
}

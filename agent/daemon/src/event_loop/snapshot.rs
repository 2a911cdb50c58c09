//! Updates the rollout history and the metrics from a snapshot of the node's status, after events that affect them.

use std::path::Path;
use std::time::{Duration, Instant};

use groundswell_api::rollouts::RolloutRecord;
use groundswell_history::rollouts::tracker::HistoryTracker;
use groundswell_history::rollouts::writer::{HistoryReader, HistoryWriter};
use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::{Event, SignedBy, Status};
use groundswell_protocol::trust::command::Instruction;
use groundswell_storage::archive::Archive;
use groundswell_units::clock::{unix_ms, unix_seconds};

use super::Agent;

/// Relative to the data directory.
const FILE: &str = "history.jsonl";
/// Measurements and waits change without events.
const REFRESH_EVERY: Duration = Duration::from_secs(5);
/// A snapshot lists every member, so a large fleet takes them less often.
const REFRESH_PER_MEMBER: Duration = Duration::from_millis(1);
/// It also lists every rollout, and each of those causes several. Beyond this many, events share a snapshot.
const FEW_ROLLOUTS_MAX: usize = 32;
/// Nor does any event say that another machine has fallen behind.
const IDLE_REFRESH_EVERY: Duration = Duration::from_secs(15);
const SHARED_EVERY: Duration = Duration::from_secs(1);

/// Appends to the rollout history.
pub(super) struct History {
    tracker: HistoryTracker,
    writer: HistoryWriter,
    archive: Archive,
    conditions_due: Instant,
    /// Soon while a rollout is live or waits here, a machine is behind, or there are receivers.
    snapshot_due: Option<Instant>,
    /// With many rollouts, no event causes a snapshot before this.
    quiet_until: Option<Instant>,
    /// An event waits for that.
    is_behind: bool,
}

impl History {
    /// Also returns the records that it has, the newest first.
    pub(super) fn open(data: &Path) -> std::io::Result<(Self, Vec<RolloutRecord>)> {
        let (writer, recorded) = HistoryWriter::start(data.join(FILE))?;
        let tracker = HistoryTracker::new(recorded.clone());
        let archive = Archive::start(data)?;
        let history = Self {
            tracker,
            writer,
            archive,
            conditions_due: Instant::now(),
            snapshot_due: None,
            quiet_until: None,
            is_behind: false,
        };
        Ok((history, recorded))
    }

    /// Returns the new records. Receivers must hear of lost machines, which no event reports.
    fn update(&mut self, status: &Status, starting: bool, has_receivers: bool) -> Vec<RolloutRecord> {
        let records = self.tracker.update(status, unix_ms(), starting);
        self.writer.write(records.clone());
        let has_many = status.rollouts.len() > FEW_ROLLOUTS_MAX;
        self.quiet_until = has_many.then(|| Instant::now() + SHARED_EVERY);
        self.is_behind = false;
        let changes = status.rollouts.iter().any(|one| one.ending.is_none() || one.gates.my_wait.is_some());
        let pause = REFRESH_PER_MEMBER * u32::try_from(status.members.len()).unwrap_or(u32::MAX);
        let pin_ends = status.pins.iter().filter(|one| one.in_force).map(|one| one.pin.until).min();
        let pin_left = pin_ends.map(|until| Duration::from_secs(until.saturating_sub(unix_seconds())));
        let idle = IDLE_REFRESH_EVERY.min(pin_left.unwrap_or(Duration::MAX));
        let due_in =
            if changes || has_receivers || !status.behind.is_empty() { Duration::ZERO } else { idle };
        self.snapshot_due = Instant::now().checked_add(due_in.max(pause).max(REFRESH_EVERY));
        records
    }

    /// When the snapshot that events wait for is due.
    pub(super) fn deferred_until(&self) -> Option<Instant> {
        self.quiet_until.filter(|_| self.is_behind)
    }

    pub(super) fn add(&mut self, records: Vec<RolloutRecord>) {
        self.writer.write(self.tracker.adopt(records));
    }

    /// Waits for pending writes.
    pub(super) async fn close(self) {
        // A panic has been logged already.
        let _ = tokio::task::spawn_blocking(move || {
            self.writer.finish();
            self.archive.finish();
        })
        .await;
    }

    pub(super) fn reader(&self) -> HistoryReader {
        self.writer.reader()
    }
}

/// Whether the event affects history or metrics. A snapshot costs as much as `swell status`, too much for every vote.
pub(super) fn needs_snapshot(event: &Event) -> bool {
    matches!(
        event,
        Event::Rollout { .. }
            | Event::Done { .. }
            | Event::Stopped { .. }
            | Event::StopTakenBack { .. }
            | Event::Switched { .. }
            | Event::Health { .. }
            | Event::Alert { .. }
            | Event::Commanded { instruction: Instruction::Approve(_), .. }
            | Event::Pinned { .. }
            | Event::Clock { .. }
            | Event::Policy { .. }
            | Event::Census { .. }
            | Event::Inventory { .. }
            | Event::Stage {
                to: Stage::Healthy | Stage::Confirmed | Stage::Reverted | Stage::Failed | Stage::Stuck,
                ..
            }
    )
}

impl Agent {
    pub(super) fn take_snapshot_soon(&mut self) {
        match self.history.quiet_until {
            Some(until) if Instant::now() < until => self.history.is_behind = true,
            _ => self.take_snapshot(false),
        }
    }

    /// `starting` is true for the first snapshot after start-up.
    pub(super) fn take_snapshot(&mut self, starting: bool) {
        let status = self.node.status(self.clock.now());
        self.metrics.set_status(&status);
        let records = self.history.update(&status, starting, !self.reporting.notifier.receivers().is_empty());
        self.reporting.observe(&status, &records);
        self.history.archive.update(&status, |rollout| self.node.release_facts(rollout).into_iter().next());
    }

    pub(super) fn refresh_measured(&mut self) {
        let now = Instant::now();
        if self.history.snapshot_due.is_some_and(|due| due <= now) {
            self.take_snapshot(false);
        } else if self.history.conditions_due <= now {
            self.history.conditions_due = now + REFRESH_EVERY;
            self.metrics.set_conditions(self.node.conditions(self.clock.now()));
        }
    }

    /// Records who or what is behind a stop or an approval, since the status may not say.
    pub(super) fn record_stop_signers(&mut self, event: &Event, signed_by: &[SignedBy]) {
        if let Event::Commanded { rollout, instruction: Instruction::Stop, .. } = event {
            self.history.tracker.stopped_by(*rollout, signed_by.iter().map(|signer| signer.key).collect());
        }
        if let Event::Commanded { rollout, instruction: Instruction::Approve(ring), note } = event {
            let keys = signed_by.iter().map(|signer| signer.key).collect();
            self.history.tracker.approved(*rollout, *ring, keys, note.clone());
        }
        if let Event::Compared { rollout, verdict: Verdict::Worse, what } = event {
            self.history.tracker.found_worse(*rollout, what.clone());
        }
    }
}

//! Decides when a snapshot of the node's status is taken: after certain events, and regularly in between.

use std::time::{Duration, Instant};

use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::{Event, Status};
use groundswell_protocol::trust::command::Instruction;
use groundswell_units::clock::unix_seconds;

use crate::peers::SMALL_FLEET_MAX;

/// The pause between snapshots while something is going on, since measurements and waits change without events.
pub(super) const REFRESH_EVERY: Duration = Duration::from_secs(5);
/// The pause while nothing is, since no event says that another machine has fallen behind.
const IDLE_REFRESH_EVERY: Duration = Duration::from_secs(15);
/// A snapshot lists every member, so a large fleet takes them less often.
const REFRESH_PER_MEMBER: Duration = Duration::from_millis(5);
const IDLE_REFRESH_PER_MEMBER: Duration = Duration::from_millis(60);
/// Lost machines are notified from a snapshot, so the pause has a limit.
const PAUSE_MAX: Duration = Duration::from_secs(120);
/// It also lists every rollout, and each of those causes several. Beyond this many, events share a snapshot.
const FEW_ROLLOUTS_MAX: usize = 32;
const SHARED_EVERY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct SnapshotSchedule {
    /// When the next snapshot is due without any event, or `None` before the first.
    refresh_at: Option<Instant>,
    /// With many rollouts or members, no event causes a snapshot before this.
    throttled_until: Option<Instant>,
    /// An event waits for `throttled_until`.
    is_deferred: bool,
}

impl SnapshotSchedule {
    pub(super) fn is_first(&self) -> bool {
        self.refresh_at.is_none()
    }

    pub(super) fn is_refresh_due(&self) -> bool {
        self.refresh_at.is_some_and(|due| due <= Instant::now())
    }

    pub(super) fn is_throttled(&self) -> bool {
        self.throttled_until.is_some_and(|until| Instant::now() < until)
    }

    pub(super) fn defer(&mut self) {
        self.is_deferred = true;
    }

    pub(super) fn deferred_until(&self) -> Option<Instant> {
        if self.is_deferred { self.throttled_until } else { None }
    }

    /// Schedules the snapshot after the one that has this `status`.
    pub(super) fn note_taken(&mut self, status: &Status, receivers: &[String]) {
        let now = Instant::now();
        let is_costly = status.rollouts.len() > FEW_ROLLOUTS_MAX || status.members.len() > SMALL_FLEET_MAX;
        self.throttled_until = is_costly.then(|| now + SHARED_EVERY);
        self.is_deferred = false;

        let has_live_rollout =
            status.rollouts.iter().any(|rollout| rollout.ending.is_none() || rollout.gates.my_wait.is_some());
        // Receivers must hear of lost machines, which no event reports.
        let is_idle = !has_live_rollout && status.behind.is_empty() && receivers.is_empty();
        let pause = if is_idle { idle_pause(status) } else { REFRESH_EVERY };
        let per_member = if is_idle { IDLE_REFRESH_PER_MEMBER } else { REFRESH_PER_MEMBER };
        let pause_for_size = per_member * u32::try_from(status.members.len()).unwrap_or(u32::MAX);
        self.refresh_at = Some(now + pause.max(pause_for_size).min(PAUSE_MAX));
    }
}

/// Returns the pause of an idle agent, which is shorter when a pin is about to end.
fn idle_pause(status: &Status) -> Duration {
    let pins = status.pins.iter().filter(|pin| pin.in_force);
    let Some(first_end) = pins.map(|status| status.pin.until).min() else { return IDLE_REFRESH_EVERY };
    Duration::from_secs(first_end.saturating_sub(unix_seconds())).clamp(REFRESH_EVERY, IDLE_REFRESH_EVERY)
}

/// Whether the event affects history or metrics. A snapshot costs as much as `swell status`, too much for every vote.
pub(crate) fn needs_snapshot(event: &Event) -> bool {
    matches!(
        event,
        Event::Rollout { .. }
            | Event::Done { .. }
            | Event::Stopped { .. }
            | Event::StopTakenBack { .. }
            | Event::Watched { .. }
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

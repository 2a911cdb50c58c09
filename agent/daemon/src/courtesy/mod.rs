//! The background limit: throttles the agent's uploads while other programs on this machine are sending.
//!
//! [`BackgroundLimit::start`] compares the uplink's transmit counter (`uplink`) with the agent's own, up to twenty
//! times a second. `controller` turns the difference into a cap that applies in addition to the operator's.
//!
//! It does not limit downloads, which have a configured cap, and cannot see other machines behind the same router.

mod decision;
mod line;
pub(crate) mod routes;

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use decision::{Decision, Look};
pub use line::Line;

/// While pieces are being uploaded.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Longer, so that an idle agent rarely wakes.
const LOOK_EVERY_AT_REST: Duration = Duration::from_secs(1);
/// Many network cards update their counters only once a second. An unchanged counter means no traffic only after this
/// long.
const COUNTED_WITHIN: Duration = Duration::from_millis(2_500);
/// The agent counts as idle this long after its last upload.
const MOVING: Duration = Duration::from_secs(3);
/// A new cap is applied when it differs by more than the old one divided by this.
const CHANGE_PART: u64 = 50;

/// The agent's traffic since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Own {
    /// Bytes that its links have sent, all protocols.
    pub sent_bytes: u64,
    /// Bytes that its links have received, all protocols.
    pub received_bytes: u64,
    /// Payload of pieces that were sent.
    pub uploaded_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// Upload limit in bytes/s; `None` if the interface is down or unused.
    pub bytes_per_second: Option<u64>,
    /// Whether other programs are sending.
    pub others_send: bool,
}

/// The monitoring task. Dropping this stops it and leaves the last limit in place.
pub struct Courtesy {
    standing: watch::Receiver<Standing>,
    _watch: JoinSet<()>,
}

impl Courtesy {
    /// Monitors `uplink`; `own` reads the agent's counters. `set_limit` receives each new upload limit in bytes/s
    /// (`None` for unlimited) and returns whether it was applied.
    pub fn begin(
        line: Line,
        own: impl Fn() -> Own + Send + Sync + 'static,
        tell: impl Fn(Option<u64>) -> bool + Send + 'static,
    ) -> Self {
        let (stands, standing) = watch::channel(Standing::default());
        let mut watch = JoinSet::new();
        watch.spawn(watch_over(line, own, tell, stands));
        Self { standing, _watch: watch }
    }

    pub fn standing(&self) -> Standing {
        *self.standing.borrow()
    }
}

async fn watch_over(
    line: Line,
    own: impl Fn() -> Own,
    tell: impl Fn(Option<u64>) -> bool,
    stands: watch::Sender<Standing>,
) {
    let see = move || Seen { at: Instant::now(), line_bytes: line.sent_bytes(), own: own() };
    let (mut decision, mut before) = (Decision::default(), see());
    let (mut told, mut moved_at, mut uploaded_bytes) = (None, None, before.own.uploaded_bytes);
    let mut pace = tokio::time::interval(LOOK_EVERY);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        if moved_at.is_none_or(|at: Instant| at.elapsed() > MOVING) {
            tokio::time::sleep(LOOK_EVERY_AT_REST).await;
        } else {
            pace.tick().await;
        }
        let now = see();
        if now.own.uploaded_bytes != std::mem::replace(&mut uploaded_bytes, now.own.uploaded_bytes) {
            moved_at = Some(now.at);
        }
        if now.line_bytes == before.line_bytes && now.at - before.at < COUNTED_WITHIN {
            continue;
        }
        // No limit applies while the interface is missing.
        let cap = now.since(&before).and_then(|look| decision.look(look));
        before = now;
        stands.send_replace(Standing { bytes_per_second: cap, others_send: decision.others_send_now() });
        if differs(told, cap) && tell(cap) {
            tracing::trace!(bytes_per_second = cap, "The background upload limit changed.");
            told = cap;
        }
    }
}

struct Seen {
    at: Instant,
    line_bytes: Option<u64>,
    own: Own,
}

impl Seen {
    /// `None` unless the interface existed at both readings.
    fn since(&self, earlier: &Self) -> Option<Look> {
        Some(Look {
            passed: self.at - earlier.at,
            line_bytes: self.line_bytes?.saturating_sub(earlier.line_bytes?),
            own_sent_bytes: self.own.sent_bytes.saturating_sub(earlier.own.sent_bytes),
            own_received_bytes: self.own.received_bytes.saturating_sub(earlier.own.received_bytes),
        })
    }
}

fn differs(told: Option<u64>, cap: Option<u64>) -> bool {
    match (told, cap) {
        (Some(told), Some(cap)) => told.abs_diff(cap) > told / CHANGE_PART,
        (told, cap) => told != cap,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn no_limit_applies_without_an_interface() {
        let (told, mut hear) = tokio::sync::mpsc::unbounded_channel();
        let line = Line::new(Some("no such interface".to_owned()));
        let courtesy = Courtesy::begin(line, Own::default, move |cap| told.send(cap).is_ok());
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(hear.try_recv().is_err(), "nothing was ever said");
        assert_eq!(courtesy.standing(), Standing::default());
        drop(courtesy);
        assert!(hear.recv().await.is_none(), "the watch has ended");
    }

    #[test]
    fn cap_is_applied_when_it_changes_by_more_than_two_percent() {
        assert!(!differs(None, None) && differs(None, Some(1)) && differs(Some(1), None));
        assert!(!differs(Some(1_000), Some(1_020)) && differs(Some(1_000), Some(1_021)));
    }
}

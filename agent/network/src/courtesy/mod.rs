//! The background limit: throttles the agent's uploads while other programs on this machine are sending.
//!
//! [`BackgroundLimit::start`] compares the uplink's transmit counter (`uplink`) with the agent's own, up to twenty
//! times a second. `controller` turns the difference into a cap that applies in addition to the operator's.
//!
//! It does not limit downloads, which have a configured cap, and cannot see other machines behind the same router.

mod controller;
pub mod routes;
mod uplink;

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use controller::{RateController, TrafficSample};
pub use uplink::Uplink;

/// How often the counters are read while pieces are being uploaded.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// How often they are read otherwise. It is longer, so that an idle agent rarely wakes.
const IDLE_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Many network cards update their counters only once a second. An unchanged counter means no traffic only after this
/// long.
const COUNTER_UPDATE_TIMEOUT: Duration = Duration::from_millis(2_500);
/// The agent counts as idle this long after its last upload.
const IDLE_AFTER: Duration = Duration::from_secs(3);
/// A new cap is applied when it differs by more than the old one divided by this.
const CHANGE_DIVISOR: u64 = 50;

/// The agent's traffic since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnTraffic {
    /// Bytes that its links have sent, all protocols.
    pub sent_bytes: u64,
    /// Bytes that its links have received, all protocols.
    pub received_bytes: u64,
    /// Payload of pieces that were sent.
    pub uploaded_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimitStatus {
    /// Upload limit in bytes/s; `None` if the interface is down or unused.
    pub bytes_per_second: Option<u64>,
    /// Whether other programs are sending.
    pub others_send: bool,
}

/// The monitoring task. Dropping this stops it and leaves the last limit in place.
pub struct BackgroundLimit {
    status: watch::Receiver<LimitStatus>,
    _task: JoinSet<()>,
}

impl BackgroundLimit {
    /// Monitors `uplink`; `own` reads the agent's counters. `set_limit` receives each new upload limit in bytes/s
    /// (`None` for unlimited) and returns whether it was applied.
    pub fn start(
        uplink: Uplink,
        own: impl Fn() -> OwnTraffic + Send + Sync + 'static,
        set_limit: impl Fn(Option<u64>) -> bool + Send + 'static,
    ) -> Self {
        let (status_sender, status) = watch::channel(LimitStatus::default());
        let mut task = JoinSet::new();
        task.spawn(monitor(uplink, own, set_limit, status_sender));
        Self { status, _task: task }
    }

    pub fn status(&self) -> LimitStatus {
        *self.status.borrow()
    }
}

/// Samples the counters for ever, and applies the limit that the controller derives from them.
async fn monitor(
    uplink: Uplink,
    own: impl Fn() -> OwnTraffic,
    set_limit: impl Fn(Option<u64>) -> bool,
    status_sender: watch::Sender<LimitStatus>,
) {
    let read_counters =
        move || CounterReading { at: Instant::now(), uplink_bytes: uplink.sent_bytes(), own: own() };
    let mut controller = RateController::default();
    let mut before = read_counters();
    let mut applied = None;
    let mut last_upload = None;
    let mut uploaded_bytes = before.own.uploaded_bytes;
    let mut pace = tokio::time::interval(SAMPLE_INTERVAL);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        if last_upload.is_none_or(|at: Instant| at.elapsed() > IDLE_AFTER) {
            tokio::time::sleep(IDLE_SAMPLE_INTERVAL).await;
        } else {
            pace.tick().await;
        }
        let now = read_counters();
        if now.own.uploaded_bytes != uploaded_bytes {
            uploaded_bytes = now.own.uploaded_bytes;
            last_upload = Some(now.at);
        }
        if now.uplink_bytes == before.uplink_bytes && now.at - before.at < COUNTER_UPDATE_TIMEOUT {
            continue;
        }
        // No limit applies while the interface is missing.
        let cap = now.since(&before).and_then(|sample| controller.update(sample));
        before = now;
        status_sender
            .send_replace(LimitStatus { bytes_per_second: cap, others_send: controller.is_yielding() });
        if differs(applied, cap) && set_limit(cap) {
            tracing::trace!(bytes_per_second = cap, "The background upload limit changed.");
            applied = cap;
        }
    }
}

struct CounterReading {
    at: Instant,
    uplink_bytes: Option<u64>,
    own: OwnTraffic,
}

impl CounterReading {
    /// Returns the traffic between two readings, or `None` unless the interface existed at both.
    fn since(&self, earlier: &Self) -> Option<TrafficSample> {
        Some(TrafficSample {
            elapsed: self.at - earlier.at,
            uplink_bytes: self.uplink_bytes?.saturating_sub(earlier.uplink_bytes?),
            own_sent_bytes: self.own.sent_bytes.saturating_sub(earlier.own.sent_bytes),
            own_received_bytes: self.own.received_bytes.saturating_sub(earlier.own.received_bytes),
        })
    }
}

/// Returns whether the new cap is far enough from the applied one to replace it.
fn differs(applied: Option<u64>, cap: Option<u64>) -> bool {
    match (applied, cap) {
        (Some(applied), Some(cap)) => applied.abs_diff(cap) > applied / CHANGE_DIVISOR,
        (applied, cap) => applied != cap,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn no_limit_applies_without_an_interface() {
        let (sender, mut limits) = tokio::sync::mpsc::unbounded_channel();
        let line = Uplink::new(Some("no such interface".to_owned()));
        let courtesy = BackgroundLimit::start(line, OwnTraffic::default, move |cap| sender.send(cap).is_ok());
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(limits.try_recv().is_err(), "nothing was ever said");
        assert_eq!(courtesy.status(), LimitStatus::default());
        drop(courtesy);
        assert!(limits.recv().await.is_none(), "the watch has ended");
    }

    #[test]
    fn cap_is_applied_when_it_changes_by_more_than_two_percent() {
        assert!(!differs(None, None) && differs(None, Some(1)) && differs(Some(1), None));
        assert!(!differs(Some(1_000), Some(1_020)) && differs(Some(1_000), Some(1_021)));
    }
}

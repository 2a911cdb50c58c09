//! Computes the background upload limit from interface and agent byte counters. No IO.
//!
//! Interface traffic beyond our own belongs to other programs. Our bytes are counted when written but leave later; the
//! difference is a backlog, to which interface bytes are attributed first. A persistent backlog means that the uplink
//! is saturated, which reveals its bandwidth. Staying below that keeps other programs' packets from queueing.
//!
//! - Others are sending: use 5% of the bandwidth, immediately and until they have been quiet for a second. Our share
//!   slows them proportionally, and the goal is at most 10%.
//! - We alone saturate the uplink: stay slightly below its bandwidth, and probe again after a few seconds.
//! - Otherwise: raise the limit as long as it is being used.
//!
//! If hardly any of our traffic leaves through this interface, there is no limit.

use std::collections::VecDeque;
use std::time::Duration;

/// Wire bytes per 1,000 bytes written, including headers, tags and retransmissions: initial value and bounds.
const OVERHEAD_INITIAL: u64 = 1_050;
const OVERHEAD_MIN: u64 = 1_000;
const OVERHEAD_MAX: u64 = 1_120;
/// Acknowledgement traffic as a percentage of bytes received.
const ACKNOWLEDGED_PERCENT: u64 = 3;
/// While others send, we use the bandwidth divided by this.
const YIELD_DIVISOR: u64 = 20;
/// Lowest limit in bytes/s, so that pieces still arrive.
const CAP_MIN: u64 = 16 << 10;
/// Limit in bytes/s while the bandwidth is unknown.
const CAP_INITIAL: u64 = 1 << 20;
/// Above any real bandwidth; stops the growth.
const CAP_MAX: u64 = 1 << 36;
/// Other traffic counts when it exceeds this many bytes/s, 1/50 of the bandwidth, and 1/32 of our own traffic (the
/// error of the overhead estimate).
const OTHERS_MIN: u64 = 16 << 10;
const OTHERS_BANDWIDTH_DIVISOR: u64 = 50;
const OTHERS_OWN_DIVISOR: u64 = 32;
/// Samples in the short window, checked alongside `WINDOW` to detect new traffic early.
const SHORT_WINDOW_SAMPLES: usize = 3;
/// Others count as sending for this long after they stop.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// The averaging window.
const WINDOW: Duration = Duration::from_secs(1);
/// The uplink is saturated when the backlog would take this long to send, plus 1/`COUNTER_LAG_DIVISOR` of the sample
/// interval to allow for bytes that the network card has not counted yet.
const SATURATED_MS: u64 = 60;
const COUNTER_LAG_DIVISOR: u32 = 8;
/// Time for our queue to drain after saturation. The cap covers the last second, so lowering it pauses sending briefly.
const DRAIN: Duration = Duration::from_millis(500);
/// A backlog that takes at most this long to send counts as drained.
const DRAINED_MS: u64 = 10;
/// Share of a saturated uplink to use, headers included. The margin covers measurement error.
const SATURATED_PERCENT: u64 = 94;
/// Time after saturation before probing for more bandwidth.
const PROBE_AFTER: Duration = Duration::from_secs(5);
/// After this long without saturation the limit grows as fast as at startup.
const SATURATION_EXPIRY: Duration = Duration::from_secs(60);

/// How often to check that our traffic uses this interface. It does not if we sent at least `ROUTE_CHECK_BYTES_MIN` and
/// the interface carried less than 1/`OTHER_ROUTE_DIVISOR` of that.
const ROUTE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
const ROUTE_CHECK_BYTES_MIN: u64 = 64 << 10;
const OTHER_ROUTE_DIVISOR: u64 = 8;

/// While no queue is building, each sample reduces the backlog by itself divided by this.
const BACKLOG_DECAY_DIVISOR: u64 = 32;
/// The overhead is a moving average over about this many samples.
const OVERHEAD_SAMPLES: u64 = 16;

/// Counter increments since the previous sample.
#[derive(Clone, Copy, Debug)]
pub(super) struct TrafficSample {
    pub(super) elapsed: Duration,
    /// Sent by the interface.
    pub(super) uplink_bytes: u64,
    /// Written to our links.
    pub(super) own_sent_bytes: u64,
    /// Read from our links.
    pub(super) own_received_bytes: u64,
}

/// Estimates the uplink's bandwidth and derives the limit.
#[derive(Debug)]
pub(super) struct RateController {
    /// The current limit, in bytes/s.
    cap: u64,
    /// The uplink's measured bandwidth, in bytes/s.
    bandwidth: u64,
    /// Estimated wire bytes per 1,000 bytes written.
    overhead: u64,
    /// Bytes we wrote that the interface has not counted yet.
    backlog: u64,
    recent: VecDeque<TrafficSplit>,
    /// How long others have been quiet.
    quiet: Duration,
    since_saturated: Duration,
    /// Traffic since the last route check.
    since_route_check: TrafficSplit,
    uses_other_route: bool,
}

/// Interface traffic over one or more samples, split into ours and others'.
#[derive(Clone, Copy, Debug)]
struct TrafficSplit {
    elapsed: Duration,
    uplink: u64,
    own: u64,
    others: u64,
    /// Our backlog afterwards.
    backlog: u64,
}

impl Default for RateController {
    fn default() -> Self {
        Self {
            cap: CAP_INITIAL,
            bandwidth: 0,
            overhead: OVERHEAD_INITIAL,
            backlog: 0,
            recent: VecDeque::new(),
            quiet: QUIET_PERIOD,
            since_saturated: SATURATION_EXPIRY,
            since_route_check: TrafficSplit::NONE,
            uses_other_route: false,
        }
    }
}

impl TrafficSplit {
    const NONE: Self = Self { elapsed: Duration::ZERO, uplink: 0, own: 0, others: 0, backlog: u64::MAX };

    /// Sums the traffic and keeps the smaller backlog.
    fn merge(self, other: Self) -> Self {
        Self {
            elapsed: self.elapsed + other.elapsed,
            uplink: self.uplink.saturating_add(other.uplink),
            own: self.own.saturating_add(other.own),
            others: self.others.saturating_add(other.others),
            backlog: self.backlog.min(other.backlog),
        }
    }
}

impl RateController {
    /// Returns the new limit in bytes/s; `None` if our traffic uses another interface.
    pub(super) fn update(&mut self, sample: TrafficSample) -> Option<u64> {
        let split = self.attribute(sample);
        self.check_route(split);
        self.push_recent(split);
        let recent = self.sum_last(self.recent.len());
        self.bandwidth = self.bandwidth.max(per_second(recent.uplink, recent.elapsed)).min(CAP_MAX);
        self.quiet = if self.others_send() { Duration::ZERO } else { self.quiet + sample.elapsed };
        self.since_saturated += sample.elapsed;
        self.update_overhead(recent);
        self.detect_saturation(recent);
        if self.is_yielding() {
            self.cap = self.bandwidth / YIELD_DIVISOR;
        } else if self.is_draining() {
            self.cap = self.safe_rate();
        } else if self.since_saturated >= PROBE_AFTER || self.cap < self.safe_rate() {
            self.grow(recent);
        }
        self.cap = self.cap.clamp(CAP_MIN, CAP_MAX);
        (!self.uses_other_route).then_some(self.cap)
    }

    /// Whether we currently yield to other traffic.
    pub(super) fn is_yielding(&self) -> bool {
        self.quiet < QUIET_PERIOD && !self.uses_other_route
    }

    /// Checks whether our traffic uses this interface.
    fn check_route(&mut self, split: TrafficSplit) {
        self.since_route_check = self.since_route_check.merge(split);
        if self.since_route_check.elapsed >= ROUTE_CHECK_INTERVAL {
            if self.since_route_check.own >= ROUTE_CHECK_BYTES_MIN {
                self.uses_other_route =
                    self.since_route_check.uplink < self.since_route_check.own / OTHER_ROUTE_DIVISOR;
            }
            self.since_route_check = TrafficSplit::NONE;
        }
    }

    /// Splits the interface's bytes into ours and others'.
    fn attribute(&mut self, sample: TrafficSample) -> TrafficSplit {
        let acknowledgements = sample.own_received_bytes.saturating_mul(ACKNOWLEDGED_PERCENT) / 100;
        let own =
            (sample.own_sent_bytes.saturating_mul(self.overhead) / 1000).saturating_add(acknowledgements);
        self.backlog = self.backlog.saturating_add(own);
        let ours = sample.uplink_bytes.min(self.backlog);
        self.backlog -= ours;
        // While our queue drains, all traffic counts as ours.
        let others = if self.is_draining() { 0 } else { sample.uplink_bytes - ours };
        if !self.is_probing() {
            // No queue is building. Decay the backlog so that overestimated overhead does not accumulate.
            self.backlog -= self.backlog / BACKLOG_DECAY_DIVISOR;
        }
        TrafficSplit {
            elapsed: sample.elapsed,
            uplink: sample.uplink_bytes,
            own,
            others,
            backlog: self.backlog,
        }
    }

    /// Whether we are sending above the known bandwidth.
    fn is_probing(&self) -> bool {
        let recent = self.sum_last(SHORT_WINDOW_SAMPLES);
        self.cap > self.safe_rate() && self.is_cap_used(recent)
    }

    /// Returns whether our traffic reaches four fifths of the limit.
    fn is_cap_used(&self, traffic: TrafficSplit) -> bool {
        per_second(traffic.own, traffic.elapsed) >= self.cap / 5 * 4
    }

    fn is_draining(&self) -> bool {
        self.since_saturated < DRAIN
    }

    /// Refines the overhead estimate, but only while nobody else sends and the queue is steady.
    fn update_overhead(&mut self, recent: TrafficSplit) {
        let carried = per_second(recent.uplink, recent.elapsed);
        let steady = self.since_saturated > DRAIN + WINDOW && self.backlog <= bytes_in(DRAINED_MS, carried);
        if self.is_yielding() || !steady || recent.own < CAP_MIN {
            return;
        }
        let measured = recent.uplink.saturating_mul(self.overhead) / recent.own;
        if (OVERHEAD_MIN..=OVERHEAD_MAX).contains(&measured) {
            self.overhead = (self.overhead * (OVERHEAD_SAMPLES - 1) + measured) / OVERHEAD_SAMPLES;
        }
    }

    fn push_recent(&mut self, split: TrafficSplit) {
        self.recent.push_back(split);
        while self.recent.len() > 1
            && self.recent.iter().skip(1).map(|split| split.elapsed).sum::<Duration>() >= WINDOW
        {
            self.recent.pop_front();
        }
    }

    fn sum_last(&self, sample_count: usize) -> TrafficSplit {
        self.recent.iter().rev().take(sample_count).fold(TrafficSplit::NONE, |sum, split| sum.merge(*split))
    }

    fn others_send(&self) -> bool {
        let least = OTHERS_MIN.max(self.bandwidth / OTHERS_BANDWIDTH_DIVISOR);
        [self.recent.len(), SHORT_WINDOW_SAMPLES].into_iter().any(|sample_count| {
            let recent = self.sum_last(sample_count);
            let others = per_second(recent.others, recent.elapsed);
            others > least && recent.others > recent.own / OTHERS_OWN_DIVISOR
        })
    }

    /// Notes when our backlog shows that the uplink is full, and takes its rate then as the bandwidth. Only a lasting
    /// backlog counts, since a burst causes a brief one. Very low traffic never counts, even if the interface shows
    /// none of it.
    fn detect_saturation(&mut self, recent: TrafficSplit) {
        let last = self.sum_last(SHORT_WINDOW_SAMPLES);
        let unseen = self.sum_last(1).elapsed / COUNTER_LAG_DIVISOR;
        let saturated_ms = SATURATED_MS + u64::try_from(unseen.as_millis()).unwrap_or(u64::MAX);
        let saturated_bytes = bytes_in(saturated_ms, per_second(recent.uplink, recent.elapsed)).max(CAP_MIN);
        let busy_rate = OTHERS_MIN.max(self.cap.min(self.bandwidth) / 2);
        let is_busy = recent.elapsed >= WINDOW / 2 && per_second(recent.own, recent.elapsed) >= busy_rate;
        if is_busy && !self.is_draining() && last.backlog > saturated_bytes {
            self.since_saturated = Duration::ZERO;
            self.backlog = 0;
            // Use the short window: the uplink may have been idle earlier in the second.
            self.bandwidth = per_second(last.uplink, last.elapsed).min(CAP_MAX);
        }
    }

    /// The limit that stays just below the known bandwidth.
    fn safe_rate(&self) -> u64 {
        // The factor 10 converts per cent to the thousandths of `overhead`.
        self.bandwidth * SATURATED_PERCENT / self.overhead * 10
    }

    /// Below the known bandwidth, grows by 50%, or jumps there if samples are infrequent. Above it, grows only while
    /// the limit is used: by 1%, or by 50% if there was no recent saturation.
    fn grow(&mut self, recent: TrafficSplit) {
        let known = self.safe_rate();
        if self.cap < known {
            let is_sampled_rarely = self.sum_last(1).elapsed >= WINDOW / 2;
            self.cap = if is_sampled_rarely { known } else { (self.cap + self.cap / 2).min(known) };
        } else if self.is_cap_used(recent) {
            let was_saturated_lately = self.since_saturated < SATURATION_EXPIRY;
            let step = if was_saturated_lately { self.cap / 100 } else { self.cap / 2 };
            self.cap += step;
        }
    }
}

fn bytes_in(milliseconds: u64, bytes_per_second: u64) -> u64 {
    bytes_per_second.saturating_mul(milliseconds) / 1000
}

fn per_second(bytes: u64, passed: Duration) -> u64 {
    let milliseconds = u64::try_from(passed.as_millis()).unwrap_or(u64::MAX).max(1);
    bytes.saturating_mul(1000) / milliseconds
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const STEP: Duration = Duration::from_millis(50);
    const STEPS_PER_SECOND: u64 = 20;

    /// An uplink with a lossless queue, shared by others and an agent that always has data to send.
    struct UplinkModel {
        controller: RateController,
        bytes_per_second: u64,
        /// Wire bytes per 100 bytes written.
        weight: u64,
        queue: u64,
        cap: u64,
        /// Bytes written in each step of the last second: the cap applies to a sliding window.
        written: VecDeque<u64>,
        /// Steps between updates of the card's counter. If more than one, the counter also lags by a step.
        refreshed_every: u32,
        unseen: Vec<(u64, u64)>,
        late_bytes: u64,
    }

    impl UplinkModel {
        fn new(bytes_per_second: u64, weight: u64) -> Self {
            Self {
                controller: RateController::default(),
                bytes_per_second,
                weight,
                queue: 0,
                cap: CAP_INITIAL,
                written: VecDeque::new(),
                refreshed_every: 1,
                unseen: Vec::new(),
                late_bytes: 0,
            }
        }

        /// A card that updates its counter once a second.
        fn coarse(bytes_per_second: u64, weight: u64) -> Self {
            Self { refreshed_every: 20, ..Self::new(bytes_per_second, weight) }
        }

        /// Advances one sample interval and returns the payload we wrote.
        fn step(&mut self, others: u64) -> u64 {
            // The send buffer is finite.
            let headroom = (self.bytes_per_second / 4).saturating_sub(self.queue) * 100 / self.weight;
            if self.written.len() as u64 >= STEPS_PER_SECOND {
                self.written.pop_front();
            }
            let left = self.cap.saturating_sub(self.written.iter().sum());
            let own = (self.cap / STEPS_PER_SECOND).min(headroom).min(left);
            self.written.push_back(own);
            self.queue += own * self.weight / 100 + others;
            let line_bytes = self.queue.min(self.bytes_per_second / STEPS_PER_SECOND);
            self.queue -= line_bytes;
            self.unseen.push((line_bytes, own));
            if self.unseen.len() == self.refreshed_every as usize {
                let (left, own_sent_bytes) =
                    self.unseen.iter().fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
                let late = if self.refreshed_every > 1 { line_bytes } else { 0 };
                let line_bytes = left + std::mem::replace(&mut self.late_bytes, late) - late;
                let passed = STEP * self.refreshed_every;
                let sample = TrafficSample {
                    elapsed: passed,
                    uplink_bytes: line_bytes,
                    own_sent_bytes,
                    own_received_bytes: 0,
                };
                self.cap = self.controller.update(sample).expect("ours leave by it");
                self.unseen.clear();
            }
            own
        }

        fn seconds(&mut self, seconds: u64, others: impl Fn(u64) -> u64) -> u64 {
            self.steps(seconds * STEPS_PER_SECOND, others)
        }

        fn steps(&mut self, count: u64, others: impl Fn(u64) -> u64) -> u64 {
            (0..count).map(|step| self.step(others(step))).sum()
        }
    }

    fn bandwidths() -> impl Strategy<Value = u64> {
        prop_oneof![Just(4 << 20), 64_000_u64..1_000_000, 1_000_000_u64..200_000_000]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn uses_most_of_the_bandwidth_when_alone(line in bandwidths(), weight in 102_u64..110) {
            let mut world = UplinkModel::new(line, weight);
            world.seconds(10, |_| 0);
            let sent = world.seconds(60, |_| 0);
            let most = line * 60 * 100 / weight;
            prop_assert!(sent * 100 >= most * 80, "{} of {}", sent, most);
        }

        #[test]
        fn yields_to_other_traffic_and_recovers_soon_after(
            line in 400_000_u64..200_000_000,
            share in 8_u64..90,
        ) {
            let mut world = UplinkModel::new(line, 104);
            world.seconds(15, |_| 0);
            let others = line * share / 100 / STEPS_PER_SECOND;
            // Let our queue drain.
            world.steps(24, |_| others);
            let sent = world.seconds(10, |_| others);
            prop_assert!(sent <= line, "{} of {}", sent, line * 10);
            world.seconds(3, |_| 0);
            let sent = world.seconds(2, |_| 0);
            prop_assert!(sent * 100 >= line * 2 * 70, "{} of {} after they ended", sent, line * 2);
        }

        #[test]
        fn works_with_counters_that_update_once_a_second(line in 400_000_u64..200_000_000, share in 8_u64..90) {
            let mut world = UplinkModel::coarse(line, 104);
            world.seconds(30, |_| 0);
            let sent = world.seconds(60, |_| 0);
            prop_assert!(sent * 100 >= line * 60 * 75, "{} of {} alone", sent, line * 60);
            let others = line * share / 100 / STEPS_PER_SECOND;
            world.seconds(6, |_| others);
            let sent = world.seconds(10, |_| others);
            prop_assert!(sent <= line, "{} of {} beside others", sent, line * 10);
            world.seconds(5, |_| 0);
            let sent = world.seconds(5, |_| 0);
            prop_assert!(sent * 100 >= line * 5 * 60, "{} of {} after they ended", sent, line * 5);
        }

        #[test]
        fn limit_stays_in_bounds_for_any_counter_values(
            looks in prop::collection::vec((0_u64..3_000, any::<u64>(), any::<u64>(), any::<u64>()), 1..60),
        ) {
            let mut controller = RateController::default();
            for (passed, line_bytes, own_sent_bytes, own_received_bytes) in looks {
                let passed = Duration::from_millis(passed);
                let cap = controller.update(TrafficSample { elapsed: passed, uplink_bytes: line_bytes, own_sent_bytes, own_received_bytes });
                prop_assert!(cap.is_none_or(|cap| (CAP_MIN..=CAP_MAX).contains(&cap)));
            }
        }
    }

    #[test]
    fn other_traffic_is_detected_within_three_samples() {
        let mut world = UplinkModel::new(4 << 20, 104);
        world.seconds(10, |_| 0);
        while world.controller.is_draining() || world.cap < 3 << 20 {
            world.step(0);
        }
        world.steps(3, |_| 32 << 10);
        assert!(world.cap <= (4 << 20) / 20, "{}", world.cap);
    }

    #[test]
    fn keeps_yielding_between_bursts_less_than_a_second_apart() {
        let mut world = UplinkModel::new(4 << 20, 104);
        world.seconds(20, |_| 0);
        let bursts = |step: u64| if step.is_multiple_of(16) { 64 << 10 } else { 0 };
        world.steps(32, bursts);
        for step in 0..400 {
            world.step(bursts(step));
            assert!(world.cap <= (4 << 20) / 20, "{} at {step}", world.cap);
        }
    }

    #[test]
    fn light_own_traffic_does_not_lower_the_limit() {
        let mut controller = RateController::default();
        for tick in 0..2_000_u64 {
            // A piece now and then, and some of it is seen late.
            let own = if tick.is_multiple_of(7) { 64 << 10 } else { 0 };
            let line_bytes = match tick % 7 {
                0 => 40 << 10,
                1 => 26 << 10,
                _ => 200,
            };
            let sample = TrafficSample {
                elapsed: STEP,
                uplink_bytes: line_bytes,
                own_sent_bytes: own,
                own_received_bytes: 3_000,
            };
            assert!(controller.update(sample).is_some_and(|cap| cap >= CAP_INITIAL));
        }
    }

    #[test]
    fn idle_traffic_on_another_interface_is_not_saturation() {
        let mut controller = RateController::default();
        for _ in 0..600 {
            let sample = TrafficSample {
                elapsed: Duration::from_secs(1),
                uplink_bytes: 0,
                own_sent_bytes: 3_000,
                own_received_bytes: 3_000,
            };
            assert_eq!(controller.update(sample), Some(CAP_INITIAL));
        }
    }

    #[test]
    fn no_limit_applies_while_our_traffic_uses_another_interface() {
        let mut controller = RateController::default();
        let mut cap = Some(CAP_INITIAL);
        for _ in 0..60 * STEPS_PER_SECOND {
            // We send at the limit; this interface carries only a little other traffic.
            let own_sent_bytes = cap.unwrap_or(8 << 20) / STEPS_PER_SECOND;
            cap = controller.update(TrafficSample {
                elapsed: STEP,
                uplink_bytes: 300,
                own_sent_bytes,
                own_received_bytes: 0,
            });
        }
        assert_eq!((cap, controller.is_yielding()), (None, false));
        // The route changes to this interface.
        for _ in 0..30 * STEPS_PER_SECOND {
            let own_sent_bytes = cap.unwrap_or(8 << 20) / STEPS_PER_SECOND;
            let line_bytes = own_sent_bytes * 104 / 100;
            cap = controller.update(TrafficSample {
                elapsed: STEP,
                uplink_bytes: line_bytes,
                own_sent_bytes,
                own_received_bytes: 0,
            });
        }
        assert!(cap.is_some_and(|cap| cap > 1 << 20), "{cap:?}");
    }

    #[test]
    fn does_not_yield_to_negligible_traffic() {
        let mut world = UplinkModel::new(4 << 20, 104);
        world.seconds(20, |_| 400);
        let sent = world.seconds(30, |_| 400);
        assert!(sent >= 30 * (4 << 20) / 100 * 80, "{sent}");
    }
}

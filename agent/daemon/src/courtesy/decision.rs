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
const WEIGHT: u64 = 1_050;
const WEIGHT_MIN: u64 = 1_000;
const WEIGHT_MAX: u64 = 1_120;
/// Acknowledgement traffic as a percentage of bytes received.
const ACKNOWLEDGED_PERCENT: u64 = 3;
/// While others send, we use the bandwidth divided by this.
const SHARE_BESIDE_OTHERS: u64 = 20;
/// Lowest limit in bytes/s, so that pieces still arrive.
const CAP_MIN: u64 = 16 << 10;
/// Limit in bytes/s while the bandwidth is unknown.
const CAP_FIRST: u64 = 1 << 20;
/// Above any real bandwidth; stops the growth.
const CAP_MAX: u64 = 1 << 36;
/// Other traffic counts when it exceeds this many bytes/s, 1/50 of the bandwidth, and 1/32 of our own traffic (the
/// error of the overhead estimate).
const OTHERS_MIN: u64 = 16 << 10;
const OTHERS_PART_OF_LINE: u64 = 50;
const OTHERS_PART_OF_OWN: u64 = 32;
/// Samples in the short window, checked alongside `WINDOW` to detect new traffic early.
const LAST_LOOKS: usize = 3;
/// Others count as sending for this long after they stop.
const OTHERS_REST: Duration = Duration::from_secs(1);
/// The averaging window.
const WINDOW: Duration = Duration::from_secs(1);
/// The uplink is saturated when the backlog would take this long to send, plus 1/`COUNTER_LAG_DIVISOR` of the sample
/// interval to allow for bytes that the network card has not counted yet.
const FULL_MS: u64 = 60;
const UNSEEN_PART: u32 = 8;
/// Time for our queue to drain after saturation. The cap covers the last second, so lowering it pauses sending briefly.
const DRAIN: Duration = Duration::from_millis(500);
/// A backlog that takes at most this long to send counts as drained.
const DRAINED_MS: u64 = 10;
/// Share of a saturated uplink to use, headers included. The margin covers measurement error.
const FULL_PERCENT: u64 = 94;
/// Time after saturation before probing for more bandwidth.
const FULL_REST: Duration = Duration::from_secs(5);
/// After this long without saturation the limit grows as fast as at startup.
const NEVER_FULL: Duration = Duration::from_secs(60);

/// How often to check that our traffic uses this interface. It does not if we sent at least `ROUTE_CHECK_BYTES_MIN` and
/// the interface carried less than 1/`OTHER_ROUTE_DIVISOR` of that.
const JUDGED_EVERY: Duration = Duration::from_secs(10);
const JUDGED_BYTES_MIN: u64 = 64 << 10;
const ELSEWHERE_PART: u64 = 8;

/// Counter increments since the previous sample.
#[derive(Clone, Copy, Debug)]
pub(super) struct Look {
    pub(super) passed: Duration,
    /// Sent by the interface.
    pub(super) line_bytes: u64,
    /// Written to our links.
    pub(super) own_sent_bytes: u64,
    /// Read from our links.
    pub(super) own_received_bytes: u64,
}

/// Estimates the uplink's bandwidth and derives the limit.
#[derive(Debug)]
pub(super) struct Decision {
    cap: u64,
    /// Measured, in bytes/s.
    line: u64,
    /// Estimated wire bytes per 1,000 bytes written.
    weight: u64,
    /// Bytes we wrote that the interface has not counted yet.
    backlog: u64,
    recent: VecDeque<Attributed>,
    /// How long others have been quiet.
    quiet: Duration,
    since_full: Duration,
    /// Traffic since the last route check.
    judged: Attributed,
    elsewhere: bool,
}

/// Interface traffic over one or more samples, split into ours and others'.
#[derive(Clone, Copy, Debug)]
struct Attributed {
    passed: Duration,
    line: u64,
    own: u64,
    others: u64,
    /// Our backlog afterwards.
    backlog: u64,
}

impl Default for Decision {
    fn default() -> Self {
        Self {
            cap: CAP_FIRST,
            line: 0,
            weight: WEIGHT,
            backlog: 0,
            recent: VecDeque::new(),
            quiet: OTHERS_REST,
            since_full: NEVER_FULL,
            judged: Attributed::NONE,
            elsewhere: false,
        }
    }
}

impl Attributed {
    const NONE: Self = Self { passed: Duration::ZERO, line: 0, own: 0, others: 0, backlog: u64::MAX };

    /// Sums the traffic and keeps the smaller backlog.
    fn and(self, other: Self) -> Self {
        Self {
            passed: self.passed + other.passed,
            line: self.line.saturating_add(other.line),
            own: self.own.saturating_add(other.own),
            others: self.others.saturating_add(other.others),
            backlog: self.backlog.min(other.backlog),
        }
    }
}

impl Decision {
    /// Returns the new limit in bytes/s; `None` if our traffic uses another interface.
    pub(super) fn look(&mut self, look: Look) -> Option<u64> {
        let moment = self.attribute(look);
        self.judge_the_line(moment);
        self.remember(moment);
        let lately = self.last(self.recent.len());
        self.line = self.line.max(per_second(lately.line, lately.passed)).min(CAP_MAX);
        self.quiet = if self.others_send() { Duration::ZERO } else { self.quiet + look.passed };
        self.since_full += look.passed;
        self.weigh(lately);
        self.mind_the_backlog(lately);
        if self.others_send_now() {
            self.cap = self.line / SHARE_BESIDE_OTHERS;
        } else if self.is_draining() {
            self.cap = self.below_full();
        } else if self.since_full >= FULL_REST || self.cap < self.below_full() {
            self.grow(lately);
        }
        self.cap = self.cap.clamp(CAP_MIN, CAP_MAX);
        (!self.elsewhere).then_some(self.cap)
    }

    /// Whether we currently yield to other traffic.
    pub(super) fn others_send_now(&self) -> bool {
        self.quiet < OTHERS_REST && !self.elsewhere
    }

    /// Checks whether our traffic uses this interface.
    fn judge_the_line(&mut self, moment: Attributed) {
        self.judged = self.judged.and(moment);
        if self.judged.passed >= JUDGED_EVERY {
            if self.judged.own >= JUDGED_BYTES_MIN {
                self.elsewhere = self.judged.line < self.judged.own / ELSEWHERE_PART;
            }
            self.judged = Attributed::NONE;
        }
    }

    /// Splits the interface's bytes into ours and others'.
    fn attribute(&mut self, look: Look) -> Attributed {
        let acknowledgements = look.own_received_bytes.saturating_mul(ACKNOWLEDGED_PERCENT) / 100;
        let own = (look.own_sent_bytes.saturating_mul(self.weight) / 1000).saturating_add(acknowledgements);
        self.backlog = self.backlog.saturating_add(own);
        let ours = look.line_bytes.min(self.backlog);
        self.backlog -= ours;
        // While our queue drains, all traffic counts as ours.
        let others = if self.is_draining() { 0 } else { look.line_bytes - ours };
        if !self.pushes() {
            // No queue is building. Decay the backlog so that overestimated overhead does not accumulate.
            self.backlog -= self.backlog / 32;
        }
        Attributed { passed: look.passed, line: look.line_bytes, own, others, backlog: self.backlog }
    }

    /// Whether we are sending above the known bandwidth.
    fn pushes(&self) -> bool {
        let lately = self.last(LAST_LOOKS);
        self.cap > self.below_full() && per_second(lately.own, lately.passed) >= self.cap / 5 * 4
    }

    fn is_draining(&self) -> bool {
        self.since_full < DRAIN
    }

    /// Learns only while nobody else sends and the queue is steady.
    fn weigh(&mut self, lately: Attributed) {
        let carried = per_second(lately.line, lately.passed);
        let steady = self.since_full > DRAIN + WINDOW && self.backlog <= carried_in(DRAINED_MS, carried);
        if self.others_send_now() || !steady || lately.own < CAP_MIN {
            return;
        }
        let weighs = lately.line.saturating_mul(self.weight) / lately.own;
        if (WEIGHT_MIN..=WEIGHT_MAX).contains(&weighs) {
            self.weight = (self.weight * 15 + weighs) / 16;
        }
    }

    fn remember(&mut self, moment: Attributed) {
        self.recent.push_back(moment);
        while self.recent.len() > 1
            && self.recent.iter().skip(1).map(|one| one.passed).sum::<Duration>() >= WINDOW
        {
            self.recent.pop_front();
        }
    }

    fn last(&self, looks: usize) -> Attributed {
        self.recent.iter().rev().take(looks).fold(Attributed::NONE, |sum, one| sum.and(*one))
    }

    fn others_send(&self) -> bool {
        let least = OTHERS_MIN.max(self.line / OTHERS_PART_OF_LINE);
        [self.recent.len(), LAST_LOOKS].into_iter().any(|looks| {
            let lately = self.last(looks);
            let others = per_second(lately.others, lately.passed);
            others > least && lately.others > lately.own / OTHERS_PART_OF_OWN
        })
    }

    /// Only a lasting backlog counts, since a burst causes a brief one. Very low traffic never counts, even if the
    /// interface shows none of it.
    fn mind_the_backlog(&mut self, lately: Attributed) {
        let last = self.last(LAST_LOOKS);
        let unseen = self.last(1).passed / UNSEEN_PART;
        let full = FULL_MS + u64::try_from(unseen.as_millis()).unwrap_or(u64::MAX);
        let full = carried_in(full, per_second(lately.line, lately.passed)).max(CAP_MIN);
        let much = OTHERS_MIN.max(self.cap.min(self.line) / 2);
        let sends_much = lately.passed >= WINDOW / 2 && per_second(lately.own, lately.passed) >= much;
        if sends_much && !self.is_draining() && last.backlog > full {
            (self.since_full, self.backlog) = (Duration::ZERO, 0);
            // Use the short window: the uplink may have been idle earlier in the second.
            self.line = per_second(last.line, last.passed).min(CAP_MAX);
        }
    }

    /// The limit that stays just below the known bandwidth.
    fn below_full(&self) -> u64 {
        self.line * FULL_PERCENT / self.weight * 10
    }

    /// Below the known bandwidth, grows by 50%, or jumps there if samples are infrequent. Above it, grows only while
    /// the limit is used: by 1%, or by 50% if there was no recent saturation.
    fn grow(&mut self, lately: Attributed) {
        let (used, known) = (per_second(lately.own, lately.passed), self.below_full());
        if self.cap < known {
            let seldom = self.last(1).passed >= WINDOW / 2;
            self.cap = if seldom { known } else { (self.cap + self.cap / 2).min(known) };
        } else if used >= self.cap / 5 * 4 {
            self.cap += self.cap / if self.since_full >= NEVER_FULL { 2 } else { 100 };
        }
    }
}

fn carried_in(milliseconds: u64, bytes_per_second: u64) -> u64 {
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

    const LOOK: Duration = Duration::from_millis(50);
    const LOOKS_A_SECOND: u64 = 20;

    /// An uplink with a lossless queue, shared by others and an agent that always has data to send.
    struct Modelled {
        decision: Decision,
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

    impl Modelled {
        fn new(bytes_per_second: u64, weight: u64) -> Self {
            Self {
                decision: Decision::default(),
                bytes_per_second,
                weight,
                queue: 0,
                cap: CAP_FIRST,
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
            let room = (self.bytes_per_second / 4).saturating_sub(self.queue) * 100 / self.weight;
            if self.written.len() as u64 >= LOOKS_A_SECOND {
                self.written.pop_front();
            }
            let left = self.cap.saturating_sub(self.written.iter().sum());
            let own = (self.cap / LOOKS_A_SECOND).min(room).min(left);
            self.written.push_back(own);
            self.queue += own * self.weight / 100 + others;
            let line_bytes = self.queue.min(self.bytes_per_second / LOOKS_A_SECOND);
            self.queue -= line_bytes;
            self.unseen.push((line_bytes, own));
            if self.unseen.len() == self.refreshed_every as usize {
                let (left, own_sent_bytes) =
                    self.unseen.iter().fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
                let late = if self.refreshed_every > 1 { line_bytes } else { 0 };
                let line_bytes = left + std::mem::replace(&mut self.late_bytes, late) - late;
                let passed = LOOK * self.refreshed_every;
                let look = Look { passed, line_bytes, own_sent_bytes, own_received_bytes: 0 };
                self.cap = self.decision.look(look).expect("ours leave by it");
                self.unseen.clear();
            }
            own
        }

        fn seconds(&mut self, seconds: u64, others: impl Fn(u64) -> u64) -> u64 {
            self.steps(seconds * LOOKS_A_SECOND, others)
        }

        fn steps(&mut self, count: u64, others: impl Fn(u64) -> u64) -> u64 {
            (0..count).map(|step| self.step(others(step))).sum()
        }
    }

    fn lines() -> impl Strategy<Value = u64> {
        prop_oneof![Just(4 << 20), 64_000_u64..1_000_000, 1_000_000_u64..200_000_000]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn uses_most_of_the_bandwidth_when_alone(line in lines(), weight in 102_u64..110) {
            let mut world = Modelled::new(line, weight);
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
            let mut world = Modelled::new(line, 104);
            world.seconds(15, |_| 0);
            let others = line * share / 100 / LOOKS_A_SECOND;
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
            let mut world = Modelled::coarse(line, 104);
            world.seconds(30, |_| 0);
            let sent = world.seconds(60, |_| 0);
            prop_assert!(sent * 100 >= line * 60 * 75, "{} of {} alone", sent, line * 60);
            let others = line * share / 100 / LOOKS_A_SECOND;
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
            let mut decision = Decision::default();
            for (passed, line_bytes, own_sent_bytes, own_received_bytes) in looks {
                let passed = Duration::from_millis(passed);
                let cap = decision.look(Look { passed, line_bytes, own_sent_bytes, own_received_bytes });
                prop_assert!(cap.is_none_or(|cap| (CAP_MIN..=CAP_MAX).contains(&cap)));
            }
        }
    }

    #[test]
    fn other_traffic_is_detected_within_three_samples() {
        let mut world = Modelled::new(4 << 20, 104);
        world.seconds(10, |_| 0);
        while world.decision.is_draining() || world.cap < 3 << 20 {
            world.step(0);
        }
        world.steps(3, |_| 32 << 10);
        assert!(world.cap <= (4 << 20) / 20, "{}", world.cap);
    }

    #[test]
    fn keeps_yielding_between_bursts_less_than_a_second_apart() {
        let mut world = Modelled::new(4 << 20, 104);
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
        let mut decision = Decision::default();
        for look in 0..2_000_u64 {
            // A piece now and then, and some of it is seen late.
            let own = if look.is_multiple_of(7) { 64 << 10 } else { 0 };
            let line_bytes = match look % 7 {
                0 => 40 << 10,
                1 => 26 << 10,
                _ => 200,
            };
            let look = Look { passed: LOOK, line_bytes, own_sent_bytes: own, own_received_bytes: 3_000 };
            assert!(decision.look(look).is_some_and(|cap| cap >= CAP_FIRST));
        }
    }

    #[test]
    fn idle_traffic_on_another_interface_is_not_saturation() {
        let mut decision = Decision::default();
        for _ in 0..600 {
            let look = Look {
                passed: Duration::from_secs(1),
                line_bytes: 0,
                own_sent_bytes: 3_000,
                own_received_bytes: 3_000,
            };
            assert_eq!(decision.look(look), Some(CAP_FIRST));
        }
    }

    #[test]
    fn no_limit_applies_while_our_traffic_uses_another_interface() {
        let mut decision = Decision::default();
        let mut cap = Some(CAP_FIRST);
        for _ in 0..60 * LOOKS_A_SECOND {
            // We send at the limit; this interface carries only a little other traffic.
            let own_sent_bytes = cap.unwrap_or(8 << 20) / LOOKS_A_SECOND;
            cap =
                decision.look(Look { passed: LOOK, line_bytes: 300, own_sent_bytes, own_received_bytes: 0 });
        }
        assert_eq!((cap, decision.others_send_now()), (None, false));
        // The route changes to this interface.
        for _ in 0..30 * LOOKS_A_SECOND {
            let own_sent_bytes = cap.unwrap_or(8 << 20) / LOOKS_A_SECOND;
            let line_bytes = own_sent_bytes * 104 / 100;
            cap = decision.look(Look { passed: LOOK, line_bytes, own_sent_bytes, own_received_bytes: 0 });
        }
        assert!(cap.is_some_and(|cap| cap > 1 << 20), "{cap:?}");
    }

    #[test]
    fn does_not_yield_to_negligible_traffic() {
        let mut world = Modelled::new(4 << 20, 104);
        world.seconds(20, |_| 400);
        let sent = world.seconds(30, |_| 400);
        assert!(sent >= 30 * (4 << 20) / 100 * 80, "{sent}");
    }
}

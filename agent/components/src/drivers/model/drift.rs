//! Measures drift: how far the distribution of a model's latest answers is from its baseline, from 0 to 1.
//!
//! Answers are summed in slices. Whenever a slice is full, a sliding window of the newest is compared with the baseline.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use groundswell_protocol::measure::{ONE, Value};
use groundswell_proxy::distribution::Distribution;
use groundswell_release::definition::DriftRule;

/// A slice has at least this many answers, and lasts at least an eighth of the rule's time.
const SLICE_ANSWERS: u64 = 50;
const WINDOW_SLICES: usize = 4;
/// How many slices are kept, to become the next version's baseline.
const SLICES_KEPT: usize = 16;
/// How many answers a version without a baseline collects to make its own.
const OWN_BASELINE_ANSWERS: u64 = 500;
pub(super) const BASELINE_ANSWERS_MIN: u64 = SLICE_ANSWERS * WINDOW_SLICES as u64;

#[derive(Debug)]
pub(super) struct DriftWatch {
    rule: DriftRule,
    baseline: Option<Distribution>,
    /// The full slices, the newest first.
    slices: VecDeque<Distribution>,
    /// The slice that is being filled.
    open: Distribution,
    opened_at: Instant,
    /// The drift of the latest window.
    value: Option<Value>,
    /// How long the drift has been above the rule's limit.
    above_limit_for: Option<Duration>,
}

fn sum<'a>(parts: impl Iterator<Item = &'a Distribution>) -> Distribution {
    let mut total = Distribution::default();
    for part in parts {
        total.merge(part);
    }
    total
}

impl DriftWatch {
    /// Without a baseline, the first answers become it.
    pub(super) fn new(rule: DriftRule, baseline: Option<Distribution>, now: Instant) -> Self {
        Self {
            rule,
            baseline,
            slices: VecDeque::new(),
            open: Distribution::default(),
            opened_at: now,
            value: None,
            above_limit_for: None,
        }
    }

    pub(super) fn baseline(&self) -> Option<&Distribution> {
        self.baseline.as_ref()
    }

    /// Returns the sum of all answers that are still kept.
    pub(super) fn latest(&self) -> Distribution {
        sum(self.slices.iter().chain([&self.open]))
    }

    pub(super) fn value(&self) -> Option<Value> {
        self.value
    }

    /// Whether the drift has been above the limit for the rule's whole time.
    pub(super) fn fires(&self) -> bool {
        self.above_limit_for.is_some_and(|time| time >= self.rule.lasts)
    }

    pub(super) fn add(&mut self, answers: &Distribution, now: Instant) {
        self.open.merge(answers);
        let age = now.duration_since(self.opened_at);
        if self.baseline.is_none() {
            if self.open.count() >= OWN_BASELINE_ANSWERS {
                self.baseline = Some(std::mem::take(&mut self.open));
                self.opened_at = now;
            }
        } else if self.open.count() >= SLICE_ANSWERS && age >= self.rule.lasts / 8 {
            self.opened_at = now;
            self.close_slice(age);
        }
    }

    fn close_slice(&mut self, age: Duration) {
        self.slices.push_front(std::mem::take(&mut self.open));
        self.slices.truncate(SLICES_KEPT);
        if self.slices.len() < WINDOW_SLICES {
            return;
        }

        let Some(baseline) = &self.baseline else { return };
        let window = sum(self.slices.iter().take(WINDOW_SLICES));
        let Some(distance) = window.distance(baseline) else {
            // The version before was read in another way.
            self.baseline = None;
            return;
        };
        #[expect(clippy::cast_possible_truncation, reason = "it is from 0 to 1")]
        let value = (distance * ONE as f64) as Value;
        self.value = Some(value);
        if value <= self.rule.above {
            self.above_limit_for = None;
            return;
        }

        // Where answers are rare, the rule needs new ones for a whole window too, and not only time.
        let step = age.min(self.rule.lasts.div_f64(WINDOW_SLICES as f64) + Duration::from_millis(1));
        self.above_limit_for = match self.above_limit_for {
            Some(time) => Some(time + step),
            None => Some(Duration::ZERO),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A hundred answers, so many of them with one label.
    fn answers(of_one: u32) -> Distribution {
        let mut all = Distribution::default();
        (0..100).for_each(|index| all.add(Some(if index < of_one { "yes" } else { "no" }), None));
        all
    }

    /// The rounds of ten seconds after which it fires.
    fn firing(baseline: Option<Distribution>, rounds: u32, each: impl Fn(u32) -> Distribution) -> Vec<u32> {
        let began = Instant::now();
        let mut watch = DriftWatch::new(DriftRule::default(), baseline, began);
        let fires = |round: &u32| {
            watch.add(&each(*round), began + Duration::from_secs(10) * *round);
            watch.fires()
        };
        (1..=rounds).filter(fires).collect()
    }

    #[test]
    fn a_drift_weeks_later_fires_after_its_time_and_ends() {
        const WEEKS: u32 = 2 * 7 * 8_640;
        let fired = firing(None, WEEKS + 200, |round| {
            answers(if (WEEKS..WEEKS + 100).contains(&round) { 80 } else { 50 })
        });
        assert!((WEEKS + 30..WEEKS + 50).contains(&fired[0]), "{}", fired[0]);
        assert!(fired[fired.len() - 1] < WEEKS + 120);
    }

    #[test]
    fn a_burst_or_a_silence_is_no_drift() {
        assert_eq!(
            firing(None, 300, |round| answers(if (100..112).contains(&round) { 90 } else { 50 })),
            [0; 0]
        );
        let then_silent = |round| if round <= 20 { answers(90) } else { Distribution::default() };
        assert_eq!(firing(Some(answers(50)), 1_000, then_silent), [0; 0]);
        assert!(!firing(Some(answers(50)), 60, |_| answers(90)).is_empty());
    }
}

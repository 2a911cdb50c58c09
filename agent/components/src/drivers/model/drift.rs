//! Follows how far one version's latest answers are from its baseline.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use groundswell_protocol::measure::{ONE, Value};
use groundswell_release::definition::DriftRule;

use groundswell_proxy::distribution::Distribution;

/// Answers are summed in slices, each of at least this many and an eighth of the rule's time.
const SLICE_ANSWERS: u64 = 50;
const WINDOW_SLICES: usize = 4;
/// These are the next version's baseline.
const SLICES_KEPT: usize = 16;
const OWN_BASELINE_ANSWERS: u64 = 500;
pub(super) const BASELINE_ANSWERS_MIN: u64 = SLICE_ANSWERS * WINDOW_SLICES as u64;

#[derive(Debug)]
pub(super) struct DriftWatch {
    rule: DriftRule,
    baseline: Option<Distribution>,
    slices: VecDeque<Distribution>,
    open: Distribution,
    opened_at: Instant,
    value: Option<Value>,
    /// For how long it has been beyond the limit.
    beyond: Option<Duration>,
}

fn sum<'a>(parts: impl Iterator<Item = &'a Distribution>) -> Distribution {
    let mut all = Distribution::default();
    parts.for_each(|part| all.merge(part));
    all
}

impl DriftWatch {
    /// Without a baseline, the first answers become it.
    pub(super) fn new(rule: DriftRule, baseline: Option<Distribution>, now: Instant) -> Self {
        let (slices, open) = Default::default();
        Self { rule, baseline, slices, open, opened_at: now, value: None, beyond: None }
    }

    pub(super) fn baseline(&self) -> Option<&Distribution> {
        self.baseline.as_ref()
    }

    pub(super) fn latest(&self) -> Distribution {
        sum(self.slices.iter().chain([&self.open]))
    }

    pub(super) fn value(&self) -> Option<Value> {
        self.value
    }

    pub(super) fn fires(&self) -> bool {
        self.beyond.is_some_and(|time| time >= self.rule.lasts)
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
        let Some(baseline) = self.baseline.as_ref().filter(|_| self.slices.len() >= WINDOW_SLICES) else {
            return;
        };
        let Some(distance) = sum(self.slices.iter().take(WINDOW_SLICES)).distance(baseline) else {
            // The version before was read in another way.
            self.baseline = None;
            return;
        };
        #[expect(clippy::cast_possible_truncation, reason = "it is from 0 to 1")]
        let value = (distance * ONE as f64) as Value;
        self.value = Some(value);
        // Where answers are rare, the rule needs new ones for a whole window too, and not only time.
        let step = age.min(self.rule.lasts.div_f64(WINDOW_SLICES as f64) + Duration::from_millis(1));
        self.beyond =
            (value > self.rule.above).then(|| self.beyond.map_or(Duration::ZERO, |time| time + step));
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

//! Decides how many instances a load calls for. It has no clock and no IO: `autoscaler` feeds it, and acts on its
//! advice.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use groundswell_protocol::measure::words::amount;
use groundswell_protocol::measure::{ONE, Unit, Value};
use groundswell_release::definition::{LoadKind, Scaling};
use tokio::time::Instant;

/// A longer gap between two loads breaks a run: nobody knows what happened in it.
const GAP_MAX: Duration = Duration::from_secs(30);

/// A number of instances, and the load that calls for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Advice {
    pub(crate) instances: u32,
    kind: LoadKind,
    total: Value,
    target: Value,
}

impl Advice {
    pub(crate) fn reason(&self) -> String {
        let unit = if self.kind == LoadKind::Memory { Unit::Bytes } else { Unit::Plain };
        let total = amount(self.total, unit);
        let target = amount(self.target, unit);
        let load = match self.kind {
            LoadKind::Cpu => format!("it uses {total} cores"),
            LoadKind::Memory => format!("it uses {total} of memory"),
            LoadKind::Requests => format!("it gets {total} requests a second"),
            LoadKind::Queue => format!("its queue holds {total}"),
        };
        format!("{load}, and the target is {target} for each instance")
    }
}

#[derive(Debug, Default)]
pub(crate) struct Scaler {
    /// When the last load came, and how many instances ran.
    last: Option<(Instant, u16)>,
    /// The run of loads that call for more, back to the last one before `up_after`.
    high: VecDeque<(Instant, u32)>,
    /// Since when all loads have called for fewer instances.
    calm_since: Option<Instant>,
}

impl Scaler {
    /// Records a load, and advises another number than `running` once loads have called for one long enough. The
    /// caller applies the definition's minimum and maximum.
    pub(crate) fn observe(
        &mut self,
        scaling: &Scaling,
        running: u16,
        at: Instant,
        totals: &BTreeMap<LoadKind, Value>,
    ) -> Option<Advice> {
        let continues_run = self.last.is_some_and(|(last, ran)| ran == running && at - last <= GAP_MAX);
        if !continues_run {
            *self = Self::default();
        }
        self.last = Some((at, running));

        let mut advice_by_load = Vec::new();
        let mut knows_all_loads = true;
        for (kind, target) in scaling.targets() {
            match totals.get(&kind) {
                Some(total) => advice_by_load.push(advise(kind, *total, target, running, scaling)),
                None => knows_all_loads = false,
            }
        }

        let running = u32::from(running);
        match advice_by_load.into_iter().max_by_key(|advice| advice.instances) {
            Some(advice) if advice.instances > running => self.observe_high(advice, at, scaling.up_after()),
            // A load that is not known may be the one that needs all instances.
            Some(advice) if advice.instances < running && knows_all_loads => {
                self.observe_calm(advice, at, scaling.down_after())
            }
            _ => {
                self.high.clear();
                self.calm_since = None;
                None
            }
        }
    }

    fn observe_high(&mut self, advice: Advice, now: Instant, up_after: Duration) -> Option<Advice> {
        self.calm_since = None;
        self.high.push_back((now, advice.instances));

        let is_old = |(at, _): &(Instant, u32)| now - *at >= up_after;
        while self.high.get(1).is_some_and(is_old) {
            self.high.pop_front();
        }
        let has_lasted = self.high.front().is_some_and(is_old);
        if !has_lasted {
            return None;
        }

        // A peak within the run does not count.
        let instances = self.high.iter().map(|(_, instances)| *instances).min()?;
        Some(Advice { instances, ..advice })
    }

    fn observe_calm(&mut self, advice: Advice, now: Instant, down_after: Duration) -> Option<Advice> {
        self.high.clear();
        let since = *self.calm_since.get_or_insert(now);
        if now - since >= down_after { Some(advice) } else { None }
    }
}

/// Returns how many instances one kind of load needs. An excess within the tolerance calls for no more than run.
fn advise(kind: LoadKind, total: Value, target: Value, running: u16, scaling: &Scaling) -> Advice {
    let load = u128::from(total.max(0).unsigned_abs());
    let per_instance = u128::from(target.max(1).unsigned_abs());
    let mut instances = u32::try_from(load.div_ceil(per_instance)).unwrap_or(u32::MAX).max(1);

    // The tolerance is a fixed-point number, in which `ONE` stands for 100 %.
    let capacity = per_instance * u128::from(running);
    let tolerated = capacity * u128::from((ONE + scaling.tolerance()).unsigned_abs());
    if load * u128::from(ONE.unsigned_abs()) <= tolerated {
        instances = instances.min(running.into());
    }
    Advice { instances, kind, total, target }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The advice after each of these loads of requests and queue, which come 5 s apart. A negative one is missing.
    fn advised(running: u16, loads: &[(i64, i64)]) -> Vec<u32> {
        let scaling = "requests = 100\nqueue = { metric = 'q', target = 10 }\ndown_after = '15s'";
        let scaling = toml::from_str(scaling).unwrap();
        let mut scaler = Scaler::default();
        let mut at = Instant::now();
        let observe = |(requests, queue): &(i64, i64)| {
            at += Duration::from_secs(5);
            let mut totals =
                BTreeMap::from([(LoadKind::Requests, requests * ONE), (LoadKind::Queue, queue * ONE)]);
            totals.retain(|_, total| *total >= 0);
            scaler.observe(&scaling, running, at, &totals).map_or(0, |advice| advice.instances)
        };
        loads.iter().map(observe).collect()
    }

    #[test]
    fn the_largest_need_that_lasts_counts() {
        assert_eq!(advised(1, &[(250, 41); 3]), [0, 0, 5]);
        assert_eq!(advised(1, &[(250, 0), (9_000, 0), (400, 0), (400, 0)]), [0, 0, 3, 4]);
        assert_eq!(advised(1, &[(900, 0), (900, 0), (90, 0), (900, 0), (900, 0)]), [0; 5]);
    }

    #[test]
    fn a_load_within_the_tolerance_changes_nothing() {
        assert_eq!(advised(2, &[(220, 0); 5]), [0; 5]);
        assert_eq!(advised(2, &[(101, 0); 5]), [0; 5]);
        assert_eq!(advised(2, &[(221, 0); 3]), [0, 0, 3]);
    }

    #[test]
    fn fewer_are_advised_only_after_unbroken_calm() {
        assert_eq!(advised(4, &[(0, 0); 4]), [0, 0, 0, 1]);
        assert_eq!(
            advised(4, &[(0, 0), (0, 0), (350, 0), (0, 0), (0, 0), (0, 0), (250, 0)]),
            [0, 0, 0, 0, 0, 0, 3]
        );
    }

    #[test]
    fn a_missing_load_allows_more_but_never_fewer() {
        assert_eq!(advised(4, &[(0, -1); 6]), [0; 6]);
        assert_eq!(advised(4, &[(-1, -1); 6]), [0; 6]);
        assert_eq!(advised(4, &[(-1, 50); 3]), [0, 0, 5]);
    }

    #[test]
    fn each_step_down_and_each_gap_begins_a_new_wait() {
        let scaling = toml::from_str("cpu = 1\ndown_after = '10s'").unwrap();
        let mut scaler = Scaler::default();
        let start = Instant::now();
        let idle = BTreeMap::from([(LoadKind::Cpu, 0)]);
        let advises = [(0, 4), (10, 4), (15, 3), (20, 3), (60, 3), (70, 3)].map(|(second, running)| {
            scaler.observe(&scaling, running, start + Duration::from_secs(second), &idle).is_some()
        });
        assert_eq!(advises, [false, true, false, false, false, true]);
    }
}

//! Decides whether applying a delta or fetching chunks yields a version sooner.
//!
//! The cost of applying a delta varies a thousandfold and is not in the manifest. So the delta is always started, and
//! its progress is compared with recent download speed.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::messages::{FetchChoiceView, FetchMethod};
use groundswell_api::network::Caps;
use groundswell_config::TransferConfig;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::{Recipe, Status, Work};
use parking_lot::Mutex;

/// Below 5 Mbit/s other programs probably need the bandwidth too.
const SLOW_BYTES_PER_SECOND: u64 = 625_000;
/// A smaller fetch is dominated by latency, so it only gives a lower bound on bandwidth.
const SAMPLE_BYTES_MIN: u64 = 1 << 20;
/// Most deltas are applied by then.
const DELTA_HEAD_START: Duration = Duration::from_secs(2);
/// Caps a delta's estimated remaining time, as a multiple of its elapsed time: it writes nothing while it unpacks
/// containers.
const REMAINING_FACTOR_MAX: f64 = 4.0;
/// Chunks are fetched only if they promise this speed-up.
const GAIN_MIN: f64 = 1.5;
/// A delta that writes this fast is left alone, since chunks too must be stored and then written into the slot.
const QUICK_BYTES_PER_SECOND: f64 = 50e6;

/// Estimates bandwidth from recent fetches.
#[derive(Default)]
pub(super) struct BandwidthMeter {
    bytes_per_second: Option<u64>,
}

impl BandwidthMeter {
    pub(super) fn record_fetch(&mut self, bytes: u64, took: Duration) {
        let millis = u64::try_from(took.as_millis()).unwrap_or(u64::MAX).max(1);
        let speed = bytes.saturating_mul(1_000) / millis;
        if bytes >= SAMPLE_BYTES_MIN || speed > self.bytes_per_second.unwrap_or(SLOW_BYTES_PER_SECOND) {
            self.bytes_per_second = Some(speed);
        }
    }

    /// Returns bytes per second, or the reason to minimise bytes instead of time.
    pub(super) fn speed(&self, caps: Caps, config: &TransferConfig) -> Result<u64, &'static str> {
        if config.is_metered() {
            return Err("the uplink is metered");
        }
        if caps != Caps::default() || config.yields().is_some() {
            return Err("the uplink is capped");
        }
        match self.bytes_per_second {
            None => Err("the bandwidth is not known yet"),
            Some(..SLOW_BYTES_PER_SECOND) => Err("the uplink is slow"),
            Some(speed) => Ok(speed),
        }
    }
}

/// Estimated cost of fetching a whole version.
pub(super) struct Estimate {
    bytes: u64,
    bytes_per_second: u64,
}

impl Estimate {
    pub(super) fn new(work: &Work, bytes_per_second: u64) -> Self {
        Self { bytes: work.bytes, bytes_per_second }
    }

    fn seconds(&self) -> f64 {
        self.bytes as f64 / self.bytes_per_second as f64
    }

    /// Whether fetching beats finishing a delta that has `written` bytes in the time `took`.
    pub(super) fn beats_delta(&self, took: Duration, written: u64) -> bool {
        if written as f64 >= took.as_secs_f64() * QUICK_BYTES_PER_SECOND {
            return false;
        }
        let left = self.bytes.saturating_sub(written) as f64 / written.max(1) as f64;
        took >= DELTA_HEAD_START
            && took.as_secs_f64() * left.min(REMAINING_FACTOR_MAX) > self.seconds() * GAIN_MIN
    }
}

impl fmt::Display for Estimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let megabits = self.bytes_per_second / 125_000;
        write!(
            f,
            "fetching everything would gain little or nothing ({:.1} s at {megabits} Mbit/s)",
            self.seconds()
        )
    }
}

/// How the latest version of each component was built, newest last. Clones share the list.
#[derive(Clone, Default)]
pub(super) struct Choices(Arc<Mutex<Vec<FetchChoiceView>>>);

impl Choices {
    pub(super) fn record(&self, work: &Work, method: FetchMethod, mut why: String) {
        if let (FetchMethod::Delta, Recipe::Deltas { steps, .. }) = (method, &work.recipe)
            && steps.len() > 1
        {
            why = format!("a chain of {}; {why}", steps.len());
        }

        let mut choices = self.0.lock();
        choices.retain(|choice| choice.component != work.component);
        choices.push(FetchChoiceView {
            component: work.component.clone(),
            rollout: work.rollout,
            method,
            why,
        });
    }

    /// Whether a reason for building this release from chunks is on record.
    pub(super) fn has_chosen_chunks(&self, work: &Work) -> bool {
        self.0
            .lock()
            .iter()
            .any(|choice| choice.rollout == work.rollout && choice.method == FetchMethod::Chunks)
    }

    pub(super) fn views(&self) -> Vec<FetchChoiceView> {
        self.0.lock().clone()
    }
}

/// Returns whether the choice has led to a version. It is recorded when its build starts, not when that succeeds.
pub(crate) fn was_built(choice: &FetchChoiceView, node: &Status) -> bool {
    if let Some(rollout) = node.rollouts.iter().find(|rollout| rollout.rollout == choice.rollout) {
        return !matches!(
            rollout.my_stage,
            Stage::Known | Stage::NotMine | Stage::Skipped | Stage::Fetching | Stage::Staging
        );
    }
    let mut active = node.components.iter().filter_map(|component| component.installed.active.as_ref());
    active.any(|slot| slot.rollout == choice.rollout)
}

#[cfg(test)]
mod tests {

    use groundswell_release::sample;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn chunks_are_fetched_only_while_much_of_a_slow_delta_is_left() {
        let at = |megabits: u64| Estimate { bytes: 17_000_000, bytes_per_second: megabits * 125_000 };
        assert!(at(100).beats_delta(2 * SECOND, 0));
        assert!(!at(1_000).beats_delta(SECOND, 0), "it may be done in a moment");
        assert!(!at(100).beats_delta(10 * SECOND, 16_000_000), "nearly done");
        assert!(!at(10).beats_delta(2 * SECOND, 0) && at(10).beats_delta(6 * SECOND, 2_000_000));
        let weights = Estimate { bytes: 13_000_000_000, ..at(10_000) };
        assert!(!weights.beats_delta(2 * SECOND, 300_000_000));
    }

    #[test]
    fn fewest_bytes_win_when_bandwidth_is_unknown_low_or_capped() {
        let mut line = BandwidthMeter::default();
        let config = TransferConfig::default();
        line.record_fetch(500, SECOND);
        assert_eq!(line.speed(Caps::default(), &config), Err("the bandwidth is not known yet"));
        line.record_fetch(50_000_000, SECOND);
        line.record_fetch(500, SECOND);
        assert_eq!(line.speed(Caps::default(), &config), Ok(50_000_000));
        let caps = Caps { download_bytes_per_second: Some(1 << 30), ..Caps::default() };
        assert_eq!(line.speed(caps, &config), Err("the uplink is capped"));
        line.record_fetch(2_000_000, 16 * SECOND);
        assert_eq!(line.speed(Caps::default(), &config), Err("the uplink is slow"));
    }

    #[test]
    fn running_or_failed_build_is_not_reported_as_built() {
        let mut node = sample::status(Vec::new());
        let mut rollout = sample::rollout("web", 3);
        let choice = FetchChoiceView {
            component: rollout.component.clone(),
            rollout: rollout.rollout,
            method: FetchMethod::Chunks,
            why: String::new(),
        };
        assert!(!was_built(&choice, &node), "forgotten, and not installed");
        for stage in [Stage::Staging, Stage::Skipped, Stage::Known, Stage::Staged] {
            rollout.my_stage = stage;
            node.rollouts = vec![rollout.clone()];
            assert_eq!(was_built(&choice, &node), stage == Stage::Staged);
        }
    }
}

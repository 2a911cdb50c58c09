//! Foresees when a disk will be full, from samples of its free space.

use std::collections::BTreeMap;

use groundswell_api::maintenance::DiskView;
use serde::{Deserialize, Serialize};

/// All times here are in seconds.
const HOUR: u64 = 3_600;
const SAMPLE_EVERY: u64 = HOUR / 4;
const SAMPLE_AGE_MAX: u64 = DAILY_GROWTH.span + 2 * SAMPLE_EVERY;

const RUNAWAY_LOG: Trend = Trend { span: HOUR, horizon: 12 * HOUR };
const HALF_A_DAY: Trend = Trend { span: 12 * HOUR, horizon: 72 * HOUR };
const DAILY_GROWTH: Trend = Trend { span: 72 * HOUR, horizon: 14 * 24 * HOUR };

/// A time in Unix seconds, and the bytes that were free then. It is stored as a pair.
type Sample = (u64, u64);

/// The samples of each disk by its path, oldest first.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Samples(BTreeMap<String, Vec<Sample>>);

impl Samples {
    /// Sets each disk's `full_in_s`, and keeps a sample of it if one is due. Returns whether any was added.
    pub(super) fn add(&mut self, disks: &mut [DiskView], now: u64) -> bool {
        self.forget_old(now);

        let mut has_added = false;
        for disk in disks {
            let samples = self.0.entry(disk.path.clone()).or_default();
            let trends = [RUNAWAY_LOG, HALF_A_DAY, DAILY_GROWTH];
            disk.full_in_s =
                trends.iter().filter_map(|trend| trend.full_in(samples, now, disk.free_bytes)).min();

            if samples.last().is_none_or(|(at, _)| now - at >= SAMPLE_EVERY) {
                samples.push((now, disk.free_bytes));
                has_added = true;
            }
        }
        has_added
    }

    /// Also forgets samples from the future, which a clock that was set back leaves.
    fn forget_old(&mut self, now: u64) {
        for samples in self.0.values_mut() {
            samples.retain(|(at, _)| *at <= now && now - at <= SAMPLE_AGE_MAX);
        }
        self.0.retain(|_, samples| !samples.is_empty());
    }
}

struct Trend {
    /// How far back it looks.
    span: u64,
    /// How far ahead it is believed.
    horizon: u64,
}

impl Trend {
    /// Returns the time until `free` bytes are used up, if that is within the horizon. It goes by the third of the span
    /// with the slowest loss, so that one large release or backup is no trend.
    fn full_in(&self, samples: &[Sample], now: u64, free: u64) -> Option<u64> {
        let thirds_ago =
            |thirds: u64| samples.iter().copied().rfind(|(at, _)| at + self.span * thirds / 3 <= now);
        let points = [thirds_ago(3)?, thirds_ago(2)?, thirds_ago(1)?, (now, free)];

        let mut longest = 0;
        for pair in points.windows(2) {
            longest = longest.max(time_to_use_up(free, pair[0], pair[1])?);
        }
        (longest <= self.horizon).then_some(longest)
    }
}

/// Returns how long `free` bytes last at the pace between two samples, or `None` if they last for ever.
fn time_to_use_up(free: u64, earlier: Sample, later: Sample) -> Option<u64> {
    let (start, free_at_start) = earlier;
    let (end, free_at_end) = later;
    if free_at_end >= free_at_start {
        return None;
    }
    let seconds = u128::from(free) * u128::from(end - start) / u128::from(free_at_start - free_at_end);
    u64::try_from(seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1_000_000_000;

    fn disk(free_bytes: u64) -> DiskView {
        DiskView {
            path: "/d".to_owned(),
            bytes: 500 * GB,
            free_bytes,
            inodes: 0,
            free_inodes: 0,
            full_in_s: None,
            largest: None,
        }
    }

    /// The hours left, as foreseen in each minute.
    fn forecasts(hours: u64, free: impl Fn(u64) -> u64) -> Vec<Option<u64>> {
        let mut samples = Samples::default();
        let forecast = |minute: u64| {
            let mut disks = [disk(free(minute))];
            samples.add(&mut disks, 1_000_000 + minute * 60);
            assert!(samples.0["/d"].len() < 300);
            disks[0].full_in_s.map(|left| (left + HOUR / 2) / HOUR)
        };
        (0..=hours * 60).map(forecast).collect()
    }

    #[test]
    fn steady_and_nightly_growth_and_a_runaway_are_foreseen() {
        assert_eq!(forecasts(13, |minute| 60 * GB - minute * GB / 60).pop(), Some(Some(47)));
        let nightly = forecasts(80, |minute| 100 * GB - minute / 1_440 * 10 * GB).pop().flatten().unwrap();
        assert!((165..=171).contains(&nightly), "{nightly}");
        let runaway = forecasts(82, |minute| 300 * GB - minute.saturating_sub(80 * 60) * GB / 2);
        assert_eq!((runaway[80 * 60], runaway[82 * 60]), (None, Some(8)));
    }

    #[test]
    fn one_large_write_and_a_daily_cycle_are_no_trend() {
        let step = forecasts(160, |minute| if minute < 80 * 60 { 300 * GB } else { 20 * GB });
        let cycle = forecasts(160, |minute| 100 * GB - minute % 1_440 * GB / 144);
        assert!(step.iter().chain(&cycle).all(Option::is_none));
    }
}

//! What a group has used, and what it will need: decaying histograms for one replica, and an average for each hour of the
//! day for all together.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::message::Usage;
use super::scaling::replicas_for;
use crate::time::UnixSeconds;

const HOUR_S: u64 = 3600;
/// What is left of a weight after an hour, in thousandths: half after a day.
const DECAY: u64 = 972;
/// Added to a percentile, in per cent.
const MARGIN: u64 = 15;

/// Sorted upper bounds with their weights. Bounds have five significant bits, so they are at most 6 % apart.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
struct Histogram(Vec<(u64, u64)>);

impl Histogram {
    fn add(&mut self, value: u64) {
        let bound = value.next_multiple_of(1 << value.max(1).ilog2().saturating_sub(4));
        match self.0.binary_search_by_key(&bound, |(bound, _)| *bound) {
            Ok(index) => self.0[index].1 = self.0[index].1.saturating_add(1000),
            Err(index) => self.0.insert(index, (bound, 1000)),
        }
    }

    fn decay(&mut self) {
        self.0.iter_mut().for_each(|(_, weight)| *weight = weight.saturating_mul(DECAY) / 1000);
        self.0.retain(|(_, weight)| *weight > 0);
    }

    fn with_margin(&self, percentile: u128) -> u64 {
        let all = self.0.iter().map(|(_, weight)| u128::from(*weight)).sum::<u128>();
        let mut below = 0;
        let found = self.0.iter().find(|(_, weight)| {
            below += u128::from(*weight);
            below * 100 >= all * percentile
        });
        found.map_or(0, |(bound, _)| bound.saturating_mul(100 + MARGIN).div_ceil(100))
    }
}

/// How far forecasts were off, as a moving average in thousandths of the larger value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
struct Error(Option<u64>);

impl Error {
    fn add(&mut self, forecast: Option<u64>, actual: u64, memory: u64) {
        let Some(forecast) = forecast else { return };
        let off = forecast.abs_diff(actual).saturating_mul(1000) / forecast.max(actual).max(1);
        self.0 = Some(self.0.map_or(off, |before| (before.min(1000) * (memory - 1) + off) / memory));
    }
}

/// The peaks of one total.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
struct Series {
    /// By the hour of the day in UTC. Each day counts a third.
    usual: [Option<u64>; 24],
    this_hour: Option<u64>,
    today: Option<u64>,
    /// The forecasts for them, as they were made.
    for_this_hour: Option<u64>,
    for_today: Option<u64>,
    hour_error: Error,
    day_error: Error,
}

fn of_day(hour: u64) -> usize {
    (hour % 24) as usize
}

impl Series {
    fn add(&mut self, value: u64) {
        self.this_hour = self.this_hour.max(Some(value));
        self.today = self.today.max(Some(value));
    }

    /// Until that hour of the day has been seen, things are expected to stay as they are.
    fn for_hour(&self, hour: u64) -> Option<u64> {
        self.usual[of_day(hour)].or(self.this_hour)
    }

    fn for_day(&self) -> Option<u64> {
        self.usual.iter().copied().max().flatten().max(self.this_hour)
    }

    fn turn(&mut self, from: u64, to: u64) {
        let next = self.for_hour(to);
        if let Some(peak) = self.this_hour.take() {
            self.hour_error.add(self.for_this_hour, peak, 24);
            let usual = &mut self.usual[of_day(from)];
            *usual = Some(usual.map_or(peak, |usual| usual.saturating_mul(2).saturating_add(peak) / 3));
        }
        self.for_this_hour = next;
        if from / 24 != to / 24 {
            self.today.take().into_iter().for_each(|peak| self.day_error.add(self.for_today, peak, 7));
            self.for_today = self.for_day();
        }
    }

    fn forecast(&self, hour: u64) -> Option<Forecast> {
        Some(Forecast {
            next_hour: self.for_hour(hour + 1).or(self.for_day())?,
            next_day: self.for_day()?,
            hour_error_permille: self.hour_error.0,
            day_error_permille: self.day_error.0,
        })
    }
}

/// The expected peaks. An error is `None` until a forecast could be compared with what came.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forecast {
    pub next_hour: u64,
    pub next_day: u64,
    pub hour_error_permille: Option<u64>,
    pub day_error_permille: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recommendation {
    pub observed_s: u64,
    /// For one replica: the 90th percentile, and a margin.
    pub cpu_milli: u64,
    /// For one replica: the 99th percentile, and a margin.
    pub memory_mib: u64,
    pub total_cpu_milli: Option<Forecast>,
    pub total_memory_mib: Option<Forecast>,
    /// `None` without targets.
    pub replicas: Option<Forecast>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct History {
    /// Since 1970.
    hour: u64,
    observed_s: u64,
    cpu: Histogram,
    memory: Histogram,
    total_cpu: Series,
    total_memory: Series,
    load: Series,
}

impl History {
    /// Adds what each replica has used for the last `seconds`. Returns whether a new hour has begun.
    pub fn add(&mut self, at: UnixSeconds, seconds: u64, replicas: &[Usage]) -> bool {
        let before = self.hour;
        let hour = at / HOUR_S;
        if hour != before {
            for series in [&mut self.total_cpu, &mut self.total_memory, &mut self.load] {
                series.turn(before, hour);
            }
            [&mut self.cpu, &mut self.memory].into_iter().for_each(Histogram::decay);
        }
        self.hour = hour;
        self.observed_s = self.observed_s.saturating_add(seconds);
        for usage in replicas {
            self.cpu.add(usage.cpu_milli.into());
            self.memory.add(usage.memory_mib.into());
        }
        self.total_cpu.add(replicas.iter().map(|usage| u64::from(usage.cpu_milli)).sum());
        self.total_memory.add(replicas.iter().map(|usage| u64::from(usage.memory_mib)).sum());
        if replicas.iter().all(|usage| usage.load.is_some()) {
            self.load.add(Usage::total_load(replicas));
        }
        hour != before && before != 0
    }

    /// What this time of day has needed on earlier days, or the time a quarter of an hour on.
    pub fn usual_replicas(&self, at: UnixSeconds) -> u16 {
        let usual = [at, at.saturating_add(HOUR_S / 4)].map(|at| self.load.usual[of_day(at / HOUR_S)]);
        replicas_for(usual.into_iter().flatten().max().unwrap_or(0))
    }

    pub fn recommend(&self) -> Recommendation {
        let in_replicas = |load: Forecast| Forecast {
            next_hour: replicas_for(load.next_hour).max(1).into(),
            next_day: replicas_for(load.next_day).max(1).into(),
            ..load
        };
        Recommendation {
            observed_s: self.observed_s,
            cpu_milli: self.cpu.with_margin(90),
            memory_mib: self.memory.with_margin(99),
            total_cpu_milli: self.total_cpu.forecast(self.hour),
            total_memory_mib: self.total_memory.forecast(self.hour),
            replicas: self.load.forecast(self.hour).map(in_replicas),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIDNIGHT: UnixSeconds = 20_000 * 24 * HOUR_S;

    /// Two replicas with a peak at noon, until 11 o'clock of the last day.
    fn history(peaks: &[u32]) -> History {
        let mut history = History::default();
        for minute in 0..(peaks.len() as u64 * 24 - 12) * 60 {
            let peak = peaks[(minute / 60 / 24) as usize % peaks.len()];
            let load = if minute / 60 % 24 == 12 { peak } else { 400 };
            let usage =
                Usage { cpu_milli: load / 2, memory_mib: load / 10, load: Some(load), shared_load: 0 };
            history.add(MIDNIGHT + minute * 60, 60, &[usage; 2]);
        }
        history
    }

    #[test]
    fn a_daily_peak_is_forecast_and_memory_must_cover_it() {
        let history = history(&[2400; 6]);
        let Recommendation { cpu_milli, memory_mib, replicas, .. } = history.recommend();
        assert_eq!((cpu_milli, memory_mib), (230, 276));
        let replicas = replicas.unwrap();
        assert_eq!((replicas.next_hour, replicas.next_day, replicas.day_error_permille), (5, 5, Some(0)));
        assert!(replicas.hour_error_permille < Some(10));
        let at = |minutes: u64| history.usual_replicas(MIDNIGHT + minutes * 60);
        assert_eq!([11 * 60 + 40, 11 * 60 + 50, 12 * 60 + 55, 13 * 60].map(at), [1, 5, 5, 1]);
    }

    #[test]
    fn the_error_is_unknown_at_first_and_shows_irregular_days() {
        let error = |peaks: &[u32]| history(peaks).recommend().replicas.unwrap().day_error_permille;
        assert_eq!(error(&[2400]), None);
        assert!(error(&[2400, 500, 4000, 600, 3000]) > Some(500));
    }
}

//! The last minute of one metric on one machine.

use std::collections::VecDeque;

use super::metric::{Metric, ONE, Value};
use super::sample::{Estimate, Missing, Sample, saturate};
use crate::bounds::{REQUESTS_ENOUGH, SAMPLES_KEPT, SAMPLES_MAX};
use crate::time::Time;

#[derive(Clone, Debug, Default)]
pub struct Series(VecDeque<(Time, Sample)>);

/// Requests or samples in it. A quantile that the component computed itself stands for enough requests.
fn weight(metric: &Metric, sample: &Sample) -> u64 {
    match sample {
        Sample::Level(_) if metric.is_of_requests() => REQUESTS_ENOUGH,
        Sample::Level(_) => 1,
        Sample::Share { count, .. } | Sample::Mean { count, .. } => (*count).min(u64::from(u32::MAX)),
        Sample::Histogram(histogram) => histogram.count().min(u64::from(u32::MAX)),
        Sample::Missing(_) => 0,
    }
}

impl Series {
    pub fn push(&mut self, now: Time, sample: Sample) {
        while self.0.len() >= SAMPLES_MAX || self.0.front().is_some_and(|(at, _)| *at + SAMPLES_KEPT <= now) {
            self.0.pop_front();
        }
        let is_valid = !matches!(&sample, Sample::Histogram(histogram) if !histogram.is_valid());
        self.0.push_back((now, if is_valid { sample } else { Sample::Missing(Missing::Malformed) }));
    }

    pub fn newest_at(&self) -> Option<Time> {
        self.0.back().map(|(at, _)| *at)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has_levels(&self) -> bool {
        self.0.iter().any(|(_, sample)| matches!(sample, Sample::Level(_)))
    }

    /// For each sample from the newest on: its time, its errors or its requests above `limit`, and all its requests.
    pub(super) fn counts_above(&self, limit: Value) -> impl Iterator<Item = (Time, u64, u64)> {
        self.0.iter().rev().filter_map(move |(at, sample)| match sample {
            Sample::Share { bad, count } => Some((*at, *bad, *count)),
            Sample::Histogram(histogram) => Some((*at, histogram.count_above(limit), histogram.count())),
            _ => None,
        })
    }

    /// Time, bad requests and all requests of each sample that has them.
    pub(super) fn shares_from_newest(&self) -> impl Iterator<Item = (Time, u64, u64)> + Clone {
        self.0.iter().rev().filter_map(|(at, sample)| {
            let Sample::Share { bad, .. } = sample else { return None };
            let count = weight(&Metric::ErrorRatio, sample);
            Some((*at, count.min(*bad), count))
        })
    }

    /// Over the samples that arrived after `from`.
    pub fn since(&self, metric: &Metric, from: Time) -> Result<Estimate, Missing> {
        self.estimate(metric, |at, _| at > from)
    }

    /// Over the newest samples, going back while `takes` agrees. It is told a sample's time and the count so far.
    pub fn estimate(&self, metric: &Metric, takes: impl Fn(Time, u64) -> bool) -> Result<Estimate, Missing> {
        let mut sum = 0_i128;
        let mut count = 0;
        let mut histogram = None;
        let mut missing = None;
        for (at, sample) in self.0.iter().rev() {
            if !takes(*at, count) {
                break;
            }
            let weight = weight(metric, sample);
            count += weight;
            match (sample, &mut histogram) {
                (Sample::Missing(why), _) => missing = missing.or(Some(*why)),
                _ if weight == 0 => missing = missing.or(Some(Missing::TooFewRequests)),
                (Sample::Level(value), _) => sum += i128::from(*value) * i128::from(weight),
                (Sample::Share { bad, .. }, _) => sum += i128::from((*bad).min(weight)) * i128::from(ONE),
                (Sample::Mean { sum: more, .. }, _) => sum += i128::from(*more),
                (Sample::Histogram(first), None) => histogram = Some(first.clone()),
                (Sample::Histogram(more), Some(all)) => all.add(more),
            }
        }
        let value = match histogram {
            Some(all) => all.quantile(metric.quantile().unwrap_or(500)),
            None => sum.checked_div(i128::from(count)).map(saturate),
        };
        value.map(|value| Estimate { value, count }).ok_or(missing.unwrap_or(Missing::NotMeasured))
    }
}

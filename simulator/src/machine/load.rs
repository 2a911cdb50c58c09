//! Models a service under load, and what an agent would measure of it.
//!
//! Counts are drawn for a whole interval at once, never for single requests. Each machine has its own random stream.

use std::f64::consts::TAU;

use groundswell_protocol::measure::traffic::{Outcomes, Repeats, RouteId, Traffic};
use groundswell_protocol::measure::{
    Histogram, Measurement, Metric, Missing, ONE, Sample, Served, Value, Wanted,
};

use super::draws::{normal_below, whole};
use crate::generator::{Generator, fold};
use crate::scenario::load::{LoadSpec, Regression};

/// In milliseconds: the bounds that OpenTelemetry advises for `http.server.request.duration`.
const BUCKETS: [u32; 14] = [5, 10, 25, 50, 75, 100, 250, 500, 750, 1_000, 2_500, 5_000, 7_500, 10_000];
/// The standard deviation of the logarithm of a request's time: p95 is 2.7 times the median.
const LATENCY_SIGMA: f64 = 0.6;
const DRIFT_SECONDS: f64 = 3_600.0;
/// A machine's own level forgets its past over this time.
const WANDER_SECONDS: f64 = 300.0;
/// Typical shares in use.
const MEMORY: f64 = 0.4;
const CPU: f64 = 0.3;
const DISK: f64 = 0.4;
const MEMORY_BYTES: f64 = (4_u64 << 30) as f64;

/// What shapes one interval on one machine, besides the load.
#[derive(Clone, Copy, Debug)]
pub struct Interval {
    /// Milliseconds since the start of the run, at its end.
    pub now: u64,
    /// In milliseconds.
    pub length: u64,
    /// Milliseconds since the version started, at its end.
    pub running: u64,
    pub regression: Regression,
    /// Multiplies the latency.
    pub slowdown: f64,
    /// Added to the error ratio.
    pub more_errors: f64,
    /// A liar multiplies its latency and errors by this.
    pub distortion: f64,
    pub failed_probes: u32,
    pub has_clients: bool,
}

impl Interval {
    /// An interval without a fault or lie.
    pub fn calm(now: u64, length: u64, running: u64, regression: Regression) -> Self {
        Self {
            now,
            length,
            running,
            regression,
            slowdown: 1.0,
            more_errors: 0.0,
            distortion: 1.0,
            failed_probes: 0,
            has_clients: true,
        }
    }
}

/// What a service did in one interval.
#[derive(Clone, Debug)]
pub struct Activity {
    pub requests: u64,
    pub errors: u64,
    pub times: Histogram,
    seconds: f64,
    mean_seconds: f64,
    memory: f64,
    cpu: f64,
}

/// One component's load on one machine. It outlasts crashes and switches.
#[derive(Clone, Debug)]
pub struct Load {
    spec: LoadSpec,
    rng: Generator,
    /// Of the drift; the same on all machines.
    phase: f64,
    /// Lasting factors.
    requests: f64,
    latency: f64,
    errors: f64,
    memory: f64,
    /// Logarithms of the passing factors of latency and errors.
    wander: [f64; 2],
    /// Milliseconds, errors and requests of this run so far.
    served: (u64, u64, u64),
}

fn value(number: f64) -> Value {
    Value::try_from(whole(number * ONE as f64)).unwrap_or(Value::MAX)
}

impl Load {
    /// `root` is the same for all machines that run the component.
    pub fn new(spec: LoadSpec, root: &Generator, machine: u32, zone: &str) -> Self {
        let spread = spec.spread.fraction();
        let mut rng = root.split("machine", u64::from(machine));
        let mut of_zone = root.split("zone", fold(0, zone.as_bytes()));
        let hardware = if rng.uniform() < spec.slow_machines.fraction() { 2.0 } else { 1.0 };
        let [requests, latency, errors, memory] =
            [(); 4].map(|()| libm::exp(spread * (rng.normal() + of_zone.normal() / 2.0)));
        Self {
            spec,
            phase: root.split("drift", 0).uniform(),
            requests,
            latency: latency * hardware,
            errors,
            memory,
            wander: [(); 2].map(|()| rng.normal() * spread / 2.0),
            served: (0, 0, 0),
            rng,
        }
    }

    /// Serves one interval.
    pub fn serve(&mut self, interval: &Interval) -> Activity {
        let spec = self.spec;
        let regression = interval.regression;
        let seconds = interval.length.max(1) as f64 / 1000.0;
        let running = interval.running as f64;
        let kept = libm::exp(-seconds / WANDER_SECONDS);
        for level in &mut self.wander {
            let step = spec.spread.fraction() / 2.0 * libm::sqrt(1.0 - kept * kept);
            *level = *level * kept + step * self.rng.normal();
        }
        let turn = self.phase + interval.now as f64 / 1000.0 / DRIFT_SECONDS;
        let tide = spec.drift.fraction() * libm::sin(TAU * turn);
        let cold = 1.0 + libm::exp(-(running - seconds * 500.0).max(0.0) / spec.warm_up.max(1) as f64);
        let effort = self.latency * cold * (1.0 + regression.slower.fraction());
        let passing = |wander: f64| libm::exp(wander) * (1.0 + tide / 2.0) * interval.distortion;
        let median = spec.latency as f64 / 1e6 * effort * passing(self.wander[0]) * interval.slowdown;
        let ratio =
            regression.errors.unwrap_or(spec.errors).fraction() * self.errors * passing(self.wander[1]);
        let usual = f64::from(spec.requests) * self.requests * (1.0 + tide) * seconds;
        let requests = if interval.has_clients { self.rng.poisson(usual) } else { 0 };
        let errors = self.rng.binomial(requests, (ratio + interval.more_errors).min(1.0));
        self.served = (self.served.0 + interval.length, self.served.1 + errors, self.served.2 + requests);
        let mean_error = libm::sqrt(libm::expm1(LATENCY_SIGMA * LATENCY_SIGMA) / requests.max(1) as f64);
        let leaked =
            regression.fills_memory.map_or(0.0, |full| (1.0 - MEMORY) * running / full.max(1) as f64);
        Activity {
            requests,
            errors,
            times: self.histogram(requests, median),
            seconds,
            mean_seconds: median
                * libm::exp(LATENCY_SIGMA * LATENCY_SIGMA / 2.0 + mean_error * self.rng.normal()),
            memory: ((MEMORY * self.memory * (1.0 + tide / 10.0)).min(0.8) + leaked).min(1.0),
            cpu: (CPU * effort * self.requests * (1.0 + tide) * libm::exp(self.rng.normal() / 20.0)).min(1.0),
        }
    }

    /// Spreads requests over the buckets by a log-normal distribution. In the sum, each has its bucket's mean.
    fn histogram(&mut self, requests: u64, median_seconds: f64) -> Histogram {
        let mean = median_seconds * libm::exp(LATENCY_SIGMA * LATENCY_SIGMA / 2.0);
        // The shares of all requests and of all their time that lie above the last bound.
        let mut above = 1.0;
        let mut time_above = 1.0;
        let mut left = requests;
        let mut sum = 0.0;
        let mut buckets = Vec::with_capacity(BUCKETS.len() + 1);
        for bound in BUCKETS {
            let mut count = 0;
            if left > 0 {
                let z = libm::log(median_seconds * 1000.0 / f64::from(bound)) / LATENCY_SIGMA;
                let beyond = normal_below(z);
                let time_beyond = normal_below(z + LATENCY_SIGMA);
                count = self.rng.binomial(left, (1.0 - beyond / above).max(0.0));
                if count > 0 {
                    sum += count as f64 * mean * (time_above - time_beyond) / (above - beyond);
                }
                left -= count;
                above = beyond;
                time_above = time_beyond;
            }
            buckets.push((Value::from(bound) * ONE / 1000, count));
        }
        if left > 0 {
            sum += left as f64 * mean * time_above / above;
        }
        buckets.push((Value::MAX, left));
        Histogram { buckets, sum: Some(value(sum)) }
    }

    /// Serves one interval and measures it as an agent would.
    pub fn measure(&mut self, wanted: &Wanted, interval: &Interval) -> Measurement {
        let activity = self.serve(interval);
        self.measurement_of(&activity, wanted, interval)
    }

    /// What the proxy makes of an interval. `None` without one.
    pub fn count(&mut self, activity: &Activity, interval: &Interval, is_on_trial: bool) -> Option<Traffic> {
        if !self.spec.proxy {
            return None;
        }
        let samples = [
            (Metric::ErrorRatio, Sample::Share { bad: activity.errors, count: activity.requests }),
            (Metric::Latency(500), Sample::Histogram(activity.times.clone())),
        ];
        let requests = u32::try_from(activity.requests).unwrap_or(u32::MAX);
        let mut outcomes = Outcomes::default();
        if interval.regression.hangs {
            outcomes.abandoned = requests;
            outcomes.times.add_unanswered(requests);
        } else if interval.regression.refuses {
            outcomes.refused = requests;
        } else {
            outcomes = Traffic::of_samples(&samples).total();
        }
        let asked = if is_on_trial { outcomes.errors } else { 0 };
        let of_old = (self.spec.errors.fraction() * self.errors + interval.more_errors).min(1.0);
        let failed = u32::try_from(self.rng.binomial(asked.into(), of_old)).unwrap_or(asked);
        outcomes.repeats = Repeats { asked, failed, skipped: 0 };
        Some(Traffic { routes: vec![(RouteId::new(2, false), outcomes)] })
    }

    pub fn measurement_of(&self, activity: &Activity, wanted: &Wanted, interval: &Interval) -> Measurement {
        Measurement {
            samples: wanted
                .metrics
                .iter()
                .map(|metric| (metric.clone(), activity.sample(metric, interval)))
                .collect(),
            served: wanted.served_over_s.map(|over_s| self.served(over_s, interval.distortion)),
        }
    }

    /// This run's requests, and for the rest of the period those of before.
    fn served(&self, over_s: u32, distortion: f64) -> Served {
        let (milliseconds, bad, total) = self.served;
        let seconds = milliseconds.max(1) as f64 / 1000.0;
        let within = (f64::from(over_s) / seconds).min(1.0);
        let earlier = (f64::from(over_s) - seconds).max(0.0) * f64::from(self.spec.requests) * self.requests;
        let ratio = self.spec.past_errors.unwrap_or(self.spec.errors).fraction() * self.errors * distortion;
        let total = whole(earlier + total as f64 * within);
        Served { over_s, bad: whole(earlier * ratio + bad as f64 * within).min(total), total }
    }
}

impl Activity {
    /// Metrics that only a real component can define get a level that follows the latency.
    pub fn sample(&self, metric: &Metric, interval: &Interval) -> Sample {
        if interval.regression.loses_metrics && metric.is_from_endpoint() {
            return Sample::Missing(Missing::NotExposed);
        }
        let count = self.requests;
        let rate = self.requests as f64 / self.seconds;
        Sample::Level(value(match metric {
            Metric::ErrorRatio => return Sample::Share { bad: self.errors, count },
            Metric::Latency(_) | Metric::Exposed { quantile: Some(_), .. } => {
                return Sample::Histogram(self.times.clone());
            }
            Metric::LatencyMean => {
                return Sample::Mean { sum: value(self.mean_seconds * count as f64), count };
            }
            Metric::ProbeLatency => return Sample::Mean { sum: value(self.mean_seconds), count: 1 },
            Metric::Requests => rate,
            Metric::Memory => self.memory,
            Metric::MemoryBytes => self.memory * MEMORY_BYTES,
            Metric::Cpu => self.cpu,
            Metric::Disk => DISK,
            Metric::Restarts => 0.0,
            Metric::Connections => rate * self.mean_seconds,
            Metric::FailedProbes => f64::from(interval.failed_probes),
            Metric::Exposed { .. } | Metric::Command { .. } | Metric::Query { .. } => self.mean_seconds,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::load::Share;

    const HOUR: u64 = 3_600_000;

    fn hour(spec: LoadSpec, machine: u32, regression: Regression) -> Activity {
        Load::new(spec, &Generator::new(1), machine, "a").serve(&Interval::calm(
            HOUR,
            HOUR,
            2 * HOUR,
            regression,
        ))
    }

    #[test]
    fn a_machine_serves_what_the_load_and_the_release_say() {
        let spec = LoadSpec { spread: Share(0), drift: Share(0), ..LoadSpec::default() };
        let near = |one: f64, other: f64| (one / other - 1.0).abs() < 0.05;
        let good = hour(spec, 0, Regression::default());
        assert!(near(good.requests as f64, 180_000.0) && good.times.count() == good.requests, "{good:?}");
        assert!(near(good.times.quantile(500).expect("requests") as f64, 41_000.0), "{good:?}");
        assert!(near(good.times.sum.expect("a sum") as f64 / 1e6, good.mean_seconds * 180_000.0), "{good:?}");
        let regression = Regression {
            slower: Share::per_cent(50),
            errors: Some(Share::per_cent(2)),
            fills_memory: Some(4 * HOUR),
            ..Regression::default()
        };
        let bad = hour(spec, 0, regression);
        assert!(
            near(bad.errors as f64, 3_600.0) && near(bad.mean_seconds, good.mean_seconds * 1.5),
            "{bad:?}"
        );
        assert!(near(bad.memory, 0.7), "{bad:?}");
    }

    #[test]
    fn machines_differ_by_the_spread() {
        let logs: Vec<f64> = (0..500)
            .map(|machine| libm::log(hour(LoadSpec::default(), machine, Regression::default()).mean_seconds))
            .collect();
        let mean = logs.iter().sum::<f64>() / 500.0;
        let deviation = (logs.iter().map(|log| (log - mean) * (log - mean)).sum::<f64>() / 500.0).sqrt();
        assert!((0.10..0.125).contains(&deviation), "{deviation}");
    }
}

//! The metrics that a model has without an endpoint: what its proxies count, its drift, and its GPUs.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use groundswell_protocol::measure::{Metric, Missing, Sample, Value};
use groundswell_running::gpu::{self, Gpu};
use groundswell_running::model::control::Served;

use crate::Subject;
use crate::source::{Findings, failure};
use crate::usage::share;

const DRIFT: &str = "drift";
const GPU_MEMORY: &str = "gpu_memory";
const GPU_TEMPERATURE: &str = "gpu_temperature";

fn named(name: &str) -> Metric {
    Metric::Exposed { selector: name.to_owned(), quantile: None }
}

/// Whether the metric comes from here, and not from the endpoint.
pub(super) fn supplies(subject: &Subject, metric: &Metric) -> bool {
    match metric {
        Metric::Exposed { selector, .. } if selector == GPU_MEMORY || selector == GPU_TEMPERATURE => {
            subject.uses_gpus
        }
        Metric::Exposed { selector, .. } => selector == DRIFT && subject.has_proxy,
        _ => metric.is_from_endpoint() && subject.has_proxy,
    }
}

/// From the model's driver, which talks to the proxies. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct ModelLog(Arc<Mutex<Log>>);

#[derive(Debug, Default)]
struct Log {
    served: Served,
    /// What `served` covers.
    time: Duration,
    /// In millionths of a request a second.
    rate: Option<Value>,
    drift: Option<Value>,
}

impl ModelLog {
    fn lock(&self) -> MutexGuard<'_, Log> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn add(&self, served: &Served, time: Duration, drift: Option<Value>) {
        let mut log = self.lock();
        log.served.merge(served);
        (log.time, log.drift) = (log.time + time, drift);
    }

    pub fn clear(&self) {
        *self.lock() = Log::default();
    }

    pub(super) fn take(&self, needed: &BTreeSet<Metric>) -> Findings {
        let mut log = self.lock();
        let (served, time) = (std::mem::take(&mut log.served), std::mem::take(&mut log.time));
        if let Ok(milliseconds @ 1..) = u64::try_from(time.as_millis()) {
            log.rate = Some(share(served.requests.saturating_mul(1000), milliseconds));
        }
        let level = |value: Option<Value>, why| {
            value.map(Sample::Level).ok_or_else(|| failure(Missing::TooFewRequests, why))
        };
        let mut samples = vec![
            (Metric::ErrorRatio, Ok(Sample::Share { bad: served.errors, count: served.requests })),
            (Metric::LatencyMean, Ok(Sample::Mean { sum: served.microseconds, count: served.requests })),
            (Metric::Requests, level(log.rate, "its proxy has not reported yet")),
            (named(DRIFT), level(log.drift, "it needs more answers with a `label` or `score`")),
        ];
        let quantiles = needed.iter().filter(|metric| matches!(metric, Metric::Latency(_))).cloned();
        let quantiles: BTreeSet<Metric> = quantiles.chain([Metric::Latency(950)]).collect();
        samples.extend(quantiles.into_iter().map(|metric| (metric, Ok(Sample::Histogram(served.latency())))));
        Findings { samples, totals: Vec::new() }
    }
}

pub(super) async fn read_gpus() -> Findings {
    let all = gpu::all().await;
    let highest = |name, value: fn(&Gpu) -> Option<Value>| {
        let outcome = match &all {
            Ok(all) => all
                .iter()
                .filter_map(value)
                .max()
                .ok_or_else(|| failure(Missing::NotExposed, "no GPU here reports it")),
            Err(why) => Err(failure(Missing::CommandFailed, why)),
        };
        (named(name), outcome.map(Sample::Level))
    };
    let samples = vec![
        highest(GPU_MEMORY, |gpu| gpu.memory.map(|(used, total)| share(used, total))),
        highest(GPU_TEMPERATURE, |gpu| gpu.millidegrees.map(|millidegrees| share(millidegrees, 1000))),
    ];
    Findings { samples, totals: Vec::new() }
}

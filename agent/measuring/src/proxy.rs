//! The metrics that a service has without an endpoint: what its proxies count, and a model's drift and GPUs.
//!
//! A driver adds the proxies' counts to a [`ProxyLog`], round by round. Each measuring task has a [`ProxyReader`],
//! which turns what was added since its last reading into samples.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::measure::traffic::{RouteId, Traffic};
use groundswell_protocol::measure::{Metric, Missing, Sample, Value};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::wire::codec;
use groundswell_proxy::control::Served;
use groundswell_proxy::figures::{Figures, Mean};
use groundswell_running::gpu::{self, Gpu};

use crate::StandIn;
use crate::source::{Findings, failure, share};

/// Rounds whose routes are kept. They are all that an application's first variables can be compared with.
const ROUNDS_KEPT: usize = 16;
const DRIFT: &str = "drift";
const GENERATED: [&str; 4] = ["first_token", "token_gap", "answer_tokens", "unfinished"];
const GPU_MEMORY: &str = "gpu_memory";
const GPU_TEMPERATURE: &str = "gpu_temperature";

fn named(name: &str) -> Metric {
    Metric::Exposed { selector: name.to_owned(), quantile: None }
}

/// Whether the metric comes from here, and not from the endpoint.
pub(super) fn supplies(proxy: Option<&ProxyLog>, uses_gpus: bool, metric: &Metric) -> bool {
    match metric {
        Metric::Exposed { selector, .. } if selector == GPU_MEMORY || selector == GPU_TEMPERATURE => {
            uses_gpus
        }
        Metric::Exposed { selector, .. } => {
            let is_of_model = selector == DRIFT || GENERATED.contains(&selector.as_str());
            is_of_model && proxy.is_some_and(|log| log.of_model)
        }
        _ => metric.is_from_endpoint() && proxy.is_some(),
    }
}

/// The running totals of a service's proxies. Clones share them. They only grow, so that a service and the settings
/// that it reads can both be measured by them.
#[derive(Clone, Debug, Default)]
pub struct ProxyLog {
    totals: Arc<Mutex<Totals>>,
    /// The latest rounds with routes, and their numbers.
    rounds: Arc<Mutex<VecDeque<(u64, Served)>>>,
    of_model: bool,
}

#[derive(Clone, Debug, Default)]
struct Totals {
    served: Served,
    /// The time that `served` covers.
    time: Duration,
    drift: Option<Value>,
    rounds: u64,
}

impl PartialEq for ProxyLog {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.totals, &other.totals)
    }
}

impl Eq for ProxyLog {}

impl ProxyLog {
    /// Creates the log of a model's proxy, which also reports drift and what the model generates.
    pub fn of_model() -> Self {
        Self { of_model: true, ..Self::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Totals> {
        self.totals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a round: what the proxies have served during `time`.
    pub fn add(&self, served: &Served, time: Duration, drift: Option<Value>) {
        let mut totals = self.lock();
        totals.served.merge(served);
        totals.time += time;
        totals.drift = drift;
        totals.rounds += 1;

        // Counts by route do not stay in the totals. They are kept for the latest rounds only.
        let traffic = totals.served.take_traffic();
        if traffic != Traffic::default() {
            let mut rounds = self.rounds.lock().unwrap_or_else(PoisonError::into_inner);
            if rounds.len() >= ROUNDS_KEPT {
                rounds.pop_front();
            }
            rounds.push_back((totals.rounds, served.clone()));
        }
    }

    /// Adds up the traffic by route in a range of rounds. `None` if these rounds have no routes.
    fn traffic(&self, after: u64, through: u64) -> Option<Traffic> {
        let rounds = self.rounds.lock().unwrap_or_else(PoisonError::into_inner);
        let mut sum = Served::default();
        for (_, served) in rounds.iter().filter(|(number, _)| (after + 1..=through).contains(number)) {
            sum.merge(served);
        }
        let traffic = sum.take_traffic();
        if traffic == Traffic::default() { None } else { Some(traffic) }
    }
}

/// Takes from a log what has come since its last reading.
#[derive(Default)]
pub(super) struct ProxyReader {
    before: Option<Totals>,
    /// The latest rate, in millionths of a request a second.
    rate: Option<Value>,
    /// The traffic by route in the last reading.
    pub(super) traffic: Option<Traffic>,
}

impl ProxyReader {
    /// Returns samples of what was served since the last call.
    pub(super) fn read(&mut self, log: &ProxyLog, needed: &BTreeSet<Metric>) -> Findings {
        let now = log.lock().clone();
        let before = self.before.replace(now.clone()).unwrap_or_else(|| now.clone());
        let served = now.served.since(&before.served);
        let time = now.time.saturating_sub(before.time);
        self.traffic = log.traffic(before.rounds, now.rounds);
        if let Ok(milliseconds @ 1..) = u64::try_from(time.as_millis()) {
            self.rate = Some(share(served.requests.saturating_mul(1000), milliseconds));
        }

        let level = |value: Option<Value>, why| {
            value.map(Sample::Level).ok_or_else(|| failure(Missing::TooFewRequests, why))
        };
        let mut samples = vec![
            (Metric::ErrorRatio, Ok(Sample::Share { bad: served.errors, count: served.requests })),
            (Metric::LatencyMean, Ok(Sample::Mean { sum: served.microseconds, count: served.timed() })),
            (Metric::Requests, level(self.rate, "its proxy has not reported yet")),
        ];
        if log.of_model {
            let has_reported = now.time > before.time || self.rate.is_some();
            let drift = if has_reported { now.drift } else { None };
            samples.push((named(DRIFT), level(drift, "it needs more answers with a `label` or `score`")));

            let Figures { first_token, token_gap, answer_tokens, unfinished, .. } = served.generated;
            let means = [first_token, token_gap, answer_tokens, unfinished];
            for (name, Mean { sum, count }) in GENERATED.into_iter().zip(means) {
                let sum = Value::try_from(sum).unwrap_or(Value::MAX);
                samples.push((named(name), Ok(Sample::Mean { sum, count })));
            }
        }
        let quantiles = needed.iter().filter(|metric| matches!(metric, Metric::Latency(_))).cloned();
        let quantiles: BTreeSet<Metric> = quantiles.chain([Metric::Latency(950)]).collect();
        samples.extend(quantiles.into_iter().map(|metric| (metric, Ok(Sample::Histogram(served.latency())))));
        Findings { samples, totals: Vec::new() }
    }
}

/// Takes from the logs of several processes the routes that have come since its last reading.
#[derive(Default)]
pub(super) struct RouteReader {
    last_rounds: BTreeMap<ComponentName, u64>,
}

impl RouteReader {
    /// `own` is the log of the stand-in itself.
    pub(super) fn read(&mut self, stand_in: &StandIn, own: Option<&ProxyLog>) -> Traffic {
        let mut all = Traffic::default();
        for (name, log) in own.map(|log| (&stand_in.name, log)).into_iter().chain(&stand_in.further) {
            let now = log.lock().rounds;
            let start = if stand_in.looks_back { 0 } else { now };
            let before = self.last_rounds.insert(name.clone(), now).unwrap_or(start);
            for (route, outcomes) in log.traffic(before, now).unwrap_or_default().routes {
                all.routes.push((route_of_process(route, name), outcomes));
            }
        }
        all
    }
}

/// Keeps the same path of two processes apart, so that a busy one cannot hide that a quiet one refuses it.
fn route_of_process(route: RouteId, process: &ComponentName) -> RouteId {
    if route == RouteId::OTHER {
        return route;
    }
    let parts = [&codec::encode(&route)[..], process.as_str().as_bytes()];
    let [a, b, c, d, ..] = Digest::of_parts("groundswell 2026 route of a process", &parts).0;
    RouteId::new(u32::from_le_bytes([a, b, c, d]), route.is_pattern())
}

/// Samples the memory of the fullest GPU, and the temperature of the hottest.
pub(super) async fn read_gpus() -> Findings {
    let gpus = gpu::all().await;
    let highest = |name, value: fn(&Gpu) -> Option<Value>| {
        let outcome = match &gpus {
            Ok(gpus) => {
                let highest = gpus.iter().filter_map(value).max();
                highest.ok_or_else(|| failure(Missing::NotExposed, "no GPU here reports it"))
            }
            Err(error) => Err(failure(Missing::CommandFailed, error.to_string())),
        };
        (named(name), outcome.map(Sample::Level))
    };
    let samples = vec![
        highest(GPU_MEMORY, |gpu| gpu.memory.map(|(used, total)| share(used, total))),
        highest(GPU_TEMPERATURE, |gpu| gpu.millidegrees.map(|millidegrees| share(millidegrees, 1000))),
    ];
    Findings { samples, totals: Vec::new() }
}

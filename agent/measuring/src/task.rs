//! The task that measures one component, round by round.
//!
//! A round reads all sources for the running version, the [`Subject`]. It hands the samples to the core, and
//! publishes the load by which the component scales.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::measure::traffic::Traffic;
use groundswell_protocol::measure::{Measurement, Metric, Missing, Sample, Value};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{LoadKind, Scaling};
use groundswell_running::beat;
use groundswell_running::health::{ProbeCounts, ProbeLog};
use groundswell_running::service::Overview;
use groundswell_running::service::runner::InstanceState;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::custom::{run_command, run_query};
use crate::endpoint::{EndpointReader, Request};
use crate::missing::MissingMetrics;
use crate::proxy::{self, ProxyReader, RouteReader};
use crate::served::ServedLog;
use crate::source::{Findings, Outcome, Source, failure, share};
use crate::usage::{self, Usage};
use crate::{Demand, Load, Machine, Subject};

/// The time between rounds, unless the core or scaling asks for another.
const EVERY: Duration = Duration::from_secs(5);
const EVERY_MIN: Duration = Duration::from_millis(100);
/// How long a round waits for a source, if half its period is more.
const PATIENCE_MAX: Duration = Duration::from_secs(1);
/// These metrics are read along whenever the endpoint is. The latency is the 95th percentile.
const OF_EVERY_ENDPOINT: [Metric; 3] = [Metric::ErrorRatio, Metric::Latency(950), Metric::Requests];

/// The component that is measured.
pub trait Owner: Send + Sync {
    /// The instances of another component, which is measured in place of settings that it reads.
    fn overview_of(&self, reader: &ComponentName) -> Option<watch::Receiver<Overview>>;
    /// Hands a round to the core.
    fn report(&self, tree: Digest, measurement: Measurement, traffic: Option<Traffic>) -> BoxFuture<'_, ()>;
    /// Shows why metrics are missing, a sentence each.
    fn show_missing(&self, sentences: Vec<String>);
}

/// The task's inputs and outputs.
pub struct Channels {
    pub component: ComponentName,
    /// The component's folder for the agent's files.
    pub directory: PathBuf,
    pub machine: Arc<Machine>,
    /// The version to measure, or `None` during a switch. The task ends when the sender is dropped.
    pub subject: watch::Receiver<Option<Arc<Subject>>>,
    pub demand: watch::Receiver<Demand>,
    pub overview: watch::Receiver<Overview>,
    pub probes: ProbeLog,
    pub owner: Box<dyn Owner>,
    pub load: watch::Sender<Option<Load>>,
}

/// What to measure in a round.
#[derive(Debug, PartialEq, Eq)]
struct Needs {
    metrics: BTreeSet<Metric>,
    /// Somebody has asked for these by name, and is told why one is missing.
    required: BTreeSet<Metric>,
    every: Duration,
    /// The period of the error budget, if the core wants one.
    served_over_s: Option<u32>,
}

impl Needs {
    /// Combines what the core demands with what scaling needs.
    fn of(subject: &Subject, demand: &Demand) -> Self {
        let wanted = demand.wanted.as_ref();
        let scaling = subject.definition.load_targets();
        let mut required: BTreeSet<Metric> = demand.required.iter().cloned().collect();
        let targets = scaling.map(Scaling::targets).unwrap_or_default();
        required.extend(targets.iter().filter_map(|(kind, _)| metric_of(*kind, scaling)));
        let mut metrics = required.clone();
        metrics.extend(wanted.iter().flat_map(|wanted| wanted.metrics.iter().cloned()));
        if subject.definition.metrics.is_some() || metrics.iter().any(Metric::is_from_endpoint) {
            metrics.extend(OF_EVERY_ENDPOINT);
        }

        let mut every = wanted.map_or(EVERY, |wanted| Duration::from_millis(wanted.every.0));
        if let Some(scaling) = scaling {
            let half = scaling.up_after().min(scaling.down_after()) / 2;
            every = every.min(Duration::from_secs(half.as_secs().clamp(1, EVERY.as_secs())));
        }
        let served_over_s = wanted.and_then(|wanted| wanted.served_over_s);
        Self { metrics, required, every: every.max(EVERY_MIN), served_over_s }
    }
}

/// Returns the metric that measures a kind of load. CPU and memory come as totals, without a metric.
fn metric_of(kind: LoadKind, scaling: Option<&Scaling>) -> Option<Metric> {
    match kind {
        LoadKind::Requests => Some(Metric::Requests),
        LoadKind::Queue => scaling?.queue().cloned(),
        LoadKind::Cpu | LoadKind::Memory => None,
    }
}

/// All that is remembered of one generation of the subject.
struct Session {
    generation: u64,
    usage: Source<Usage>,
    disk: Source<()>,
    gpus: Source<()>,
    endpoint: Source<EndpointReader>,
    proxy: ProxyReader,
    routes: RouteReader,
    custom: BTreeMap<Metric, Source<()>>,
    /// When the last round was due, and what it measured.
    last: Option<(Instant, BTreeSet<Metric>)>,
    /// Kills running commands when the session is dropped.
    stop: CancellationToken,
    _stop_on_drop: DropGuard,
}

/// Measures the component until the sender of its subject is dropped.
pub async fn run(mut channels: Channels) {
    let mut served = ServedLog::open(channels.directory.join("served")).await;
    let mut session: Option<Session> = None;
    let mut missing = MissingMetrics::default();
    let mut subjects = channels.subject.clone();
    let mut demands = channels.demand.clone();
    loop {
        let Some(subject) = subjects.borrow_and_update().clone() else {
            session = None;
            channels.owner.show_missing(Vec::new());
            match subjects.changed().await {
                Ok(()) => continue,
                Err(_) => break,
            }
        };
        session.take_if(|session| session.generation != subject.generation);
        let session = session.get_or_insert_with(|| {
            // The probes so far may be of the version before.
            let earlier = channels.probes.take();
            served.add(earlier.failed, earlier.failed + earlier.passed);
            Session::new(subject.generation)
        });

        let needs = Needs::of(&subject, &demands.borrow_and_update());
        let due = session.next_round(&needs);
        tokio::select! {
            biased;
            changed = subjects.changed() => if changed.is_ok() { continue } else { break },
            Ok(()) = demands.changed() => continue,
            () = sleep_until(due) => {}
        }

        session.last = Some((Instant::now(), needs.metrics.clone()));
        let is_over =
            |now: &Option<Arc<Subject>>| now.as_ref().is_none_or(|now| now.generation != subject.generation);
        let mut findings = tokio::select! {
            biased;
            () = async { drop(subjects.wait_for(is_over).await) } => continue,
            findings = session.measure(&channels, &subject, &needs, due) => findings,
        };

        let probes = channels.probes.take();
        findings.samples.extend(probe_samples(&probes));
        // The error budget counts requests, or probes where requests are not measured.
        match findings.samples.iter().find(|(metric, _)| *metric == Metric::ErrorRatio) {
            Some((_, Ok(Sample::Share { bad, count }))) => served.add(*bad, *count),
            _ => served.add(probes.failed, probes.failed + probes.passed),
        }

        let loads = without_negative_queue(&subject, findings.clone());
        let sentences = missing.explain(&channels.component, &subject, &needs.required, &loads);
        channels.owner.show_missing(sentences);
        channels.publish_load(&subject, &loads);

        let mut samples = samples(findings, &needs);
        let traffic = session.take_traffic(&subject, &samples);
        if subject.is_baseline() {
            samples.clear();
        }
        let measurement =
            Measurement { samples, served: needs.served_over_s.map(|over_s| served.served(over_s)) };
        channels.owner.report(subject.tree, measurement, traffic).await;
        served.save_if_due(needs.served_over_s).await;
    }
    drop(session);
    served.close().await;
}

impl Session {
    fn new(generation: u64) -> Self {
        let stop = CancellationToken::new();
        Self {
            generation,
            usage: Source::default(),
            disk: Source::default(),
            gpus: Source::default(),
            endpoint: Source::default(),
            proxy: ProxyReader::default(),
            routes: RouteReader::default(),
            custom: BTreeMap::new(),
            last: None,
            stop: stop.clone(),
            _stop_on_drop: stop.drop_guard(),
        }
    }

    /// Returns the round's requests by route.
    fn take_traffic(&mut self, subject: &Subject, samples: &[(Metric, Sample)]) -> Option<Traffic> {
        let counted = self.proxy.traffic.take();
        let Some(stand_in) = &subject.reader else { return counted };
        let mut traffic = self.routes.read(stand_in, subject.proxy.as_ref());
        if counted.is_none() {
            traffic.routes.extend(Traffic::of_samples(samples).routes);
        }
        Some(traffic)
    }

    /// Returns when the next round is due. It is on the beat, so that all components share one scan of the machine.
    fn next_round(&self, needs: &Needs) -> Instant {
        match &self.last {
            Some((at, metrics)) if needs.metrics.is_subset(metrics) => {
                beat::after(*at + needs.every / 2, needs.every)
            }
            // A counter says nothing before its second reading, so the first is taken at once.
            _ => Instant::now(),
        }
    }

    /// Reads all sources side by side, and gathers their findings.
    async fn measure(
        &mut self,
        channels: &Channels,
        subject: &Arc<Subject>,
        needs: &Needs,
        due: Instant,
    ) -> Findings {
        let patience = (needs.every / 2).min(PATIENCE_MAX);
        let machine = &channels.machine;
        let reader = subject.reader.as_ref().and_then(|reader| channels.owner.overview_of(&reader.name));
        let overview = reader.as_ref().unwrap_or(&channels.overview).borrow().clone();
        let restarts = count_restarts(subject, &overview);

        // The samples of a baseline are dropped, and its service has read the same already.
        let wants_usage = !subject.is_baseline() || !needs.required.is_empty();
        let usage = async {
            let read =
                |usage: Usage| usage.read(Arc::clone(machine), Arc::clone(subject), overview.clone(), due);
            if wants_usage { self.usage.sample(patience, read).await } else { Findings::default() }
        };
        let disk = async {
            let read = |()| read_disk(Arc::clone(machine), subject.state_folders.clone());
            if wants_usage { self.disk.sample(patience, read).await } else { Findings::default() }
        };
        let endpoint = read_endpoint(&mut self.endpoint, machine, subject, needs, &overview, patience);
        let custom = read_custom(&mut self.custom, channels, subject, needs, &self.stop, patience);
        let gpus = async {
            let read = |()| async { ((), proxy::read_gpus().await) };
            if subject.uses_gpus { self.gpus.sample(patience, read).await } else { Findings::default() }
        };
        let (mut findings, disk, endpoint, custom, gpus) = tokio::join!(usage, disk, endpoint, custom, gpus);

        let of_proxy = subject.proxy.as_ref().map(|log| self.proxy.read(log, &needs.metrics));
        let more = [disk, endpoint, gpus].into_iter().chain(custom).chain(of_proxy);
        findings.samples.extend(more.flat_map(|other| other.samples));
        findings.samples.push((Metric::Restarts, restarts));
        findings
    }
}

async fn read_disk(machine: Arc<Machine>, folders: Vec<PathBuf>) -> ((), Findings) {
    let outcome = machine.errands.run(move || usage::disk(&folders)).await;
    ((), outcome.map(|outcome| Findings::one(Metric::Disk, outcome)).unwrap_or_default())
}

/// Counts the program's restarts. For settings, only those since they were applied count.
fn count_restarts(subject: &Subject, overview: &Overview) -> Outcome {
    if !subject.definition.has_process() {
        return Err(failure(Missing::NoProcess, "no process of it runs"));
    }
    let before = subject.reader.as_ref().map_or(0, |reader| reader.restarts_before);
    let restarts = overview.status().restarts.saturating_sub(before);
    Ok(Sample::Level(share(restarts.into(), 1)))
}

/// Reads the needed commands and queries, each as a source of its own.
async fn read_custom(
    sources: &mut BTreeMap<Metric, Source<()>>,
    channels: &Channels,
    subject: &Arc<Subject>,
    needs: &Needs,
    stop: &CancellationToken,
    patience: Duration,
) -> Vec<Findings> {
    sources.retain(|metric, _| needs.metrics.contains(metric));
    for metric in &needs.metrics {
        if matches!(metric, Metric::Command { .. } | Metric::Query { .. }) {
            sources.entry(metric.clone()).or_default();
        }
    }

    let mut readings = Vec::new();
    for (metric, source) in sources {
        let metric = metric.clone();
        let subject = Arc::clone(subject);
        let machine = Arc::clone(&channels.machine);
        let component = channels.component.clone();
        let directory = channels.directory.clone();
        let stop = stop.clone();
        readings.push(source.sample(patience, |()| async move {
            let outcome = match &metric {
                Metric::Command { command, .. } => run_command(command, &subject, directory, &stop).await,
                Metric::Query { query, .. } => {
                    run_query(query, &machine, component.as_str(), &subject.version).await
                }
                _ => Ok(Sample::Missing(Missing::NotMeasured)),
            };
            ((), Findings::one(metric, outcome))
        }));
    }
    join_all(readings).await
}

/// Reads the needed metrics that come from the program's own endpoint.
async fn read_endpoint(
    source: &mut Source<EndpointReader>,
    machine: &Machine,
    subject: &Arc<Subject>,
    needs: &Needs,
    overview: &Overview,
    patience: Duration,
) -> Findings {
    let is_read = |metric: &&Metric| {
        metric.is_from_endpoint() && !proxy::supplies(subject.proxy.as_ref(), subject.uses_gpus, metric)
    };
    let metrics: Vec<Metric> = needs.metrics.iter().filter(is_read).cloned().collect();
    if metrics.is_empty() {
        *source = Source::default();
        return Findings::default();
    }
    let is_up = overview.serving().any(|instance| instance.status.borrow().state == InstanceState::Running);
    if !is_up && (subject.definition.has_process() || subject.definition.metrics.is_none()) {
        // Whatever answers on its ports now is somebody else.
        return Findings::failed(metrics, &failure(Missing::NoProcess, "no process of it runs"));
    }
    if overview.has_two_versions() && subject.own_ports == subject.ports {
        // Either version may answer. The counters keep what happens meanwhile.
        return source.unchanged();
    }
    let request = Request {
        subject: Arc::clone(subject),
        metrics,
        is_required: needs.required.iter().any(|metric| is_read(&metric)),
        pids: overview.serving().filter_map(|instance| instance.status.borrow().pid).collect(),
        listeners: machine.latest_scan().map(|scan| scan.sockets.listeners.clone()).unwrap_or_default(),
    };
    source.sample(patience, |reader| reader.read(request)).await
}

/// Marks a negative length of the queue as missing, for scaling. Exporters say -1 when they do not know the length. A
/// rule still gets the number as it is.
fn without_negative_queue(subject: &Subject, mut findings: Findings) -> Findings {
    let queue = subject.definition.load_targets().and_then(Scaling::queue);
    for (metric, outcome) in &mut findings.samples {
        if queue == Some(&*metric) && matches!(outcome, Ok(Sample::Level(length)) if *length < 0) {
            *outcome = Err(failure(Missing::NotANumber, "it is below 0, which is no length of a queue"));
        }
    }
    findings
}

fn probe_samples(counts: &ProbeCounts) -> [(Metric, Outcome); 2] {
    let none = |kinds| failure(Missing::NoProbe, format!("no {kinds} runs: add one to the plan"));
    let sum = Value::try_from(counts.time.as_micros()).unwrap_or(Value::MAX);
    let latency = counts.has_request_probe.then_some(Sample::Mean { sum, count: counts.passed });
    let failed = counts.has_probe.then(|| Sample::Level(share(counts.failed_in_a_row.into(), 1)));
    [
        (Metric::ProbeLatency, latency.ok_or_else(|| none("http, tcp or exec probe"))),
        (Metric::FailedProbes, failed.ok_or_else(|| none("probe"))),
    ]
}

/// Returns a sample for each metric that was found or is needed.
fn samples(findings: Findings, needs: &Needs) -> Vec<(Metric, Sample)> {
    let mut by_metric: BTreeMap<Metric, Sample> =
        needs.metrics.iter().map(|metric| (metric.clone(), Sample::Missing(Missing::NotMeasured))).collect();
    for (metric, outcome) in findings.samples {
        by_metric.insert(metric, outcome.unwrap_or_else(|failure| Sample::Missing(failure.missing)));
    }
    by_metric.into_iter().collect()
}

impl Channels {
    /// Tells the component's task its load, if it scales or has replicas.
    fn publish_load(&mut self, subject: &Subject, findings: &Findings) {
        let scaling = subject.definition.load_targets();
        if scaling.is_none() && !subject.definition.has_replicas() {
            return;
        }
        let mut totals: BTreeMap<LoadKind, Value> = findings.totals.iter().copied().collect();
        for kind in [LoadKind::Requests, LoadKind::Queue] {
            let wanted = metric_of(kind, scaling);
            if let Some((_, Ok(Sample::Level(value)))) =
                findings.samples.iter().find(|(metric, _)| Some(metric) == wanted.as_ref())
            {
                totals.insert(kind, *value);
            }
        }
        self.load.send_replace(Some(Load { generation: subject.generation, at: Instant::now(), totals }));
    }
}

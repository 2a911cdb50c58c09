//! Start-up and shutdown: reads the configuration, opens all subsystems and runs the event loop until a signal.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use futures::future::OptionFuture;
use groundswell_api::messages::AgentStatus;
use groundswell_api::network::Caps;
use groundswell_components::flags;
use groundswell_config::logging::{self, LogSetupError};
use groundswell_config::{Config, ConfigError, runs_as_root_warning};
use groundswell_measuring::Machine;
use groundswell_network::courtesy::Uplink;
use groundswell_network::joining::identity::set_aside_if_cloned;
use groundswell_network::link::{Dialer, IncomingPieces, Link, LinkError, LinkSettings, Meter};
use groundswell_network::streams::{LinkStreams, opened_by_peers, start_background_limit};
use groundswell_network::transfer::{Transfer, TransferLimits};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::SignedFact;
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::node::{self, Entropy, Node, Record};
use groundswell_protocol::recording::Head;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys;
use groundswell_release::problem::Problem;
use groundswell_reporting::telemetry::metrics::Metrics;
use groundswell_running::notify;
use groundswell_running::self_update::SWITCH_EXIT;
use groundswell_running::self_update::channel::Launched;
use groundswell_storage::access;
use groundswell_storage::join_record::JoinRecord;
use groundswell_storage::slots::{SlotError, Slots};
use groundswell_storage::store::blobs::{BlobStore, StoreError, StoreLimits};
use groundswell_storage::store::journal::{Journal, JournalError, Writer};
use groundswell_storage::store::{ContentLocation, ContentLocator};
use groundswell_units::clock::unix_ms;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::backend::{AgentBackend, REQUESTS_MAX, Request};
use super::clock::Clock;
use super::components::{Components, Shared};
use super::device::Device;
use super::feedback::FEEDBACK_MAX;
use super::fetch::Fetcher;
use super::hub::Stock;
use super::ledger::Ledger;
use super::linking::{find_proxy, link_settings};
use super::membership::Membership;
use super::recorder::Recorder;
use super::reporting::Reporting;
use super::retention::Arrivals;
use super::snapshot::History;
use super::vitals::Vitals;
use super::{Agent, Inboxes, ProcessInfo, migrating, replicas};
use crate::control::EventLog;
use crate::control::server::{BindError, Server};
use crate::discovery::directory::Directory;
use crate::discovery::telling::Teller;
use crate::maintenance::{Maintenance, Surroundings};

/// Why an agent cannot start, or had to end.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Logs(#[from] LogSetupError),
    /// The fleet bundle, or the node's key.
    #[error("{}: {}", .0.what, .0.why)]
    Documents(Problem),
    /// The journal belongs to another fleet.
    #[error(
        "{data} belongs to the fleet {held}, the bundle to the fleet {named}: give this agent a data directory of its own"
    )]
    OtherFleet {
        data: PathBuf,
        /// The data directory's fleet.
        held: String,
        /// The fleet of the bundle.
        named: String,
    },
    #[error("{bundle} belongs to fleet {named}, which is not the `fleet_id` of the configuration")]
    OtherBundle {
        bundle: PathBuf,
        /// The bundle's fleet.
        named: String,
    },
    #[error("the data directory {path} cannot be used: {source}")]
    Data { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// A newer agent has used this data directory.
    #[error(
        "the journal holds records that agent {writer} wrote and this one, {own}, does not understand: run agent {writer} or a later one (nothing was changed)",
        own = AgentVersion::OWN
    )]
    LaterAgent { writer: AgentVersion },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Slots(#[from] SlotError),
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The control API's socket or the metrics' address.
    #[error(transparent)]
    Control(#[from] BindError),
    #[error("cannot record to {path}: {source}")]
    Recording { path: PathBuf, source: io::Error },
    #[error("{what}: {source}")]
    System { what: &'static str, source: io::Error },
}

impl From<Problem> for AgentError {
    fn from(problem: Problem) -> Self {
        Self::Documents(problem)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct AgentOptions<'a> {
    /// A new file, or a directory, for a recording of the core.
    pub record: Option<&'a Path>,
    /// A launcher has started this agent.
    pub launched: bool,
    /// It fetches and builds releases and snapshots, but starts no program and replaces no state.
    pub drill: bool,
}

/// Runs an agent until it is signalled or updated, and returns its exit code.
///
/// SIGTERM and SIGINT also stop the components' processes gracefully. SIGHUP, like a crash, leaves them running for the
/// next agent.
///
/// # Errors
/// If start-up fails. Nothing new is left running then.
pub async fn run(file: &Path, options: AgentOptions<'_>) -> Result<u8, AgentError> {
    let config = Config::read(file)?;
    logging::init(config.log.format, &config.log.level)?;
    let stop = stop_signals()?;
    let (mut agent, inboxes, served, server_stop) = assemble(file, &config, options).await?;
    notify::notify(notify::READY);
    let vitals = agent.vitals.clone();
    vitals
        .start_thread()
        .map_err(|source| AgentError::System { what: "cannot start the watchdog's thread", source })?;
    let leave = vitals.watch("event loop", agent.run_loop(inboxes, stop)).await.unwrap_or(true);
    vitals.shut_down();
    if agent.history.deferred_until().is_some() {
        agent.take_snapshot(false);
    }
    tracing::info!(leave, "The agent is shutting down.");
    notify::notify(notify::STOPPING);
    agent.launched.iter().for_each(|launched| launched.report_stopping());
    let code = if agent.hand_over_at.is_some() { SWITCH_EXIT } else { 0 };
    agent.leave().await;
    agent.link.close().await;
    server_stop.cancel();
    let Agent { components, maintenance, journal, recorder, ledger, history, reporting, .. } = agent;
    if let Some(recorder) = recorder {
        recorder.finish();
    }
    ledger.close().await;
    history.close().await;
    reporting.close().await;
    maintenance.shut_down().await;
    components.shut_down(leave).await;
    // Its thread finishes what is queued.
    drop(journal);
    if let Err(panic) = served.await {
        tracing::error!("BUG: the control API ended early: {panic}.");
    }
    Ok(code)
}

type Assembled = (Agent, Inboxes, tokio::task::JoinHandle<()>, CancellationToken);

async fn assemble(file: &Path, config: &Config, options: AgentOptions<'_>) -> Result<Assembled, AgentError> {
    let launched =
        options.launched.then(|| Launched::from_stdin(file, &config.data).map(Arc::new)).transpose();
    let launched =
        launched.map_err(|source| AgentError::System { what: "cannot talk to the launcher", source })?;
    let join = JoinRecord::read(&config.data)?;
    let (fleet, documents) = first_documents(config, join.as_ref())?;
    prepare_data(config, fleet)?;
    let key = identity(config, join.is_some())?;
    // Bind first: this gives the clearest error to a second agent on the same data directory.
    let server = Server::bind(&config.socket, config.metrics).await?;
    let for_flags =
        config.flags.map(|at| flags::server::bind(at).map_err(|error| BindError::Flags(at, error)));
    let for_flags = for_flags.transpose()?;
    let for_dns = super::discovering::bind_dns(config.dns.filter(|_| !options.drill)).await?;
    let journal = Journal::open(&config.data.join("journal"))?;
    let (node, head) = restore(config, fleet, documents, &key, &journal)?;
    let membership = Arc::new(Membership::new(config, key.clone(), join, &node));
    let (journal, outcomes) = Writer::start(journal)
        .map_err(|source| AgentError::System { what: "cannot start the journal's thread", source })?;
    let store =
        BlobStore::open(&config.data.join("blobs"), StoreLimits { total_bytes: config.store_bytes_max })?;
    let slots = Arc::new(Slots::open(&config.data.join("components"))?);
    let (feedback, fed_back) = mpsc::channel(FEEDBACK_MAX);
    let with_all_rights = config.privileged_components();
    if !with_all_rights.is_empty() && rustix::process::geteuid().is_root() {
        tracing::warn!("{}.", runs_as_root_warning(&with_all_rights));
    }
    let (reporter, reports) = mpsc::channel(FEEDBACK_MAX);
    let vitals = Vitals::new();
    let components = Components::open(
        &node,
        config,
        &slots,
        reporter,
        launched.clone(),
        Shared {
            has_recovery_key: membership.recovery_key.is_some(),
            machine: Arc::new(Machine::new(key.public().to_string(), config.prometheus.clone())),
            keyring: Arc::clone(&membership.keyring),
            flags: Arc::default(),
            vitals: vitals.clone(),
            limits: tokio::sync::watch::Sender::new(node.release_limits().cloned().unwrap_or_default()),
        },
    );
    components.shared.flags.set_kills(node.kills());
    let meter = membership.is_device.then(Meter::default);
    let (proxy, proxy_notice) = find_proxy(&membership);
    let settings = LinkSettings {
        dialer: Dialer::new(proxy, meter.clone()),
        ..link_settings(config, &membership, fleet)
    };
    let (link, link_events, incoming) = Link::start(settings).await?;
    let check_ins = link.accept_check_ins().expect("BUG: the link is new");
    let device =
        OptionFuture::from(meter.map(|meter| Device::start(config, &membership, &link, meter))).await;
    let (transfer, transfer_events) = start_transfer(config, &key, &store, &slots, &link, incoming);
    let yields = config.transfer.yields();
    let background_limit =
        yields.map(|on| start_background_limit(Uplink::new(on.interface.clone()), &link, &transfer));
    let (requests, requested) = mpsc::channel(REQUESTS_MAX);
    let clock = Clock::start();
    let origin_unix_ms = unix_ms();
    let arrivals = Arrivals::new(store.digests().into_iter());
    let mut bytes = Fetcher::new(store.clone(), slots.clone(), transfer.clone());
    // After `Arrivals::new`, so that existing blobs predate these manifests and are removed with obsolete releases.
    for record in &head.restored {
        bytes.releases.learn(record);
    }
    let recorder =
        options.record.map(|location| Recorder::begin(location, Head { origin_unix_ms, ..head })).transpose();
    let recorder = recorder.map_err(|(path, source)| AgentError::Recording { path, source })?;
    // A job that is due at once must know of a trial that an earlier agent began.
    components.update_demands(&node);
    let (for_maintenance, of_maintenance) = mpsc::channel(FEEDBACK_MAX);
    let surroundings = Surroundings {
        node: key.public(),
        data: config.data.clone(),
        socket: config.socket.clone(),
        documents: membership.documents.subscribe(),
        statuses: components.statuses().clone(),
        requests: for_maintenance,
    };
    let maintenance = Maintenance::start(surroundings, if options.drill { &[] } else { &config.maintenance });
    let no_thread = |source| AgentError::System { what: "cannot start the history's thread", source };
    let (history, records) = History::open(&config.data).map_err(no_thread)?;
    let reporting =
        Reporting::open(config, &key, &node, &node.status(clock.now()), &records).map_err(no_thread)?;
    let (migrations, wanted_migrations) = mpsc::channel(FEEDBACK_MAX);
    let mut agent = Agent {
        config: config.clone(),
        about: ProcessInfo {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pid: std::process::id(),
            started_unix_ms: unix_ms(),
        },
        vitals: vitals.clone(),
        fleet,
        node,
        clock,
        recorder,
        link,
        membership,
        device,
        stock: Stock::open(&config.data),
        busy: super::Busy::default(),
        proxy_notice,
        launched,
        has_synced: false,
        is_journal_failing: false,
        hand_over_at: None,
        is_drill: options.drill,
        journal,
        fetcher: bytes,
        slots,
        caps: Caps::default(),
        schedule: config.transfer.clone(),
        site: (String::new(), Vec::new()),
        arrivals,
        store,
        ledger: Ledger::open(config.data.join("egress.json"), transfer.clone()),
        history,
        reporting,
        background_limit,
        transfer,
        health: Default::default(),
        exchange: Default::default(),
        teller: Teller::new(components.statuses().clone()),
        components,
        maintenance,
        events: EventLog::new(),
        metrics: Metrics::new(),
        feedback,
        migrations,
        capacity: replicas::find_capacity().await,
        addresses: Vec::new(),
        choices: super::Choices::default(),
        unanswered: VecDeque::new(),
    };
    agent.take_snapshot(true);
    let stop = CancellationToken::new();
    let backend = backend(&agent, file.to_owned(), requests);
    let mut tasks = agent.start_member_tasks(&backend);
    backend.start_discovery(for_dns, &vitals, &mut tasks);
    tasks.spawn(vitals.keep("migrations", migrating::run(backend.clone(), wanted_migrations)));
    tasks.spawn(vitals.keep_link(agent.link.clone()));
    tasks.spawn(vitals.keep_transfer(agent.transfer.clone()));
    let served = Arc::clone(&agent.components.shared.flags);
    let ready = agent.components.settings_delivered();
    match for_flags {
        Some(listener) => flags::server::start(listener, served, ready, stop.clone())
            .map_err(|source| AgentError::System { what: "cannot start the thread for flags", source })?,
        None if options.drill => {}
        None => drop(tasks.spawn(flags::server::start_when_needed(served, ready, stop.clone()))),
    }
    let serving = vitals.keep("control API", server.serve(Arc::new(backend), stop.clone()));
    let served = tokio::spawn(async {
        serving.await;
        drop(tasks);
    });
    let inboxes = Inboxes {
        link: link_events,
        check_ins,
        journal: outcomes,
        transfer: transfer_events,
        feedback: fed_back,
        reports,
        requests: requested,
        maintenance: of_maintenance,
    };
    Ok((agent, inboxes, served, stop))
}

fn backend(agent: &Agent, config: PathBuf, requests: mpsc::Sender<Request>) -> AgentBackend {
    let last: AgentStatus = agent.status();
    AgentBackend {
        requests,
        events: agent.events.clone(),
        metrics: agent.metrics.clone(),
        store: agent.store.clone(),
        slots: agent.slots.clone(),
        transfer: agent.transfer.clone(),
        arrivals: agent.arrivals.clone(),
        link: agent.link.clone(),
        membership: Arc::clone(&agent.membership),
        notifier: agent.reporting.notifier.clone(),
        flags: Arc::clone(&agent.components.shared.flags),
        statuses: agent.components.statuses().clone(),
        directory: Directory::default(),
        exchange: agent.exchange.clone(),
        teller: agent.teller.clone(),
        timelines: agent.reporting.timelines.clone(),
        is_drill: agent.is_drill,
        config_path: config,
        data: agent.config.data.clone(),
        history: agent.history.reader(),
        fallback_status: Arc::new(last),
    }
}

/// A machine that came with a token needs no bundle: its peers have the documents, and later its journal.
fn first_documents(
    config: &Config,
    join: Option<&JoinRecord>,
) -> Result<(FleetId, Vec<SignedFact>), Problem> {
    if let Some(join) = join.filter(|_| !config.fleet.exists()) {
        return Ok((join.token.invitation.fleet, Vec::new()));
    }
    let (bundle, later) =
        FleetBundle::read_supported(&config.fleet).map_err(|problem| match config.fleet.exists() {
            true => problem,
            false => Problem {
                todo: "run `swell join TOKEN`, or copy the fleet's bundle there".to_owned(),
                ..problem
            },
        })?;
    // It says which members are devices.
    let inventory = bundle.inventory().map(|(_, fact)| fact.signed.clone());
    Ok((bundle.fleet(), bundle.facts().into_iter().chain(inventory).chain(later).collect()))
}

fn identity(config: &Config, has_token: bool) -> Result<KeyPair, Problem> {
    if has_token && let Some(aside) = set_aside_if_cloned(&config.data)? {
        tracing::warn!(
            "This machine is a clone, and gets a key of its own. If it was only moved, rename {} to identity.key.",
            aside.display()
        );
    }
    let (key, is_new) = keys::read_or_make(&config.data.join("identity.key"))?;
    if is_new {
        tracing::info!(node = %key.public(), "This node has a new identity: {} it.", if has_token { "admit" } else { "enrol" });
    }
    Ok(key)
}

/// Creates the data directory and checks that it belongs to this fleet.
fn prepare_data(config: &Config, fleet: FleetId) -> Result<(), AgentError> {
    if config.fleet_id.is_some_and(|wanted| wanted != fleet) {
        return Err(AgentError::OtherBundle { bundle: config.fleet.clone(), named: fleet.0.to_string() });
    }
    let failed = |source| AgentError::Data { path: config.data.clone(), source };
    access::ensure_data_folder(&config.data).map_err(failed)?;
    let mark = config.data.join("fleet");
    let named = fleet.0.to_string();
    match fs::read_to_string(&mark) {
        Ok(held) if held.trim() == named => Ok(()),
        Ok(held) if !held.trim().is_empty() => {
            Err(AgentError::OtherFleet { data: config.data.clone(), held: held.trim().to_owned(), named })
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(error)),
        _ => {
            groundswell_release::disk::write_atomic(&mark, named.as_bytes(), 0o644)?;
            tracing::info!(
                "This machine belongs to fleet {named} from now on, and trusts what its keys sign."
            );
            Ok(())
        }
    }
}

/// Restores the node from the journal and the bundle. Also returns the header for a recording.
fn restore(
    config: &Config,
    fleet: FleetId,
    documents: Vec<SignedFact>,
    key: &KeyPair,
    journal: &Journal,
) -> Result<(Node, Head), AgentError> {
    let mut records = Vec::new();
    for (_, value) in journal.read_all()? {
        // The checksums match, so an undecodable record is from a newer agent. Continuing would overwrite it.
        let record = Record::decode(&value)
            .map_err(|_| journal.latest_writer().map_or_else(AgentError::from, newer_agent_error))?;
        records.push(record);
    }
    journal.record_writer(version_number(AgentVersion::OWN))?;
    // The core reports facts that need a newer agent.
    records.extend(documents.into_iter().map(Record::Fact));
    let mut entropy = [0; 32];
    getrandom::fill(&mut entropy).map_err(|error| AgentError::System {
        what: "cannot get random bytes from the system",
        source: io::Error::other(error.to_string()),
    })?;
    let mut components = config.component_names();
    components.extend(records.iter().filter(|_| config.allow.is_some()).filter_map(|record| match record {
        Record::Installed { component, .. } => Some(component.clone()),
        _ => None,
    }));
    let head = Head {
        fleet,
        node: key.public(),
        components: components.iter().cloned().collect(),
        program: env!("CARGO_PKG_VERSION").to_owned(),
        origin_unix_ms: 0,
        entropy,
        restored: records.clone(),
    };
    let config = node::Config { fleet, key: key.clone(), components };
    Ok((Node::new(config, records, Entropy(entropy)), head))
}

/// Encodes a version for the journal, preserving order.
fn version_number(version: AgentVersion) -> u64 {
    [version.major, version.minor, version.patch]
        .into_iter()
        .fold(0, |number, part| number << 16 | u64::from(part))
}

fn newer_agent_error(writer: u64) -> AgentError {
    let part = |index: u32| u16::try_from(writer >> (16 * index) & 0xFFFF).unwrap_or(u16::MAX);
    AgentError::LaterAgent { writer: AgentVersion::new(part(2), part(1), part(0)) }
}

fn start_transfer(
    config: &Config,
    key: &KeyPair,
    store: &BlobStore,
    slots: &Arc<Slots>,
    link: &Link,
    incoming: IncomingPieces,
) -> (Transfer, mpsc::Receiver<groundswell_network::transfer::TransferEvent>) {
    let limits = TransferLimits { caps: config.transfer.caps_at(unix_ms()), ..TransferLimits::default() };
    let contents: Vec<Arc<dyn ContentLocator>> = vec![Arc::new(SlotContent(Arc::clone(slots)))];
    let streams = LinkStreams(link.clone());
    Transfer::start(key.public(), store.clone(), contents, streams, opened_by_peers(incoming), limits)
}

/// Chunks of installed versions.
struct SlotContent(Arc<Slots>);

impl ContentLocator for SlotContent {
    fn locate(&self, digest: &Digest) -> Option<ContentLocation> {
        let location = self.0.locate_chunk(digest)?;
        Some(ContentLocation {
            path: location.path,
            offset: location.offset,
            bytes: u64::from(location.bytes),
        })
    }
}

/// Yields a value per stop signal: whether to leave the components' processes running.
fn stop_signals() -> Result<mpsc::Receiver<bool>, AgentError> {
    let failed = |source| AgentError::System { what: "cannot listen for signals", source };
    let (sender, receiver) = mpsc::channel(1);
    for (kind, keep_running) in
        [(SignalKind::terminate(), false), (SignalKind::interrupt(), false), (SignalKind::hangup(), true)]
    {
        let mut signals = signal(kind).map_err(failed)?;
        let sender = sender.clone();
        tokio::spawn(async move {
            while signals.recv().await.is_some() {
                if sender.send(keep_running).await.is_err() {
                    return;
                }
            }
        });
    }
    Ok(receiver)
}

//! Makes all parts, each from those before it, and spawns their background tasks.

use std::path::Path;
use std::sync::Arc;

use futures::FutureExt as _;
use groundswell_components::flags;
use groundswell_components::status::Statuses;
use groundswell_components::tenants::Wanted;
use groundswell_config::Config;
use groundswell_network::link::Meter;
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::overlay::message::Channel;
use groundswell_running::self_update::channel::Launched;
use groundswell_running::service::{OWN_BINARY, selinux};
use groundswell_storage::slots::Slots;
use groundswell_storage::store::blobs::{BlobStore, StoreLimits};
use groundswell_storage::store::journal::Writer;
use groundswell_units::clock::unix_ms;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{Agent, BackgroundTasks, Inboxes, SharedParts};
use crate::access::Access;
use crate::agent_backend::{AgentBackend, fallback_from};
use crate::backups::Backups;
use crate::blobs::Blobs;
use crate::busy::Busy;
use crate::calls::CallServer;
use crate::certificates::Certificates;
use crate::claims::Claims;
use crate::components::{Components, Surroundings};
use crate::control::Backend as _;
use crate::control::stored::Storage;
use crate::copies::Copies;
use crate::datagrams::{self, Inbox};
use crate::datasets::Datasets;
use crate::devices::{Device, Hub};
use crate::discovery::Discovery;
use crate::environment::Environment;
use crate::failover::Failovers;
use crate::firewall::Firewall;
use crate::fronts::{self, Fronts};
use crate::health::{Health, Watcher, notify_of_troubles};
use crate::imports::Imports;
use crate::journal::JournalQueue;
use crate::links::Links;
use crate::mailbox::Mailbox;
use crate::maintenance::{self, JobContext, Maintenance};
use crate::membership::Membership;
use crate::migrations::{MigrationRunner, Migrations};
use crate::node::{Clock, LocalNode, Recorder};
use crate::orders::Orders;
use crate::process::Process;
use crate::replicas::MachineCapacity;
use crate::reporting::{Outputs, Reporting};
use crate::reserve;
use crate::retention::Retention;
use crate::retirement::Retirement;
use crate::schedules::Schedules;
use crate::staging::{Content, Staging};
use crate::startup::{self, AgentError, AgentOptions, Listeners, Restored, system_error};
use crate::tunnels::Tunnels;
use crate::upgrades::Upgrades;
use crate::uplink::UplinkLimits;
use crate::vitals::Vitals;

/// How many requests of maintenance jobs may wait for the loop.
const MAINTENANCE_REQUESTS_MAX: usize = 256;

/// An agent whose loop is ready to run.
pub(super) struct Started {
    pub(super) agent: Agent,
    pub(super) inboxes: Inboxes,
    pub(super) tasks: BackgroundTasks,
}

pub(super) async fn start(
    file: &Path,
    config: Config,
    options: AgentOptions<'_>,
    vitals: &Vitals,
) -> Result<Started, AgentError> {
    let data = &config.data;
    let launcher = if options.launched {
        Some(Arc::new(Launched::from_stdin(file, data).map_err(system_error("cannot talk to the launcher"))?))
    } else {
        None
    };

    // Units run this program too, and it may have come as a release.
    selinux::label_if_released(Path::new(OWN_BINARY), data);

    // The disk, and what runs already
    let (Restored { node, mut head, membership, journal }, listeners) =
        startup::open(&config, options).await?;
    let (writer, journal_outcomes) =
        Writer::start(journal).map_err(system_error("cannot start the journal's thread"))?;
    let journal = JournalQueue::new(writer, head.fleet);
    let store_limits = match config.store_bytes_max {
        Some(total_bytes) => StoreLimits { total_bytes },
        None => StoreLimits::for_disk_of(data),
    };
    let store = BlobStore::open(&data.join("blobs"), store_limits)?;
    let slots = Arc::new(Slots::open(&data.join("components"))?);
    let environment = Environment::open(data, &node, Arc::clone(&membership), Arc::clone(&slots));
    let (firewall, wanted_rules) = Firewall::open(data);
    let (components, reports) = Components::open(
        &node,
        &config,
        &slots,
        &membership,
        Surroundings { environment: environment.settled(), tenants: firewall.tenants.clone() },
        launcher.clone(),
        vitals.clone(),
    );
    let statuses = components.statuses().clone();

    // The network
    let meter = membership.is_device.then(Meter::default);
    let (mut links, incoming) = Links::start(&config, &membership, head.fleet, meter.clone()).await?;
    let (call_datagrams, call_inbox) = datagrams::open(&links.link, Channel::Calls);
    let tunnels = Tunnels::new(call_datagrams);
    links.peers.use_tunnels(tunnels.clone());
    let peers = links.peers.clone();
    let device = match meter {
        Some(meter) => Some(Device::start(&config, &membership, &links, meter).await),
        None => None,
    };

    // The files of releases
    let (content, transfer_events) =
        Content::start(&config.transfer, store.clone(), Arc::clone(&slots), &links.link, incoming.pieces);
    let uplink = UplinkLimits::start(&config, content.transfer.clone(), links.link.clone());
    let (mailbox, requests) = Mailbox::new();
    let (staging, staged) = Staging::new(content, data.clone(), peers.clone(), mailbox.clone());
    let retention = Retention::new(store, slots, data.clone(), &head.restored);

    // The core's time begins here.
    let clock = Clock::start();
    head.origin_unix_ms = unix_ms();
    let recorder = options.record.map(|target| Recorder::begin(target, head)).transpose();
    let recorder = recorder.map_err(|(path, source)| AgentError::Recording { path, source })?;
    let node = LocalNode::new(node, clock, recorder);

    // A job that is due at once must know of a trial that an earlier agent began.
    components.update_demands(&node);
    let (maintenance, maintenance_requests) = start_maintenance(&config, options, &membership, &statuses);
    let health = Health::new(peers.clone());
    let reporting = Reporting::open(&config, &membership.identity, &node, health.exchange.clone())
        .map_err(system_error("cannot start the history's thread"))?;
    let process = Process::new(launcher, options);
    let certificates = Certificates::new(peers.clone(), membership.identity.clone(), data);
    let (fronts, front_driver) = Fronts::new(
        &config,
        &node,
        statuses.clone(),
        peers.clone(),
        certificates,
        Arc::clone(&membership.keyring),
    );

    // The parts that reach the loop through its mailbox
    let (migrations, migration_runner) =
        Migrations::open(data, Arc::clone(&membership), peers.clone(), mailbox.clone());
    let datasets = Datasets::open(data, Arc::clone(&membership), peers.clone(), mailbox.clone());
    components.set_fleet(Arc::clone(&datasets) as _);
    let copies = Copies::new(
        &config,
        &process,
        statuses.clone(),
        Arc::clone(&membership),
        Arc::clone(&datasets),
        peers.clone(),
        mailbox.clone(),
    );
    let shared = SharedParts {
        backups: Backups::open(&config, Arc::clone(&membership), peers.clone()),
        upgrades: Upgrades::new(&config, statuses.clone()),
        failovers: Failovers::open(
            data,
            membership.identity.clone(),
            Arc::clone(&copies),
            statuses.clone(),
            peers.clone(),
            mailbox.clone(),
        ),
        copies,
        datasets,
        schedules: Schedules::open(data, Arc::clone(&membership), peers.clone(), mailbox.clone()),
        discovery: Discovery::new(statuses.clone(), environment.settled(), peers, mailbox.clone()),
        imports: Imports::new(data, mailbox.clone()),
        migrations,
        membership,
    };

    let agent = Agent {
        busy: Busy::new(data.clone(), statuses),
        capacity: MachineCapacity::measure().await,
        health,
        hub: Hub::open(data),
        config,
        process,
        node,
        journal,
        links,
        uplink,
        staging,
        retention,
        components,
        environment,
        firewall,
        fronts,
        maintenance,
        reporting,
        device,
        shared,
    };
    let inboxes = Inboxes {
        link: incoming.events,
        check_ins: incoming.check_ins,
        journal: journal_outcomes,
        transfer: transfer_events,
        staged,
        reports,
        requests,
        maintenance: maintenance_requests,
    };

    let backend = Arc::new(backend(&agent, file, mailbox));
    let mut spawner = Spawner { agent: &agent, backend, vitals, tasks: JoinSet::new() };
    spawner.answer_calls(incoming.local_calls, tunnels, call_inbox);
    spawner.run_parts(migration_runner);
    spawner.run_firewall(wanted_rules);
    spawner.run_front(front_driver);
    let tasks = spawner.serve(listeners)?;
    Ok(Started { agent, inboxes, tasks })
}

fn start_maintenance(
    config: &Config,
    options: AgentOptions<'_>,
    membership: &Membership,
    statuses: &Statuses,
) -> (Maintenance, mpsc::Receiver<maintenance::Request>) {
    let (requests, receiver) = mpsc::channel(MAINTENANCE_REQUESTS_MAX);
    let context = JobContext {
        node: membership.identity.public(),
        data: config.data.clone(),
        socket: config.socket.clone(),
        documents: membership.documents(),
        statuses: statuses.clone(),
        requests,
    };
    let jobs: &[_] = if options.drill { &[] } else { &config.maintenance };
    (Maintenance::start(context, jobs), receiver)
}

fn backend(agent: &Agent, config_path: &Path, mailbox: Mailbox) -> AgentBackend {
    let Agent { config, shared, components, staging, .. } = agent;
    let orders = Orders::new(
        config.data.clone(),
        components.statuses().clone(),
        Arc::clone(&shared.membership),
        Arc::clone(&shared.copies),
        mailbox.clone(),
    );
    AgentBackend {
        peers: agent.links.peers.clone(),
        blobs: Blobs::new(staging.content.clone(), agent.retention.arrivals.clone(), mailbox.clone()),
        discovery: shared.discovery.clone(),
        health: agent.health.exchange.clone(),
        imports: shared.imports.clone(),
        orders: Arc::new(orders),
        outputs: agent.reporting.outputs.clone(),
        flags: Arc::clone(&components.shared.flags),
        storage: Storage { data: config.data.clone(), slots: Arc::clone(&staging.content.slots) },
        config_path: config_path.to_owned(),
        is_device: shared.membership.is_device,
        fallback_status: fallback_from(agent.status()),
        mailbox,
    }
}

/// Spawns the background tasks, under the eye of `vitals`.
struct Spawner<'a> {
    agent: &'a Agent,
    backend: Arc<AgentBackend>,
    vitals: &'a Vitals,
    tasks: JoinSet<()>,
}

impl Spawner<'_> {
    /// Spawns a task without which the agent ends.
    fn keep(&mut self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.vitals.keep(name, task));
    }

    fn answer_calls(
        &mut self,
        local_calls: mpsc::UnboundedReceiver<PieceStream>,
        tunnels: Tunnels,
        inbox: Inbox,
    ) {
        let Agent { links, shared, health, reporting, .. } = self.agent;
        let server = Arc::new(CallServer {
            peers: links.peers.clone(),
            mailbox: self.backend.mailbox.clone(),
            membership: Arc::clone(&shared.membership),
            access: Access {
                peers: links.peers.clone(),
                mailbox: self.backend.mailbox.clone(),
                membership: Arc::clone(&shared.membership),
                statuses: self.agent.components.statuses().clone(),
            },
            backups: Arc::clone(&shared.backups),
            blobs: self.backend.blobs.clone(),
            packs: self.agent.staging.fetcher.packs.clone(),
            certificates: self.agent.fronts.certificates.clone(),
            copies: Arc::clone(&shared.copies),
            datasets: Arc::clone(&shared.datasets),
            discovery: shared.discovery.clone(),
            failovers: Arc::clone(&shared.failovers),
            upgrades: Arc::clone(&shared.upgrades),
            firewall: self.agent.firewall.clone(),
            fronts: self.agent.fronts.exchange.clone(),
            health: health.exchange.clone(),
            migrations: shared.migrations.clone(),
            runs: Arc::clone(&shared.schedules.grantor),
            notifier: reporting.outputs.notifier.clone(),
            orders: Arc::clone(&self.backend.orders),
        });
        self.keep("calls", Arc::clone(&server).serve_members(links.link.clone()));
        self.keep("tunnels", Arc::clone(&server).serve_tunnels(tunnels, inbox));
        self.keep("local calls", server.serve_local(local_calls));
    }

    fn run_parts(&mut self, migration_runner: MigrationRunner) {
        let Agent { config, links, shared, staging, health, reporting, .. } = self.agent;
        self.tasks.spawn(self.vitals.keep_link(links.link.clone()));
        self.tasks.spawn(self.vitals.keep_transfer(staging.content.transfer.clone()));

        let membership = Arc::clone(&shared.membership);
        membership.keyring.transport.get_or_init(|| Box::new(links.peers.clone()));
        if let Some(joining) = membership.join_task(links.link.clone(), self.backend.mailbox.clone()) {
            self.tasks.spawn(self.vitals.watch("joining", joining).map(drop));
        }
        let statuses = self.agent.components.statuses().clone();
        self.keep("takeovers", groundswell_components::takeover::watch(config.data.clone(), statuses));
        self.keep("requests to join", membership.pass_on_join_requests(links.peers.clone()));

        let claims = Claims::new(links.peers.clone());
        let Outputs { notifier, tracer, .. } = reporting.outputs.clone();
        let exchange = health.exchange.clone();
        let backend = Arc::clone(&self.backend);
        let (pings, inbox) = datagrams::open(&links.link, Channel::Watch);
        self.keep("watch", Watcher::new(links.peers.clone(), exchange.clone(), pings, inbox).run());
        self.keep("health", exchange.clone().run());
        self.keep("notifications", notifier.clone().run(claims.clone()));
        self.keep("traces", tracer.run(claims.clone()));
        self.keep("troubles", async move {
            notify_of_troubles(exchange, notifier, claims, || backend.status()).await;
        });

        self.keep("reserve", reserve::keep_filled(config.data.clone()));
        self.keep("migrations", migration_runner.run());
        self.keep("backups", Arc::clone(&shared.backups).run());
        self.keep("copies", Arc::clone(&shared.copies).keep_sending());
        // A device learns of it by its check-ins, and a drill's member list must retire no real machine.
        if !shared.membership.is_device && !self.agent.process.is_drill {
            let retirement = Retirement::open(&config.data, Arc::clone(&shared.membership));
            self.keep("retirement", retirement.run(links.link.clone(), self.backend.mailbox.clone()));
        }
        self.keep("failover", Arc::clone(&shared.failovers).run());
        self.keep("upgrades", Arc::clone(&shared.upgrades).run());
        self.keep("room for copies", Arc::clone(&shared.copies).keep_room());
        self.keep("scrubbing", Arc::clone(&shared.copies).keep_scrubbing());
        self.keep("claims", Arc::clone(&shared.datasets).keep_announcing());
        self.keep("members for claims", Arc::clone(&shared.datasets).follow_members());
        if !config.import_from.is_empty() {
            let imports = shared.imports.clone();
            self.keep("imports", imports.watch_folders(config.import_from.clone(), config.socket.clone()));
        }
    }

    fn run_firewall(&self, wanted: watch::Receiver<Wanted>) {
        let Agent { firewall, components, environment, links, process, .. } = self.agent;
        // A drill's ports are those of the real services.
        if process.is_drill {
            return;
        }
        let statuses = components.statuses().clone();
        let mailbox = self.backend.mailbox.clone();
        let task =
            firewall.clone().run(wanted, statuses, environment.settled(), links.peers.clone(), mailbox);
        // It outlasts the other tasks, since services give up their ports as they end.
        tokio::spawn(self.vitals.watch("firewall", task));
    }

    fn run_front(&mut self, driver: fronts::Driver) {
        let Agent { fronts, .. } = self.agent;
        self.keep("certificates", fronts.certificates.clone().run());
        self.keep("backends", fronts.exchange.clone().run(self.backend.mailbox.clone()));
        // It outlasts the other tasks, since it ends the front together with the services.
        tokio::spawn(self.vitals.watch("front", driver.run()));
    }

    /// Serves DNS, flags and the control API.
    fn serve(self, listeners: Listeners) -> Result<BackgroundTasks, AgentError> {
        let Self { agent, backend, vitals, mut tasks } = self;
        let stop = CancellationToken::new();
        agent.shared.discovery.spawn(listeners.dns, vitals, &mut tasks);

        let flags = Arc::clone(&backend.flags);
        let ready = agent.components.settings_delivered();
        if let Some(listener) = listeners.flags {
            flags::server::start(listener, flags, ready, stop.clone())
                .map_err(system_error("cannot start the thread for flags"))?;
        } else if !agent.process.is_drill {
            tasks.spawn(flags::server::start_when_needed(flags, ready, stop.clone()));
        }

        let serving = vitals.keep("control API", listeners.control.serve(backend, stop.clone()));
        let server = tokio::spawn(async {
            serving.await;
            drop(tasks);
        });
        Ok(BackgroundTasks { stop, server })
    }
}

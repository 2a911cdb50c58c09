//! The agent's event loop: connects the pure core to clock, network, disk and processes. Start at [`run`].
//!
//! Inputs come from the link, the journal, the transfer, the components, the control API and the clock. Each goes
//! through [`Node::handle`], and its effects are performed before the next input. The loop makes no rollout decisions
//! and never blocks: slow work runs in the background and reports back.
//!
//! | module | purpose |
//! |---|---|
//! | `start`, `linking` | start-up and shutdown; the link's settings |
//! | `vitals` | ends the agent when one of its tasks has ended or hangs |
//! | `feedback` | results of background work |
//! | `recorder` | records inputs and effects for replay |
//! | `perform` | dispatches effects |
//! | `fetch`, `wanted` | fetch jobs: which blobs a recipe still needs |
//! | `choice` | chooses between delta and chunks |
//! | `retention` | garbage collection of blobs and slots |
//! | `ledger` | persists egress budgets |
//! | `snapshot` | updates rollout history and status metrics |
//! | `reporting` | feeds the audit log, receivers and traces |
//! | `checking` | this machine's troubles and its report, for other members |
//! | `components` | the configured components, and a task for each |
//! | `maintaining` | serves maintenance jobs, and reports their runs |
//! | `reload` | applies a changed configuration |
//! | `membership` | joining, and the documents that background tasks need |
//! | `calls`, `copying` | answers other members; sends them copies of state |
//! | `orders`, `platform` | operators' signed commands; what a build must know of this machine |
//! | `migrating` | a release's migration, under its lease |
//! | `replicas` | this machine's capacity, leases of exclusive replicas, asking grantors |
//! | `discovering` | connects lookups of instances to the agent |
//! | `device`, `hub` | check-ins, the line and the budget of a device; answers and files for devices |
//! | `busy`, `importing` | programs that put a switch off; releases from files |
//! | `views` | the status and the counters |
//! | `backend` | serves the control API's requests |
//! | `clock` | monotonic time and wall clock |

mod acting;
mod backend;
mod busy;
mod calls;
mod checking;
mod choice;
mod clock;
mod components;
mod copying;
mod device;
mod discovering;
mod feedback;
mod fetch;
mod hub;
mod importing;
mod ledger;
mod linking;
mod maintaining;
mod membership;
mod migrating;
mod orders;
mod perform;
mod platform;
mod recorder;
mod reload;
mod replicas;
mod reporting;
mod retention;
mod snapshot;
mod start;
mod views;
mod vitals;
mod wanted;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use groundswell_api::network::{Caps, Notice};
use groundswell_components::jobs::Report;
use groundswell_config::{Config, TransferConfig};
use groundswell_history::audit::{Entry, Kind};
use groundswell_network::courtesy::BackgroundLimit;
use groundswell_network::link::{self, Link, LinkEvent};
use groundswell_network::transfer::{Transfer, TransferEvent};
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::node::{Event, Input, InputVerdict, Node, Refusal, Via, WriteId};
use groundswell_protocol::placement::fit::Capacity;
use groundswell_protocol::recording::{Effect, Effects};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_reporting::telemetry::metrics::Metrics;
use groundswell_running::self_update::channel::Launched;
use groundswell_storage::slots::Slots;
use groundswell_storage::store::blobs::BlobStore;
use groundswell_storage::store::journal::{Outcomes, WriteOutcome, Writer};
use groundswell_units::clock::unix_seconds;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use self::backend::Request;
use self::busy::Busy;
use self::choice::Choices;
use self::clock::Clock;
use self::components::Components;
use self::device::Device;
use self::feedback::Staged;
use self::fetch::{FetchResult, Fetcher};
use self::hub::Stock;
use self::ledger::Ledger;
use self::membership::Membership;
use self::recorder::Recorder;
use self::reporting::Reporting;
use self::retention::Arrivals;
use self::snapshot::History;
use self::vitals::Vitals;
use crate::control::EventLog;
use crate::discovery::telling::Teller;
use crate::health::exchange::Exchange;
use crate::health::own::OwnHealth;
use crate::maintenance::{self, Maintenance};

pub use start::{AgentError, AgentOptions, run};

const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(10);
/// Of looks at what changes without an event, while a switch is near or a device fetches.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// Of reports to the launcher.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// For the last beacon to leave before the links are closed.
const LAST_BEACON_TIME: Duration = Duration::from_millis(400);
/// How long the loop sleeps when the core has no deadline.
const IDLE_SLEEP: Duration = Duration::from_secs(3600);

/// Shown in status output.
#[derive(Clone, Debug)]
struct ProcessInfo {
    version: String,
    pid: u32,
    started_unix_ms: u64,
}

/// The running agent: the core, and handles to all subsystems.
struct Agent {
    about: ProcessInfo,
    vitals: Vitals,
    /// The configuration in effect. A reload may apply only part of the file.
    config: Config,
    fleet: FleetId,
    node: Node,
    clock: Clock,
    recorder: Option<Recorder>,
    link: Link,
    membership: Arc<Membership>,
    device: Option<Device>,
    stock: Stock,
    busy: Busy,
    /// Why `HTTPS_PROXY` is not used.
    proxy_notice: Option<Notice>,
    launched: Option<Arc<Launched>>,
    /// A sync has completed since the start.
    has_synced: bool,
    /// When this agent ends, for the launcher to start another.
    hand_over_at: Option<Instant>,
    is_drill: bool,
    journal: Writer,
    /// It is retried every few seconds, and the log may be on the same full disk.
    is_journal_failing: bool,
    fetcher: Fetcher,
    choices: Choices,
    slots: Arc<Slots>,
    store: BlobStore,
    transfer: Transfer,
    components: Components,
    maintenance: Maintenance,
    health: OwnHealth,
    exchange: Exchange,
    teller: Teller,
    ledger: Ledger,
    history: History,
    reporting: Reporting,
    /// The caps last applied from `schedule`.
    caps: Caps,
    schedule: TransferConfig,
    background_limit: Option<BackgroundLimit>,
    /// This node's zone and its other live members, as last sent to the transfer.
    site: (String, Vec<NodeId>),
    arrivals: Arrivals,
    events: EventLog,
    metrics: Metrics,
    feedback: mpsc::Sender<Staged>,
    /// The migrations that the core waits for.
    migrations: mpsc::Sender<(RolloutId, ComponentName)>,
    /// As last reported to the core.
    capacity: Capacity,
    /// Own addresses, as last reported to the core.
    addresses: Vec<String>,
    /// Submissions that wait for the disk; no more than the control API has connections.
    unanswered: VecDeque<(WriteId, oneshot::Sender<InputVerdict>)>,
}

/// The channels that the loop receives from.
struct Inboxes {
    link: mpsc::Receiver<LinkEvent>,
    check_ins: mpsc::Receiver<link::CheckIn>,
    journal: Outcomes,
    transfer: mpsc::Receiver<TransferEvent>,
    feedback: mpsc::Receiver<Staged>,
    reports: mpsc::Receiver<(ComponentName, Report)>,
    requests: mpsc::Receiver<Request>,
    maintenance: mpsc::Receiver<maintenance::Request>,
}

impl Agent {
    /// Runs until a message on `stop`. Returns whether to leave the components' processes running.
    async fn run_loop(&mut self, mut inboxes: Inboxes, mut stop: mpsc::Receiver<bool>) -> bool {
        let mut housekeeping = interval(HOUSEKEEPING_INTERVAL);
        let mut heartbeat = interval(HEARTBEAT_INTERVAL);
        if self.config.allow.is_some() {
            self.feed(Input::TakesAll);
        }
        self.feed(Input::Platform(groundswell_release::platforms::own()));
        self.update_device();
        self.restore_imported();
        if let Some(component) = self.config.components.iter().find(|component| component.agent) {
            self.feed(Input::AgentComponent(component.name.clone()));
        }
        if let Some(record) = self.membership.guest_record() {
            self.feed(Input::Guest(record.labels.clone()));
        }
        self.feed(Input::WallClock(unix_seconds()));
        self.feed(Input::TrialsAtOnce(self.config.trials_at_once.get()));
        self.update_capacity(true);
        self.link.set_devices(self.node.devices().iter().copied().collect());
        self.restore_sightings();
        self.update_busy();
        let mut watch = interval(WATCH_INTERVAL);
        watch.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut review = interval(checking::REVIEW_EVERY);
        review.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut withdrawal = None;
        loop {
            let wake = self.node.next_deadline().map(|at| self.clock.instant(at));
            let wake = wake.unwrap_or_else(|| Instant::now() + IDLE_SLEEP);
            let snapshot_at = self.history.deferred_until().map(Instant::from_std);
            let is_watching = self.node.may_switch_soon() || self.device.is_some() && !self.fetcher.is_idle();
            tokio::select! {
                Some(keep_running) = stop.recv() => {
                    if keep_running {
                        return true;
                    }
                    // Leases are renewed and lookups answered meanwhile.
                    withdrawal.get_or_insert_with(|| Box::pin(self.teller.clone().withdraw_all()));
                }
                Some(()) = OptionFuture::from(withdrawal.as_mut()) => return false,
                outcome = inboxes.journal.next() => self.handle_journal_outcome(outcome),
                Some(staged) = inboxes.feedback.recv() => self.handle_staged(staged),
                Some((component, report)) = inboxes.reports.recv() => self.handle_report(component, report),
                Some(event) = inboxes.link.recv() => self.handle_link_event(event),
                Some(check_in) = inboxes.check_ins.recv() => self.answer_check_in(check_in),
                Some(event) = OptionFuture::from(self.device.as_mut().map(Device::next)) => self.handle_device_event(event),
                _ = watch.tick(), if is_watching => {
                    self.update_busy();
                    self.update_device();
                }
                Some(event) = inboxes.transfer.recv() => self.handle_transfer_event(event),
                Some(request) = inboxes.requests.recv() => self.handle_request(request),
                Some(request) = inboxes.maintenance.recv() => self.handle_maintenance(request),
                _ = review.tick() => drop(self.review_health()),
                _ = housekeeping.tick() => self.run_housekeeping(),
                _ = heartbeat.tick(), if self.launched.is_some() => {
                    self.launched.iter().for_each(|launched| launched.report(self.is_connected()));
                }
                () = sleep_until(snapshot_at.unwrap_or(wake)), if snapshot_at.is_some() => self.take_snapshot(false),
                () = sleep_until(wake) => self.feed(Input::Wake),
                () = sleep_until(self.hand_over_at.unwrap_or(wake)), if self.hand_over_at.is_some() => return true,
            }
        }
    }

    /// Tells the core of an orderly end. No input follows, so services that the system stops now fail no probe.
    async fn leave(&mut self) {
        let effects = self.handle(Input::Leaving);
        let sends = effects.list.iter().any(|effect| matches!(effect, Effect::Send { .. }));
        drop(self.perform(effects));
        self.save_sightings();
        if let Some(device) = self.device.take() {
            device.close().await;
        }
        if sends {
            tokio::time::sleep(LAST_BEACON_TIME).await;
        }
    }

    /// Passes an input to the core and performs its effects.
    fn feed(&mut self, input: Input<'_>) {
        let effects = self.handle(input);
        let ended = self.perform(effects);
        self.report_fetches(ended);
    }

    /// Passes an input to the core. The caller must perform the effects at once.
    fn handle(&mut self, input: Input<'_>) -> Effects {
        let now = self.clock.now();
        self.fetcher.clean_up.observe(&input);
        if let Some(recorder) = &mut self.recorder {
            recorder.record_input(now, &input);
        }
        let effects = self.node.effects_of(now, input);
        if let Some(recorder) = &mut self.recorder {
            recorder.record_effects(&effects);
        }
        effects
    }

    /// Reports finished fetches to the core. Each may start others that finish at once.
    fn report_fetches(&mut self, mut ended: Vec<FetchResult>) {
        while let Some((rollout, outcome)) = ended.pop() {
            let effects = self.handle(Input::Stored { rollout, outcome });
            ended.extend(self.perform(effects));
        }
    }

    fn handle_journal_outcome(&mut self, outcome: Option<WriteOutcome>) {
        match outcome {
            Some(WriteOutcome::Persisted(id)) => {
                if std::mem::take(&mut self.is_journal_failing) {
                    tracing::info!("The journal can be written again.");
                }
                self.answer_submissions(|write| write <= id, &InputVerdict::Accepted);
                self.feed(Input::Persisted(id));
            }
            Some(WriteOutcome::Failed { first, error }) => {
                if !std::mem::replace(&mut self.is_journal_failing, true) {
                    tracing::error!(
                        "The journal cannot be written: {error}. This machine signs nothing until it can."
                    );
                }
                self.answer_submissions(|write| write >= first, &InputVerdict::Refused(Refusal::NotKept));
                self.feed(Input::PersistFailed(first));
            }
            None => self.vitals.fail("journal", "has ended"),
        }
    }

    fn handle_link_event(&mut self, event: LinkEvent) {
        match event {
            LinkEvent::Up { node } => {
                self.update_addresses();
                self.feed(Input::LinkUp(node));
                // After a start, fetches begin before housekeeping has seen any member of the site.
                self.update_site();
            }
            LinkEvent::PeerVersion { node, version } => self.feed(Input::PeerRuns { peer: node, version }),
            LinkEvent::Down { node } => self.feed(Input::LinkDown(node)),
            LinkEvent::Frame { from, via: link::Via::Direct, bytes } => {
                self.device.iter().for_each(|device| device.hubs.prefer_neighbour(from));
                self.feed(Input::Received { from, via: Via::Direct, frame: &bytes });
            }
            LinkEvent::Frame { from, via: link::Via::Gossip(token), bytes } => {
                self.handle_gossip(from, token, &bytes);
            }
            LinkEvent::Listening { address } => {
                tracing::info!(%address, "This node can be reached.");
                self.update_addresses();
            }
            LinkEvent::Refused { peer, why } => {
                let peer = peer.map(|peer| peer.short()).unwrap_or_default();
                tracing::debug!(peer, "Rejected a peer: {why}.");
            }
        }
    }

    /// Gossip is forwarded only after the core has validated it.
    fn handle_gossip(&mut self, from: NodeId, token: link::GossipToken, bytes: &[u8]) {
        let effects = self.handle(Input::Received { from, via: Via::Gossip, frame: bytes });
        self.link.report_validation(token, perform::gossip_verdict(effects.verdict.as_ref()));
        let ended = self.perform(effects);
        self.report_fetches(ended);
    }

    fn handle_transfer_event(&mut self, event: TransferEvent) {
        let ended = match event {
            TransferEvent::Stored { blob } => self.fetcher.arrived(blob),
            TransferEvent::Failed { blob, why } => self.fetcher.failed(blob, &why),
            TransferEvent::Corrupt { peer, blob } => {
                tracing::warn!(peer = peer.short(), blob = blob.short(), "A peer served corrupt data.");
                Vec::new()
            }
        };
        self.report_fetches(ended);
        self.end_fetches_beyond_budget();
    }

    fn handle_request(&mut self, request: Request) {
        // A failed send only means that the client has gone.
        match request {
            Request::Status(answer) => {
                let _ = answer.send(self.status());
            }
            Request::Submit(fact, answer) => {
                self.submit(fact, answer);
            }
            Request::Trust(answer) => {
                let _ = answer.send(self.node.trust_facts());
            }
            Request::Release(rollout, answer) => {
                let _ = answer.send(self.node.release_facts(rollout));
            }
            Request::Outcome(rollout, answer) => drop(answer.send(self.node.outcome_facts(rollout))),
            Request::Report(answer) => drop(answer.send(self.machine_report())),
            Request::Past(component, period, answer) => {
                drop(answer.send(self.component_past(&component, period)));
            }
            Request::Offer(answer) => drop(answer.send(self.node.offer(self.clock.now()))),
            Request::Placement(answer) => drop(answer.send(self.node.placement(self.clock.now()))),
            Request::RingsFor(component, answer) => drop(answer.send(self.rings_for(&component))),
            Request::Vacate(component, answer) => {
                let _ = answer.send(self.node.has_replica(&component));
                self.feed(Input::Vacate(component));
            }
            Request::Config(answer) => drop(answer.send(Box::new(self.config.clone()))),
            Request::AddHistory(records, done) => {
                self.history.add(records);
                let _ = done.send(());
            }
            Request::Reload(config, answer) => {
                let _ = answer.send(self.reload(&config));
            }
            Request::Component(name, answer) => {
                let config = self.components.config(&name).cloned();
                let view = self.components.list().into_iter().find(|one| one.component == name);
                let _ = answer.send(config.zip(view));
            }
            Request::Act(component, action, answer) => self.act(component, action, answer),
            Request::Run(component, wanted, answer) => self.components.run(&component, wanted, answer),
            Request::Migrate { rollout, component, deadline, answer } => {
                self.components.migrate(&self.node, (rollout, &component), deadline, answer);
            }
            Request::Migrated(rollout, outcome) => self.feed(Input::Migrated { rollout, outcome }),
            Request::Note(component, what, done) => {
                match component {
                    Some(component) => {
                        self.report(Event::Service { component, step: ServiceStep::Command, what });
                    }
                    None => self
                        .reporting
                        .audit
                        .write(Entry::new(Kind::Command, format!("On this machine, {what}."))),
                }
                let _ = done.send(());
            }
            Request::Record(entry) => self.reporting.audit.write(*entry),
            Request::Import(rollouts, answer) => drop(answer.send(self.import(&rollouts))),
            Request::Busy(request, done) => {
                self.set_busy(&request);
                let _ = done.send(());
            }
            Request::Clean(request, answer) => self.clean_now(request, answer),
            Request::RunJob(job, request, answer) => self.maintenance.run(&job, request, answer),
            Request::Arrived(blobs) => {
                let ended = blobs.iter().flat_map(|blob| self.fetcher.arrived(*blob)).collect();
                if self.transfer.announce(blobs).is_err() {
                    tracing::debug!("Transfer queue full; peers will ask again.");
                }
                self.report_fetches(ended);
            }
        }
    }

    /// Acknowledges a submitted fact only once it is durable (S9).
    fn submit(&mut self, fact: SignedFact, answer: oneshot::Sender<InputVerdict>) {
        // Here, between two inputs, so that of two publishers at the same moment one wins and the other is told.
        if self.node.would_conflict(&fact) {
            return drop(answer.send(InputVerdict::Refused(Refusal::SequenceTaken)));
        }
        let mut effects = self.handle(Input::Submitted(fact));
        let verdict = effects.verdict.take().unwrap_or(InputVerdict::Known);
        match effects.last_write().filter(|_| verdict == InputVerdict::Accepted) {
            Some(write) => self.unanswered.push_back((write, answer)),
            // The client may have gone.
            None => drop(answer.send(verdict)),
        }
        let ended = self.perform(effects);
        self.report_fetches(ended);
    }

    /// Answers the submissions whose write matches `decided`.
    fn answer_submissions(&mut self, decided: impl Fn(WriteId) -> bool, verdict: &InputVerdict) {
        let (answered, waiting) =
            std::mem::take(&mut self.unanswered).into_iter().partition(|(write, _)| decided(*write));
        self.unanswered = waiting;
        for (_, answer) in answered {
            drop(answer.send(verdict.clone()));
        }
    }

    fn update_addresses(&mut self) {
        let addresses = self.link.own_addresses();
        if addresses != self.addresses {
            self.addresses.clone_from(&addresses);
            self.feed(Input::Addresses(addresses));
        }
    }

    fn run_housekeeping(&mut self) {
        self.metrics.set_counters(&self.counters());
        let offences = self.transfer.offences();
        self.metrics.set_offences(|offence| offences.of(offence));
        self.refresh_measured();
        self.metrics.outputs().set(&self.reporting.audit.view(), &self.reporting.notifier.views());
        self.review_maintenance();
        self.ledger.save_if_changed();
        self.follow_role();
        self.update_device();
        self.watch_routes();
        self.update_stock();
        self.update_caps();
        self.update_capacity(false);
        self.update_site();
        let stalled = self.fetcher.fail_stalled(std::time::Instant::now());
        self.report_fetches(stalled);
        for component in self.components.switching() {
            self.feed(Input::Switching(component));
        }
        for rollout in self.fetcher.receiving() {
            self.feed(Input::Receiving(rollout));
        }
        self.feed(Input::WallClock(unix_seconds()));
    }

    /// Notifies the transfer if the site's members changed.
    fn update_site(&mut self) {
        let site = self.node.site(self.clock.now());
        if site != self.site && self.transfer.set_site(site.1.clone()).is_ok() {
            self.site = site;
        }
    }

    /// Applies the caps of the schedule's current window.
    fn update_caps(&mut self) {
        let caps = self.schedule.caps_at(groundswell_units::clock::unix_ms());
        if caps != self.caps && self.transfer.set_caps(caps).is_ok() {
            tracing::info!("The caps on pieces are now {}.", caps.describe());
            self.caps = caps;
        }
    }
}

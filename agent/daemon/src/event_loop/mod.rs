//! The agent's event loop: connects the pure core to the parts. Start at [`run`].
//!
//! Inputs come from the link, the journal, the transfer, the components, the control API and the clock. Each goes
//! through the core, and its effects are performed before the next input. The loop makes no rollout decisions and never
//! blocks: slow work runs in the background and reports back.
//!
//! | module | job |
//! |---|---|
//! | `start` | makes the parts, and spawns their tasks |
//! | `inputs` | from the parts to the core |
//! | `effects` | from the core to the parts |
//! | `requests` | answers what arrives in the mailbox |
//! | `reload` | passes a changed configuration to the parts |
//! | [`hosted`] | runs the loop beside other agents in one process, for tests of large fleets |

mod effects;
pub mod hosted;
mod inputs;
mod reload;
mod requests;
mod start;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture, join};
use groundswell_components::jobs::Report;
use groundswell_config::{Config, logging};
use groundswell_network::link::{CheckIn, LinkEvent};
use groundswell_network::transfer::TransferEvent;
use groundswell_protocol::node::Input;
use groundswell_protocol::recording::Effect;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::beat::Ticks;
use groundswell_running::notify;
use groundswell_storage::store::journal::Outcomes;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::backups::Backups;
use crate::busy::Busy;
use crate::components::Components;
use crate::copies::Copies;
use crate::datasets::Datasets;
use crate::devices::{Device, Hub};
use crate::discovery::Discovery;
use crate::environment::Environment;
use crate::failover::Failovers;
use crate::firewall::Firewall;
use crate::fronts::Fronts;
use crate::health::{self, Health};
use crate::imports::Imports;
use crate::journal::JournalQueue;
use crate::links::Links;
use crate::mailbox::Request;
use crate::maintenance::{self, Maintenance};
use crate::membership::Membership;
use crate::migrations::Migrations;
use crate::node::LocalNode;
use crate::process::{Process, Shutdown, stop_signals, until_holding_up_shutdown};
use crate::replicas::MachineCapacity;
use crate::reporting::Reporting;
use crate::retention::Retention;
use crate::schedules::Schedules;
use crate::staging::{Staged, Staging};
use crate::startup::system_error;
pub use crate::startup::{AgentError, AgentOptions};
use crate::upgrades::Upgrades;
use crate::uplink::UplinkLimits;
use crate::vitals::Vitals;

const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(10);
/// How often the loop polls what changes without an event, while a switch is near or a device fetches.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often the launcher hears from this agent while it waits for that. Otherwise each review of health will do.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// How long the last beacon has to leave before the links are closed.
const LAST_BEACON_TIME: Duration = Duration::from_millis(400);
/// How long the loop sleeps when the core has no deadline.
const IDLE_SLEEP: Duration = Duration::from_secs(3600);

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
    let signals = stop_signals().map_err(system_error("cannot listen for signals"))?;
    let vitals = Vitals::new();
    let start::Started { mut agent, inboxes, tasks } = start::start(file, config, options, &vitals).await?;
    notify::notify(notify::READY);

    vitals.start_thread().map_err(system_error("cannot start the watchdog's thread"))?;
    let shutdown = vitals.watch("event loop", agent.run_loop(inboxes, signals, &vitals)).await;
    vitals.shut_down();

    let exit_code = agent.process.exit_code();
    agent.shut_down(shutdown.unwrap_or(Shutdown::KeepServices), tasks).await;
    Ok(exit_code)
}

/// The running agent: the core, and the parts that the loop calls.
struct Agent {
    /// The configuration in effect. A reload may apply only part of the file.
    config: Config,
    process: Process,
    node: LocalNode,
    journal: JournalQueue,
    links: Links,
    uplink: UplinkLimits,
    staging: Staging,
    retention: Retention,
    components: Components,
    environment: Environment,
    firewall: Firewall,
    fronts: Fronts,
    busy: Busy,
    capacity: MachineCapacity,
    maintenance: Maintenance,
    health: Health,
    reporting: Reporting,
    /// This is `None` on a machine that is always on.
    device: Option<Device>,
    hub: Hub,
    shared: SharedParts,
}

/// The parts that work mostly in tasks of their own, and that the loop shares with those.
struct SharedParts {
    membership: Arc<Membership>,
    backups: Arc<Backups>,
    copies: Arc<Copies>,
    datasets: Arc<Datasets>,
    discovery: Discovery,
    failovers: Arc<Failovers>,
    imports: Imports,
    migrations: Migrations,
    schedules: Schedules,
    upgrades: Arc<Upgrades>,
}

/// The channels that the loop receives from.
struct Inboxes {
    link: mpsc::Receiver<LinkEvent>,
    check_ins: mpsc::Receiver<CheckIn>,
    journal: Outcomes,
    transfer: mpsc::Receiver<TransferEvent>,
    staged: mpsc::Receiver<Staged>,
    reports: mpsc::Receiver<(ComponentName, Report)>,
    requests: mpsc::Receiver<Request>,
    maintenance: mpsc::Receiver<maintenance::Request>,
}

/// The control API's server. The parts' tasks end after it.
struct BackgroundTasks {
    stop: CancellationToken,
    server: JoinHandle<()>,
}

impl Agent {
    /// Runs until a signal or a handover.
    async fn run_loop(
        &mut self,
        mut inboxes: Inboxes,
        mut signals: mpsc::Receiver<Shutdown>,
        vitals: &Vitals,
    ) -> Shutdown {
        let mut housekeeping = Ticks::starting_now(HOUSEKEEPING_INTERVAL);
        let mut heartbeat = Ticks::starting_now(HEARTBEAT_INTERVAL);
        let mut failover_records = self.shared.failovers.records();
        self.feed_first_inputs();
        let mut poll = interval(POLL_INTERVAL);
        poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut health_review = Ticks::starting_now(health::REVIEW_EVERY);
        let mut ending = None;

        loop {
            self.follow_move();
            // A device can call no grantor, and a drill must not be taken for the real machine.
            if self.device.is_none() && !self.process.is_drill {
                self.shared.failovers.follow(&self.node);
            }
            let wake_at = self.node.wake_at().unwrap_or_else(|| Instant::now() + IDLE_SLEEP);
            let snapshot_at = self.reporting.deferred_snapshot_at().map(Instant::from_std);
            let is_device_fetching = self.device.is_some() && !self.staging.fetcher.is_idle();
            let needs_polling = self.node.may_switch_soon() || is_device_fetching;
            let is_awaited = self.process.launcher.as_ref().is_some_and(|launcher| launcher.is_awaited());
            tokio::select! {
                // The agent's end
                Some(shutdown) = signals.recv() => {
                    if ending.is_none() || shutdown == Shutdown::KeepServices {
                        ending = Some(self.begin_ending(shutdown));
                    }
                }
                () = until(self.process.handover_at()), if ending.is_none() => {
                    ending = Some(self.begin_ending(Shutdown::KeepServices));
                }
                Some(shutdown) = OptionFuture::from(ending.as_mut()) => return shutdown,

                // News from the parts
                outcome = inboxes.journal.next() => match outcome {
                    Some(outcome) => self.handle_journal_outcome(outcome),
                    None => vitals.fail("journal", "has ended"),
                },
                Some(event) = inboxes.link.recv() => self.handle_link_event(event),
                Some(event) = inboxes.transfer.recv() => self.handle_transfer_event(event),
                Some(staged) = inboxes.staged.recv() => self.handle_staged(staged),
                Some((component, report)) = inboxes.reports.recv() => self.handle_report(component, report),
                Some(check_in) = inboxes.check_ins.recv() => self.answer_check_in(check_in),
                Some(event) = OptionFuture::from(self.device.as_mut().map(Device::next)) => {
                    self.handle_device_event(event);
                }
                Ok(()) = failover_records.changed() => {
                    let records = failover_records.borrow_and_update().clone();
                    self.feed(Input::Failovers(records));
                    self.firewall.note_placement();
                }
                Some(request) = inboxes.requests.recv() => self.handle_request(request),
                Some(request) = inboxes.maintenance.recv() => self.handle_maintenance(request),

                // Timers
                () = sleep_until(wake_at) => self.feed(Input::Wake),
                () = until(snapshot_at) => self.reporting.take_snapshot(&self.node),
                _ = poll.tick(), if needs_polling => {
                    self.update_busy();
                    self.update_device();
                }
                () = health_review.tick() => {
                    // A drill's copy of an application must not do the real one's jobs.
                    if !self.process.is_drill {
                        self.shared.schedules.update(&self.node, self.components.statuses());
                        self.fronts.update(&self.node, self.environment.departing(&self.node));
                    }
                    self.health.review(&self.observe_machine());
                    self.follow_upgrades();
                    self.send_heartbeat();
                }
                () = housekeeping.tick() => self.run_housekeeping(),
                () = heartbeat.tick(), if is_awaited => self.send_heartbeat(),
            }
        }
    }

    /// Tells other machines what they must know before the agent ends. The loop goes on meanwhile, since it passes on their
    /// answers, renews leases and answers lookups.
    fn begin_ending(&mut self, shutdown: Shutdown) -> BoxFuture<'static, Shutdown> {
        let mut withdrawal = None;
        if shutdown == Shutdown::StopServices {
            self.fronts.withdraw_all();
            withdrawal = Some(self.shared.discovery.clone().withdraw_all());
        }
        let failovers = Arc::clone(&self.shared.failovers);
        Box::pin(async move {
            tokio::join!(OptionFuture::from(withdrawal), failovers.announce_leaving());
            shutdown
        })
    }

    fn send_heartbeat(&self) {
        if let Some(launcher) = &self.process.launcher {
            launcher.report(self.links.is_connected(&self.node));
        }
    }

    async fn shut_down(mut self, shutdown: Shutdown, tasks: BackgroundTasks) {
        if self.reporting.deferred_snapshot_at().is_some() {
            self.reporting.take_snapshot(&self.node);
        }
        tracing::info!(leave = shutdown == Shutdown::KeepServices, "The agent is shutting down.");
        self.process.report_stopping();
        self.announce_leaving().await;
        self.links.link.close().await;
        tasks.stop.cancel();

        self.node.finish_recording();
        self.uplink.close().await;
        self.reporting.close().await;
        self.maintenance.shut_down().await;
        // systemd gives each unit its grace, and only the agent can do that for the other services.
        let has_only_units = !self.components.runs_services_itself();
        tokio::select! {
            _ = join(self.fronts.shut_down(shutdown), self.components.shut_down(shutdown)) => {}
            () = until_holding_up_shutdown(), if has_only_units => {
                tracing::info!("The machine is shutting down, so the next agent will finish what is under way.");
            }
        }
        // Their facts may still reach the disk, so their clients must not hear of a refusal.
        let _open_submissions = self.journal.close();
        if let Err(panic) = tasks.server.await {
            tracing::error!("BUG: the control API ended early: {panic}.");
        }
    }

    /// Tells the core of an orderly end. No input follows, so services that the system stops now fail no probe.
    async fn announce_leaving(&mut self) {
        let effects = self.node.handle(Input::Leaving);
        let sends_beacon = effects.list.iter().any(|effect| matches!(effect, Effect::Send { .. }));
        let _unreported_fetches = self.dispatch(effects);

        self.hub.save_sightings(self.node.sightings(self.node.now()));
        if let Some(device) = self.device.take() {
            device.close().await;
        }
        if sends_beacon {
            sleep(LAST_BEACON_TIME).await;
        }
    }
}

/// Waits until `deadline`, or for ever if there is none.
async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

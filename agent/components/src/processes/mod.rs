//! Starts and stops a component's processes. `readiness` waits until a version is ready, and `traffic` moves the
//! connections to it. `room` stops the old version first if two do not fit.
//!
//! This is the only owner of the [`Supervisor`]. Everybody else sees it read-only.

mod readiness;
mod room;
mod traffic;

use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_proxy::control::{Route, ask_all};
use groundswell_proxy::process::{GRACE_FOR_REQUESTS, VALIDATION_VARIABLE};
use groundswell_release::definition::{Definition, Hook, Ready};
use groundswell_running::service::runner::{Program, RunnerKind};
use groundswell_running::service::{
    Account, Folders, RunAs, Service, ServiceError, ServiceState, Sockets, Supervisor, share_version,
};
use groundswell_storage::access::let_workers_in;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::decryption::plain_files;
use crate::delivered_settings::DeliveredSettings;
use crate::drivers::{Drivers, Site};
use crate::error::{WorkError, blocking};
use crate::exits::Exits;
use crate::installation::Installation;
use crate::listing::{Listing, SETTLING_TIME, WITHDRAWAL_TIME};
use crate::memory::Footprint;
use crate::needs::wait_until_up;
use crate::offer::Offer;
use crate::outbox::Outbox;
use crate::probes::Probes;
use crate::record::SwitchStep;
use crate::shares::Shares;
use crate::tenants::Tenancy;
use crate::version::Version;
use crate::workers::{BatchRule, is_worker};
use crate::{state_gate, takeover};

/// How long shutdown waits for a version to become ready.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
const STOPPED_FOR_REBOOT: &str = "it is stopped for a reboot";

/// What a start does with processes that already run the version.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existing {
    Keep,
    Replace,
}

pub(crate) struct Processes {
    supervisor: Supervisor,
    /// The version that was last started, or found running.
    running: Option<Version>,
    /// When this agent took over processes from the one before.
    adopted_at: Option<Instant>,
    /// A start failed, and is repeated.
    must_start: bool,
    /// Another component has stopped it for its reboot. Unlike an operator's stop, this ends with the agent.
    is_drained: bool,
    /// The schedule of the new version's traffic, while there is one.
    shares: Option<Shares>,
    exits: Exits,
    batch_rule: BatchRule,
    settings: DeliveredSettings,
    outbox: Outbox,
    tenancy: Tenancy,
    /// This is cancelled when the current version is left.
    leaving: CancellationToken,
    shutdown: CancellationToken,
}

impl Processes {
    pub(crate) fn new(supervisor: Supervisor, installed: &Installation, shutdown: CancellationToken) -> Self {
        let adopted_at = supervisor.current().map(|_| Instant::now());
        Self {
            supervisor,
            running: None,
            adopted_at,
            must_start: false,
            is_drained: false,
            shares: None,
            exits: Exits::default(),
            batch_rule: BatchRule::default(),
            settings: DeliveredSettings::default(),
            outbox: installed.outbox().clone(),
            tenancy: installed.tenancy(),
            leaving: CancellationToken::new(),
            shutdown,
        }
    }

    /// Returns the view of the component that drivers and probes get.
    pub(crate) fn site<'a>(&'a self, installed: &'a mut Installation) -> Site<'a> {
        Site::new(installed, &self.supervisor, self.running.as_ref())
    }

    pub(crate) fn supervisor(&self) -> &Supervisor {
        &self.supervisor
    }

    pub(crate) fn running(&self) -> Option<&Version> {
        self.running.as_ref()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.supervisor.status().borrow().state == ServiceState::Running
    }

    /// Returns whether the service runs, and none of its instances has ended.
    pub(crate) fn are_all_running(&self) -> bool {
        self.is_running() && !self.supervisor.has_ended_instance()
    }

    /// Returns whether a start should be retried. What follows an instance's last restart is up to healing.
    pub(crate) fn is_start_due(&self) -> bool {
        self.must_start && !self.supervisor.has_ended_instance()
    }

    pub(crate) fn exits(&mut self) -> &mut Exits {
        &mut self.exits
    }

    pub(crate) fn apply_batch_rule(&mut self, installed: &Installation) {
        if let Some(version) = &self.running {
            self.batch_rule.apply(installed, &version.definition, &self.supervisor);
        }
    }

    /// Returns whether a worker has ended a batch, and is about to run again.
    pub(crate) fn is_between_batches(&self) -> bool {
        self.running.as_ref().is_some_and(|version| is_worker(&version.definition))
            && self.supervisor.is_ready()
            && self.supervisor.status().borrow().starts_in_order()
    }

    /// Returns a number that changes with each switch and each deliberate restart.
    pub(crate) fn fresh_starts(&self) -> u32 {
        self.exits.fresh_starts()
    }

    /// Returns a token that is cancelled when the current version is left.
    pub(crate) fn until_left(&self) -> CancellationToken {
        self.leaving.child_token()
    }

    /// Returns whether a switch to this version can leave the current one running meanwhile.
    pub(crate) async fn can_overlap(&self, drivers: &Drivers, version: &Version) -> bool {
        match drivers.service(version).await {
            Ok(Some(service)) => {
                self.supervisor.still_serves(&service) || self.supervisor.can_overlap(&service)
            }
            Ok(None) | Err(_) => false,
        }
    }

    /// Waits until the components that this version needs are up.
    pub(crate) async fn wait_for_needs(
        &self,
        installed: &Installation,
        version: &Version,
    ) -> Result<(), WorkError> {
        let needs = version.definition.all_needs();
        Ok(self.until_shutdown(wait_until_up(&needs, installed.statuses())).await??)
    }

    /// Fails unless the version may use its state, and then stops what runs on data that is not its own.
    pub(crate) async fn check_state(
        &mut self,
        installed: &mut Installation,
        version: &Version,
    ) -> Result<(), WorkError> {
        let is_running = self.is_running();
        let admitted =
            self.until_shutdown(Box::pin(state_gate::admit(installed, version, is_running))).await?;
        let is_held = installed.outbox().status().held.is_some();
        if is_held && self.supervisor.current().is_some() {
            self.begin_leaving();
            self.shares = None;
            self.stop().await;
            self.must_start = true;
        }
        admitted
    }

    /// Awaits `work`, but gives up soon after the agent begins to shut down.
    async fn until_shutdown<T>(&self, work: impl Future<Output = T>) -> Result<T, ServiceError> {
        let ended = async {
            self.shutdown.cancelled().await;
            sleep(SHUTDOWN_TIMEOUT).await;
        };
        tokio::select! {
            done = work => Ok(done),
            () = ended => Err(ServiceError::Closed),
        }
    }
}

/// These methods start a version.
impl Processes {
    pub(crate) fn set_must_start(&mut self, must_start: bool) {
        self.must_start = must_start;
    }

    pub(crate) async fn check_ports(&mut self, service: &Service) -> Result<(), ServiceError> {
        self.supervisor.check_ports(service).await
    }

    /// Reserves the ports and looks up the user that `agent.toml` names, so that a problem shows before the first
    /// release meets it.
    pub(crate) async fn hold_ports(&mut self, configured: &Definition) -> Result<(), ServiceError> {
        if let Some(wanted) = RunAs::of(configured) {
            wanted.look_up().await?;
        }
        self.supervisor.reserve(&configured.ports)
    }

    /// Makes the version's processes run, and returns once they are ready. A version that it replaces keeps running,
    /// if they overlap.
    ///
    /// If the version has no process, or the record says that it is stopped, this stops whatever runs.
    pub(crate) async fn start(
        &mut self,
        installed: &mut Installation,
        drivers: &Drivers,
        probes: &mut Probes,
        version: &Version,
        existing: Existing,
    ) -> Result<(), WorkError> {
        if self.is_drained {
            // The core retries a service that had not come up, which must not start it under the shutdown.
            return Err(WorkError::Blocked(STOPPED_FOR_REBOOT.to_owned()));
        }
        installed.check_restored()?;
        takeover::check_start(installed, version.tree)?;
        if installed.record().stopped.is_none() {
            self.check_state(installed, version).await?;
        }
        let should_run = version.definition.has_process() && installed.record().stopped.is_none();
        if should_run && let Some(why) = &version.base.forbidden {
            let runs_as_wanted = self.keep_forbidden(installed, drivers, probes, version).await?;
            if runs_as_wanted && existing == Existing::Keep {
                return Ok(());
            }
            return Err(WorkError::Blocked(format!("version {} is not started: {why}", version.name)));
        }

        let old = self.footprint(installed);
        let is_first_start = self.running.is_none();
        self.running = Some(version.clone());
        if is_first_start {
            take_back_versions(installed, version).await;
        }

        let service = if should_run { self.service(drivers, version).await? } else { None };
        let Some(service) = service else {
            self.stop().await;
            if !version.definition.has_process() {
                self.close_ports(version).await?;
            }
            return Ok(());
        };
        self.launch(installed, probes, version, &service, existing, old).await?;
        self.await_readiness(installed, version).await
    }

    /// Puts the version's network policies in force.
    pub(crate) async fn close_ports(&self, version: &Version) -> Result<(), WorkError> {
        let replaced = self.supervisor.current().and_then(|service| service.program.account.as_ref());
        self.tenancy.close_ports(version, replaced.map(Account::uid)).await
    }

    /// Hands the service to the supervisor, after preparing what new processes need.
    async fn launch(
        &mut self,
        installed: &mut Installation,
        probes: &mut Probes,
        version: &Version,
        service: &Service,
        existing: Existing,
        old: Footprint,
    ) -> Result<(), WorkError> {
        let count = installed.instance_count(version);
        let sockets = self.sockets_for(installed, version);
        let must_replace = existing == Existing::Replace || self.supervisor.has_ended_instance();
        if must_replace || self.supervisor.current() != Some(service) {
            probes.measuring().interrupt();
            version.check_program()?;
            if self.supervisor.has_retiring() {
                let what = format!(
                    "version {} may have to wait until a replaced one has finished its requests",
                    version.name
                );
                installed.outbox().show_activity(what);
            }
            self.supervisor.check_ports(service).await?;
            state_gate::prepare_admitted(installed, version).await?;
            self.settings.record_start(installed, version).await?;
            self.make_room(installed, version, service, old).await;
            if !self.supervisor.can_overlap(service) {
                self.hurry_proxies().await;
            }
        }

        self.close_ports(version).await?;
        if must_replace {
            self.supervisor.replace(service, count, sockets).await?;
        } else {
            self.supervisor.start(service, count, sockets).await?;
        }
        Ok(())
    }

    async fn await_readiness(
        &mut self,
        installed: &mut Installation,
        version: &Version,
    ) -> Result<(), WorkError> {
        if self.supervisor.is_ready() {
            return Ok(());
        }
        let ready = self.until_shutdown(readiness::wait_until_ready(&self.site(installed), version)).await?;
        if let Err(error) = ready {
            // A start that is retried does not log each attempt.
            if !self.must_start {
                tracing::warn!(component = installed.name(), %error, "a service process did not come up");
            }
            return Err(error.into());
        }
        let overview = self.supervisor.overview().borrow().clone();
        // The kernel may keep this agent from the sockets of a confirmed version, which an earlier agent has closed.
        let is_confirmed = installed.record().version(version.tree).is_some_and(|record| record.confirmed);
        if let Err(error) = self.tenancy.confine(&overview).await
            && version.definition.has_strict_policy()
            && !is_confirmed
        {
            return Err(WorkError::Failed(error.to_string()));
        }

        let folders = Folders::of(installed.data(), installed.name());
        for (_, folder) in folders.variables() {
            let_workers_in(folder);
        }
        self.supervisor.mark_ready();
        self.exits.forget_restarts();
        self.apply_batch_rule(installed);
        Ok(())
    }

    /// Lets a forbidden version's processes go on if they run already, and stops any others. Returns whether they are
    /// as the version wants them.
    async fn keep_forbidden(
        &mut self,
        installed: &Installation,
        drivers: &Drivers,
        probes: &mut Probes,
        version: &Version,
    ) -> Result<bool, WorkError> {
        let runs_already =
            self.supervisor.current().is_some_and(|current| current.program.slot == version.base.slot);
        if !runs_already {
            self.stop().await;
            self.running = None;
            probes.stop();
            return Ok(false);
        }

        self.running = Some(version.clone());
        let wanted = self.service(drivers, version).await?;
        let count = self.supervisor.overview().borrow().serving().count();
        Ok(self.supervisor.current() == wanted.as_ref()
            && count == usize::from(installed.instance_count(version)))
    }

    /// Returns what the supervisor is to run, or `None` for a version without a process.
    async fn service(&self, drivers: &Drivers, version: &Version) -> Result<Option<Service>, WorkError> {
        let Some(wanted) = drivers.service(version).await? else { return Ok(None) };
        let Some(current) = self.supervisor.current() else { return Ok(Some(wanted)) };

        // The same files and settings under another version's name need no restart.
        let mut relabelled = wanted.clone();
        relabelled.program.version.clone_from(&current.program.version);
        // An earlier agent's runner keeps to the limit. Healing starts a service again that has reached it.
        relabelled.program.restarts_for_ever &= current.program.restarts_for_ever;
        // A model that an earlier agent has started is not loaded again only to get a first prompt.
        if !current.program.environment.contains_key(VALIDATION_VARIABLE) {
            relabelled.program.environment.remove(VALIDATION_VARIABLE);
        }
        Ok(Some(if relabelled == *current { relabelled } else { wanted }))
    }

    /// Chooses whether the version gets listening sockets of its own, or shares those of the old one.
    fn sockets_for(&self, installed: &Installation, version: &Version) -> Sockets {
        // On a shared socket the old version would answer the new one's probe or hook.
        let is_tested =
            matches!(version.definition.ready, Ready::Probe { .. }) || version.has_hook(Hook::AfterSwitch);
        // A revert does not wait for sockets, unless the start is so slow that the other version must serve meanwhile.
        let switch = installed.record().switch;
        let is_revert = switch.is_some_and(|switch| switch.is_revert && switch.next != SwitchStep::Done);
        let may_wait = !is_revert || version.definition.runs.loads_release();

        if self.has_planned_shares() || (is_tested && may_wait) {
            Sockets::Separate
        } else if self.shares.is_some() {
            Sockets::SeparateIfPossible
        } else {
            Sockets::Shared
        }
    }

    /// Records that the processes of `tree` have these settings now. Returns what they had.
    pub(crate) fn record_settings(&mut self, tree: Digest, offer: &Arc<Offer>) -> Option<Arc<Offer>> {
        self.settings.replace(tree, offer)
    }
}

/// These methods stop it.
impl Processes {
    /// Ends what runs beside the current version, without waiting for it.
    pub(crate) fn begin_leaving(&mut self) {
        std::mem::take(&mut self.leaving).cancel();
    }

    /// Leaves the answers to lookups, and gives clients time to turn elsewhere.
    async fn withdraw(&self) {
        let has_watchers = self.outbox.withdraw();
        if has_watchers {
            // An agent that ends has withdrawn all its components at once, so it does not wait for each.
            self.shutdown.run_until_cancelled(sleep(WITHDRAWAL_TIME)).await;
        }
    }

    /// Gives clients time to leave a replica that is about to end. One that was adopted gets it whether or not this
    /// agent has listed it, and from now, because the front hears of other instances no sooner than the node does.
    ///
    /// Fails if the agent ends first. Its front then hears of no other instance, so the replica is left to the next agent.
    pub(crate) async fn withdraw_replica(&self) -> Result<(), ServiceError> {
        let is_settling = self.adopted_at.is_some_and(|at| at.elapsed() < SETTLING_TIME);
        let is_adopted = is_settling && self.supervisor.current().is_some();
        let has_watchers = self.outbox.withdraw();
        if !is_adopted && !has_watchers {
            return Ok(());
        }
        self.shutdown.run_until_cancelled(sleep(WITHDRAWAL_TIME)).await.ok_or(ServiceError::Closed)
    }

    /// Tells all proxies that no other version takes over, so that they do not wait for idle clients. One that was
    /// replaced a moment ago would otherwise keep the service down for its grace.
    async fn hurry_proxies(&self) {
        ask_all(self.supervisor.proxy_pids(), &Route::default()).await;
    }

    /// Stops the processes but keeps the ports open, so that connections queue for the next version.
    pub(crate) async fn pause(&mut self) {
        self.withdraw().await;
        self.hurry_proxies().await;
        self.supervisor.pause().await;
    }

    /// Pauses, and warns if the version had to be killed.
    pub(crate) async fn pause_for_switch(&mut self, installed: &mut Installation) {
        self.withdraw().await;
        let old = self.supervisor.current().map(|old| old.program.clone());
        let began = Instant::now();
        self.pause().await;

        let Some(Program { version, grace, is_proxy, .. }) = old else { return };
        if began.elapsed() >= grace {
            let what = format!(
                "version {version} did not exit within its grace period of {grace:?}, and was killed"
            );
            installed.warn(what).await;
        } else if is_proxy && began.elapsed() >= grace.mul_f64(GRACE_FOR_REQUESTS) {
            let what = format!("the `grace` of version {version} ran out, which cut its open answers");
            installed.note(ServiceStep::Traffic, what).await;
        }
    }

    /// Stops the processes, and closes the ports.
    pub(crate) async fn stop(&mut self) {
        self.withdraw().await;
        self.outbox.set_listing(Listing::Unlisted);
        self.hurry_proxies().await;
        self.supervisor.stop().await;
        self.tenancy.release_ports().await;
    }

    /// Stops the processes for good: afterwards no version counts as running, or is started again by itself.
    pub(crate) async fn stop_and_forget(&mut self) {
        self.running = None;
        self.must_start = false;
        self.shares = None;
        self.stop().await;
    }

    /// Stops the service for another component's reboot.
    pub(crate) async fn drain(&mut self) {
        self.is_drained = true;
        self.stop_and_forget().await;
        self.outbox.show(|status| &mut status.blocked_by, Some(STOPPED_FOR_REBOOT.to_owned()));
    }

    /// Lets the service start again after [`Self::drain`].
    pub(crate) fn undrain(&mut self) {
        self.is_drained = false;
        self.must_start = true;
    }

    /// Makes the previous version serve again, if it still runs.
    pub(crate) fn fall_back(&mut self) {
        self.supervisor.fall_back();
    }

    /// Stops the processes as the agent ends, unless they are to keep running. Units of systemd always do.
    pub(crate) async fn shut_down(&mut self, keep_running: bool) {
        let is_unit = self.supervisor.current().is_some_and(|service| service.runner == RunnerKind::Systemd);
        if keep_running || is_unit {
            self.supervisor.wait_for_retired().await;
        } else {
            self.stop().await;
        }
    }
}

/// Takes the files of all versions away from the service's user. Earlier agents gave a version's private files to
/// that user, whose process may still run.
async fn take_back_versions(installed: &Installation, version: &Version) {
    let Some(account) = version.base.account.clone() else { return };
    let slots = installed.slots().slots();
    let _ = blocking(move || {
        for slot in slots.iter().filter_map(plain_files) {
            if let Err(error) = share_version(&slot, &account) {
                tracing::warn!("{} may still be changed by {}: {error}.", slot.display(), account.name());
            }
        }
    })
    .await;
}

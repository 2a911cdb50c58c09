//! A component's processes: starts a version, waits until it is ready, and moves the traffic to it.
//!
//! This is the only owner of the [`Supervisor`]. Everybody else sees it read-only.

use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::probe::Probe;
use groundswell_protocol::trust::traffic::TrafficBy;
use groundswell_release::definition::{Definition, Hook, Ready};
use groundswell_running::service::runner::{Program, RunnerKind};
use groundswell_running::service::{
    Folders, RunAs, Service, ServiceError, ServiceState, Sockets, Supervisor, share_version,
};
use groundswell_storage::access::let_workers_in;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::decryption::plain_files;
use crate::delivered_settings::DeliveredSettings;
use crate::drivers::{Drivers, Site, until_serving};
use crate::error::{WorkError, blocking};
use crate::exits::Exits;
use crate::installation::Installation;
use crate::listing::{Listing, WITHDRAWAL_TIME};
use crate::memory;
use crate::needs::wait_until_up;
use crate::offer::Offer;
use crate::outbox::Outbox;
use crate::probes::{ProbeRun, Probes};
use crate::record::SwitchStep;
use crate::shares::Shares;
use crate::version::Version;

/// How long shutdown waits for a version to become ready.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
const CONTAINER_READY_PERIOD_MS: u32 = 500;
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
    /// A start failed, and is repeated.
    must_start: bool,
    /// Another component has stopped it for its reboot. Unlike an operator's stop, this ends with the agent.
    is_drained: bool,
    shares: Option<Shares>,
    exits: Exits,
    settings: DeliveredSettings,
    outbox: Outbox,
    /// Cancelled when the current version is left.
    leaving: CancellationToken,
    shutdown: CancellationToken,
}

/// Looking.
impl Processes {
    pub(crate) fn new(supervisor: Supervisor, outbox: Outbox, shutdown: CancellationToken) -> Self {
        Self {
            supervisor,
            running: None,
            must_start: false,
            is_drained: false,
            shares: None,
            exits: Exits::default(),
            settings: DeliveredSettings::default(),
            outbox,
            leaving: CancellationToken::new(),
            shutdown,
        }
    }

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

    /// What follows the last restart is up to healing.
    pub(crate) fn is_start_due(&self) -> bool {
        self.must_start && !self.supervisor.has_ended_instance()
    }

    pub(crate) fn has_shares(&self) -> bool {
        self.shares.is_some()
    }

    fn has_planned_shares(&self) -> bool {
        self.shares.as_ref().is_some_and(|shares| !shares.is_spare())
    }

    pub(crate) fn next_share_at(&self) -> Option<Instant> {
        self.shares.as_ref().map(Shares::next_at)
    }

    pub(crate) fn exits(&mut self) -> &mut Exits {
        &mut self.exits
    }

    /// See [`Exits::start_afresh`].
    pub(crate) fn fresh_starts(&self) -> u32 {
        self.exits.fresh_starts()
    }

    /// For a command that must end when the current version is left.
    pub(crate) fn until_left(&self) -> CancellationToken {
        self.leaving.child_token()
    }

    pub(crate) async fn can_overlap(&self, drivers: &Drivers, version: &Version) -> bool {
        let service = drivers.service(version).await.ok().flatten();
        service.is_some_and(|service| self.supervisor.can_overlap(&service))
    }

    pub(crate) async fn wait_for_needs(
        &self,
        installed: &Installation,
        version: &Version,
    ) -> Result<(), WorkError> {
        let needs = version.definition.all_needs();
        self.until_shutdown(wait_until_up(&needs, installed.statuses())).await?.map_err(WorkError::Blocked)
    }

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

/// Starting.
impl Processes {
    pub(crate) fn set_must_start(&mut self, must_start: bool) {
        self.must_start = must_start;
    }

    pub(crate) async fn check_ports(&mut self, service: &Service) -> Result<(), ServiceError> {
        self.supervisor.check_ports(service).await
    }

    /// Shows what `agent.toml` asks for and the machine lacks, before the first release meets it.
    pub(crate) async fn hold_ports(&mut self, configured: &Definition) -> Result<(), ServiceError> {
        if let Some(wanted) = RunAs::of(configured) {
            wanted.look_up().await?;
        }
        self.supervisor.reserve(&configured.ports)
    }

    /// Returns once the version is ready. One that it replaces keeps running, if they overlap.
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
        installed.record().check_restored()?;
        let is_wanted = version.definition.has_process() && installed.record().stopped.is_none();
        if let Some(why) = version.base.forbidden.as_ref().filter(|_| is_wanted) {
            let goes_on = self.keep_forbidden(installed, drivers, probes, version).await?;
            let refused = WorkError::Blocked(format!("version {} is not started: {why}", version.name));
            return if goes_on && existing == Existing::Keep { Ok(()) } else { Err(refused) };
        }
        if self.running.replace(version.clone()).is_none() {
            take_back_versions(installed, version).await;
        }
        let service = if is_wanted { self.service(drivers, version).await? } else { None };
        let Some(service) = service else {
            self.stop().await;
            return Ok(());
        };
        let count = installed.instance_count(version);
        let sockets = self.sockets_for(installed, version);
        let replaces = existing == Existing::Replace || self.supervisor.has_ended_instance();
        if replaces || self.supervisor.current() != Some(&service) {
            probes.measuring().interrupt();
            version.check_program()?;
            self.supervisor.check_ports(&service).await?;
            warn_of_lost_state(installed, version).await;
            version.prepare_folders().await?;
            self.settings.record_start(installed, version).await?;
        }
        match replaces {
            true => self.supervisor.replace(&service, count, sockets).await?,
            false => self.supervisor.start(&service, count, sockets).await?,
        }
        if !self.supervisor.is_ready() {
            let ready = self.until_shutdown(wait_until_ready(&self.site(installed), version)).await?;
            if let Some(error) = ready.as_ref().err().filter(|_| !self.must_start) {
                tracing::warn!(component = installed.name(), %error, "a service process did not come up");
            }
            ready?;
            let folders = Folders::of(installed.data(), installed.name());
            folders.variables().into_iter().for_each(|(_, folder)| let_workers_in(folder));
            self.supervisor.mark_ready();
            self.exits.forget_restarts();
        }
        Ok(())
    }

    /// A forbidden version's processes go on if they run already. Returns whether they are as the version wants them.
    async fn keep_forbidden(
        &mut self,
        installed: &Installation,
        drivers: &Drivers,
        probes: &mut Probes,
        version: &Version,
    ) -> Result<bool, WorkError> {
        if self.supervisor.current().is_none_or(|current| current.program.slot != version.base.slot) {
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

    /// The same files and settings under another version's name need no restart.
    async fn service(&self, drivers: &Drivers, version: &Version) -> Result<Option<Service>, WorkError> {
        let wanted = drivers.service(version).await?;
        let (Some(service), Some(current)) = (&wanted, self.supervisor.current()) else { return Ok(wanted) };
        let mut relabelled = service.clone();
        relabelled.program.version.clone_from(&current.program.version);
        // An earlier agent's runner keeps to the limit. Healing starts a service again that has reached it.
        relabelled.program.restarts_for_ever &= current.program.restarts_for_ever;
        Ok(if relabelled == *current { Some(relabelled) } else { wanted })
    }

    /// On a shared socket the old version would answer the new one's probe or hook. A revert does not wait for sockets,
    /// unless the start is so slow that the other version must serve meanwhile.
    fn sockets_for(&self, installed: &Installation, version: &Version) -> Sockets {
        let is_tested =
            matches!(version.definition.ready, Ready::Probe { .. }) || version.has_hook(Hook::AfterSwitch);
        let is_revert = installed
            .record()
            .switch
            .is_some_and(|switch| switch.is_revert && switch.next != SwitchStep::Done);
        if self.has_planned_shares() || is_tested && (!is_revert || version.definition.runs.loads_release()) {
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

/// Stopping.
impl Processes {
    /// Ends what runs beside the current version, without waiting for it.
    pub(crate) fn begin_leaving(&mut self) {
        std::mem::take(&mut self.leaving).cancel();
    }

    /// An agent that ends has withdrawn all its components at once.
    async fn withdraw(&self) {
        if self.outbox.withdraw() {
            self.shutdown.run_until_cancelled(sleep(WITHDRAWAL_TIME)).await;
        }
    }

    /// Connections queue for the next version.
    pub(crate) async fn pause(&mut self) {
        self.withdraw().await;
        self.supervisor.pause().await;
    }

    /// Like [`Self::pause`], and warns if the version had to be killed.
    pub(crate) async fn pause_for_switch(&mut self, installed: &mut Installation) {
        self.withdraw().await;
        let old = self.supervisor.current().map(|old| old.program.clone());
        let began = Instant::now();
        self.pause().await;
        if let Some(Program { version, grace, .. }) = old.filter(|old| began.elapsed() >= old.grace) {
            installed
                .warn(format!("version {version} did not end within its grace of {grace:?}, and was killed"))
                .await;
        }
    }

    /// Also closes the ports.
    pub(crate) async fn stop(&mut self) {
        self.withdraw().await;
        self.outbox.set_listing(Listing::Unlisted);
        self.supervisor.stop().await;
    }

    /// Afterwards no version counts as running, or is started again by itself.
    pub(crate) async fn stop_and_forget(&mut self) {
        self.running = None;
        self.must_start = false;
        self.shares = None;
        self.stop().await;
    }

    /// Stops the service for another component's reboot, or lets it start again.
    pub(crate) async fn set_drained(&mut self, installed: &Installation, is_drained: bool) {
        self.is_drained = is_drained;
        if is_drained {
            self.stop_and_forget().await;
            installed.outbox().show(|status| &mut status.blocked_by, Some(STOPPED_FOR_REBOOT.to_owned()));
        } else {
            self.must_start = true;
        }
    }

    /// Makes the previous version serve again, if it still runs.
    pub(crate) fn fall_back(&mut self) {
        self.supervisor.fall_back();
    }

    /// Units of systemd are always left running.
    pub(crate) async fn shut_down(&mut self, keep_running: bool) {
        if keep_running
            || self.supervisor.current().is_some_and(|service| service.runner == RunnerKind::Systemd)
        {
            self.supervisor.wait_for_retired().await;
        } else {
            self.stop().await;
        }
    }
}

/// Moving traffic.
impl Processes {
    pub(crate) fn set_shares(&mut self, shares: Option<Shares>) {
        self.shares = shares;
    }

    /// Unless shares are planned, all new connections go to the new version from now on.
    pub(crate) fn move_traffic_unless_shared(&mut self) -> Result<(), ServiceError> {
        if self.has_planned_shares() { Ok(()) } else { self.supervisor.set_share(100, TrafficBy::Random) }
    }

    /// Goes on from the share that an earlier agent had set. Without shares, the old version retires now.
    pub(crate) async fn begin_shares(&mut self, installed: &mut Installation, drivers: &Drivers) {
        if !drivers.hold_traffic(&self.site(installed)) {
            self.set_share(installed, self.supervisor.share().unwrap_or(u8::MAX)).await;
        }
    }

    /// Why the old version cannot stay through the trial.
    fn why_no_spare(&self) -> Option<&'static str> {
        if self.has_planned_shares() {
            return None;
        }
        let definition = &self.running.as_ref()?.definition;
        if memory::is_short(definition) {
            return Some("the machine is short of memory");
        }
        // Only a proxy can tell clients to connect anew.
        let is_direct = self.supervisor.previous().is_some_and(|old| !old.program.is_proxy);
        (is_direct && self.supervisor.has_clients_on_previous()).then_some("its clients would stay with it")
    }

    pub(crate) async fn raise_share(&mut self, installed: &mut Installation) {
        let is_last = self.supervisor.share() == Some(100);
        let is_on_trial = installed.outbox().status().is_on_trial();
        if is_last && is_on_trial && self.shares.as_mut().is_some_and(|shares| shares.extend(Instant::now()))
        {
            let Some(why) = self.why_no_spare() else { return };
            let what =
                format!("the old version is stopped, since {why}: going back would have to start it again");
            installed.note(ServiceStep::Traffic, what).await;
        }
        let least = self.supervisor.share().map_or(u8::MAX, |share| share.saturating_add(1));
        self.set_share(installed, least).await;
    }

    /// Spares the clients while the probes make up their mind. If the version recovers, its shares begin again.
    /// Returns whether it had a share.
    pub(crate) async fn withdraw_share(&mut self, installed: &mut Installation) -> bool {
        let has_traffic = self.supervisor.share().is_some_and(|share| share > 0);
        let Some(shares) = self.shares.as_mut().filter(|_| has_traffic) else { return false };
        if self.supervisor.set_share(0, shares.by()).is_err() {
            return false;
        }
        shares.begin_again(Instant::now());
        let what = "the old version gets all new connections while the new one is down";
        installed.note(ServiceStep::Traffic, what.to_owned()).await;
        true
    }

    /// Sets the first share that is at least `least`. If there is none, the shares end.
    async fn set_share(&mut self, installed: &mut Installation, least: u8) {
        let next = self.shares.as_mut().and_then(|all| Some((all.advance(least, Instant::now())?, all.by())));
        let Some((percent, by)) = next else {
            self.shares = None;
            return self.supervisor.retire_previous();
        };
        let version =
            self.supervisor.current().map(|service| service.program.version.clone()).unwrap_or_default();
        let (step, what) = match self.supervisor.set_share(percent, by) {
            Ok(()) if !self.has_planned_shares() => (
                ServiceStep::Traffic,
                format!("version {version} gets all new connections; the old one stays through its trial"),
            ),
            Ok(()) => {
                (ServiceStep::Traffic, format!("version {version} gets {percent} % of new connections"))
            }
            Err(error) => (ServiceStep::Failure, error.to_string()),
        };
        installed.note(step, what).await;
    }
}

async fn wait_until_ready(site: &Site<'_>, version: &Version) -> Result<(), ServiceError> {
    let supervisor = site.supervisor();
    let definition = &version.definition;
    supervisor.wait_until_running().await?;
    let within = definition.ready.within();
    let mut why = "its probe gave no answer".to_owned();
    let ready = async {
        until_serving(site, definition, &mut why).await;
        let Ready::Probe { probe, .. } = &definition.ready else { return };
        // An image's period is meant for later, and each try there takes three processes.
        let period_ms = definition.container().map_or(probe.period_ms, |_| CONTAINER_READY_PERIOD_MS);
        let mut probe =
            ProbeRun::unmeasured(site, version, Probe { failure_threshold: 1, period_ms, ..probe.clone() });
        loop {
            let report = probe.next().await;
            match report.health {
                Health::Healthy => return,
                Health::Unhealthy => why = report.note,
                Health::Unknown => {}
            }
        }
    };
    tokio::select! {
        biased;
        () = ready => return Ok(()),
        outcome = supervisor.watch_current(within) => outcome?,
    }
    if definition.runs.has_proxy() {
        why += "; it may still load, not listen on ${SWELL_PORT_…}, or not speak plain HTTP";
    }
    why += "; if it needs longer, raise `within` in [ready]";
    let name = format!("{} {}", site.installed().name(), version.name);
    Err(ServiceError::NotReady { name, within, why })
}

async fn warn_of_lost_state(installed: &mut Installation, version: &Version) {
    let ran_before = installed.record().switch.is_some_and(|switch| switch.next == SwitchStep::Done);
    if ran_before
        && version.definition.state.is_some()
        && !Folders::of(installed.data(), installed.name()).state.exists()
    {
        let what = "its state folder was gone, so it starts with an empty one: see `swell snapshot list`";
        installed.warn(what.to_owned()).await;
    }
}

/// Earlier agents gave a version's private files to its user, whose process may still run.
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

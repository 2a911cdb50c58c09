//! The commands that change what runs: try a release, go back, start, stop, restart.
//!
//! Each keeps the record, the drivers, the processes and the probes in step. Healing, scaling, snapshots, reloads and
//! operators act only through these commands, so none of them knows a kind of component.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::probe::Probe;
use groundswell_running::service::image::ENGINE_WAIT;
use groundswell_running::service::runner::RunnerKind;
use groundswell_running::service::{ServiceState, ServiceStatus, sandbox};
use tokio::time::Instant;

use crate::drivers::{Drivers, Flow, Request, Site};
use crate::error::WorkError;
use crate::installation::Installation;
use crate::jobs::Release;
use crate::offer::Offer;
use crate::permission::Permitted;
use crate::preflight;
use crate::probes::{ProbeEvent, Probes};
use crate::processes::{Existing, Processes};
use crate::record::{Direction, Replacement, StoppedBy};
use crate::state::State;
use crate::switch::Switch;
use crate::version::{Version, old_systemd_remark};

/// How long a trial may be blocked by a local problem, such as a port in use.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(30);
const BLOCKED_PAUSE: Duration = Duration::from_millis(500);

pub(crate) struct Lifecycle {
    installed: Installation,
    drivers: Drivers,
    processes: Processes,
    probes: Probes,
}

/// What the parts above may reach.
impl Lifecycle {
    pub(crate) fn new(
        installed: Installation,
        drivers: Drivers,
        processes: Processes,
        probes: Probes,
    ) -> Self {
        Self { installed, drivers, processes, probes }
    }

    pub(crate) fn installed(&self) -> &Installation {
        &self.installed
    }

    pub(crate) fn installed_mut(&mut self) -> &mut Installation {
        &mut self.installed
    }

    pub(crate) fn processes(&self) -> &Processes {
        &self.processes
    }

    pub(crate) fn site(&mut self) -> Site<'_> {
        self.processes.site(&mut self.installed)
    }

    pub(crate) fn state(&mut self) -> State<'_> {
        State::new(&mut self.installed, &mut self.processes)
    }

    fn switch(&mut self) -> Switch<'_> {
        Switch::new(&mut self.installed, &mut self.drivers, &mut self.processes, &mut self.probes)
    }
}

/// What the core asks for.
impl Lifecycle {
    /// A switch that an outage has spoilt says nothing about the release, and is made again while `may_wait`.
    pub(crate) async fn try_release(
        &mut self,
        release: &Release,
        may_wait: &(dyn Fn() -> bool + Sync),
    ) -> Result<(), WorkError> {
        let deadline = Instant::now() + ENGINE_WAIT;
        'again: loop {
            let since = SystemTime::now();
            let outcome = self.try_once(release, may_wait).await;
            let has_time = Instant::now() < deadline && may_wait() && !release.stopped.is_cancelled();
            if has_time && outcome.as_ref().is_err_and(|error| !error.is_shutdown()) {
                for driver in self.drivers.of(&self.installed.definition_of(release.tree)) {
                    if driver.has_had_outage(since).await {
                        tokio::time::sleep(BLOCKED_PAUSE).await;
                        continue 'again;
                    }
                }
            }
            return outcome;
        }
    }

    /// Waits for what the machine lacks before anything is touched.
    async fn try_once(
        &mut self,
        release: &Release,
        may_wait: &(dyn Fn() -> bool + Sync),
    ) -> Result<(), WorkError> {
        self.installed.learn(release);
        let deadline = Instant::now() + BLOCKED_TIMEOUT;
        let has_time = || Instant::now() < deadline && may_wait() && !release.stopped.is_cancelled();
        let checked = loop {
            match preflight::check(&mut self.installed, &mut self.drivers, &mut self.processes, release).await
            {
                Err(error) if error.is_blocked() && has_time() => {
                    self.installed.outbox().set_blocked(Some(error.to_string()));
                    tokio::time::sleep(BLOCKED_PAUSE).await;
                }
                checked => break checked,
            }
        };
        self.installed.outbox().set_blocked(None);
        let error = match checked {
            Ok((version, permitted)) => match self.prepare(&version, permitted).await {
                Ok(Flow::Continue) => return self.switch().begin_trial(&version, release).await,
                Ok(Flow::Done(outcome)) => return outcome,
                Err(error) => error,
            },
            Err(error) => error,
        };
        if !error.is_shutdown() {
            self.installed.warn(format!("version {} was not started: {error}", release.version)).await;
        }
        Err(error)
    }

    async fn prepare(&mut self, version: &Version, release: Permitted<'_>) -> Result<Flow, WorkError> {
        self.drivers.all().for_each(|driver| driver.end_steps());
        let site = &mut self.processes.site(&mut self.installed);
        for driver in self.drivers.of(&version.definition) {
            if let done @ Flow::Done(_) = driver.prepare(site, version, release).await? {
                return Ok(done);
            }
        }
        Ok(Flow::Continue)
    }

    /// Runs a release that has passed its trial, as after a start of the agent.
    pub(crate) async fn resume(&mut self, release: &Release) -> Result<(), WorkError> {
        self.installed.learn(release);
        for driver in self.drivers.of(&self.installed.definition_of(release.tree)) {
            if let Flow::Done(outcome) =
                driver.resume(&mut self.processes.site(&mut self.installed), release).await
            {
                return outcome;
            }
        }
        self.switch().resume(release).await
    }

    /// `None` undoes the first release.
    pub(crate) async fn revert(&mut self, to: Option<&Release>) -> Result<(), WorkError> {
        to.into_iter().for_each(|release| self.installed.learn(release));
        let tree = to.map(|release| release.tree);
        let why = self.probes.last_failure();
        self.probes.stop();
        for driver in self.drivers.all() {
            let site = &mut self.processes.site(&mut self.installed);
            if let Flow::Done(outcome) = driver.go_back(site, to, why.as_deref()).await {
                return outcome;
            }
        }
        self.installed.end_healing(|healed| Some(healed.instead) == tree);
        let tree = tree.map(|tree| self.installed.record().replacement_for(tree));
        self.switch().go_back(tree).await
    }

    /// Stops it and leaves no version active. Its files and its state stay, and nothing of it holds a later replica back.
    pub(crate) async fn end_replica(&mut self) -> Result<(), WorkError> {
        self.probes.stop();
        self.processes.begin_leaving();
        self.drivers.all().for_each(|driver| driver.end_steps());
        let outcome = self.switch().deactivate().await;
        self.installed.set_stopped(None);
        self.installed.set_healed(None);
        self.installed.set_warning(None);
        self.installed.outbox().set_blocked(None);
        outcome
    }

    /// The fleet has completed the rollout of `tree`, so what is older may go.
    pub(crate) async fn confirm(
        &mut self,
        tree: Digest,
        keep: Vec<Digest>,
        listed_at: std::time::Instant,
    ) -> Result<(), WorkError> {
        for driver in self.drivers.of(&self.installed.definition_of(tree)) {
            if let Flow::Done(outcome) =
                driver.confirm(&mut self.processes.site(&mut self.installed), tree).await
            {
                return outcome;
            }
        }
        self.installed.confirm(tree, keep, listed_at).await?;
        for driver in self.drivers.all() {
            driver.clean_up(&self.processes.site(&mut self.installed)).await;
        }
        Ok(())
    }

    pub(crate) async fn probe(&mut self, tree: Digest, probes: Vec<Probe>) {
        self.probes.set_plan(tree, probes);
        self.start_probes().await;
    }
}

/// What this machine does by itself, or for an operator.
impl Lifecycle {
    /// Starts the current version and its probes. A failure shows in the status, and is retried.
    pub(crate) async fn start_again(&mut self) -> Result<(), WorkError> {
        let outcome = self.switch().start_current().await;
        if outcome.is_ok() || !self.probes.are_on() {
            self.start_probes().await;
        }
        outcome
    }

    /// Stops the service and its probes until [`Self::start_again`]. Connections queue meanwhile.
    pub(crate) async fn pause(&mut self) {
        self.probes.stop();
        self.processes.pause().await;
    }

    pub(crate) async fn stop_for_operator(&mut self) {
        self.installed.set_stopped(Some(StoppedBy::Operator));
        self.installed.save_or_warn().await;
        self.processes.set_shares(None);
        self.processes.stop().await;
    }

    /// Also undoes what healing did.
    pub(crate) async fn restart_for_operator(&mut self, version: &Version) -> Result<(), WorkError> {
        self.processes.wait_for_needs(&self.installed, version).await?;
        let site = &mut self.processes.site(&mut self.installed);
        self.drivers.all().for_each(|driver| driver.accept_findings(site));
        self.start_afresh();
        self.installed.set_warning(None);
        // After a rollback to this version, the one that failed is not wanted any more.
        let healed =
            self.installed.record().healed.filter(|_| self.probes.planned_tree() != Some(version.tree));
        if let Some(healed) = healed.filter(|healed| healed.instead == version.tree) {
            let failed = self.installed.load(healed.failed).await?;
            self.switch().make_or_undo(&failed, Direction::Forward).await?;
            self.installed.set_healed(None);
            return Ok(());
        }
        if self.processes.supervisor().share() == Some(100) {
            self.processes.set_shares(None);
        }
        if self.processes.supervisor().current().is_some() {
            self.replace_processes(version).await?;
        }
        self.switch().start_current().await
    }

    pub(crate) async fn restart_for_settings(&mut self, version: &Version) -> Result<(), WorkError> {
        self.start_afresh();
        let outcome = match self.replace_processes(version).await {
            Ok(()) => self.switch().start_current().await,
            failed => failed,
        };
        self.start_probes().await;
        outcome
    }

    fn start_afresh(&mut self) {
        self.probes.stop();
        self.installed.set_stopped(None);
        self.processes.exits().start_afresh();
    }

    /// If the new ones fail, the old ones go on where they can.
    async fn replace_processes(&mut self, version: &Version) -> Result<(), WorkError> {
        self.start(version, Existing::Replace).await.inspect_err(|_| {
            self.processes.fall_back();
            self.processes.set_must_start(true);
        })
    }

    /// Makes as many instances run as the record says.
    pub(crate) async fn scale(&mut self, version: &Version) -> Result<(), WorkError> {
        self.start(version, Existing::Keep).await
    }

    async fn start(&mut self, version: &Version, existing: Existing) -> Result<(), WorkError> {
        self.processes.start(&mut self.installed, &self.drivers, &mut self.probes, version, existing).await
    }

    /// Runs an older version than the one that the core has installed.
    pub(crate) async fn run_instead(&mut self, replacement: Replacement, why: &str) {
        let name = self.installed.record().version_name(replacement.instead);
        self.installed.note(ServiceStep::HealPrevious, format!("{why}: going back to {name}")).await;
        self.installed.set_healed(Some(replacement));
        // A failure shows in the status, and leads to the next step of healing.
        let _ = self.switch().go_back(Some(replacement.instead)).await;
        self.start_probes().await;
    }

    /// Stops the service for another component's reboot, or lets it start again.
    pub(crate) async fn set_drained(&mut self, is_drained: bool) {
        if is_drained {
            self.probes.stop();
        }
        self.processes.set_drained(&self.installed, is_drained).await;
    }

    /// Its runner would restart it.
    pub(crate) async fn stop_if_forbidden_and_ended(&mut self) {
        let is_forbidden = self.processes.running().is_some_and(|version| version.base.forbidden.is_some());
        let supervisor = self.processes.supervisor();
        let has_ended = supervisor.overview().borrow().status().state != ServiceState::Running;
        if is_forbidden && has_ended && supervisor.current().is_some() {
            self.processes.stop().await;
            let _ = self.start_again().await;
        }
    }

    /// After a change of `agent.toml` or of the policy's limits, the next [`Self::retry`] applies it.
    pub(crate) fn mark_outdated(&mut self) {
        if self.processes.running().is_some() {
            self.processes.set_must_start(true);
        }
    }

    /// Tries again what is blocked.
    pub(crate) async fn retry(&mut self) {
        if self.installed.current().is_none() {
            let held = self.processes.hold_ports(&self.installed.config().resolve(None)).await;
            self.installed.outbox().set_blocked(held.err().map(|error| error.to_string()));
        } else if self.processes.is_start_due() {
            let _ = self.start_again().await;
        }
    }

    /// Records that the processes of `tree` have these settings now. Returns what they had.
    pub(crate) fn record_settings(&mut self, tree: Digest, offer: &Arc<Offer>) -> Option<Arc<Offer>> {
        self.processes.record_settings(tree, offer)
    }

    pub(crate) async fn shut_down(mut self, keep_running: bool) {
        self.processes.shut_down(keep_running).await;
        self.probes.close().await;
    }
}

/// Watching.
impl Lifecycle {
    pub(crate) async fn start_probes(&mut self) {
        self.probes.start(&self.processes.site(&mut self.installed), &mut self.drivers).await;
    }

    pub(crate) fn stop_probes(&mut self) {
        self.probes.stop();
    }

    /// Cancel-safe.
    pub(crate) async fn next_probe_event(&mut self) -> ProbeEvent {
        self.probes.next().await
    }

    pub(crate) async fn handle_probe_event(&mut self, event: ProbeEvent) {
        if self.probes.take_in(&self.processes.site(&mut self.installed), event) {
            self.report_health().await;
        }
    }

    async fn report_health(&mut self) {
        let instances = self.processes.running().map(|version| self.installed.instance_count(version));
        let crashes = instances.and_then(|instances| self.processes.exits().crash_loop(instances));
        self.probes.report(&mut self.processes.site(&mut self.installed), &mut self.drivers, crashes).await;
    }

    /// Has traffic, health and probes follow the service's status. Returns whether it has exited since the last call.
    pub(crate) async fn follow_service(&mut self, status: &ServiceStatus) -> bool {
        let has_exited = self.processes.exits().observe(status.restarts);
        if has_exited {
            if self.processes.withdraw_share(&mut self.installed).await {
                self.probes.doubt_health();
            }
            self.report_health().await;
        }
        self.probes.follow_liveness(&self.processes.site(&mut self.installed), has_exited);
        has_exited
    }

    /// The exits so far no longer count against the version.
    pub(crate) fn forget_crashes(&mut self) {
        self.processes.exits().forget_crashes();
    }

    /// Forgets the exits so far, and what the readiness probe has found.
    pub(crate) fn judge_afresh(&mut self) {
        self.forget_crashes();
        self.probes.ask_readiness_afresh(&self.processes.site(&mut self.installed));
    }

    /// Shares rise only while the new version is known to be healthy.
    pub(crate) fn next_share_at(&mut self) -> Option<Instant> {
        let at = self.processes.next_share_at()?;
        let is_held = self.drivers.hold_traffic(&self.processes.site(&mut self.installed));
        (self.probes.is_healthy() && self.processes.is_running() && !is_held).then_some(at)
    }

    pub(crate) async fn raise_share(&mut self) {
        self.processes.raise_share(&mut self.installed).await;
    }

    /// When a driver wants its next look, if before the regular one.
    pub(crate) fn next_look_at(&mut self) -> Option<Instant> {
        let site = self.processes.site(&mut self.installed);
        self.drivers.iter().filter_map(|driver| driver.next_look_at(&site)).min()
    }

    /// Lets each driver look after its kind, and does what they ask for.
    pub(crate) async fn let_drivers_look(&mut self) {
        let mut requests = Vec::new();
        for driver in self.drivers.all() {
            let site = &mut self.processes.site(&mut self.installed);
            requests.extend(driver.look(site, self.probes.is_healthy()).await);
        }
        for request in requests {
            match request {
                Request::Start => self.processes.set_must_start(true),
                Request::RestartProbes => self.start_probes().await,
                Request::BeginShares => self.processes.begin_shares(&mut self.installed, &self.drivers).await,
                Request::RunInstead { replacement, why } => self.run_instead(replacement, &why).await,
            }
        }
    }

    /// Loads of an earlier generation were measured before the latest start.
    pub(crate) fn measuring_generation(&mut self) -> u64 {
        self.probes.measuring().generation()
    }

    /// Tells the measuring task what runs, and shows what the drivers and the runner have to say about it.
    pub(crate) fn show_running(&mut self) {
        let site = self.processes.site(&mut self.installed);
        self.probes.publish_subject(&site, &self.drivers);
        let mut remarks = self.drivers.remarks(&site);
        let own = site.supervisor().current().filter(|service| service.runner == RunnerKind::Agent);
        remarks.hint = remarks
            .hint
            .or_else(|| old_systemd_remark(site.installed().config(), site.running()?))
            .or_else(|| sandbox::unenforced(&own?.program));
        site.installed().outbox().show(|status| &mut status.remarks, remarks);
    }
}

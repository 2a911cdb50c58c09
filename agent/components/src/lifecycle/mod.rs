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
use groundswell_release::definition::{Definition, Installs, Removed};
use groundswell_running::service::image::ENGINE_WAIT;
use groundswell_running::service::lease::is_fenced;
use groundswell_running::service::runner::RunnerKind;
use groundswell_running::service::watcher::Deadline;
use groundswell_running::service::{ServiceState, ServiceStatus, sandbox};
use tokio::time::Instant;

use crate::drivers::{Drivers, Flow, Request, Site};
use crate::error::WorkError;
use crate::fence::{is_ending, lease_of};
use crate::installation::Installation;
use crate::jobs::Release;
use crate::offer::{Change, Offer};
use crate::permission::Permitted;
use crate::preflight;
use crate::probes::{ProbeEvent, Probes};
use crate::processes::{Existing, Processes};
use crate::record::{Direction, Replacement, StoppedBy};
use crate::state::State;
use crate::switch::Switch;
use crate::takeover;
use crate::version::{Version, old_systemd_remark};
use crate::workers::is_taken_while_stopped;

/// How long a trial may be blocked by a local problem, such as a port in use.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(30);
const BLOCKED_PAUSE: Duration = Duration::from_millis(500);

/// One component: what it has installed, its drivers, its processes and their probes.
pub(crate) struct Lifecycle {
    installed: Installation,
    drivers: Drivers,
    processes: Processes,
    probes: Probes,
}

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

/// The core asks for these commands.
impl Lifecycle {
    /// Checks a new release and switches to it, which begins its trial. A problem of this machine is waited out for a
    /// while, as long as `may_wait` holds.
    pub(crate) async fn try_release(
        &mut self,
        release: &Release,
        may_wait: &(dyn Fn() -> bool + Sync),
    ) -> Result<(), WorkError> {
        let deadline = Instant::now() + ENGINE_WAIT;
        loop {
            let began = SystemTime::now();
            let Err(error) = self.try_once(release, may_wait).await else { return Ok(()) };
            if error.is_shutdown() || !may_retry(release, deadline, may_wait) {
                return Err(error);
            }
            // Only a switch that an outage has spoilt is made again, since it says nothing about the release.
            if !self.has_had_outage(release.tree, began).await {
                return Err(error);
            }
            tokio::time::sleep(BLOCKED_PAUSE).await;
        }
    }

    async fn has_had_outage(&self, tree: Digest, since: SystemTime) -> bool {
        let definition = self.installed.definition_of(tree);
        for driver in self.drivers.iter() {
            if driver.handles(&definition) && driver.has_had_outage(since).await {
                return true;
            }
        }
        false
    }

    async fn try_once(
        &mut self,
        release: &Release,
        may_wait: &(dyn Fn() -> bool + Sync),
    ) -> Result<(), WorkError> {
        self.installed.record_release(release);
        let (version, permitted) = match self.preflight(release, may_wait).await {
            Ok(checked) => checked,
            Err(error) => return self.fail_before_switch(release, error).await,
        };
        match self.prepare(&version, permitted).await {
            Ok(Flow::Continue) => self.switch().begin_trial(&version, release).await,
            Ok(Flow::Done(outcome)) => outcome,
            Err(error) => self.fail_before_switch(release, error).await,
        }
    }

    /// Checks the release, and waits for what the machine lacks before anything is touched.
    async fn preflight<'a>(
        &mut self,
        release: &'a Release,
        may_wait: &(dyn Fn() -> bool + Sync),
    ) -> Result<(Version, Permitted<'a>), WorkError> {
        let deadline = Instant::now() + BLOCKED_TIMEOUT;
        loop {
            let checked =
                preflight::check(&mut self.installed, &mut self.drivers, &mut self.processes, release).await;
            match checked {
                Err(error) if error.is_blocked() && may_retry(release, deadline, may_wait) => {
                    self.installed.outbox().set_blocked(Some(error.to_string()));
                    tokio::time::sleep(BLOCKED_PAUSE).await;
                }
                checked => {
                    self.installed.outbox().set_blocked(None);
                    return checked;
                }
            }
        }
    }

    /// Warns that the release was not started, and returns the error.
    async fn fail_before_switch(&mut self, release: &Release, error: WorkError) -> Result<(), WorkError> {
        if !error.is_shutdown() {
            self.installed.warn(format!("version {} was not started: {error}", release.version)).await;
        }
        Err(error)
    }

    /// Lets the version's drivers prepare the switch. One of them may deal with the whole job.
    async fn prepare(&mut self, version: &Version, release: Permitted<'_>) -> Result<Flow, WorkError> {
        for driver in self.drivers.iter_mut() {
            driver.end_steps();
        }
        let site = &mut self.processes.site(&mut self.installed);
        for driver in self.drivers.handling(&version.definition) {
            if let Flow::Done(outcome) = driver.prepare(site, version, release).await? {
                return Ok(Flow::Done(outcome));
            }
        }
        Ok(Flow::Continue)
    }

    /// Runs a release that has passed its trial, as after a start of the agent.
    pub(crate) async fn resume(&mut self, release: &Release) -> Result<(), WorkError> {
        self.installed.record_release(release);
        for driver in self.drivers.handling(&self.installed.definition_of(release.tree)) {
            let site = &mut self.processes.site(&mut self.installed);
            if let Flow::Done(outcome) = driver.resume(site, release).await {
                return outcome;
            }
        }
        self.switch().resume(release).await
    }

    /// Goes back to an older release. `None` undoes the first release.
    pub(crate) async fn revert(&mut self, to: Option<&Release>) -> Result<(), WorkError> {
        if let Some(release) = to {
            self.installed.record_release(release);
        }
        let why = self.probes.last_failure();
        self.probes.stop();
        for driver in self.drivers.iter_mut() {
            let site = &mut self.processes.site(&mut self.installed);
            if let Flow::Done(outcome) = driver.go_back(site, to, why.as_deref()).await {
                return outcome;
            }
        }

        let tree = to.map(|release| release.tree);
        self.installed.end_healing(|healed| Some(healed.instead) == tree);
        let tree = tree.map(|tree| self.installed.record().replacement_for(tree));
        let undoes_done_release = to.is_some_and(|release| release.undoes_done_release);
        match tree {
            Some(tree) if undoes_done_release => self.switch().undo_done_release(tree).await,
            _ => self.switch().go_back(tree).await,
        }
    }

    /// Stops it and leaves no version active. Its files and its state stay, and nothing of it holds a later replica
    /// back.
    pub(crate) async fn end_replica(&mut self) -> Result<(), WorkError> {
        self.probes.stop();
        self.processes.begin_leaving();
        for driver in self.drivers.iter_mut() {
            driver.end_steps();
        }
        self.processes.withdraw_replica().await?;
        let outcome = self.switch().deactivate().await;
        self.installed.set_stopped(None);
        self.installed.set_healed(None);
        self.installed.set_warning(None);
        self.installed.outbox().set_blocked(None);
        self.installed.outbox().set_held(None);
        self.installed.clearance.is_cleared = false;
        outcome
    }

    /// A worker's stop outlasts its removal. That of any other component would keep later releases away.
    fn ends_stop(&self, definition: &Definition) -> bool {
        if definition.installs != Installs::Removal(Removed::KeepState) {
            return definition.is_removal();
        }
        let versions = self.installed.record().versions.iter().rev();
        let mut earlier = versions.map(|version| self.installed.definition_of(version.tree));
        let removed = earlier.find(|earlier| !earlier.is_removal());
        !removed.is_some_and(|removed| is_taken_while_stopped(&removed, false))
    }

    /// Removes what is older than `tree`, whose rollout the fleet has completed.
    pub(crate) async fn confirm(
        &mut self,
        tree: Digest,
        keep: Vec<Digest>,
        listed_at: std::time::Instant,
    ) -> Result<(), WorkError> {
        let definition = self.installed.definition_of(tree);
        if self.installed.current() == Some(tree) && self.ends_stop(&definition) {
            self.installed.set_stopped(None);
        }
        for driver in self.drivers.handling(&definition) {
            let site = &mut self.processes.site(&mut self.installed);
            if let Flow::Done(outcome) = driver.confirm(site, tree).await {
                return outcome;
            }
        }
        self.installed.confirm(tree, keep, listed_at).await?;
        for driver in self.drivers.iter_mut() {
            driver.clean_up(&self.processes.site(&mut self.installed)).await;
        }
        Ok(())
    }

    /// Starts the plan's probes for the version that the core has installed.
    pub(crate) async fn probe(&mut self, tree: Digest, probes: Vec<Probe>) {
        self.probes.set_plan(tree, probes);
        self.start_probes().await;
    }
}

/// This machine gives these commands by itself, or for an operator.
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

    /// Starts or restarts the service, and undoes what healing did.
    pub(crate) async fn restart_for_operator(&mut self, version: &Version) -> Result<(), WorkError> {
        self.processes.wait_for_needs(&self.installed, version).await?;
        let site = &mut self.processes.site(&mut self.installed);
        for driver in self.drivers.iter_mut() {
            driver.accept_findings(site);
        }
        self.start_afresh();
        self.installed.set_warning(None);

        // If this version stands in for one that failed, that one is tried again. But after a rollback to this version,
        // it is not wanted any more.
        let core_wants_this_version = self.probes.planned_tree() == Some(version.tree);
        if !core_wants_this_version
            && let Some(healed) = self.installed.record().healed
            && healed.instead == version.tree
        {
            let failed = self.installed.load(healed.failed).await?;
            self.switch().switch_or_go_back(&failed, Direction::Forward).await?;
            self.installed.set_healed(None);
            return Ok(());
        }

        if self.processes.supervisor().share() == Some(100) {
            self.processes.set_shares(None);
        }
        if self.processes.supervisor().current().is_some() {
            self.replace_processes(version, Change::Known).await?;
        }
        self.switch().start_current().await
    }

    pub(crate) async fn restart_for_settings(
        &mut self,
        version: &Version,
        change: Change,
    ) -> Result<(), WorkError> {
        self.start_afresh();
        let outcome = match self.replace_processes(version, change).await {
            Ok(()) => self.switch().start_current().await,
            failed => failed,
        };
        self.start_probes().await;
        outcome
    }

    /// Lets the drivers test the version with the settings or files that it has just taken, if those are new.
    pub(crate) async fn test_change(&mut self, version: &Version, change: Change) -> Result<(), WorkError> {
        if change != Change::New {
            return Ok(());
        }
        for driver in self.drivers.handling(&version.definition) {
            driver.test_change(&mut self.processes.site(&mut self.installed), version).await?;
        }
        Ok(())
    }

    fn start_afresh(&mut self) {
        self.probes.stop();
        self.installed.set_stopped(None);
        self.processes.exits().start_afresh();
    }

    /// Starts new processes of the version. If they fail, the old ones go on where they can.
    async fn replace_processes(&mut self, version: &Version, change: Change) -> Result<(), WorkError> {
        let mut outcome = self.start(version, Existing::Replace).await;
        if outcome.is_ok() {
            outcome = self.test_change(version, change).await;
        }
        if outcome.is_err() {
            self.processes.fall_back();
            self.processes.set_must_start(true);
        }
        outcome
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
        self.installed
            .note(ServiceStep::HealPrevious, format!("{why}: rolling back to version {name}"))
            .await;
        self.installed.set_healed(Some(replacement));
        // A failure shows in the status, and leads to the next step of healing.
        let _ = self.switch().go_back(Some(replacement.instead)).await;
        self.start_probes().await;
    }

    /// Stops the service for another component's reboot.
    pub(crate) async fn drain(&mut self) {
        self.probes.stop();
        self.processes.drain().await;
    }

    /// Lets the service start again after [`Self::drain`].
    pub(crate) fn undrain(&mut self) {
        self.processes.undrain();
    }

    /// Stops a version whose data is with Compose again.
    pub(crate) async fn give_way(&mut self) {
        let Some(tree) = self.installed.current() else { return };
        if takeover::check_start(&self.installed, tree).is_ok() {
            return;
        }
        self.probes.stop();
        self.processes.begin_leaving();
        self.processes.set_shares(None);
        self.processes.stop().await;
        // The start is refused, and so puts the reason into the status.
        self.processes.set_must_start(true);
    }

    /// Fails unless this version's programs may use the state.
    pub(crate) async fn check_state(&mut self, version: &Version) -> Result<(), WorkError> {
        self.installed.check_restored()?;
        self.processes.check_state(&mut self.installed, version).await
    }

    /// Stops a service whose data has vanished, or belongs to another machine by now.
    pub(crate) async fn stop_if_held(&mut self) {
        let is_started = self.installed.record().stopped.is_none() && !self.processes.is_start_due();
        let Some(version) = self.processes.running().filter(|_| is_started).cloned() else { return };
        // A failure shows in the status.
        let _ = self.processes.check_state(&mut self.installed, &version).await;
        if self.installed.outbox().status().held.is_some() {
            self.probes.stop();
            self.processes.set_must_start(true);
        }
    }

    /// Stops a service whose lease is ending, before healing takes its end for a crash. Has one restarted that lacks its
    /// guard, or needs it no more.
    pub(crate) async fn follow_lease(&mut self) {
        let Some(version) = self.processes.running() else { return };
        let Some(service) = self.processes.supervisor().current() else { return };
        let lease = lease_of(self.installed.data(), &self.installed.config().name, &version.definition);
        if lease.as_ref().is_some_and(is_ending) {
            self.processes.set_must_start(false);
            self.stop_if_held().await;
            return;
        }
        let has_guard = is_fenced(&service.program.command);
        let is_outdated = match lease {
            Some(lease) => !has_guard && lease.deadline() != Some(Deadline::NEVER),
            None => has_guard,
        };
        if is_outdated {
            self.mark_outdated();
        }
    }

    /// Stops a forbidden version whose process has ended, since its runner would restart it.
    pub(crate) async fn stop_if_forbidden_and_ended(&mut self) {
        let is_forbidden = self.processes.running().is_some_and(|version| version.base.forbidden.is_some());
        let supervisor = self.processes.supervisor();
        let has_ended = supervisor.overview().borrow().status().state != ServiceState::Running;
        if is_forbidden && has_ended && supervisor.current().is_some() {
            self.processes.stop().await;
            // This is refused, and so puts the reason into the status.
            let _ = self.start_again().await;
        }
    }

    /// Makes the next [`Self::retry`] apply a change of `agent.toml` or of the policy's limits.
    pub(crate) fn mark_outdated(&mut self) {
        if self.processes.running().is_some() {
            self.processes.set_must_start(true);
        }
    }

    /// Tries again what is blocked.
    pub(crate) async fn retry(&mut self) {
        // No handover tells of variables that were removed whole, or whose files were lost and made again.
        if self.processes.running().is_some_and(|version| self.installed.has_stale_variables(version)) {
            self.mark_outdated();
        }
        if self.installed.current().is_none() {
            let held = self.processes.hold_ports(&self.installed.config().resolve(None)).await;
            self.installed.outbox().set_blocked(held.err().map(|error| error.to_string()));
        } else if self.processes.is_start_due() {
            // A failure shows in the status, and is retried.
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

/// These methods watch the running version.
impl Lifecycle {
    pub(crate) async fn start_probes(&mut self) {
        self.probes.start(&self.processes.site(&mut self.installed), &mut self.drivers).await;
    }

    pub(crate) fn stop_probes(&mut self) {
        self.probes.stop();
    }

    pub(crate) fn pace_probes(&self) {
        self.probes.pace(&self.drivers);
    }

    /// Waits for the next report of any probe. Cancel-safe.
    pub(crate) async fn next_probe_event(&mut self) -> ProbeEvent {
        self.probes.next().await
    }

    pub(crate) async fn handle_probe_event(&mut self, event: ProbeEvent) {
        let has_news = self.probes.handle_event(&self.processes.site(&mut self.installed), event);
        if has_news {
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
        self.processes.apply_batch_rule(&self.installed);
        let has_exited = self.processes.exits().observe(status.restarts);
        if !has_exited {
            self.probes.follow_service(&self.processes.site(&mut self.installed));
            return false;
        }

        let had_share = self.processes.withdraw_share(&mut self.installed).await;
        if had_share {
            self.probes.doubt_health();
        }
        self.report_health().await;
        self.probes.follow_restart(&self.processes.site(&mut self.installed));
        true
    }

    /// Stops counting the exits so far against the version.
    pub(crate) fn forget_crashes(&mut self) {
        self.processes.exits().forget_crashes();
    }

    /// Forgets the exits so far, and what the readiness probe has found.
    pub(crate) fn judge_afresh(&mut self) {
        self.forget_crashes();
        self.probes.ask_readiness_afresh(&self.processes.site(&mut self.installed));
    }

    /// Returns when the new version's share of traffic rises. It does so only while that is known to be healthy.
    pub(crate) fn next_share_at(&mut self) -> Option<Instant> {
        let at = self.processes.next_share_at()?;
        let is_held = self.drivers.holds_traffic(&self.processes.site(&mut self.installed));
        let may_rise = self.probes.is_healthy() && self.processes.is_running() && !is_held;
        may_rise.then_some(at)
    }

    pub(crate) async fn raise_share(&mut self) {
        self.processes.raise_share(&mut self.installed).await;
    }

    /// Returns when a driver wants its next look, if before the regular one.
    pub(crate) fn next_look_at(&mut self) -> Option<Instant> {
        let site = self.processes.site(&mut self.installed);
        self.drivers.iter().filter_map(|driver| driver.next_look_at(&site)).min()
    }

    /// Lets each driver look after its kind, and does what they ask for.
    pub(crate) async fn let_drivers_look(&mut self) {
        let mut requests = Vec::new();
        for driver in self.drivers.iter_mut() {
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

    /// Returns the current generation of measuring. Loads of an earlier one were measured before the latest start.
    pub(crate) fn measuring_generation(&mut self) -> u64 {
        self.probes.measuring().generation()
    }

    /// Tells the measuring task what runs, and shows what the drivers and the runner have to say about it.
    pub(crate) fn show_running(&mut self) {
        let site = self.processes.site(&mut self.installed);
        self.probes.publish_subject(&site, &self.drivers);

        let mut remarks = self.drivers.remarks(&site);
        if remarks.hint.is_none() {
            remarks.hint = runner_hint(&site);
        }
        site.installed().outbox().show(|status| &mut status.remarks, remarks);
        let runs_unfenced =
            site.supervisor().current().is_some_and(|service| !is_fenced(&service.program.command));
        site.installed().outbox().show(|status| &mut status.runs_unfenced, runs_unfenced);
    }
}

fn may_retry(release: &Release, deadline: Instant, may_wait: &(dyn Fn() -> bool + Sync)) -> bool {
    Instant::now() < deadline && may_wait() && !release.stopped.is_cancelled()
}

/// Says why the service does not run under systemd, or else what of its sandbox is not enforced without that.
fn runner_hint(site: &Site<'_>) -> Option<String> {
    if let Some(version) = site.running()
        && let Some(remark) = old_systemd_remark(site.installed().config(), version)
    {
        return Some(remark);
    }
    let service = site.supervisor().current()?;
    if service.runner != RunnerKind::Agent {
        return None;
    }
    sandbox::unenforced(&service.program)
}

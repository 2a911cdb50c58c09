//! Takes an upgrade from one recorded step to the next. Each step can be repeated by the next agent.

use std::time::Duration;

use groundswell_api::components::Action;
use groundswell_protocol::bounds::{REBOOT_DRAIN_MAX, UPGRADE_INSTALL_MAX};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_running::upgrade::installer::{Installer, Progress};
use groundswell_running::upgrade::{apt, restarts};
use groundswell_units::formatting::truncated_list;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::harm::{self, Harm, PACKAGES_SHOWN, SETTLING_TIME, boot_id};
use crate::drivers::Site;
use crate::drivers::services::{start_services, stop_services};
use crate::error::WorkError;
use crate::jobs::{Job, Report};
use crate::record::{StoppedBy, UpgradeRecord, UpgradeStep};
use crate::upgrades::MachineView;

/// The machine must be healthy for so long before it gets clients again, and longer after a failure.
const STEADY_TIME: Duration = Duration::from_secs(5);
const RECOVERY_TIME: Duration = Duration::from_secs(30);
/// A new agent needs so long to take over the units and the leases of the one before.
const TAKEOVER_TIME: Duration = Duration::from_secs(15);
const INSTALL_STARTS_MAX: u32 = 3;

fn installer(site: &Site<'_>) -> Installer {
    Installer::within(&site.installed().service_folder())
}

fn patience(record: &UpgradeRecord) -> Duration {
    Duration::from_secs(record.patience_s.into())
}

/// The next step, `None` to stay, or why the upgrade has failed.
type Next = Result<Option<UpgradeStep>, String>;

pub(super) struct Steps {
    view: watch::Receiver<MachineView>,
    agent_started: Instant,
    now: Attempt,
}

/// What this agent has done and seen in the present step.
struct Attempt {
    began: Instant,
    /// How often it has started the step's work.
    starts: u32,
    well_since: Option<Instant>,
    doubt: Option<String>,
    way_back: Option<String>,
}

impl Attempt {
    fn new() -> Self {
        Self { began: Instant::now(), starts: 0, well_since: None, doubt: None, way_back: None }
    }

    fn is_first_start(&mut self) -> bool {
        self.starts = self.starts.saturating_add(1);
        self.starts == 1
    }

    fn is_well_for(&self, time: Duration) -> bool {
        self.well_since.is_some_and(|since| since.elapsed() >= time)
    }
}

impl Steps {
    pub(super) fn new(view: watch::Receiver<MachineView>) -> Self {
        Self { view, agent_started: Instant::now(), now: Attempt::new() }
    }

    pub(super) fn view(&self) -> MachineView {
        self.view.borrow().clone()
    }

    /// Until then, services could neither be stopped in order, nor be told from broken ones.
    pub(super) fn has_agent_settled(&self, site: &Site<'_>) -> bool {
        let age = self.agent_started.elapsed();
        age >= TAKEOVER_TIME && !harm::are_services_starting(site.installed().statuses(), age)
    }

    fn time_in_step(&self) -> Duration {
        self.now.began.elapsed()
    }

    /// Says why the machine is not known to be healthy.
    pub(super) fn doubt(&self) -> Option<&str> {
        if self.now.well_since.is_some() {
            return None;
        }
        Some(self.now.doubt.as_deref().unwrap_or("its services have not been checked yet"))
    }

    pub(super) async fn begin(
        &mut self,
        site: &mut Site<'_>,
        record: UpgradeRecord,
    ) -> Result<(), WorkError> {
        installer(site)
            .reset()
            .map_err(|error| WorkError::Blocked(format!("cannot prepare apt's log: {error}")))?;
        let earlier = site.records_mut().upgrade.replace(record);
        if let Err(error) = site.save().await {
            site.records_mut().upgrade = earlier;
            return Err(error);
        }
        self.publish(site).await;
        Ok(())
    }

    pub(super) async fn end(&mut self, site: &mut Site<'_>) {
        site.records_mut().upgrade = None;
        self.publish(site).await;
    }

    /// Follows the end of the rollout, or of the trial here. An installation that has begun goes on.
    pub(super) async fn call_off(&mut self, site: &mut Site<'_>) {
        let Some(record) = site.records().upgrade.clone() else { return };
        match record.step {
            UpgradeStep::Draining => {
                self.enter(site, UpgradeRecord { changes: Vec::new(), ..record }, UpgradeStep::Recovering)
                    .await;
            }
            UpgradeStep::OnTrial | UpgradeStep::Passed if self.now.doubt.is_some() => {
                self.enter(site, record, UpgradeStep::Recovering).await;
            }
            UpgradeStep::OnTrial | UpgradeStep::Passed => {
                let way_back =
                    harm::describe_way_back(&record.changes, &site.installed().service_folder()).await;
                site.note(ServiceStep::Rollback, format!("nothing is undone: {way_back}")).await;
                self.end(site).await;
            }
            _ => {}
        }
    }

    async fn enter(&mut self, site: &mut Site<'_>, record: UpgradeRecord, step: UpgradeStep) {
        site.records_mut().upgrade = Some(UpgradeRecord { step, boot_id: boot_id(), ..record });
        self.publish(site).await;
    }

    async fn publish(&mut self, site: &mut Site<'_>) {
        self.now = Attempt::new();
        site.save_or_warn().await;
        let phase = site.records().upgrade_phase();
        let outbox = site.installed().outbox();
        outbox.show(|status| &mut status.upgrade_phase, phase);
        outbox.show(|status| &mut status.upgrade_harm, None);
        outbox.show(|status| &mut status.activity, None);
        outbox.report(Report::Upgrading(phase)).await;
    }

    pub(super) async fn advance(&mut self, site: &mut Site<'_>) {
        let Some(record) = site.records().upgrade.clone() else { return };
        let next = match record.step {
            UpgradeStep::Draining => Ok(self.is_drained(site, &record).then_some(UpgradeStep::Installing)),
            UpgradeStep::Installing => self.install(site, &record).await,
            // The upgrade may have replaced the agent.
            UpgradeStep::Restarting if !self.has_agent_settled(site) => Ok(None),
            UpgradeStep::Restarting => restart(site, &record).await,
            UpgradeStep::Rebooting => self.reboot(site, &record).await,
            UpgradeStep::Starting => self.await_services(site, &record).await,
            UpgradeStep::OnTrial | UpgradeStep::Passed => self.watch(site, &record).await,
            UpgradeStep::Recovering => return self.recover(site, &record).await,
        };
        match next {
            Ok(None) => {}
            Ok(Some(step)) => self.enter(site, record, step).await,
            Err(why) => {
                let has_stopped_services =
                    matches!(record.step, UpgradeStep::Restarting | UpgradeStep::Rebooting);
                site.note(ServiceStep::Failure, why.clone()).await;
                let faulty = harm::find_faulty(site.installed().statuses(), &self.view());
                let record = UpgradeRecord { failure: Some(why), faulty, ..record };
                self.enter(site, record, UpgradeStep::Recovering).await;
                if has_stopped_services {
                    start_services(site.installed().statuses()).await;
                }
            }
        }
    }

    fn is_drained(&self, site: &Site<'_>, record: &UpgradeRecord) -> bool {
        site.installed().outbox().show_activity("the machine is draining".to_owned());
        let waited = self.time_in_step();
        let awaits_replica =
            self.view().has_unreplaced_replica && waited < Duration::from_millis(REBOOT_DRAIN_MAX.0);
        !awaits_replica && waited >= Duration::from_secs(record.drain_s.into())
    }

    /// The services keep running meanwhile, for those of them that run nowhere else.
    async fn install(&mut self, site: &mut Site<'_>, record: &UpgradeRecord) -> Next {
        if record.changes.is_empty() {
            return Ok(Some(UpgradeStep::Restarting));
        }
        let packages = truncated_list(&record.changes, PACKAGES_SHOWN);
        site.installed().outbox().show_activity(format!("apt installs {packages}"));
        let installer = installer(site);
        let failure = |why: &str| Err(format!("apt has failed: {why}; see {}", installer.log().display()));
        match installer.progress().await {
            Progress::Due if self.now.starts >= INSTALL_STARTS_MAX => {
                failure("it was killed, or the disk is full")
            }
            Progress::Due => {
                self.now.starts += 1;
                installer.start(&record.changes).await.map_err(|error| error.to_string())?;
                Ok(None)
            }
            Progress::Running if self.time_in_step() < Duration::from_millis(UPGRADE_INSTALL_MAX.0) => {
                Ok(None)
            }
            Progress::Running => failure("it does not end"),
            Progress::Failed(why) => failure(&why),
            Progress::Installed { kept_files } => {
                site.note(ServiceStep::Hook, format!("apt has installed {packages}")).await;
                for path in kept_files {
                    let what = format!("{path} keeps its local changes; the package's is {path}.dpkg-dist");
                    site.note(ServiceStep::Hook, what).await;
                }
                Ok(Some(UpgradeStep::Restarting))
            }
        }
    }

    async fn reboot(&mut self, site: &Site<'_>, record: &UpgradeRecord) -> Next {
        if boot_id() != record.boot_id {
            return Ok(Some(UpgradeStep::Starting));
        }
        if self.now.is_first_start() {
            stop_services(site.installed().statuses(), patience(record))
                .await
                .map_err(|error| error.to_string())?;
            self.now.began = Instant::now();
            // The shutdown may end the command before it ends the agent, so an error says nothing yet.
            self.now.doubt = restarts::reboot().await.err().map(|error| error.to_string());
        }
        match &self.now.doubt {
            Some(error) if self.time_in_step() >= RECOVERY_TIME => Err(format!("it cannot reboot: {error}")),
            _ if self.time_in_step() >= patience(record) => {
                Err("it was told to reboot, and has not".to_owned())
            }
            _ => Ok(None),
        }
    }

    async fn look_for_harm(&mut self, site: &Site<'_>, record: &UpgradeRecord) -> Option<Harm> {
        let harm = harm::find(record, site.installed().statuses(), &self.view()).await;
        self.now.doubt = harm.as_ref().map(|harm| harm.what.clone());
        self.now.well_since =
            if harm.is_some() { None } else { self.now.well_since.or(Some(Instant::now())) };
        harm
    }

    async fn await_services(&mut self, site: &Site<'_>, record: &UpgradeRecord) -> Next {
        site.installed().outbox().show_activity("the machine's services are starting".to_owned());
        if self.time_in_step() >= STEADY_TIME && self.now.is_first_start() {
            undo_healing(site, record);
        }
        let Some(harm) = self.look_for_harm(site, record).await else {
            return Ok(self.now.is_well_for(STEADY_TIME).then_some(UpgradeStep::OnTrial));
        };
        let limit = if harm.is_certain { SETTLING_TIME.min(patience(record)) } else { patience(record) };
        if self.time_in_step() >= limit { Err(harm.what) } else { Ok(None) }
    }

    async fn watch(&mut self, site: &mut Site<'_>, record: &UpgradeRecord) -> Next {
        let is_on_trial = site.installed().outbox().status().is_on_trial();
        // Services may fail for a moment after a reboot that somebody else has asked for.
        let is_settling = boot_id() != record.boot_id && self.time_in_step() < SETTLING_TIME;
        match self.look_for_harm(site, record).await {
            Some(harm) if harm.is_certain && !is_settling => Err(harm.what),
            Some(_) => Ok(None),
            None if is_on_trial => Ok(None),
            None if site.installed().current() != Some(record.tree) => {
                self.call_off(site).await;
                Ok(None)
            }
            None => Ok((record.step == UpgradeStep::OnTrial).then_some(UpgradeStep::Passed)),
        }
    }

    async fn recover(&mut self, site: &mut Site<'_>, record: &UpgradeRecord) {
        self.look_for_harm(site, record).await;
        if self.now.is_well_for(RECOVERY_TIME) {
            if record.changes.is_empty() || apt::check_finished().await.is_ok() {
                site.note(ServiceStep::Traffic, "the machine is healthy, and in service again".to_owned())
                    .await;
                return self.end(site).await;
            }
            self.now.well_since = None;
        }

        let Some(what) = self.now.doubt.as_ref().or(record.failure.as_ref()) else { return };
        if self.now.way_back.is_none() {
            self.now.way_back =
                Some(harm::describe_way_back(&record.changes, &site.installed().service_folder()).await);
        }
        let text = self.now.way_back.as_ref().map(|way_back| format!("{what}; {way_back}"));
        site.installed().outbox().show(|status| &mut status.upgrade_harm, text);
    }
}

/// Every application starts anew, since one that kept running would say nothing of the new packages.
async fn restart(site: &mut Site<'_>, record: &UpgradeRecord) -> Next {
    let asked = record.must_reboot.then(|| "the release asks for it".to_owned());
    if let Some(why) = restarts::reason_to_reboot().await.or(asked) {
        site.note(ServiceStep::Switch, format!("rebooting, since {why}")).await;
        return Ok(Some(UpgradeStep::Rebooting));
    }

    site.installed().outbox().show_activity("the machine's services are restarting".to_owned());
    stop_services(site.installed().statuses(), patience(record)).await.map_err(|error| error.to_string())?;
    let units = restarts::restart_outdated().await.map_err(|error| error.to_string())?;
    if !units.is_empty() {
        site.note(ServiceStep::Hook, format!("restarted {}", units.join(", "))).await;
    }
    start_services(site.installed().statuses()).await;
    Ok(Some(UpgradeStep::Starting))
}

/// Healing may have stopped what an earlier upgrade has broken, or have put an older version in its place.
fn undo_healing(site: &Site<'_>, record: &UpgradeRecord) {
    for status in record.baseline.broken.iter().filter_map(|name| site.installed().statuses().get(name)) {
        let status = status.borrow();
        if status.is_healthy || status.stopped == Some(StoppedBy::Operator) {
            continue;
        }
        if let Some(jobs) = status.jobs.as_ref().and_then(mpsc::WeakSender::upgrade) {
            // The service's health tells how that went.
            let _ = jobs.try_send(Job::Act(Action::Restart, oneshot::channel().0));
        }
    }
}

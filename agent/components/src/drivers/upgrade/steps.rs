//! Takes an upgrade from one recorded step to the next. Each step can be repeated by the next agent.

use std::path::PathBuf;
use std::time::Duration;

use groundswell_api::components::Action;
use groundswell_protocol::bounds::{REBOOT_DRAIN_MAX, UPGRADE_INSTALL_MAX};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::upgrade::installer::{Installer, Progress};
use groundswell_running::upgrade::{UpgradeError, apt, restarts};
use groundswell_units::formatting::truncated_list;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::alibi::Alibi;
use super::harm::{self, Harm, PACKAGES_SHOWN, SETTLING_TIME, boot_id};
use crate::drivers::Site;
use crate::drivers::services::{start_services, stop_services};
use crate::error::WorkError;
use crate::jobs::{Circumstances, Job, Report};
use crate::record::{StoppedBy, UpgradeRecord, UpgradeStep};
use crate::upgrades::MachineView;

/// The machine must be healthy for so long before it gets clients again, and longer after a failure.
const STEADY_TIME: Duration = Duration::from_secs(5);
const RECOVERY_TIME: Duration = Duration::from_secs(30);
/// A new agent needs so long to take over the units and the leases of the one before.
const TAKEOVER_TIME: Duration = Duration::from_secs(15);
/// A machine whose service has broken a health rule gets clients again after these times, since the cause may have been
/// elsewhere. Each try fails some requests if it was not, so they are few.
const RETRIAL_AFTER: [Duration; 3] = [RECOVERY_TIME, Duration::from_secs(600), Duration::from_secs(3_600)];
/// A rule takes two minutes to fire.
const RETRIAL_TIME: Duration = Duration::from_secs(180);
const INSTALL_STARTS_MAX: u32 = 3;
const SPARED_SHOWN: usize = 10;

fn installer(site: &Site<'_>) -> Installer {
    Installer::within(&site.installed().service_folder())
}

fn patience(record: &UpgradeRecord) -> Duration {
    Duration::from_secs(record.patience_s.into())
}

/// The next step, `None` to stay, or why the upgrade has failed.
type Next = Result<Option<UpgradeStep>, StepError>;

#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error("apt has failed: {why}; see {log}")]
    Apt { why: String, log: PathBuf },
    #[error("it cannot reboot: {0}")]
    CannotReboot(String),
    #[error("it was told to reboot, and has not")]
    NotRebooted,
    #[error("{}", .0.what)]
    Harmed(Harm),
    #[error(transparent)]
    Upgrade(#[from] UpgradeError),
    #[error(transparent)]
    Services(#[from] WorkError),
}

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
    alibi: Alibi,
    way_back: Option<String>,
}

impl Attempt {
    fn new() -> Self {
        Self {
            began: Instant::now(),
            starts: 0,
            well_since: None,
            doubt: None,
            alibi: Alibi::default(),
            way_back: None,
        }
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
        // Whoever has passed is not blamed for the machine whose failure has stopped the rollout.
        let is_excused = record.step == UpgradeStep::Passed && self.now.alibi.cause(Instant::now()).is_some();
        match record.step {
            _ if record.retrials > 0 => {}
            UpgradeStep::Draining => {
                self.enter(site, UpgradeRecord { changes: Vec::new(), ..record }, UpgradeStep::Recovering)
                    .await;
            }
            UpgradeStep::OnTrial | UpgradeStep::Passed if self.now.doubt.is_some() && !is_excused => {
                let faulty = harm::find_faulty(site.installed().statuses(), &self.view());
                self.enter(site, UpgradeRecord { faulty, ..record }, UpgradeStep::Recovering).await;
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
            UpgradeStep::OnTrial if record.retrials > 0 => self.watch_retrial(site, &record).await,
            UpgradeStep::OnTrial | UpgradeStep::Passed => self.watch(site, &record).await,
            UpgradeStep::Recovering => return self.recover(site, &record).await,
        };
        match next {
            Ok(None) => {}
            Ok(Some(step)) => self.enter(site, record, step).await,
            Err(error) => {
                let why = error.to_string();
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
        let failure = |why: &str| Err(StepError::Apt { why: why.to_owned(), log: installer.log() });
        match installer.progress().await {
            Progress::Due if self.now.starts >= INSTALL_STARTS_MAX => {
                failure("it was killed, or the disk is full")
            }
            Progress::Due => {
                self.now.starts += 1;
                installer.start(&record.changes).await?;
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
            stop_services(site.installed().statuses(), patience(record)).await?;
            self.now.began = Instant::now();
            // The shutdown may end the command before it ends the agent, so an error says nothing yet.
            self.now.doubt = restarts::reboot().await.err().map(|error| error.to_string());
        }
        match &self.now.doubt {
            Some(error) if self.time_in_step() >= RECOVERY_TIME => {
                Err(StepError::CannotReboot(error.clone()))
            }
            _ if self.time_in_step() >= patience(record) => Err(StepError::NotRebooted),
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

    /// Looks for harm, and asks the other machines what else may have caused it.
    async fn investigate(&mut self, site: &Site<'_>, record: &UpgradeRecord) -> Option<Harm> {
        let Some(harm) = self.look_for_harm(site, record).await else {
            self.now.alibi.note_health(Instant::now());
            return None;
        };
        self.now.alibi.note_harm(Instant::now());
        if self.now.alibi.is_inquiry_due(Instant::now()) {
            let circumstances = inquire(site, &harm).await;
            self.now.alibi.learn(&circumstances, Instant::now());
        }
        if let Some(cause) = self.now.alibi.cause(Instant::now()) {
            self.now.doubt = Some(format!("{}; {cause}", harm.what));
        }
        Some(harm)
    }

    fn is_proof(&self, harm: &Harm) -> bool {
        harm.is_certain && self.now.alibi.is_lacking(Instant::now())
    }

    async fn await_services(&mut self, site: &Site<'_>, record: &UpgradeRecord) -> Next {
        site.installed().outbox().show_activity("the machine's services are starting".to_owned());
        if self.time_in_step() >= STEADY_TIME && self.now.is_first_start() {
            undo_healing(site, record);
        }
        let Some(harm) = self.investigate(site, record).await else {
            return Ok(self.now.is_well_for(STEADY_TIME).then_some(UpgradeStep::OnTrial));
        };
        let limit = if self.is_proof(&harm) { SETTLING_TIME.min(patience(record)) } else { patience(record) };
        if self.time_in_step() >= limit { Err(StepError::Harmed(harm)) } else { Ok(None) }
    }

    async fn watch(&mut self, site: &mut Site<'_>, record: &UpgradeRecord) -> Next {
        let is_on_trial = site.installed().outbox().status().is_on_trial();
        // Services may fail for a moment after a reboot that somebody else has asked for.
        let is_settling = boot_id() != record.boot_id && self.time_in_step() < SETTLING_TIME;
        match self.investigate(site, record).await {
            Some(harm) if self.is_proof(&harm) && !is_settling => Err(StepError::Harmed(harm)),
            Some(_) => Ok(None),
            None if is_on_trial => Ok(None),
            None if site.installed().current() != Some(record.tree) => {
                self.call_off(site).await;
                Ok(None)
            }
            None => Ok((record.step == UpgradeStep::OnTrial).then_some(UpgradeStep::Passed)),
        }
    }

    async fn watch_retrial(&mut self, site: &mut Site<'_>, record: &UpgradeRecord) -> Next {
        if let Some(harm) = self.investigate(site, record).await {
            return if self.is_proof(&harm) { Err(StepError::Harmed(harm)) } else { Ok(None) };
        }
        if self.now.is_well_for(RETRIAL_TIME) {
            self.return_to_service(site).await;
        }
        Ok(None)
    }

    async fn return_to_service(&mut self, site: &mut Site<'_>) {
        site.note(ServiceStep::Traffic, "the machine is healthy, and in service again".to_owned()).await;
        self.end(site).await;
    }

    async fn recover(&mut self, site: &mut Site<'_>, record: &UpgradeRecord) {
        self.look_for_harm(site, record).await;
        let unproven = harm::find_unproven(record, site.installed().statuses());
        let wait = if unproven.is_some() { RETRIAL_AFTER.get(record.retrials) } else { Some(&RECOVERY_TIME) };
        if wait.is_some_and(|wait| self.now.is_well_for(*wait)) {
            if record.changes.is_empty() || apt::check_finished().await.is_ok() {
                let Some(name) = unproven else { return self.return_to_service(site).await };
                let what =
                    format!("the machine gets clients again, to see whether the errors of {name} are over");
                site.note(ServiceStep::Traffic, what).await;
                let record = UpgradeRecord { retrials: record.retrials + 1, ..record.clone() };
                return self.enter(site, record, UpgradeStep::OnTrial).await;
            }
            self.now.well_since = None;
        }

        let awaited = unproven.map(|name| describe_wait(name, record.retrials));
        let Some(what) = self.now.doubt.as_ref().or(awaited.as_ref()).or(record.failure.as_ref()) else {
            return;
        };
        if self.now.way_back.is_none() {
            self.now.way_back =
                Some(harm::describe_way_back(&record.changes, &site.installed().service_folder()).await);
        }
        let text = self.now.way_back.as_ref().map(|way_back| format!("{what}; {way_back}"));
        site.installed().outbox().show(|status| &mut status.upgrade_harm, text);
    }
}

fn describe_wait(name: &ComponentName, retrials: usize) -> String {
    let broken = format!("{name} has broken a health rule");
    let restart = format!("awaits `swell component restart {name}`");
    match RETRIAL_AFTER.get(retrials) {
        Some(_) if retrials == 0 => format!("{broken}, and will soon be tried with clients again"),
        Some(wait) => format!("{broken}, and {restart}, or its next try within {} min", wait.as_secs() / 60),
        None => format!("{broken}, and {restart}"),
    }
}

/// Without an answer, nothing else is known to explain the harm.
async fn inquire(site: &Site<'_>, harm: &Harm) -> Circumstances {
    let (answer, circumstances) = oneshot::channel();
    site.installed().outbox().report(Report::Inquire { unwell: harm.unwell.clone(), answer }).await;
    circumstances.await.unwrap_or_default()
}

/// Every application starts anew, since one that kept running would say nothing of the new packages.
async fn restart(site: &mut Site<'_>, record: &UpgradeRecord) -> Next {
    let asked = record.must_reboot.then(|| "the release asks for it".to_owned());
    if let Some(why) = restarts::reason_to_reboot().await.or(asked) {
        return decide_to_reboot(site, &why).await;
    }

    site.installed().outbox().show_activity("the machine's services are restarting".to_owned());
    stop_services(site.installed().statuses(), patience(record)).await?;
    let outcome = restarts::restart_outdated().await?;
    if !outcome.restarted.is_empty() {
        site.note(ServiceStep::Hook, format!("restarted {}", outcome.restarted.join(", "))).await;
    }
    if let Some(why) = outcome.reason_to_reboot {
        return decide_to_reboot(site, &why).await;
    }
    if !outcome.spared.is_empty() {
        let spared = truncated_list(&outcome.spared, SPARED_SHOWN);
        site.note(ServiceStep::Hook, format!("these keep replaced code until they end: {spared}")).await;
    }
    start_services(site.installed().statuses()).await;
    Ok(Some(UpgradeStep::Starting))
}

async fn decide_to_reboot(site: &mut Site<'_>, why: &str) -> Next {
    site.note(ServiceStep::Switch, format!("rebooting, since {why}")).await;
    Ok(Some(UpgradeStep::Rebooting))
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

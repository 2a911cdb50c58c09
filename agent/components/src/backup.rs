//! Routine snapshots of a component's state: for a maintenance job, and at intervals, so that its copies on other
//! members stay fresh.

use std::time::Duration;

use groundswell_api::components::Action;
use groundswell_api::snapshots::Unsaved;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::Hook;
use groundswell_running::service::lease::LeaseFile;
use groundswell_running::service::watcher::Deadline;
use groundswell_state::dataset::DatasetRecord;
use groundswell_state::restore_points::{Copied, OwnData};
use groundswell_state::snapshots::{Limits, Reason, Snapshot, Snapshots};
use groundswell_units::clock::unix_ms;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::error::{WorkError, blocking};
use crate::installation::Installation;
use crate::jobs::{BackupOutcome, BackupRequest, Job, OneOff};
use crate::lifecycle::Lifecycle;
use crate::live_snapshot::{LiveSnapshot, Wanted};
use crate::version::{Copies, Version, snapshot_interval};

/// How long after its start a component without any snapshot gets its first.
const FIRST_AFTER: Duration = Duration::from_secs(30);
/// Standbys get only snapshots that begin once the daemon watches for them, which it does within a second of its lease.
const FIRST_FOR_STANDBYS: Duration = Duration::from_millis(1_500);
/// The pause after a skipped snapshot doubles, since each attempt may copy all of the state in vain.
const RETRY_FIRST: Duration = Duration::from_secs(60);
/// Until restored data has a snapshot, the loss of the machine may undo the restore.
const RETRY_FIRST_IF_RESTORED: Duration = Duration::from_secs(2);
/// Restored data needs a snapshot even if there is no schedule, so attempts at that have this interval.
const INTERVAL_IF_RESTORED: Duration = Duration::from_secs(300);
/// How often a schedule looks for restored data without any job, as when a service starts once its witnesses answer.
const LOOK_EVERY: Duration = Duration::from_secs(15);
const RETRY_INTERVALS_MAX: u32 = 3;
/// How long a job waits for an interrupted snapshot, which may hang in a sync.
const INTERRUPTION_WAIT: Duration = Duration::from_secs(5);
/// A snapshot shares most of its content with earlier ones, and would inherit what a disk has damaged there.
const VERIFY_EVERY_MS: u64 = 86_400_000;

/// Saves the state for a maintenance job, unless an old version still runs beside the new one for its trial.
pub(crate) async fn for_job(component: &mut Lifecycle, request: BackupRequest) -> BackupOutcome {
    let processes = component.processes();
    if processes.has_shares() && processes.supervisor().previous().is_some() {
        return BackupOutcome::OnTrial;
    }
    let Some(tree) = component.installed().current() else { return BackupOutcome::NoState };
    let version = match component.installed().load(tree).await {
        Ok(version) => version,
        Err(error) => return BackupOutcome::Failed(error.to_string()),
    };
    if version.definition.state.is_none() && !request.is_named {
        return BackupOutcome::NoState;
    }

    match save_for_job(component, &version, &request).await {
        Ok(snapshot) => {
            let what = format!("the job {} saved its state as snapshot {}", request.job, snapshot.id);
            component.installed_mut().note(ServiceStep::Maintenance, what).await;
            BackupOutcome::Saved(snapshot)
        }
        Err(error) => BackupOutcome::Failed(error.to_string()),
    }
}

/// Makes the job's snapshot and prunes its older ones.
async fn save_for_job(
    component: &mut Lifecycle,
    version: &Version,
    request: &BackupRequest,
) -> Result<Snapshot, WorkError> {
    let mut wanted = Wanted::of(component.installed(), version, Reason::Scheduled);
    wanted.job = Some(request.job.clone());
    let (snapshot, started) = save_and_go_on(component, version, wanted).await?;

    let snapshots = component.installed().snapshots();
    let job = request.job.clone();
    let keep = request.keep.into();
    let pruned = blocking(move || snapshots.prune_of_job(&job, keep)).await?;

    let saved_but =
        |error: String| WorkError::Failed(format!("it has snapshot {}, but {error}", snapshot.id));
    started.map_err(|error| saved_but(error.to_string()))?;
    pruned.map_err(|error| saved_but(format!("older ones were not removed: {error}")))?;
    Ok(snapshot)
}

/// Takes a snapshot, and starts the service again if that has stopped it. Returns also how the start went.
async fn save_and_go_on(
    component: &mut Lifecycle,
    version: &Version,
    wanted: Wanted,
) -> Result<(Snapshot, Result<(), WorkError>), WorkError> {
    component.installed().check_restored()?;
    version.check_snapshot_permitted()?;
    if let Some(why) = component.installed().outbox().status().held.clone() {
        return Err(WorkError::Blocked(why));
    }

    let may_stop = stops_for_snapshot(version) || !component.processes().is_running();
    let may_stop =
        may_stop && version.definition.has_process() && component.installed().record().stopped.is_none();
    if may_stop {
        component.stop_probes();
    }
    let saved = component.state().save(version, wanted, None).await;
    // The service must run again even if the snapshot has failed.
    let started = if may_stop { component.start_again().await } else { Ok(()) };
    Ok((saved?, started))
}

/// Makes a component's snapshots at intervals.
pub(crate) struct Schedule {
    copies: Copies,
    due: Option<Instant>,
    /// After a skipped snapshot, how long the next one waits.
    retry_pause: Option<Duration>,
    under_way: Option<UnderWay>,
    /// It had a failover's lease at the last look.
    was_leased: bool,
    /// Its data was restored, and has no snapshot yet.
    is_unsaved: bool,
    look_at: Option<Instant>,
}

/// A snapshot in the background, so that the component is probed and healed meanwhile.
struct UnderWay {
    task: JoinHandle<Result<(), WorkError>>,
    stop: DropGuard,
    interval: Duration,
}

impl Schedule {
    pub(crate) fn new(copies: Copies) -> Self {
        Self {
            copies,
            due: None,
            retry_pause: None,
            under_way: None,
            was_leased: false,
            is_unsaved: false,
            look_at: None,
        }
    }

    /// Interrupts a snapshot for a job that may stop the service or change its state.
    pub(crate) async fn give_way_to(&mut self, job: &Job) {
        match job {
            Job::Activate { .. } | Job::Revert(_) | Job::EndReplica | Job::Act(Action::Restore { .. }, _) => {
                self.interrupt().await;
                // A switch makes a snapshot itself, and the new version may cure what made others fail.
                self.retry_pause = None;
                self.due = None;
                self.is_unsaved = false;
                self.look_at = None;
            }
            Job::Act(..)
            | Job::BackUp(..)
            | Job::SaveForMigration(..)
            | Job::Run(OneOff::Migration { .. }, _)
            | Job::Settings(..)
            | Job::TakeFiles(..)
            | Job::Drain { .. }
            | Job::GiveWay(_)
            | Job::StandAside { .. } => self.interrupt().await,
            _ => {}
        }
    }

    /// Ends the snapshot that is under way, which is then due again.
    pub(crate) async fn interrupt(&mut self) {
        let Some(UnderWay { task, stop, .. }) = self.under_way.take() else { return };
        drop(stop);
        let _ = timeout(INTERRUPTION_WAIT, task).await;
        self.due = None;
        self.is_unsaved = false;
        self.look_at = None;
    }

    /// Makes a snapshot due at once if a move, a takeover or a rollback has brought data that has none.
    async fn look_for_restore(&mut self, installed: &Installation) {
        if self.look_at.is_some_and(|at| Instant::now() < at) {
            return;
        }
        self.look_at = Some(Instant::now() + LOOK_EVERY);
        let is_unsaved = lacks_snapshot_of_restore(installed).await;
        if is_unsaved && !self.is_unsaved {
            self.retry_pause = None;
            self.due = Some(Instant::now());
        }
        self.is_unsaved = is_unsaved;
    }

    /// Shows how the snapshot in the background went, if it has ended.
    async fn collect(&mut self, installed: &Installation) {
        let Some(ended) = self.under_way.take_if(|under_way| under_way.task.is_finished()) else { return };
        let saved = ended.task.await.unwrap_or_else(|panic| Err(WorkError::Failed(format!("BUG: {panic}"))));
        if saved.is_ok() {
            self.retry_pause = None;
            self.look_at = None;
        } else {
            let first = if self.is_unsaved { RETRY_FIRST_IF_RESTORED } else { RETRY_FIRST };
            let pause = self.retry_pause.map_or(first, |pause| pause.saturating_mul(2));
            let pause = pause.min(ended.interval.saturating_mul(RETRY_INTERVALS_MAX));
            self.retry_pause = Some(pause);
            self.due = Some(Instant::now() + pause);
        }
        show_problem(
            installed,
            saved.err().map(|error| format!("the scheduled snapshot was skipped: {error}")),
        );
    }

    pub(crate) async fn snapshot_if_due(&mut self, component: &mut Lifecycle) {
        self.collect(component.installed()).await;
        if self.under_way.is_some() {
            return;
        }
        let processes = component.processes();
        let Some(version) = processes.running() else { return };
        let is_held = component.installed().outbox().status().held.is_some();
        if is_held || (version.definition.has_process() && !processes.is_running()) {
            self.look_at = None;
            return;
        }
        if version.definition.state.is_some() {
            self.look_for_restore(component.installed()).await;
        }
        let own_interval = snapshot_interval(&version.definition, self.copies)
            .or(self.is_unsaved.then_some(INTERVAL_IF_RESTORED));
        let Some(interval) = failover_interval(component.installed(), version).or(own_interval) else {
            show_problem(component.installed(), None);
            return;
        };

        let lease =
            LeaseFile::of_failover(component.installed().data(), component.installed().name()).deadline();
        let is_leased = lease.is_some_and(|until| until != Deadline::NEVER);
        if is_leased && !self.was_leased {
            self.due = Some(Instant::now() + FIRST_FOR_STANDBYS);
        }
        self.was_leased = is_leased;

        let due = self.due.unwrap_or_else(|| Instant::now() + first_pause(component.installed(), interval));
        // The interval may have become shorter since then.
        let due = due.min(Instant::now() + self.retry_pause.unwrap_or(interval));
        self.due = Some(due);
        if Instant::now() < due {
            return;
        }
        if version.definition.has_live_snapshots() {
            // After an interrupted restore the state may be half of each.
            if component.installed().check_restored().is_ok() {
                let wanted = Wanted::of(component.installed(), version, Reason::Scheduled);
                let wanted = wanted.placed_in_history(component.installed()).await;
                self.under_way = Some(begin_live_snapshot(component, version, wanted, interval));
                self.due = Some(Instant::now() + interval);
            }
            return;
        }
        let is_switching = processes.supervisor().previous().is_some();
        if is_switching && stops_for_snapshot(version) {
            return;
        }

        let version = version.clone();
        take_scheduled_snapshot(component, &version).await;
        self.due = Some(Instant::now() + interval);
    }
}

async fn lacks_snapshot_of_restore(installed: &Installation) -> bool {
    let data = installed.data().to_owned();
    let name = installed.config().name.clone();
    let snapshots = installed.snapshots();
    let looked = blocking(move || {
        let Ok(record) = DatasetRecord::read(&data, &name) else { return false };
        let Ok(snapshots) = snapshots.list() else { return false };
        let own = OwnData { holding: &record.holding, snapshots: &snapshots };
        own.was_restored() && own.unsaved(Copied::NotWanted) == Some(Unsaved::Snapshot)
    });
    looked.await.unwrap_or(false)
}

/// State that moves with another component's failover must meet its bound too. It takes the shortest interval of all
/// that have a lease here.
fn failover_interval(installed: &Installation, version: &Version) -> Option<Duration> {
    let has_lease = |name: &str| LeaseFile::of_failover(installed.data(), name).exists();
    if !version.definition.has_live_snapshots()
        || version.definition.failover().is_some()
        || !has_lease(installed.name())
    {
        return None;
    }
    let leased = installed.statuses().all().into_iter().filter(|(name, _)| has_lease(name.as_str()));
    leased.filter_map(|(_, status)| status.borrow().snapshot_interval).min()
}

fn begin_live_snapshot(
    component: &Lifecycle,
    version: &Version,
    wanted: Result<Wanted, WorkError>,
    interval: Duration,
) -> UnderWay {
    let installed = component.installed();
    let live = wanted.map(|wanted| LiveSnapshot::new(installed, component.processes(), version, wanted));
    let snapshots = installed.snapshots();
    // Healing may leave the version without any job.
    let token = component.processes().until_left();
    let stop = token.clone().drop_guard();
    let task = tokio::spawn(async move {
        let snapshot = live?.take_after_hook(token).await?;
        look_after_history(snapshots, snapshot).await
    });
    UnderWay { task, stop, interval }
}

/// Returns how long this agent waits for its first snapshot. It counts from the newest one, so that restarts of the
/// agent neither put snapshots off nor bring them forward.
fn first_pause(installed: &Installation, interval: Duration) -> Duration {
    // After a start, an update or a restore, no standby is ready until it has a new snapshot.
    if LeaseFile::of_failover(installed.data(), installed.name()).exists() {
        return FIRST_FOR_STANDBYS;
    }
    let snapshots = installed.snapshots().list().unwrap_or_default();
    let is_own = |snapshot: &&Snapshot| !matches!(snapshot.reason, Reason::Fetched | Reason::BeforeRestore);
    if let Some(newest) = snapshots.iter().rfind(is_own) {
        return interval.saturating_sub(time_since(newest.unix_ms));
    }
    let current = installed.current().and_then(|tree| installed.record().version(tree));
    let started_unix_ms = current.map_or(0, |version| version.ran_unix_ms);
    FIRST_AFTER.saturating_sub(time_since(started_unix_ms))
}

fn time_since(then_unix_ms: u64) -> Duration {
    Duration::from_millis(unix_ms().saturating_sub(then_unix_ms))
}

fn stops_for_snapshot(version: &Version) -> bool {
    version.definition.has_process() && !version.has_hook(Hook::Backup)
}

/// Saves the state of a release from before 0.4.0, with the service stopped if need be, and shows a failure in the status.
async fn take_scheduled_snapshot(component: &mut Lifecycle, version: &Version) {
    let wanted = Wanted::of(component.installed(), version, Reason::Scheduled);
    // A start that has failed shows in the status, and is retried.
    let saved = match save_and_go_on(component, version, wanted).await {
        Ok((snapshot, _)) => look_after_history(component.installed().snapshots(), snapshot).await,
        Err(error) => Err(error),
    };
    let problem = saved.err().map(|error| format!("the scheduled snapshot failed: {error}"));
    show_problem(component.installed(), problem);
}

fn show_problem(installed: &Installation, problem: Option<String>) {
    if let Some(why) = &problem {
        tracing::warn!(component = installed.name(), "{why}");
    }
    installed.outbox().show(|status| &mut status.snapshot_problem, problem);
}

/// Packs a new scheduled snapshot, verifies it if none has been for a day, and removes those that have expired.
async fn look_after_history(snapshots: Snapshots, new: Snapshot) -> Result<(), WorkError> {
    let work = blocking(move || {
        // It stays as it is if that fails, which only takes more space.
        let _ = snapshots.pack(new.id, &Limits::beside_service(CancellationToken::new()));
        let verified = snapshots.newest_verified().and_then(|id| snapshots.get(id).ok());
        let is_due = verified.is_none_or(|verified| verified.unix_ms.abs_diff(new.unix_ms) > VERIFY_EVERY_MS);
        // What is found damaged is set aside, so that the next snapshot stores it again.
        let checked = if is_due { snapshots.verify_and_remember(new.id) } else { Ok(()) };
        let pruned =
            snapshots.prune_scheduled().map_err(|error| format!("older ones were not removed: {error}"));
        checked.map_err(|error| error.to_string()).and(pruned)
    });
    work.await?.map_err(WorkError::Failed)
}

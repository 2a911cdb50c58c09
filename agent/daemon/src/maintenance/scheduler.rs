//! The task of one maintenance job. It waits for the job's next *slot*, the time in which this machine may begin a run,
//! has `work` perform the run, and reports it.
//!
//! Under systemd it sets a timer, which asks for the run through the control API. Without a timer, or if that stays
//! silent, the task starts the run itself. An operator can ask for a run at any time.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::components::ActionError;
use groundswell_api::maintenance::{DiskView, JobView, Outcome, Run, RunAnswer, RunRequest, Slot, StartedBy};
use groundswell_config::JobConfig;
use groundswell_config::timetable::Place;
use groundswell_running::service::systemd::timers::Timer;
use groundswell_units::clock::{unix_ms, unix_seconds};
use groundswell_units::formatting::roughly;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::jobs::{JobContext, Request, RunResult};
use super::record::{self, JobRecord};
use super::work::{self, Attempt, TRIAL_POLL};

/// How long the task sleeps at most, since the wall clock may be set and the machine may be suspended.
const SLEEP_MAX: Duration = Duration::from_secs(30);
/// Seconds after which the agent starts a run that its timer has not.
const TIMER_WAIT_MAX: u64 = 30;
const TIMER_REMOVAL_TIMEOUT: Duration = Duration::from_secs(3);

/// A request to run the job, from an operator or from the timer.
pub(super) struct Call {
    pub(super) request: RunRequest,
    pub(super) answer: oneshot::Sender<RunResult>,
}

impl Call {
    pub(super) fn reply(self, result: RunResult) {
        // The client may have gone.
        let _ = self.answer.send(result);
    }

    /// Answers a call that comes during a run. For the timer that is no error.
    fn reply_busy(self, running_for: Duration) {
        let what = format!("it has been running for {}", roughly(running_for.as_secs()));
        if self.request.if_due {
            self.reply(Ok(RunAnswer { run: None, what }));
        } else {
            self.reply(Err(ActionError::Refused(what)));
        }
    }
}

/// Who is to start the run of a slot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trigger {
    Undecided,
    /// The timer is set, and still expected to call.
    Timer(Slot),
    Agent(Slot),
}

/// The task's ends of its channels to `Maintenance`.
pub(super) struct Channels {
    pub(super) config: watch::Receiver<JobConfig>,
    pub(super) calls: mpsc::Receiver<Call>,
    pub(super) view: watch::Sender<JobView>,
    pub(super) stop: CancellationToken,
}

struct Scheduler {
    context: Arc<JobContext>,
    disks: watch::Receiver<Vec<DiskView>>,
    channels: Channels,
    job: JobConfig,
    folder: PathBuf,
    place: Place,
    record: JobRecord,
    /// The record as it is on the disk.
    saved: JobRecord,
    timer: Timer,
    trigger: Trigger,
    /// Why the run that is due has not begun.
    waits: Option<String>,
}

/// Returns what the configuration alone says of a job.
pub(super) fn describe(job: &JobConfig, context: &JobContext) -> JobView {
    JobView {
        name: job.name.clone(),
        job: job.kind.name().to_owned(),
        components: context.components_of(job),
        schedule: job.timetable.to_string(),
        ..JobView::default()
    }
}

/// Removes what is left of a job, except for its snapshots.
pub(super) async fn remove(name: &str, context: &JobContext) {
    let folder = record::root(&context.data).join(name);
    Timer::new(name, &context.data).remove().await;
    work::stop_orphans(name, &context.data).await;
    // The next agent tries again.
    let _ = tokio::task::spawn_blocking(move || std::fs::remove_dir_all(folder)).await;
}

/// Runs the job's task until it is stopped.
pub(super) async fn run(context: Arc<JobContext>, disks: watch::Receiver<Vec<DiskView>>, channels: Channels) {
    let job = channels.config.borrow().clone();
    let folder = record::root(&context.data).join(&job.name);
    let record = JobRecord::read(&folder);
    let mut documents = context.documents.clone();
    let mut scheduler = Scheduler {
        timer: Timer::new(&job.name, &context.data),
        place: context.place(),
        saved: record.clone(),
        context,
        disks,
        channels,
        job,
        folder,
        record,
        trigger: Trigger::Undecided,
        waits: None,
    };

    scheduler.recover().await;
    while !scheduler.channels.stop.is_cancelled() {
        let pause = scheduler.step().await;
        tokio::select! {
            () = scheduler.channels.stop.cancelled() => {}
            Ok(()) = scheduler.channels.config.changed() => {
                scheduler.job = scheduler.channels.config.borrow_and_update().clone();
                scheduler.trigger = Trigger::Undecided;
            }
            Ok(()) = documents.changed() => scheduler.place = scheduler.context.place(),
            Some(call) = scheduler.channels.calls.recv() => {
                let result = scheduler.answer(&call.request).await;
                call.reply(result);
            }
            () = sleep(pause.min(SLEEP_MAX)) => {}
        }
    }
    let _ = timeout(TIMER_REMOVAL_TIMEOUT, scheduler.timer.remove()).await;
}

impl Scheduler {
    /// Ends what an agent that was killed has left.
    async fn recover(&mut self) {
        self.timer.remove().await;
        if let Some((began, started_by)) = self.record.running {
            work::stop_orphans(&self.job.name, &self.context.data).await;
            let what = "the agent exited during the run".to_owned();
            self.report(Run { began, took_ms: 0, started_by, outcome: Outcome::Failed, what }).await;
        }
    }

    fn next_slot(&self, now: u64) -> Option<Slot> {
        self.job.timetable.next(self.place, self.record.progress, now)
    }

    /// Does what is due. Returns how long to sleep before the next step.
    async fn step(&mut self) -> Duration {
        self.record.reset_if_outdated(self.job.timetable.to_string(), unix_seconds());
        self.report_missed().await;
        self.save().await;

        let Some(slot) = self.next_slot(unix_seconds()) else { return SLEEP_MAX };
        self.choose_trigger(slot).await;
        let expects_timer = self.trigger == Trigger::Timer(slot);
        let mut begin_at = slot.at;
        if expects_timer {
            let half_the_slot = (slot.until - slot.at).div_ceil(2);
            begin_at += TIMER_WAIT_MAX.min(half_the_slot);
        }

        let left = Duration::from_millis((begin_at * 1_000).saturating_sub(unix_ms()));
        let is_due = left.is_zero();
        self.waits = if is_due { work::obstacle(&self.job, &self.context) } else { None };
        self.publish();
        if self.waits.is_some() {
            return TRIAL_POLL;
        }

        if is_due && unix_seconds() < slot.until {
            if expects_timer {
                tracing::warn!(
                    "{} did not start its job, so the agent does: see `systemctl status`.",
                    self.timer.name()
                );
            }
            self.perform(StartedBy::Agent, Some(slot)).await;
        }
        left
    }

    /// Reports the slots that have passed without a run, all as one, and moves the timetable past them.
    async fn report_missed(&mut self) {
        let now = unix_seconds();
        let Some(missed) = self.next_slot(0) else { return };
        if now < missed.until {
            return;
        }

        let current_round = self.next_slot(now).map_or(now, |slot| slot.round.min(now));
        self.record.progress.since = current_round.max(missed.at + 1);
        self.record.progress.tried_round = Some(missed.round);

        let why = self.waits.take().unwrap_or_else(|| "the agent was not running, or was held up".to_owned());
        let what =
            format!("it could not begin in the {} that it had: {why}", roughly(missed.until - missed.at));
        self.report(Run {
            began: missed.at,
            took_ms: 0,
            started_by: StartedBy::Agent,
            outcome: Outcome::Missed,
            what,
        })
        .await;
    }

    /// Decides who starts the run of `slot`, unless that is decided, and sets the timer if it can.
    async fn choose_trigger(&mut self, slot: Slot) {
        if self.trigger == Trigger::Timer(slot) || self.trigger == Trigger::Agent(slot) {
            return;
        }

        self.trigger = Trigger::Agent(slot);
        if !work::uses_systemd(&self.job) {
            self.timer.remove().await;
        } else if slot.at > unix_seconds() + 1 {
            match self.timer.set(slot.at, &self.context.socket).await {
                Ok(()) => self.trigger = Trigger::Timer(slot),
                Err(error) => tracing::warn!(job = self.job.name, "The agent starts a job itself: {error}."),
            }
        }
    }

    async fn answer(&mut self, request: &RunRequest) -> RunResult {
        if request.if_due { Ok(self.answer_timer().await) } else { self.answer_operator().await }
    }

    async fn answer_operator(&mut self) -> RunResult {
        if let Some(why) = work::obstacle(&self.job, &self.context) {
            return Err(ActionError::Refused(why));
        }
        let run = self.perform(StartedBy::Operator, None).await;
        Ok(RunAnswer { what: run.what.clone(), run: Some(run) })
    }

    async fn answer_timer(&mut self) -> RunAnswer {
        let now = unix_seconds();
        let Some(slot) = self.next_slot(now).filter(|slot| slot.at <= now) else {
            return RunAnswer { run: None, what: "it is not due".to_owned() };
        };
        if let Some(why) = work::obstacle(&self.job, &self.context) {
            // The timer will not call again.
            self.trigger = Trigger::Agent(slot);
            return RunAnswer { run: None, what: format!("it waits: {why}") };
        }
        let run = self.perform(StartedBy::Timer, Some(slot)).await;
        RunAnswer { what: run.what.clone(), run: Some(run) }
    }

    /// Performs, records and reports one run. An operator's run has no slot, and leaves the timetable alone.
    async fn perform(&mut self, started_by: StartedBy, slot: Option<Slot>) -> Run {
        let began = unix_seconds();
        let clock = Instant::now();
        self.record.running = Some((began, started_by));
        self.waits = None;
        if let Some(slot) = slot {
            self.record.progress.tried_round = Some(slot.round);
        }
        self.save().await;
        self.publish();

        let (outcome, what) = self.work(slot, clock).await;

        let progress = &mut self.record.progress;
        match slot {
            // Slots that began during the run are left out.
            Some(slot) => {
                progress.since = progress.since.max(unix_seconds());
                if outcome == Outcome::Ok {
                    progress.done_round = Some(slot.round);
                }
            }
            None => self.waits = Some("an operator's run was in progress".to_owned()),
        }

        let took_ms = u64::try_from(clock.elapsed().as_millis()).unwrap_or(u64::MAX);
        let run = Run { began, took_ms, started_by, outcome, what };
        self.report(run.clone()).await;
        run
    }

    /// Does the job's work, and meanwhile turns further calls away.
    async fn work(&mut self, slot: Option<Slot>, began: Instant) -> (Outcome, String) {
        let attempt = Attempt {
            job: &self.job,
            context: &self.context,
            disks: self.disks.borrow().clone(),
            until: slot.map_or(0, |slot| slot.until),
            stop: &self.channels.stop,
        };
        let mut working = std::pin::pin!(attempt.perform());
        loop {
            tokio::select! {
                ended = &mut working => return ended,
                Some(call) = self.channels.calls.recv() => call.reply_busy(began.elapsed()),
            }
        }
    }

    async fn report(&mut self, run: Run) {
        self.record.add(run.clone());
        self.save().await;
        self.publish();
        // This fails only when the agent is shutting down.
        let _ = self.context.requests.send(Request::Report { job: self.job.name.clone(), run }).await;
    }

    /// Writes the record if it has changed. A failure is only logged: a full disk must not keep a job from running,
    /// which may be what makes room.
    async fn save(&mut self) {
        if self.saved == self.record {
            return;
        }
        self.saved = self.record.clone();
        let record = self.record.clone();
        let folder = self.folder.clone();
        if let Ok(Err(why)) = tokio::task::spawn_blocking(move || record.write(&folder)).await {
            tracing::warn!(job = self.job.name, "A restart would forget this job's last run: {why}.");
        }
    }

    /// Updates what the status shows of the job.
    fn publish(&self) {
        let next = self.next_slot(unix_seconds());
        let is_due = next.is_some_and(|slot| slot.at <= unix_seconds());
        let has_timer = matches!(self.trigger, Trigger::Timer(_));
        self.channels.view.send_replace(JobView {
            next,
            timer: has_timer.then(|| self.timer.name()),
            waits: if is_due { self.waits.clone() } else { None },
            running_since: self.record.running.map(|(began, _)| began),
            runs: self.record.runs.clone(),
            succeeded: self.record.succeeded,
            ..describe(&self.job, &self.context)
        });
    }
}

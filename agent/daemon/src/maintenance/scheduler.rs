//! One job's task: waits for its slot, has it done, and reports each run.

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

use super::jobs::{Request, RunResult, Surroundings};
use super::record::{self, JobRecord};
use super::work::{self, Attempt, TRIAL_POLL};

/// The wall clock may be set, and the machine may sleep.
const SLEEP_MAX: Duration = Duration::from_secs(30);
/// Seconds after which the agent starts a run that its timer has not.
const TIMER_WAIT_MAX: u64 = 30;
const TIMER_REMOVAL_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Channels {
    pub(super) config: watch::Receiver<JobConfig>,
    pub(super) calls: mpsc::Receiver<(RunRequest, oneshot::Sender<RunResult>)>,
    pub(super) view: watch::Sender<JobView>,
    pub(super) stop: CancellationToken,
}

struct Scheduler {
    surroundings: Arc<Surroundings>,
    disks: watch::Receiver<Vec<DiskView>>,
    channels: Channels,
    job: JobConfig,
    folder: PathBuf,
    place: Place,
    record: JobRecord,
    /// As it is on the disk.
    saved: JobRecord,
    timer: Timer,
    /// The slot that the timer was last set for, and whether it is still expected to call.
    timer_for: Option<(Slot, bool)>,
    /// Why the run that is due has not begun.
    waits: Option<String>,
}

/// What the configuration alone says of a job.
pub(super) fn describe(job: &JobConfig, surroundings: &Surroundings) -> JobView {
    JobView {
        name: job.name.clone(),
        job: job.kind.name().to_owned(),
        components: surroundings.components_of(job),
        schedule: job.timetable.to_string(),
        ..JobView::default()
    }
}

/// Removes what is left of a job, except for its snapshots.
pub(super) async fn remove(name: &str, surroundings: &Surroundings) {
    let folder = record::root(&surroundings.data).join(name);
    Timer::new(name, &surroundings.data).remove().await;
    work::stop_orphans(name, &surroundings.data).await;
    // The next agent tries again.
    let _ = tokio::task::spawn_blocking(move || std::fs::remove_dir_all(folder)).await;
}

pub(super) async fn run(
    surroundings: Arc<Surroundings>,
    disks: watch::Receiver<Vec<DiskView>>,
    channels: Channels,
) {
    let job = channels.config.borrow().clone();
    let folder = record::root(&surroundings.data).join(&job.name);
    let record = JobRecord::read(&folder);
    let mut documents = surroundings.documents.clone();
    let mut scheduler = Scheduler {
        timer: Timer::new(&job.name, &surroundings.data),
        place: surroundings.place(),
        saved: record.clone(),
        surroundings,
        disks,
        channels,
        job,
        folder,
        record,
        timer_for: None,
        waits: None,
    };
    scheduler.recover().await;
    while !scheduler.channels.stop.is_cancelled() {
        let pause = scheduler.step().await;
        tokio::select! {
            () = scheduler.channels.stop.cancelled() => {}
            Ok(()) = scheduler.channels.config.changed() => {
                scheduler.job = scheduler.channels.config.borrow_and_update().clone();
                scheduler.timer_for = None;
            }
            Ok(()) = documents.changed() => scheduler.place = scheduler.surroundings.place(),
            Some((request, answer)) = scheduler.channels.calls.recv() => {
                // The client may have gone.
                let _ = answer.send(scheduler.answer(request).await);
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
            work::stop_orphans(&self.job.name, &self.surroundings.data).await;
            let what = "the agent ended during the run".to_owned();
            self.report(Run { began, took_ms: 0, started_by, outcome: Outcome::Failed, what }).await;
        }
    }

    fn next_slot(&self, now: u64) -> Option<Slot> {
        self.job.timetable.next(self.place, self.record.progress, now)
    }

    /// Does what is due. Returns how long nothing is.
    async fn step(&mut self) -> Duration {
        self.record.follow(self.job.timetable.to_string(), unix_seconds());
        self.report_missed().await;
        self.save().await;
        let Some(slot) = self.next_slot(unix_seconds()) else { return SLEEP_MAX };
        let begin = match self.set_timer(slot).await {
            true => slot.at + TIMER_WAIT_MAX.min((slot.until - slot.at).div_ceil(2)),
            false => slot.at,
        };
        let left = Duration::from_millis((begin * 1_000).saturating_sub(unix_ms()));
        self.waits = work::obstacle(&self.job, &self.surroundings).filter(|_| left.is_zero());
        self.publish();
        if self.waits.is_some() {
            return TRIAL_POLL;
        }
        if left.is_zero() && unix_seconds() < slot.until {
            if self.timer_for == Some((slot, true)) {
                tracing::warn!(
                    "{} did not start its job, so the agent does: see `systemctl status`.",
                    self.timer.name()
                );
            }
            self.perform(StartedBy::Agent, Some(slot)).await;
        }
        left
    }

    /// One report covers all slots that have passed.
    async fn report_missed(&mut self) {
        let now = unix_seconds();
        let Some(missed) = self.next_slot(0).filter(|slot| slot.until <= now) else { return };
        self.record.progress.since =
            self.next_slot(now).map_or(now, |slot| slot.round.min(now)).max(missed.at + 1);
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

    /// Returns whether a timer will ask for this run.
    async fn set_timer(&mut self, slot: Slot) -> bool {
        if self.timer_for.is_none_or(|(known, _)| known != slot) {
            let mut is_set = false;
            if !work::uses_systemd(&self.job) {
                self.timer.remove().await;
            } else if slot.at > unix_seconds() + 1 {
                let set = self.timer.set(slot.at, &self.surroundings.socket).await;
                is_set = set
                    .inspect_err(|error| {
                        tracing::warn!(job = self.job.name, "The agent starts a job itself: {error}.");
                    })
                    .is_ok();
            }
            self.timer_for = Some((slot, is_set));
        }
        self.timer_for == Some((slot, true))
    }

    async fn answer(&mut self, request: RunRequest) -> RunResult {
        let now = unix_seconds();
        let obstacle = work::obstacle(&self.job, &self.surroundings);
        let run = match (request.if_due, self.next_slot(now).filter(|slot| slot.at <= now), obstacle) {
            (false, _, Some(why)) => return Err(ActionError::Refused(why)),
            (false, _, None) => self.perform(StartedBy::Operator, None).await,
            (true, Some(slot), None) => self.perform(StartedBy::Timer, Some(slot)).await,
            (true, Some(slot), Some(why)) => {
                self.timer_for = Some((slot, false));
                return Ok(RunAnswer { run: None, what: format!("it waits: {why}") });
            }
            (true, None, _) => return Ok(RunAnswer { run: None, what: "it is not due".to_owned() }),
        };
        Ok(RunAnswer { what: run.what.clone(), run: Some(run) })
    }

    /// An operator's run has no slot, and leaves the timetable alone.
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
        let attempt = Attempt {
            job: &self.job,
            surroundings: &self.surroundings,
            disks: self.disks.borrow().clone(),
            until: slot.map_or(0, |slot| slot.until),
            stop: &self.channels.stop,
        };
        let (outcome, what) = {
            let mut working = std::pin::pin!(attempt.perform());
            loop {
                tokio::select! {
                    ended = &mut working => break ended,
                    Some((request, answer)) = self.channels.calls.recv() => {
                        let what = format!("it has been running for {}", roughly(clock.elapsed().as_secs()));
                        let _ = answer.send(match request.if_due {
                            true => Ok(RunAnswer { run: None, what }),
                            false => Err(ActionError::Refused(what)),
                        });
                    }
                }
            }
        };
        let progress = &mut self.record.progress;
        match slot {
            // Slots that began during the run are left out.
            Some(slot) => {
                progress.since = progress.since.max(unix_seconds());
                progress.done_round = (outcome == Outcome::Ok).then_some(slot.round).or(progress.done_round);
            }
            None => self.waits = Some("an operator's run went on".to_owned()),
        }
        let took_ms = u64::try_from(clock.elapsed().as_millis()).unwrap_or(u64::MAX);
        let run = Run { began, took_ms, started_by, outcome, what };
        self.report(run.clone()).await;
        run
    }

    async fn report(&mut self, run: Run) {
        self.record.add(run.clone());
        self.save().await;
        self.publish();
        // This fails only when the agent is shutting down.
        let _ = self.surroundings.requests.send(Request::Report { job: self.job.name.clone(), run }).await;
    }

    /// A full disk must not keep a job from running, which may be what makes room.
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

    fn publish(&self) {
        let next = self.next_slot(unix_seconds());
        self.channels.view.send_replace(JobView {
            next,
            timer: self.timer_for.filter(|(_, is_set)| *is_set).map(|_| self.timer.name()),
            waits: self.waits.clone().filter(|_| next.is_some_and(|slot| slot.at <= unix_seconds())),
            running_since: self.record.running.map(|(began, _)| began),
            runs: self.record.runs.clone(),
            succeeded: self.record.succeeded,
            ..describe(&self.job, &self.surroundings)
        });
    }
}

//! Drives the core's [`Scheduler`] for one task: delivers its questions, runs the command, and shows how it stands.

use std::path::PathBuf;
use std::time::Duration;

use groundswell_api::calls::{Caller as _, request};
use groundswell_api::schedules::ScheduleReport;
use groundswell_application::schedules::{TaskRelease, resumption};
use groundswell_components::jobs::{OneOff, OneOffError, ScheduledRun};
use groundswell_explain::schedules::TaskWords;
use groundswell_history::audit::{Entry, Kind};
use groundswell_protocol::lease::duty::JobEnd;
use groundswell_protocol::lease::scheduled::{
    Effect, Grantors, Input, Readiness, Resumption, RunState, Scheduler, Situation, TaskId, Trouble,
};
use groundswell_protocol::time::{Time, UnixSeconds};
use groundswell_release::definition::Definition;
use groundswell_release::disk::{read_json, write_json};
use groundswell_release::schedule::Schedule;
use groundswell_running::service::watcher::Deadline;
use groundswell_storage::access::create_private;
use groundswell_storage::archive::{self, DatedRelease};
use groundswell_units::clock::unix_seconds;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet, spawn_blocking};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::grantor::grantors_of;
use crate::duties::now;
use crate::mailbox::{Mailbox, Request, Responder, respond};
use crate::peers::Peers;

const TICK: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Surroundings {
    pub(super) data: PathBuf,
    pub(super) folder: PathBuf,
    pub(super) peers: Peers,
    pub(super) mailbox: Mailbox,
}

/// What the event loop knows of the task's component.
#[derive(Clone)]
pub(super) struct Conditions {
    /// Its current version still has this schedule.
    pub(super) is_wanted: bool,
    /// It is stopped or gone, which also ends a run that the schedule has started.
    pub(super) is_halted: bool,
    pub(super) readiness: Readiness,
    pub(super) release_grantors: Option<Grantors>,
}

impl Conditions {
    /// Starts no run, and ends the one that goes on.
    pub(super) const RETIRED: Self =
        Self { is_wanted: false, is_halted: true, readiness: Readiness::Unable, release_grantors: None };
}

/// An operator's wish for a run.
pub(super) struct Demand {
    pub(super) output: mpsc::Sender<String>,
    pub(super) answer: Responder<Result<(), OneOffError>>,
}

impl Demand {
    fn refuse(self, why: String) {
        respond(self.answer, Err(OneOffError::NotStarted(why)));
    }
}

/// The event loop's end of a driver.
pub(super) struct Handle {
    pub(super) task: TaskId,
    pub(super) schedule: Schedule,
    conditions: watch::Sender<Conditions>,
    demands: mpsc::Sender<Demand>,
    report: watch::Receiver<Option<ScheduleReport>>,
    driving: AbortOnDropHandle<()>,
}

impl Handle {
    pub(super) fn spawn(
        around: Surroundings,
        task: TaskId,
        schedule: Schedule,
        conditions: Conditions,
    ) -> Self {
        let conditions = watch::Sender::new(conditions);
        let (demands, demanded) = mpsc::channel(1);
        let driver = Driver {
            around,
            task: task.clone(),
            schedule: schedule.clone(),
            conditions: conditions.subscribe(),
            report: watch::Sender::new(None),
            inputs: JoinSet::new(),
            demand: None,
            deadline: watch::Sender::new(Deadline::at(0)),
            halt: CancellationToken::new(),
        };
        let report = driver.report.subscribe();
        let driving = AbortOnDropHandle::new(tokio::spawn(driver.run(demanded)));
        Self { task, schedule, conditions, demands, report, driving }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.driving.is_finished()
    }

    pub(super) fn tell(&self, conditions: Conditions) {
        self.conditions.send_replace(conditions);
    }

    pub(super) fn demand(&self, demand: Demand) {
        if let Err(error) = self.demands.try_send(demand) {
            error.into_inner().refuse("another run of it is about to start".to_owned());
        }
    }

    pub(super) fn report(&self) -> Option<ScheduleReport> {
        self.report.borrow().clone()
    }
}

/// When a schedule came to this machine. It is stored, so that even its first run is made up after a restart.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Arrival {
    schedule: u64,
    since: UnixSeconds,
}

struct Driver {
    around: Surroundings,
    task: TaskId,
    schedule: Schedule,
    conditions: watch::Receiver<Conditions>,
    report: watch::Sender<Option<ScheduleReport>>,
    /// The calls and the run that are under way.
    inputs: JoinSet<Input>,
    /// The operator whose run has yet to start.
    demand: Option<Demand>,
    deadline: watch::Sender<Deadline>,
    halt: CancellationToken,
}

impl Driver {
    async fn run(mut self, mut demands: mpsc::Receiver<Demand>) {
        // The event loop starts another driver if this one ends early.
        let Ok(seed) = getrandom::u64() else { return };
        let Ok(arrival) = self.recall_arrival().await else { return };
        let mut scheduler = Scheduler::new(self.around.peers.own_node(), seed);
        if let Ok(Some(resumption)) = self.recall_resumption(arrival).await {
            scheduler.resume(resumption);
        }
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        while self.is_wanted() || !scheduler.is_idle() {
            let input = tokio::select! {
                Some(Ok(input)) = self.inputs.join_next() => input,
                Some(demand) = demands.recv(), if self.demand.is_none() => {
                    self.demand = Some(demand);
                    Input::Demand
                }
                _ = ticks.tick() => Input::Tick,
            };
            for effect in self.feed(&mut scheduler, arrival, input) {
                self.perform(effect);
            }
            self.show(&scheduler);
        }
        let path = self.arrival_path();
        // A file that stays does no harm, since the releases tell when the schedule comes back.
        let _ = spawn_blocking(move || std::fs::remove_file(path)).await;
    }

    fn is_wanted(&self) -> bool {
        self.conditions.borrow().is_wanted
    }

    fn arrival_path(&self) -> PathBuf {
        self.around.folder.join(format!("{}.{}.json", self.task.component, self.task.name))
    }

    fn recall_arrival(&self) -> JoinHandle<Arrival> {
        let fresh = Arrival { schedule: self.schedule.times.fingerprint(), since: unix_seconds() };
        let folder = self.around.folder.clone();
        let path = self.arrival_path();
        spawn_blocking(move || {
            if let Ok(Some(stored)) = read_json::<Arrival>(&path)
                && stored.schedule == fresh.schedule
            {
                return stored;
            }
            // A full disk must not keep the task from running. After its first run the grantors know enough.
            let _ = create_private(&folder);
            let _ = write_json(&path, &fresh, 0o600);
            fresh
        })
    }

    fn recall_resumption(&self, arrival: Arrival) -> JoinHandle<Option<Resumption>> {
        let Surroundings { data, peers, .. } = self.around.clone();
        let task = self.task.clone();
        spawn_blocking(move || {
            let census = peers.census()?;
            let member = census.member(&peers.own_node())?;
            let archived = archive::read_dated(&data, &task.component).ok()?;
            let own = archived.iter().filter(|release| release.manifest.select.includes(&census, member));
            let releases: Vec<_> = own.filter_map(|release| task_release(release, &task.name)).collect();
            resumption(&releases, arrival.schedule, arrival.since)
        })
    }

    fn feed(&self, scheduler: &mut Scheduler, arrival: Arrival, input: Input) -> Vec<Effect> {
        let peers = &self.around.peers;
        let conditions = self.conditions.borrow().clone();
        if conditions.is_halted {
            self.halt.cancel();
        }
        let census = if self.task.ring.is_some() { peers.census() } else { None };
        let Some(grantors) = grantors_of(&self.task, peers.own_node(), census.as_deref()) else {
            return Vec::new();
        };
        let situation = Situation {
            now: now(),
            clock: unix_seconds(),
            next_after: &|time| self.schedule.times.next_after(time),
            schedule: arrival.schedule,
            since: arrival.since,
            makes_up: self.schedule.makes_up,
            readiness: if conditions.is_wanted { conditions.readiness } else { Readiness::Unable },
            grantors: &grantors,
            release_grantors: conditions.release_grantors.as_ref(),
            is_member: &|node| census.as_ref().is_none_or(|census| census.member(node).is_some()),
            machines: census.as_ref().map_or(1, |census| census.always_on().count() as u64),
        };
        let mut effects = Vec::new();
        scheduler.handle(&situation, input, &mut effects);
        effects
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Ask(asked) => {
                let peers = self.around.peers.clone();
                let call = request::Scheduled { task: self.task.clone(), question: asked.question.clone() };
                self.inputs.spawn(async move {
                    let answer = peers.ask(asked.grantor, &call).await;
                    Input::Answered(asked, answer.ok().flatten())
                });
            }
            Effect::Start { due, until } => self.start(due, until),
            Effect::Extend { until } => {
                self.deadline.send_replace(Deadline::at(until.0));
            }
            Effect::Refuse(obstacle) => {
                if let Some(demand) = self.demand.take() {
                    demand.refuse(self.words().obstacle(&obstacle));
                }
            }
            Effect::Record(gap) => {
                let what =
                    format!("In {}, {}.", self.task.component, self.words().trouble(&Trouble::Missed(gap)));
                tracing::warn!("{what}");
                let mailbox = self.around.mailbox.clone();
                let component = Some(self.task.component.clone());
                let entry = Box::new(Entry { component, ..Entry::new(Kind::Service, what) });
                tokio::spawn(async move { mailbox.tell(Request::Record(entry)).await });
            }
        }
    }

    fn start(&mut self, due: UnixSeconds, until: Time) {
        // Each run has its own channel, so that no renewal reaches an earlier one.
        self.deadline = watch::Sender::new(Deadline::at(until.0));
        self.halt = CancellationToken::new();
        let mut run = ScheduledRun {
            name: self.task.name.clone(),
            due,
            timeout: self.schedule.timeout,
            deadline: self.deadline.subscribe(),
            unwanted: self.halt.clone(),
            output: None,
        };
        let mut operator = None;
        if let Some(demand) = self.demand.take() {
            // An operator may well stop a service in order to run a task.
            run.unwanted = CancellationToken::new();
            run.output = Some(demand.output);
            operator = Some(demand.answer);
        }

        let mailbox = self.around.mailbox.clone();
        let component = self.task.component.clone();
        self.inputs.spawn(async move {
            let running = mailbox.ask(|answer| Request::Run(component, OneOff::Scheduled(run), answer));
            let Ok(outcome) = running.await else { return Input::JobEnded(JobEnd::Unknown) };
            let end = match &outcome {
                Ok(()) => JobEnd::Ran(Ok(())),
                Err(OneOffError::Failed(why)) => JobEnd::Ran(Err(why.clone())),
                Err(OneOffError::NotStarted(why)) => JobEnd::NotStarted(why.clone()),
            };
            if let Some(operator) = operator {
                respond(operator, outcome);
            }
            Input::JobEnded(end)
        });
    }

    fn show(&self, scheduler: &Scheduler) {
        let failed_on = match scheduler.trouble() {
            Some(Trouble::Ended(run)) if matches!(run.state, RunState::Failed(_)) => Some(run.holder.node),
            _ => None,
        };
        self.report.send_replace(Some(ScheduleReport {
            task: self.task.clone(),
            schedule: self.schedule.times.to_string(),
            last: scheduler.last_run().cloned(),
            next: scheduler.next_run(),
            trouble: scheduler.trouble().map(|trouble| self.words().trouble(trouble)),
            failed_on,
        }));
    }

    fn words(&self) -> TaskWords<'_> {
        TaskWords { task: &self.task, times: &self.schedule.times, census: self.around.peers.census() }
    }
}

/// Returns `None` if this agent cannot read the release's definition.
fn task_release(release: &DatedRelease, task: &str) -> Option<TaskRelease> {
    let definition = release.manifest.definition.as_deref().map(Definition::parse).transpose().ok()?;
    let schedules = definition.unwrap_or_default().schedules;
    Some(TaskRelease {
        order: release.manifest.order,
        schedule: schedules.get(task).map(|schedule| schedule.times.fingerprint()),
        arrived: release.arrived,
        completed: release.completed,
    })
}

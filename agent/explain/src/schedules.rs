//! Scheduled tasks in words: their last and next runs, and what has gone wrong.

use std::collections::BTreeMap;
use std::sync::Arc;

use groundswell_api::messages::AgentStatus;
use groundswell_api::output::pointing_to_logs;
use groundswell_api::schedules::ScheduleReport;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::lease::scheduled::{
    CLOCKS_AGREE_WITHIN_S, Obstacle, Run, RunState, TaskId, Trouble,
};
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::schedule::Times;
use groundswell_units::formatting::roughly;

use crate::Wording;

/// One scheduled task in one environment.
#[derive(Clone, Debug)]
pub struct ScheduleRow {
    pub component: ComponentName,
    /// It is `None` for a task that runs on every machine.
    pub environment: Option<String>,
    /// As in `shop mail`, or `shop mail (staging)`.
    pub name: String,
    pub schedule: String,
    pub last: String,
    pub next: String,
    /// Says that the schedule does not run as in cron.
    pub warning: Option<String>,
    pub has_trouble: bool,
}

/// Lists the fleet's scheduled tasks, those in trouble first.
pub fn rows(agent: &AgentStatus, wording: &Wording) -> Vec<ScheduleRow> {
    let mut by_task = BTreeMap::<&TaskId, Vec<&ScheduleReport>>::new();
    for report in agent.health.reports.iter().flat_map(|machine| &machine.schedules) {
        by_task.entry(&report.task).or_default().push(report);
    }
    let has_environments =
        agent.node.members.windows(2).any(|pair| pair[0].enrolment.ring != pair[1].enrolment.ring);

    let mut rows = Vec::new();
    for (task, reports) in by_task {
        let place = match &task.ring {
            None => " (every machine)".to_owned(),
            Some(ring) if has_environments => format!(" ({ring})"),
            Some(_) => String::new(),
        };
        let next = reports.iter().filter_map(|report| report.next).min();
        let has_trouble = reports.iter().any(|report| report.trouble.is_some());
        let name = format!("{} {}{place}", task.component, task.name);
        let schedule = reports[0].schedule.clone();
        rows.push(ScheduleRow {
            warning: Times::decode(&schedule).and_then(|times| times.warning(&name)),
            component: task.component.clone(),
            environment: task.ring.clone(),
            name,
            schedule,
            last: last_run(task, &reports).map_or("none yet".to_owned(), |run| describe_run(run, wording)),
            next: next.map_or("never".to_owned(), |time| wording.time_of_day(time)),
            has_trouble,
        });
    }
    rows.sort_by_key(|row| !row.has_trouble);
    rows
}

fn last_run<'a>(task: &TaskId, reports: &[&'a ScheduleReport]) -> Option<&'a Run> {
    let runs = reports.iter().copied().filter_map(|report| report.last.as_ref());
    if task.ring.is_none() {
        // Each machine has runs of its own, and one success must not hide another's failure.
        return runs.max_by_key(|run| (run.state != RunState::Succeeded, run.due));
    }
    runs.reduce(|known, run| if run.supersedes(known) { run } else { known })
}

fn describe_run(run: &Run, wording: &Wording) -> String {
    let state = match run.state {
        RunState::Running => "started",
        RunState::Interrupted => "interrupted",
        RunState::Failed(_) => "failed",
        RunState::Succeeded => "succeeded",
    };
    format!(
        "{state} on {}, {} ago",
        wording.machine(&run.holder.node),
        roughly(wording.now.saturating_sub(run.started))
    )
}

/// Words a task's trouble on the machine that reports it. Times are in the schedule's own zone.
pub struct TaskWords<'a> {
    pub task: &'a TaskId,
    pub times: &'a Times,
    pub census: Option<Arc<Census>>,
}

impl TaskWords<'_> {
    pub fn trouble(&self, trouble: &Trouble) -> String {
        let name = &self.task.name;
        let date = |time| self.times.date(time);
        match trouble {
            Trouble::Ended(run) => {
                let which = format!("the run of {} on {}", date(run.due), self.machine(&run.holder.node));
                match &run.state {
                    RunState::Failed(why) => format!("in {which}, {}", pointing_to_logs(why)),
                    _ => format!("the task {name} was interrupted in {which}, which is not repeated"),
                }
            }
            Trouble::Overdue(due, obstacle) => {
                format!(
                    "the task {name} was due at {} and has not started: {}",
                    date(*due),
                    self.obstacle(obstacle)
                )
            }
            Trouble::Missed(gap) => format!(
                "the task {name} was missed or interrupted from {} until its run of {}",
                date(gap.from),
                date(gap.before)
            ),
            Trouble::ClockWentBack(reached) => {
                format!("a clock has gone back from {}, and the task {name} repeats no run", date(*reached))
            }
        }
    }

    pub fn obstacle(&self, obstacle: &Obstacle) -> String {
        match obstacle {
            Obstacle::StillRuns(node) => format!("an earlier run has not finished on {}", self.machine(node)),
            Obstacle::NoMajority | Obstacle::Refused if self.task.ring.is_none() => {
                "its start cannot be recorded; check the machine's disk".to_owned()
            }
            Obstacle::NoMajority => {
                "too few machines answer; a majority of the voters must be reachable".to_owned()
            }
            Obstacle::Refused => {
                "too few machines have recorded its start; if that lasts, check their disks".to_owned()
            }
            Obstacle::ClocksDiffer => {
                format!("the machines' clocks differ by more than {CLOCKS_AGREE_WITHIN_S} s")
            }
            Obstacle::NoMachine => {
                format!("{} is stopped, or lacks its current version", self.task.component)
            }
            Obstacle::TooLate => "its time has passed, and it has `make_up = false`".to_owned(),
            Obstacle::CannotStart(why) => why.clone(),
        }
    }

    fn machine(&self, node: &NodeId) -> String {
        let enrolment = self.census.as_ref().and_then(|census| census.enrolment(census.member(node)?));
        enrolment.and_then(|enrolment| enrolment.description.name).unwrap_or_else(|| node.short())
    }
}

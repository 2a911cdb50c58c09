//! A grantor's side of schedules: which runs have started, and which has the lease.

use serde::{Deserialize, Serialize};

use super::{Answer, Claim, Grantors, Past, Question, Run, RunState, TaskId, View};
use crate::identity::NodeId;
use crate::lease::LeaseTable;
use crate::lease::duty::{LEASE_TIME, Standing, Step};
use crate::mutations::swappable;
use crate::time::{Time, UnixSeconds};
use crate::trust::names::is_label;

const TASKS_MAX: usize = 4_096;
/// How many changes of the grantors are remembered between two runs.
pub(super) const CHANGES_MAX: usize = 16;

/// What a grantor keeps on its disk.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Stored {
    tasks: Vec<(TaskId, Entry)>,
    /// When an earlier ledger was lost. Any run that was due by then may have started.
    lost_at: UnixSeconds,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Entry {
    past: Past,
    running: Option<Run>,
    /// Those under which this grantor has answered since `past.census`, the newest last.
    grantors: Vec<Grantors>,
}

/// What one grantor knows of all scheduled tasks.
pub struct Ledger {
    stored: Stored,
    /// Times the runs that `stored` has as running.
    leases: LeaseTable<TaskId, ()>,
    reporters: LeaseTable<TaskId, NodeId>,
    answers_from: Time,
}

impl Ledger {
    /// Opens the ledger after a start. Renewals are not stored, so every lease counts as just renewed.
    pub fn restore(now: Time, stored: Stored) -> Self {
        let mut leases = LeaseTable::default();
        for (task, _) in &stored.tasks {
            leases.grant(now, task.clone(), ());
        }
        Self { stored, leases, reporters: LeaseTable::default(), answers_from: now }
    }

    /// Replaces a ledger that cannot be read. It is silent until every lease that it may have given has ended.
    pub fn after_loss(now: Time, clock: UnixSeconds) -> Self {
        let stored = Stored { tasks: Vec::new(), lost_at: clock };
        Self { answers_from: now + LEASE_TIME, ..Self::restore(now, stored) }
    }

    /// Answers a member, if it can. `grantors` are those of this machine's newest census. A change takes effect only
    /// if `store` says that it has made it durable.
    #[expect(clippy::too_many_arguments, reason = "a pure function is handed its clocks, census and disk")]
    pub fn answer(
        &mut self,
        now: Time,
        clock: UnixSeconds,
        grantors: &Grantors,
        asker: NodeId,
        task: &TaskId,
        question: Question,
        store: impl FnOnce(&Stored) -> bool,
    ) -> Option<Answer> {
        if now < self.answers_from {
            return None;
        }
        let index = self.find_or_add(task)?;
        let mut entry = self.stored.tasks[index].1.clone();
        // A crash can take a census away, but not the promise that was made under it.
        if entry.grantors.last().is_some_and(|newest| newest.census > grantors.census) {
            return None;
        }
        entry.note_grantors(grantors);
        self.leases.expire(now, |()| LEASE_TIME);
        if self.leases.get(task).is_none()
            && let Some(run) = entry.running.take()
        {
            entry.record_interruption(&run);
        }

        let answer = match question {
            Question::Look { offers_report, resumed } => {
                entry.past.note_resumption(resumed);
                let is_reporter = self.choose_reporter(now, task, asker, offers_report);
                Answer::View(Box::new(entry.view(clock, grantors, is_reporter)))
            }
            Question::Lease(claim, _) if claim.run.holder.node != asker => return None,
            Question::Lease(claim, _) if claim.run.due <= self.stored.lost_at => return None,
            Question::Lease(claim, step) => Answer::Lease(entry.take_step(*claim, step, grantors.census)),
        };

        let before = std::mem::replace(&mut self.stored.tasks[index].1, entry);
        if before != self.stored.tasks[index].1 && !store(&self.stored) {
            self.stored.tasks[index].1 = before;
            return None;
        }
        if answer == Answer::Lease(Standing::Granted) {
            self.leases.grant(now, task.clone(), ());
        }
        Some(answer)
    }

    fn find_or_add(&mut self, task: &TaskId) -> Option<usize> {
        let tasks = &mut self.stored.tasks;
        if let Some(index) = tasks.iter().position(|(known, _)| known == task) {
            return Some(index);
        }
        let is_valid =
            task.component.is_valid() && is_label(&task.name) && task.ring.as_deref().is_none_or(is_label);
        if !is_valid || tasks.len() >= TASKS_MAX {
            return None;
        }
        tasks.push((task.clone(), Entry::default()));
        Some(tasks.len() - 1)
    }

    /// Lets one machine at a time report a trouble. Otherwise all that know of it would tell all others.
    fn choose_reporter(&mut self, now: Time, task: &TaskId, asker: NodeId, offers_report: bool) -> bool {
        self.reporters.expire(now, |_| LEASE_TIME);
        if self.reporters.get(task).is_some_and(|reporter| *reporter != asker) {
            return false;
        }
        if offers_report {
            self.reporters.grant(now, task.clone(), asker);
        } else {
            self.reporters.release(task);
        }
        offers_report
    }
}

impl Entry {
    fn note_grantors(&mut self, newest: &Grantors) {
        self.grantors
            .retain(|earlier| earlier.census >= self.past.census && earlier.members != newest.members);
        self.grantors.truncate(CHANGES_MAX);
        self.grantors.push(newest.clone());
    }

    fn record_interruption(&mut self, run: &Run) {
        swappable!(record_interruption());
        self.past.record(Run { state: RunState::Interrupted, ..*run });
    }

    fn view(&self, clock: UnixSeconds, newest: &Grantors, is_reporter: bool) -> View {
        View {
            census: newest.census,
            clock,
            past: self.past.clone(),
            running: self.running.clone(),
            earlier: self.grantors.iter().filter(|grantors| *grantors != newest).cloned().collect(),
            is_reporter,
        }
    }

    fn take_step(&mut self, Claim { run, past }: Claim, step: Step, census: u64) -> Standing {
        if past.census > census {
            return Standing::Taken;
        }
        let has_same_census = past.census == census;
        self.past.merge(past);
        if let Step::End(outcome) = &step {
            self.past.record(run.clone().ended(outcome));
        }
        self.running.take_if(|running| self.past.has_outcome_of(running));

        match step {
            Step::Acquire if self.may_grant(&run, has_same_census) => {
                self.running = Some(Run { state: RunState::Running, ..run });
                Standing::Granted
            }
            Step::Acquire | Step::Look => Standing::Taken,
            // Only a machine that has not started the run gives its lease back, so the run is not spent.
            Step::Release => {
                self.running.take_if(|running| running.holder == run.holder);
                Standing::Free
            }
            Step::End(outcome) => Standing::Ended(outcome),
        }
    }

    fn may_grant(&self, run: &Run, has_same_census: bool) -> bool {
        if let Some(running) = &self.running {
            return running.holder == run.holder;
        }
        // The run has gone on with the other grantors, while this one was cut off.
        let is_resumed = |last: &Run| last.holder == run.holder && last.state == RunState::Interrupted;
        if self.past.last.as_ref().is_some_and(is_resumed) {
            return true;
        }
        has_same_census && !self.past.is_spent(run.due)
    }
}

//! Single rules of schedules, on a network without delay. The simulator's `schedules` plays them under random faults.

use std::assert_matches;
use std::collections::VecDeque;

use super::*;
use crate::identity::PublicKey;
use crate::lease::duty::{JobEnd, Outcome};
use crate::time::Time;
use crate::trust::manifest::ReleaseOrder;

const HOUR: u64 = 3_600;
/// When the first run of an hourly task is due.
const FIRST: UnixSeconds = 500_000 * HOUR;

fn node(index: usize) -> NodeId {
    PublicKey([u8::try_from(index).unwrap(); 32])
}

struct Fleet {
    now: Time,
    clock: UnixSeconds,
    grantors: Grantors,
    ledgers: Vec<Ledger>,
    schedulers: Vec<Scheduler>,
    off: Vec<usize>,
    makes_up: bool,
    /// With `None`, runs hang.
    outcome: Option<Outcome>,
    starts: Vec<UnixSeconds>,
    runner: usize,
    calls: usize,
    said: Vec<Effect>,
}

impl Fleet {
    fn new(size: usize) -> Self {
        Self {
            now: Time(0),
            clock: FIRST - 1,
            grantors: Grantors { census: 1, members: (0..size.min(64)).map(node).collect() },
            ledgers: (0..size).map(|_| Ledger::restore(Time(0), Stored::default())).collect(),
            schedulers: (0..size).map(|index| Scheduler::new(node(index), (index as u64) << 32)).collect(),
            off: Vec::new(),
            makes_up: true,
            outcome: Some(Ok(())),
            starts: Vec::new(),
            runner: 0,
            calls: 0,
            said: Vec::new(),
        }
    }

    fn play(&mut self, from: UnixSeconds, seconds: u64) {
        for clock in from..from + seconds {
            self.clock = clock;
            self.now.0 += 1000;
            for index in 0..self.schedulers.len() {
                if !self.off.contains(&index) {
                    self.feed(index, Input::Tick);
                }
            }
        }
    }

    fn feed(&mut self, index: usize, input: Input) {
        let grantors = self.grantors.clone();
        let situation = Situation {
            now: self.now,
            clock: self.clock,
            next_after: &|time| Some((time / HOUR + 1) * HOUR),
            schedule: 1,
            since: FIRST - 1,
            makes_up: self.makes_up,
            readiness: Readiness::Ready,
            grantors: &grantors,
            release_grantors: None,
            is_member: &|_| true,
            machines: self.schedulers.len() as u64,
        };
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let mut effects = Vec::new();
            self.schedulers[index].handle(&situation, input, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Ask(request) => {
                        let answer = self.ask(index, &request);
                        inputs.push_back(Input::Answered(request, answer));
                    }
                    Effect::Start { due, .. } => {
                        self.starts.push(due);
                        self.runner = index;
                        inputs.extend(self.outcome.clone().map(JobEnd::Ran).map(Input::JobEnded));
                    }
                    Effect::Extend { .. } => {}
                    other => self.said.push(other),
                }
            }
        }
    }

    fn ask(&mut self, asker: usize, request: &Request) -> Option<Answer> {
        self.calls += 1;
        let grantor = usize::from(request.grantor.0[0]);
        if self.off.contains(&grantor) {
            return None;
        }
        let task =
            TaskId { component: ComponentName::new("web").unwrap(), name: "mail".to_owned(), ring: None };
        let question = request.question.clone();
        self.ledgers[grantor].answer(
            self.now,
            self.clock,
            &self.grantors,
            node(asker),
            &task,
            question,
            |_| true,
        )
    }

    fn troubles(&self) -> Vec<Trouble> {
        let on = (0..self.schedulers.len()).filter(|index| !self.off.contains(index));
        on.filter_map(|index| self.schedulers[index].trouble().cloned()).collect()
    }
}

#[test]
fn a_run_costs_three_calls_for_each_machine_and_each_grantor() {
    let mut fleet = Fleet::new(200);
    fleet.play(FIRST, 120);
    assert_eq!(fleet.starts, [FIRST]);
    assert_eq!(fleet.calls, 3 * 200 + 3 * 64);
}

#[test]
fn one_machine_reports_a_failure_until_a_run_succeeds() {
    let mut fleet = Fleet { outcome: Some(Err("exit code 1".to_owned())), ..Fleet::new(5) };
    fleet.play(FIRST, 120);
    assert_matches!(fleet.troubles()[..], [Trouble::Ended(_)]);
    fleet.outcome = Some(Ok(()));
    fleet.feed(4, Input::Demand);
    fleet.play(FIRST + 120, 30);
    assert_eq!(fleet.troubles(), []);
}

#[test]
fn an_interrupted_run_is_reported_and_not_repeated() {
    let mut fleet = Fleet { outcome: None, ..Fleet::new(3) };
    fleet.play(FIRST, 10);
    fleet.off = vec![fleet.runner];
    fleet.play(FIRST + 10, 120);
    assert_eq!(fleet.starts, [FIRST]);
    assert_matches!(fleet.troubles()[..], [Trouble::Ended(Run { state: RunState::Interrupted, .. })]);
}

#[test]
fn a_run_that_hangs_holds_up_the_next_and_an_operators() {
    let mut fleet = Fleet { outcome: None, ..Fleet::new(3) };
    fleet.play(FIRST, 10);
    fleet.play(FIRST + HOUR, 120);
    fleet.feed((fleet.runner + 1) % 3, Input::Demand);
    let obstacle = Obstacle::StillRuns(node(fleet.runner));
    assert_eq!(fleet.starts, [FIRST]);
    assert_eq!(fleet.said, [Effect::Refuse(obstacle.clone())]);
    assert_eq!(fleet.troubles()[0], Trouble::Overdue(FIRST + HOUR, obstacle));
}

#[test]
fn only_the_latest_missed_run_is_made_up_and_only_if_the_task_wants_that() {
    let latest = FIRST + 5 * HOUR;
    let mut fleet = Fleet { makes_up: false, ..Fleet::new(1) };
    fleet.play(latest + 600, 120);
    assert_eq!(fleet.troubles(), [Trouble::Overdue(FIRST, Obstacle::TooLate)]);
    fleet.makes_up = true;
    fleet.play(latest + 720, 120);
    assert_eq!(fleet.starts, [latest]);
    assert_eq!(fleet.said, [Effect::Record(Gap { from: FIRST, before: latest })]);
}

#[test]
fn clocks_that_jump_ahead_and_back_repeat_nothing_and_bar_nothing() {
    let mut fleet = Fleet::new(1);
    for hour in (0..8).chain(9_000..9_008).chain(0..10) {
        fleet.play(FIRST + hour * HOUR, 5);
    }
    let hours = (0..8).chain(9_000..9_008).chain(8..10);
    assert_eq!(fleet.starts, Vec::from_iter(hours.map(|hour| FIRST + hour * HOUR)));
}

#[test]
fn new_grantors_need_most_of_the_earlier_ones_once() {
    let mut fleet = Fleet::new(5);
    fleet.grantors.members.truncate(3);
    fleet.play(FIRST, 10);
    fleet.grantors = Grantors { census: 2, members: (0..5).map(node).collect() };
    fleet.off = vec![0, 1];
    fleet.play(FIRST + HOUR, 120);
    assert_eq!(fleet.troubles(), [Trouble::Overdue(FIRST + HOUR, Obstacle::NoMajority)]);

    fleet.off = vec![0];
    fleet.play(FIRST + HOUR + 120, 30);
    fleet.off = vec![0, 1];
    fleet.play(FIRST + 2 * HOUR, 30);
    assert_eq!(fleet.starts, [FIRST, FIRST + HOUR, FIRST + 2 * HOUR]);
}

#[test]
fn a_lost_ledger_grants_no_run_that_was_due_before() {
    let mut fleet = Fleet::new(1);
    fleet.ledgers[0] = Ledger::after_loss(fleet.now, FIRST + 5);
    fleet.play(FIRST + 5, 120);
    fleet.play(FIRST + HOUR, 5);
    assert_eq!(fleet.starts, [FIRST + HOUR]);
}

#[test]
fn a_schedule_that_comes_back_owes_only_the_runs_since_then() {
    let resumed = |at| Resumption { after: ReleaseOrder::default(), schedule: 1, at };
    let mut fleet = Fleet::new(5);
    fleet.play(FIRST, 30);

    // One machine sees the schedule return. The others have missed that it was ever gone.
    let back = FIRST + 2 * HOUR + 600;
    fleet.schedulers[0].resume(resumed(back));
    fleet.off = vec![3, 4];
    fleet.clock = back;
    for _ in 0..30 {
        fleet.now.0 += 1000;
        fleet.feed(0, Input::Tick);
    }
    fleet.off = vec![0];
    fleet.play(back + 30, 120);
    assert_eq!((&fleet.starts[..], fleet.troubles()), (&[FIRST][..], Vec::new()));

    // Machines that hear of it late still make up a run that was due since.
    for scheduler in &mut fleet.schedulers {
        scheduler.resume(resumed(back + HOUR));
    }
    fleet.play(back + HOUR, 120);
    assert_eq!(fleet.starts, [FIRST, FIRST + 3 * HOUR]);
}

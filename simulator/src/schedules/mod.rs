//! Plays a task that is due each minute on the core's schedulers and ledgers, and checks S20.
//!
//! It has a small world of its own, since it needs grantors that change and no rollout. Machines lose power, freeze, are
//! cut off, fill their disks, join and retire. Calls are lost and delayed. With an odd seed, clocks jump too.

mod checker;
mod faults;

use std::collections::BTreeMap;

use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::lease::duty::JobEnd;
use groundswell_protocol::lease::scheduled::{
    Effect, Grantors, Input, Ledger, Readiness, Request, Scheduler, Situation, Stored, TaskId,
};
use groundswell_protocol::time::{Span, Time, UnixSeconds};
use groundswell_protocol::trust::names::ComponentName;

use self::checker::Checker;
use crate::generator::Generator;

const MACHINES: usize = 7;
const BEGINS: UnixSeconds = 1_800_000_000;
const FAULTS_END: Time = Time(20 * 60_000);
/// This leaves time for the last fault, the longest run and a lease to end.
const END: Time = Time(30 * 60_000);
const STEP: Span = Span::milliseconds(100);

/// Returns what has gone wrong with this seed, a sentence each.
pub fn play(seed: u64) -> Vec<String> {
    let mut world = World::new(seed);
    while world.now < END {
        world.step();
    }
    if !world.clocks_jump {
        world.checker.check_progress(BEGINS + END.0 / 1000);
    }
    world.checker.violations
}

/// A run's process. It goes on, and is killed at its deadline, even while its agent is frozen.
#[derive(Clone, Copy)]
struct Job {
    done_at: Time,
    killed_at: Time,
}

impl Job {
    fn ends_at(self) -> Time {
        self.done_at.min(self.killed_at)
    }
}

struct Machine {
    scheduler: Scheduler,
    ledger: Ledger,
    disk: Stored,
    grantors: Grantors,
    job: Option<Job>,
    clock_ahead_s: i64,
    /// It is off or frozen.
    silent_until: Time,
    /// It reaches only the others that are cut off.
    cut_until: Time,
    full_until: Time,
}

enum Message {
    Question { from: usize, request: Request },
    Answer(Input),
}

struct World {
    now: Time,
    draw: Generator,
    clocks_jump: bool,
    task: TaskId,
    first_grantors: Grantors,
    newest_grantors: Grantors,
    machines: Vec<Machine>,
    /// By their arrival, each with the machine that it is for.
    messages: BTreeMap<Time, Vec<(usize, Message)>>,
    checker: Checker,
}

fn node(index: usize) -> NodeId {
    PublicKey([u8::try_from(index).expect("BUG: the fleet is small"); 32])
}

impl World {
    fn new(seed: u64) -> Self {
        let mut draw = Generator::new(seed);
        let founders = 1 + draw.index(3);
        let grantors = Grantors { census: 1, members: (0..founders).map(node).collect() };
        let machines = Vec::from_iter((0..MACHINES).map(|index| Machine {
            scheduler: Scheduler::new(node(index), draw.draw()),
            ledger: Ledger::restore(Time(0), Stored::default()),
            disk: Stored::default(),
            grantors: grantors.clone(),
            job: None,
            clock_ahead_s: 0,
            silent_until: Time(0),
            cut_until: Time(0),
            full_until: Time(0),
        }));
        let component = ComponentName::new("web").expect("BUG: that is a name");
        Self {
            now: Time(0),
            draw,
            clocks_jump: !seed.is_multiple_of(2),
            task: TaskId { component, name: "mail".to_owned(), ring: Some("production".to_owned()) },
            first_grantors: grantors.clone(),
            newest_grantors: grantors,
            machines,
            messages: BTreeMap::new(),
            checker: Checker::default(),
        }
    }

    fn step(&mut self) {
        self.now = self.now + STEP;
        for (to, message) in self.messages.remove(&self.now).unwrap_or_default() {
            self.deliver(to, message);
        }
        if !self.now.0.is_multiple_of(1000) {
            return;
        }
        if self.now < FAULTS_END {
            self.draw_fault();
        }
        for index in 0..MACHINES {
            self.tick(index);
        }
    }

    fn tick(&mut self, index: usize) {
        let now = self.now;
        let machine = &mut self.machines[index];
        if now < machine.silent_until {
            return;
        }
        if now >= machine.cut_until && self.draw.chance(200) {
            machine.grantors.clone_from(&self.newest_grantors);
        }
        if !machine.grantors.members.contains(&node(index)) {
            return;
        }
        if let Some(job) = machine.job.take_if(|job| job.ends_at() <= now) {
            let outcome = if job.done_at <= job.killed_at { Ok(()) } else { Err("killed".to_owned()) };
            self.feed(index, Input::JobEnded(JobEnd::Ran(outcome)));
        }
        self.feed(index, Input::Tick);
    }

    fn clock_of(&self, index: usize) -> UnixSeconds {
        (BEGINS + self.now.0 / 1000).saturating_add_signed(self.machines[index].clock_ahead_s)
    }

    fn feed(&mut self, index: usize, input: Input) {
        let grantors = self.machines[index].grantors.clone();
        let situation = Situation {
            now: self.now,
            clock: self.clock_of(index),
            next_after: &|time| Some((time / 60 + 1) * 60),
            schedule: 1,
            since: BEGINS,
            makes_up: true,
            readiness: Readiness::Ready,
            grantors: &grantors,
            release_grantors: Some(&self.first_grantors),
            is_member: &|member| grantors.members.contains(member),
            machines: grantors.members.len() as u64,
        };
        let mut effects = Vec::new();
        self.machines[index].scheduler.handle(&situation, input, &mut effects);
        for effect in effects {
            self.perform(index, effect);
        }
    }

    fn perform(&mut self, index: usize, effect: Effect) {
        match effect {
            Effect::Ask(request) => {
                let grantor = usize::from(request.grantor.0[0]);
                self.send(index, grantor, Message::Question { from: index, request });
            }
            Effect::Start { due, until } => {
                let is_busy = |machine: &Machine| machine.job.is_some_and(|job| job.ends_at() > self.now);
                let beside = self.machines.iter().position(is_busy);
                self.checker.note_start(self.now, index, due, beside);
                let is_long = self.now < FAULTS_END && self.draw.chance(300);
                let takes = Span::seconds(self.draw.between(1, if is_long { 150 } else { 20 }));
                self.machines[index].job = Some(Job { done_at: self.now + takes, killed_at: until });
            }
            Effect::Extend { until } => {
                if let Some(job) = &mut self.machines[index].job {
                    job.killed_at = until;
                }
            }
            Effect::Record(gap) => self.checker.note_gap(gap),
            Effect::Refuse(_) => {}
        }
    }

    fn send(&mut self, from: usize, to: usize, message: Message) {
        let is_cut = |index: usize| self.now < self.machines[index].cut_until;
        if is_cut(from) != is_cut(to) {
            return;
        }
        let is_faulty = self.now < FAULTS_END && from != to;
        if is_faulty && self.draw.chance(20) {
            return;
        }
        let steps_max = if is_faulty && self.draw.chance(20) { 300 } else { 2 };
        let arrives = self.now + STEP.times(self.draw.between(1, steps_max));
        self.messages.entry(arrives).or_default().push((to, message));
    }

    fn deliver(&mut self, to: usize, message: Message) {
        if self.now < self.machines[to].silent_until {
            return;
        }
        match message {
            Message::Answer(input) => self.feed(to, input),
            Message::Question { from, request } => {
                let clock = self.clock_of(to);
                let Machine { ledger, disk, grantors, full_until, .. } = &mut self.machines[to];
                let has_room = self.now >= *full_until;
                let store = |stored: &Stored| {
                    if has_room {
                        disk.clone_from(stored);
                    }
                    has_room
                };
                let answer = ledger.answer(
                    self.now,
                    clock,
                    grantors,
                    node(from),
                    &self.task,
                    request.question.clone(),
                    store,
                );
                self.send(to, from, Message::Answer(Input::Answered(request, answer)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    fn assert_holds(seeds: std::ops::RangeInclusive<u64>) {
        for seed in seeds {
            let violations = super::play(seed);
            assert!(violations.is_empty(), "seed {seed}: {violations:#?}");
        }
    }

    #[test]
    fn no_run_starts_twice_or_beside_another_and_each_gap_is_reported() {
        assert_holds(1..=40);
    }

    #[test]
    #[ignore = "long"]
    fn that_holds_for_many_seeds() {
        assert_holds(41..=3_000);
    }
}

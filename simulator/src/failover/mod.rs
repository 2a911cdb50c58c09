//! Plays a service with failover on the core's participants, and checks S25, S26, L10 and L13.
//!
//! It has a small world of its own, in which the data is just the time of its latest write. After the random faults,
//! each play ends with the same drills, which show what must and must not cause a failover.

mod checker;
mod drills;
mod faults;
mod machine;

use std::collections::BTreeMap;

use groundswell_protocol::failover::{Answer, Binding, LEASE, Participant, Request, Terms};
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::manifest::ReleaseOrder;

use self::checker::Checker;
use self::machine::{Documents, Machine};
use crate::checkers::Play;
use crate::generator::Generator;

const GROUP: GroupId = GroupId(1);
const STEP: Span = Span::milliseconds(250);
const SNAPSHOT_EVERY: Span = Span::seconds(15);
const FAULTS_S: u64 = 20 * 60;

pub fn play(seed: u64) -> Play {
    let mut world = World::new(seed);
    world.run_for(Span::seconds(40));
    world.is_faulty = true;
    for _ in 0..FAULTS_S {
        world.draw_fault();
        world.run_for(Span::seconds(1));
    }
    world.is_faulty = false;
    world.run_drills();
    Play {
        violations: world.checker.violations,
        nodes: u32::try_from(world.machines.len()).expect("BUG: the fleet is small"),
        messages: world.arrived,
        virtual_ms: world.now.0,
        fingerprint: world.draw.draw(),
    }
}

struct Message {
    from: usize,
    to: usize,
    /// The run of the agent that has asked. A later one does not get the answer.
    run: u32,
    request: Request,
    answer: Option<Answer>,
}

struct World {
    now: Time,
    draw: Generator,
    is_faulty: bool,
    documents: Documents,
    machines: Vec<Machine>,
    /// Until when nothing gets from the first machine to the second.
    cuts: BTreeMap<(usize, usize), Time>,
    messages: BTreeMap<Time, Vec<Message>>,
    arrived: u64,
    checker: Checker,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut draw = Generator::new(seed);
        let size = 3 + draw.index(5);
        let terms = Terms {
            after: Span::seconds(draw.between(30, 60)),
            lose_at_most: Span(2 * SNAPSHOT_EVERY.0 + LEASE.0 + draw.below(30_000)),
            standbys: 1 + draw.index(2),
        };
        let members = Vec::from_iter((0..size).map(|index| machine::key(index).public()));
        let documents = Documents {
            terms,
            environment: members[..2 + draw.index(size - 1)].to_vec(),
            home: members[0],
            binding: Binding { group: GROUP, release: ReleaseOrder { epoch: 0, sequence: 1 }, moved: None },
            members,
        };
        let mut machines = Vec::from_iter((0..size).map(|index| Machine::new(index, &documents, &mut draw)));
        machines[0].data = Some(Time(0));
        Self {
            now: Time(0),
            draw,
            is_faulty: false,
            documents,
            machines,
            cuts: BTreeMap::new(),
            messages: BTreeMap::new(),
            arrived: 0,
            checker: Checker::new(terms),
        }
    }

    fn run_for(&mut self, time: Span) {
        let end = self.now + time;
        while self.now < end {
            self.step();
        }
    }

    fn step(&mut self) {
        self.now = self.now + STEP;
        for message in self.messages.remove(&self.now).unwrap_or_default() {
            self.arrived += 1;
            self.deliver(message);
        }
        if self.now.0.is_multiple_of(1000) {
            for index in 0..self.machines.len() {
                self.work(index);
            }
        }
        let former_writer = self.checker.last_writer;
        for (index, machine) in self.machines.iter_mut().enumerate() {
            if machine.is_writing(self.now) {
                self.checker.note_write(self.now, index, machine);
                machine.data = Some(self.now);
                machine.is_restored = false;
            }
        }
        if self.is_faulty && self.checker.last_writer != former_writer {
            self.disturb_successor(self.checker.last_writer);
        }
    }

    /// Does what an agent does each second.
    fn work(&mut self, index: usize) {
        if !self.machines[index].is_awake(self.now) {
            return;
        }
        let peer = self.draw.index(self.machines.len());
        if peer != index && !self.is_cut(peer, index) {
            self.machines[index].documents.clone_from(&self.documents);
        }
        if self.draw.chance(700) {
            self.fetch_copy(index);
            self.machines[index].restore_if_due(self.now);
        }
        self.machines[index].snapshot_if_due(self.now);
        self.tick(index);
    }

    fn fetch_copy(&mut self, index: usize) {
        let standby = &self.machines[index];
        let Some(record) = standby.participant.record() else { return };
        let Some(owner) = self.machines.iter().position(|machine| machine.node == record.owner.node) else {
            return;
        };
        let can_fetch = self.machines[owner].is_awake(self.now)
            && !self.is_cut(index, owner)
            && !self.is_cut(owner, index)
            && standby.has_room(self.now);
        if can_fetch
            && standby.participant.is_standby()
            && let Some((copy, _)) = self.machines[owner].copies.last().copied()
        {
            self.machines[index].held = Some(copy);
        }
    }

    fn tick(&mut self, index: usize) {
        if self.machines[index].gives_way(self.now) {
            return;
        }
        let was_owner = self.machines[index].participant.is_owner();
        let requests = self.machines[index].drive(self.now, Participant::tick);
        if self.is_faulty && !was_owner && self.machines[index].participant.is_owner() {
            self.disturb_election(index);
        }
        // An agent that has just crashed sends nothing.
        if !self.machines[index].is_awake(self.now) {
            return;
        }
        for request in requests {
            let Some(to) = self.machines.iter().position(|machine| machine.node == request.to) else {
                continue;
            };
            self.send(Message { from: index, to, run: self.machines[index].run, request, answer: None });
        }
    }

    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cuts.get(&(from, to)).is_some_and(|until| self.now < *until)
    }

    fn send(&mut self, message: Message) {
        if self.is_cut(message.from, message.to) || (self.is_faulty && self.draw.chance(30)) {
            return;
        }
        let steps_max = if self.is_faulty && self.draw.chance(30) { 240 } else { 1 };
        let arrives = self.now + STEP.times(self.draw.between(1, steps_max));
        self.messages.entry(arrives).or_default().push(message);
    }

    fn deliver(&mut self, message: Message) {
        let Message { from, to, run, request, answer } = message;
        let sender = self.machines[from].node;
        let machine = &mut self.machines[to];
        if !machine.is_awake(self.now) || !machine.documents.members.contains(&sender) {
            return;
        }
        let Some(answer) = answer else {
            let answer = machine.drive(self.now, |participant, situation| {
                participant.answer(situation, sender, &request.question)
            });
            self.send(Message { from: to, to: from, run, request, answer: Some(answer) });
            return;
        };
        if machine.run == run {
            machine.drive(self.now, |participant, situation| {
                participant.take_answer(situation, &request, answer);
            });
            self.tick(to);
        }
    }

    fn writer(&self) -> Option<usize> {
        self.machines.iter().position(|machine| machine.is_writing(self.now))
    }
}

#[cfg(test)]
mod tests {
    fn assert_holds(seeds: std::ops::RangeInclusive<u64>) {
        for seed in seeds {
            let violations = super::play(seed).violations;
            assert!(violations.is_empty(), "seed {seed}: {violations:#?}");
        }
    }

    #[test]
    fn there_is_one_writer_and_no_more_loss_than_was_signed() {
        assert_holds(1..=20);
    }

    /// An operator moves the service twice within seconds, after most of its grantors were reinstalled.
    #[test]
    fn two_founders_do_not_write_at_once() {
        assert_holds(8_202_205..=8_202_205);
    }

    #[test]
    #[ignore = "long"]
    fn that_holds_for_many_seeds() {
        assert_holds(21..=3_000);
    }
}

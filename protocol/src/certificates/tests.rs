//! Several fronts and an authority in virtual time. The calls of an exchange interleave by a seed.

use std::collections::BTreeSet;

use super::{Account, Cause, Certificate, Failure, Fronts, Heard, Progress, Record, Step};
use crate::identity::{NodeId, PublicKey};
use crate::node::entropy::{Entropy, Generator};
use crate::time::Time;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;
const LIFETIME: u64 = 9 * DAY;
const START: u64 = 1_000 * DAY;

/// What a machine loses in a restart.
#[derive(Default)]
struct Memory {
    progress: Progress,
    wake_at: u64,
    is_resting: bool,
    knows_date: bool,
    is_ordering: bool,
    to_call: Vec<usize>,
    /// Is there during an exchange that the rule has asked for.
    heard: Option<Heard>,
}

#[derive(Default)]
struct Machine {
    record: Record,
    memory: Memory,
    is_off: bool,
    side: u64,
    clock_error: i64,
}

struct World {
    dice: Generator,
    now: u64,
    machines: Vec<Machine>,
    present: BTreeSet<NodeId>,
    ever: BTreeSet<NodeId>,
    /// How the authority fails, and the wait that it asks for.
    fault: Option<(Cause, u64)>,
    /// When each order began, and on which machine.
    orders: Vec<(u64, usize)>,
}

fn node(index: usize) -> NodeId {
    PublicKey([u8::try_from(index).unwrap(); 32])
}

fn worlds(fronts: usize) -> impl Iterator<Item = World> {
    (0..40).map(move |seed| {
        println!("seed {seed}, {fronts} fronts");
        let mut world = World {
            dice: Generator::new(&Entropy([seed; 32]), "certificate tests"),
            now: START,
            machines: Vec::new(),
            present: BTreeSet::new(),
            ever: BTreeSet::new(),
            fault: None,
            orders: Vec::new(),
        };
        for _ in 0..fronts {
            world.add_front();
        }
        world
    })
}

impl World {
    fn pick(&mut self, bound: usize) -> usize {
        usize::try_from(self.dice.below(bound as u64)).unwrap()
    }

    fn add_front(&mut self) {
        self.present.insert(node(self.machines.len()));
        self.ever.insert(node(self.machines.len()));
        let memory = Memory { wake_at: self.now + self.dice.below(4), ..Memory::default() };
        self.machines.push(Machine { memory, ..Machine::default() });
    }

    fn retire(&mut self, index: usize) {
        self.present.remove(&node(index));
        self.machines[index].is_off = true;
        for machine in &mut self.machines {
            machine.memory.wake_at = 0;
        }
    }

    fn restart(&mut self, index: usize) {
        self.machines[index].memory = Memory::default();
        self.machines[index].is_off = false;
    }

    fn running(&self) -> impl Iterator<Item = (usize, &Machine)> {
        self.machines.iter().enumerate().filter(|(_, machine)| !machine.is_off)
    }

    fn run(&mut self, seconds: u64) {
        let end = self.now + seconds;
        while let Some(next) = self.running().map(|(_, machine)| machine.memory.wake_at).min()
            && next <= end
        {
            self.now = self.now.max(next);
            let awake = self.running().filter(|(_, machine)| machine.memory.wake_at <= self.now);
            let awake: Vec<usize> = awake.map(|(index, _)| index).collect();
            let chosen = self.pick(awake.len());
            self.act(awake[chosen]);
        }
        self.now = end;
    }

    fn act(&mut self, index: usize) {
        let memory = &mut self.machines[index].memory;
        if let Some(callee) = memory.to_call.pop() {
            self.call(index, callee);
        } else if std::mem::take(&mut memory.is_ordering) {
            self.end_order(index);
        } else {
            self.step(index);
        }
    }

    fn call(&mut self, caller: usize, callee: usize) {
        if self.machines[callee].is_off || self.machines[callee].side != self.machines[caller].side {
            return;
        }
        for (from, to) in [(caller, callee), (callee, caller)] {
            let record = self.machines[from].record.hand_to(&node(to));
            let receiver = &mut self.machines[to];
            receiver.record.merge(record);
            if receiver.memory.is_resting {
                receiver.memory.wake_at = 0;
            }
        }
        if let Some(heard) = &mut self.machines[caller].memory.heard {
            heard.answers += 1;
        }
    }

    fn call_all(&mut self, index: usize) {
        let mut others: Vec<usize> = (0..self.machines.len()).filter(|other| *other != index).collect();
        let first = self.pick(others.len());
        others.rotate_left(first);
        self.machines[index].memory.to_call = others;
    }

    fn end_order(&mut self, index: usize) {
        let now = self.now;
        let record = &mut self.machines[index].record;
        if let Some((cause, wait)) = self.fault {
            record.fail(Failure { cause, why: String::new(), retry_at: now + wait }, now);
        } else {
            let key = self.dice.draw().to_string();
            let certificate =
                Certificate { chain: String::new(), key, not_before: now - HOUR, not_after: now + LIFETIME };
            record.succeed(certificate, &self.present, now);
        }
        self.call_all(index);
    }

    fn step(&mut self, index: usize) {
        let Machine { record, memory, clock_error, .. } = &mut self.machines[index];
        if let Some(heard) = memory.heard.take() {
            memory.progress.exchanged(heard);
        }
        let date = if memory.knows_date { self.now } else { self.now.saturating_add_signed(*clock_error) };
        let fronts = Fronts { own: node(index), present: &self.present, ever: &self.ever };
        let step = memory.progress.step(record, fronts, Time(self.now * 1000), date);
        memory.is_resting = matches!(step, Step::Rest(_));
        match step {
            Step::Rest(until) if memory.knows_date => memory.wake_at = until,
            Step::Rest(_) => memory.knows_date = true,
            Step::Wait(span) => memory.wake_at = self.now + span.0.div_ceil(1000),
            Step::Exchange => {
                memory.heard = Some(Heard::default());
                self.call_all(index);
            }
            Step::NewAccount => {
                let key = self.dice.draw().to_string();
                record.set_account(Account { thumbprint: key.clone(), key }, &self.present);
                self.call_all(index);
            }
            Step::Check(thumbprint) => {
                memory.knows_date = true;
                memory.progress.checked(thumbprint);
                memory.wake_at = self.now + self.dice.below(3);
            }
            Step::Order(_) => {
                self.orders.push((self.now, index));
                memory.is_ordering = true;
                memory.wake_at = self.now + 2 + self.dice.below(3);
            }
        }
    }

    #[track_caller]
    fn assert_all_serve(&self) {
        for (index, machine) in self.running() {
            assert!(
                machine.record.certificate().is_some_and(|held| held.not_after > self.now),
                "front {index}"
            );
            assert_eq!(machine.record.failure(), None);
        }
    }

    #[track_caller]
    fn assert_served_by(&self, orders: usize) {
        self.assert_all_serve();
        assert_eq!(self.orders.len(), orders, "{:?}", self.orders);
    }
}

#[test]
fn one_order_serves_all_and_is_renewed_at_two_thirds_whatever_the_clocks_say() {
    for mut world in [1, 2, 3, 20].into_iter().flat_map(worlds) {
        for machine in &mut world.machines {
            machine.clock_error = (world.dice.below(3).cast_signed() - 1) * (400 * DAY).cast_signed();
        }
        world.run(15);
        world.assert_served_by(1);
        world.restart(0);
        world.run(6 * DAY - 20);
        world.assert_served_by(1);
        world.run(40);
        world.assert_served_by(2);
    }
}

#[test]
fn the_last_of_two_takes_over_an_order_and_renews_and_the_other_returns_without_one() {
    for mut world in worlds(2) {
        while world.orders.is_empty() {
            world.run(1);
        }
        let lost = world.orders[0].1;
        world.machines[lost].is_off = true;
        world.run(180);
        world.assert_served_by(2);
        world.run(7 * DAY);
        world.assert_served_by(3);

        // Its links come up a little later than its agent.
        world.machines[lost].side = 1;
        world.restart(lost);
        world.run(15);
        world.machines[lost].side = 0;
        world.run(5);
        world.assert_served_by(3);
    }
}

#[test]
fn refusals_and_restarts_never_make_five_orders_in_an_hour() {
    for mut world in worlds(3) {
        world.fault = Some((Cause::Refused, 0));
        while world.now < START + 3 * HOUR {
            let seconds = world.dice.below(20);
            world.run(seconds);
            let index = world.pick(3);
            world.restart(index);
        }
        assert!(world.orders.len() >= 4);
        assert!(world.orders.windows(5).all(|five| five[4].0 - five[0].0 > HOUR));
        world.fault = None;
        world.run(HOUR + 60);
        world.assert_all_serve();
    }
}

#[test]
fn a_limit_binds_all_fronts_and_new_ones_for_up_to_a_week() {
    for (asked, kept) in [(0, HOUR), (DAY, DAY), (900 * DAY, 7 * DAY)] {
        for mut world in worlds(3) {
            world.fault = Some((Cause::Limited, asked));
            world.run(20);
            world.fault = None;
            world.add_front();
            world.run(kept - 20);
            assert!(world.running().all(|(_, machine)| machine.record.failure().is_some()));
            world.run(40);
            world.assert_served_by(2);
        }
    }
}

#[test]
fn a_new_front_costs_no_order_and_a_retired_one_loses_both_keys() {
    for mut world in worlds(4) {
        world.run(20);
        world.add_front();
        world.run(20);
        world.assert_served_by(1);
        let fronts = Fronts { own: node(4), present: &world.present, ever: &world.ever };
        assert!(world.machines[4].record.usable_account(fronts).is_none());
        assert_eq!(world.machines[4].record.thumbprint(), world.machines[0].record.thumbprint());

        world.retire(4);
        world.run(20);
        world.assert_served_by(2);

        // The next certificate waits, and the account does not.
        world.retire(0);
        world.run(20);
        world.assert_served_by(2);
        assert_ne!(world.machines[1].record.thumbprint(), world.machines[0].record.thumbprint());
        world.run(2 * DAY);
        world.assert_served_by(3);
        assert!(world.machines[1].record.certificate() != world.machines[0].record.certificate());
    }
}

#[test]
fn after_any_faults_all_serve_and_orders_are_single_again() {
    for mut world in [2, 3, 5].into_iter().flat_map(worlds) {
        let count = world.machines.len();
        for _ in 0..80 {
            let index = world.pick(count);
            match world.pick(7) {
                0 => world.machines[index].is_off = true,
                1 => world.machines[index] = Machine::default(),
                2 => world.machines[index].side = world.dice.below(2),
                3 => {
                    world.fault =
                        [None, Some((Cause::Unreachable, 0)), Some((Cause::Limited, HOUR))][world.pick(3)];
                }
                4 => world.machines[index].clock_error = world.dice.below(START).cast_signed() - 40_000_000,
                _ => world.restart(index),
            }
            let scale = [5, 300, 2 * DAY][world.pick(3)];
            let seconds = world.dice.below(scale);
            world.run(seconds);
        }

        let other = world.machines[1].record.clone();
        let mut forwards = world.machines[0].record.clone();
        let mut backwards = other.clone();
        backwards.merge(forwards.clone());
        forwards.merge(other);
        assert!(forwards == backwards);

        world.fault = None;
        for index in 0..count {
            world.machines[index].side = 0;
            world.restart(index);
        }
        world.orders.clear();
        world.run(7 * HOUR);
        for _ in 0..20 {
            world.assert_all_serve();
            world.run(DAY);
        }
        assert!(world.orders.windows(2).all(|two| two[1].0 - two[0].0 >= 6 * DAY), "{:?}", world.orders);
    }
}

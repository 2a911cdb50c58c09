//! Plays one bound database on the core's rules for ownership, and checks S21 to S23.
//!
//! It has a small world of its own, since it needs disks with data and no rollout. With every fourth seed no data is
//! lost or misplaced, and then the service must never be held.

mod agent;
mod checker;
mod faults;
mod machine;
mod network;
mod operator;
mod writes;

use std::collections::BTreeMap;

use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::trust::names::ComponentName;

use self::checker::Checker;
use self::machine::{Machine, View};
use self::network::Message;
use self::operator::Task;
use crate::checkers::{Play, Property};
use crate::generator::Generator;

const MACHINES: usize = 7;
const FAULTS_END_S: u64 = 900;
/// This leaves time for the last fault to end, and for a few remedies.
const END_S: u64 = 1_320;

pub fn play(seed: u64) -> Play {
    let mut world = World::new(seed);
    while world.now_s < END_S {
        world.step();
    }
    world.checker.check_end(&world.machines, &world.view);
    Play {
        violations: world.checker.violations,
        nodes: world.has_joined.into_iter().map(u32::from).sum(),
        messages: world.arrived,
        virtual_ms: END_S * 1_000,
        fingerprint: world.draw.draw(),
    }
}

struct World {
    now_s: u64,
    draw: Generator,
    has_data_faults: bool,
    component: ComponentName,
    /// What the operator has signed last.
    view: View,
    /// Where the database was placed last. A removal leaves this.
    home: usize,
    /// A machine that was retired does not join again.
    has_joined: [bool; MACHINES],
    task: Task,
    machines: Vec<Machine>,
    /// By the second of their arrival.
    messages: BTreeMap<u64, Vec<Message>>,
    arrived: u64,
    checker: Checker,
}

fn node(index: usize) -> NodeId {
    PublicKey([u8::try_from(index).expect("BUG: the fleet is small"); 32])
}

impl World {
    fn new(seed: u64) -> Self {
        let mut draw = Generator::new(seed);
        let mut founders = Vec::from_iter(0..MACHINES);
        draw.shuffle(&mut founders);
        // Small fleets are rarer, since a machine that is its own only witness can be told nothing.
        founders.truncate(1 + draw.index(MACHINES).max(draw.index(MACHINES)));
        let home = founders[0];
        let mut view = View { census: 1, members: [false; MACHINES], placement: 1, placed: Some(home) };
        for founder in founders {
            view.members[founder] = true;
        }

        let mut machines = Vec::from_iter((0..MACHINES).map(|index| Machine::new(view, view.members[index])));
        let mut checker = Checker::default();
        if draw.chance(300) {
            // An agent that kept no record has started the service.
            machines[home].is_running = true;
            machines[home].disk.directory.data = checker.writes.append(writes::Data::EMPTY);
        }
        Self {
            now_s: 0,
            draw,
            has_data_faults: !seed.is_multiple_of(4),
            component: ComponentName::new("db").expect("BUG: that is a name"),
            view,
            home,
            has_joined: view.members,
            task: Task::None,
            machines,
            messages: BTreeMap::new(),
            arrived: 0,
            checker,
        }
    }

    fn step(&mut self) {
        self.now_s += 1;
        self.checker.now_s = self.now_s;
        for message in self.messages.remove(&self.now_s).unwrap_or_default() {
            self.arrived += 1;
            self.deliver(message);
        }
        for index in 0..MACHINES {
            if self.is_on(index) {
                self.spread_documents(index);
                self.run_agent(index);
                self.serve_client(index);
            }
        }
        self.operate();
        if self.is_faulty() {
            self.draw_fault();
        }
    }

    fn serve_client(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        if !machine.is_running {
            return;
        }
        if !machine.disk.view.members[index] {
            self.checker
                .report(Property::S23, format!("machine {index} runs on, and knows that it is retired"));
        }
        if self.draw.chance(300) {
            machine.disk.directory.data = self.checker.writes.append(machine.disk.directory.data);
        }
    }

    fn is_faulty(&self) -> bool {
        self.now_s < FAULTS_END_S
    }

    fn is_on(&self, index: usize) -> bool {
        self.now_s >= self.machines[index].off_until_s
    }

    /// Its service still runs, but nothing can be saved, fetched or started there.
    fn is_full(&self, index: usize) -> bool {
        self.now_s < self.machines[index].full_until_s
    }

    fn is_cut_off(&self, index: usize) -> bool {
        self.now_s < self.machines[index].cut_until_s
    }
}

#[cfg(test)]
mod tests {
    fn assert_holds(seeds: std::ops::RangeInclusive<u64>) {
        let failed = Vec::from_iter(
            seeds.filter_map(|seed| Some((seed, super::play(seed).violations.into_iter().next()?))),
        );
        let lines =
            Vec::from_iter(failed.iter().take(40).map(|(seed, first)| format!("seed {seed}: {first:?}")));
        assert!(failed.is_empty(), "{} seeds fail:\n{}", failed.len(), lines.join("\n"));
    }

    #[test]
    fn no_service_starts_on_the_wrong_data_and_no_write_is_lost_silently() {
        assert_holds(1..=40);
    }

    #[test]
    #[ignore = "long"]
    fn that_holds_for_many_seeds() {
        assert_holds(41..=3_040);
    }
}

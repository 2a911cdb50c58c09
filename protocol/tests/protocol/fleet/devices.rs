//! A test fleet of hubs and devices. Devices have no links, and hear no gossip.

use groundswell_protocol::device::message::Line;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::inventory::Inventory;
use groundswell_protocol::trust::plan::Plan;

use super::fixtures::enrolment;
use super::labelled::{MINUTE, MONDAY};
use super::*;

pub(crate) const LINE: Line = Line { every_s: 20, metered: false, used_bytes: 0, budget_bytes: None };

impl Fixtures {
    /// The census and the inventory of this version, and the two joined.
    pub(crate) fn documents(&self, version: u32, members: &[Enrolment]) -> (Fact, Fact, Arc<Census>) {
        let previous = if version == 1 { Digest([0; 32]) } else { self.census.id };
        let census = Arc::new(Census::new(version, 1, previous, members));
        let described = members.iter().map(|one| (one.node, one.description.clone())).collect();
        let inventory = Arc::new(Inventory::new(1, version, &described));
        let joined = census.joined(Some(&inventory));
        let sign = |statement| Fact::sign(self.fleet, statement, &[&self.enrol]);
        (sign(Statement::Census(census)), sign(Statement::Inventory(inventory)), joined)
    }
}

impl Fleet {
    /// The first `hubs` machines are electors, and run. The devices are off. All have `FIRST`.
    pub(crate) fn with_devices(hubs: usize, devices: usize, label: impl Fn(usize, &mut Enrolment)) -> Self {
        let mut fixtures = Fixtures::new(hubs + devices);
        let enrol = |node: usize| {
            let class = if node < hubs { "hub" } else { "kiosk" }.to_owned();
            let mut one = Enrolment { class, ..enrolment(fixtures.nodes[node].public()) };
            one.set_device(node >= hubs);
            label(node, &mut one);
            one
        };
        let (census, inventory, joined) =
            fixtures.documents(1, &(0..hubs + devices).map(enrol).collect::<Vec<_>>());
        fixtures.census = census;
        let mut fleet = Self::of(fixtures);
        fleet.joined = Some(joined);
        fleet.wall_clocks = (0..hubs + devices).map(|node| (node, MONDAY)).collect();
        fleet.install_first();
        let record = Record::Fact(inventory.signed);
        for (node, machine) in fleet.machines.iter_mut().enumerate() {
            machine.disk.durable.insert(record.key(fleet.fixtures.fleet), record.clone());
            machine.line = (node >= hubs).then_some(LINE);
        }
        (0..hubs).for_each(|node| fleet.start(node));
        assert!(fleet.run_until(MINUTE, Self::all_can_sign));
        fleet
    }

    /// Submits a release of `web` to the first hub, with the devices of the newest documents.
    pub(crate) fn publish_to_devices(
        &mut self,
        sequence: u64,
        plan: Plan,
        change: impl FnOnce(&mut Manifest),
    ) -> RolloutId {
        let mut manifest = Manifest { plan, ..self.fixtures.manifest(sequence, &sequence.to_string()) };
        change(&mut manifest);
        let census = self.joined.clone().unwrap();
        let (rollout, fact) = self.sign_for(manifest.for_fleet(&census), &census);
        assert_eq!(self.submit(0, fact), InputVerdict::Accepted);
        rollout
    }

    /// Ends the agent in order.
    pub(crate) fn shut_down(&mut self, node: usize) {
        self.input(node, Input::Leaving);
        self.advance(Span::milliseconds(20));
        self.crash(node);
    }

    pub(crate) fn runs(&self, node: usize, version: &str) -> bool {
        self.machines[node].slot.get(&web()) == Some(&Digest::of(version.as_bytes()))
    }

    /// Each device begins with another hub. Without any it asks a neighbour.
    pub(super) fn check_in(&mut self, node: usize, frame: &[u8]) {
        self.check_in_bytes += frame.len();
        let is_cut_off = self.machines[node].runs.values().any(|tree| self.cuts_off.contains(tree));
        let all = (0..self.machines.len())
            .filter(|other| *other != node && self.reaches(node, *other) && !is_cut_off);
        let (hubs, neighbours): (Vec<usize>, Vec<usize>) =
            all.partition(|other| self.machines[*other].line.is_none());
        match hubs.get(node % hubs.len().max(1)).or(neighbours.first()) {
            Some(to) => self.schedule(
                *to,
                2,
                MachineEvent::Frame { from: node, via: Via::Direct, bytes: frame.to_vec() },
            ),
            None => self.schedule(node, 50, MachineEvent::CheckInFailed),
        }
    }
}

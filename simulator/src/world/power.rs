//! Boots and crashes machines.

use groundswell_protocol::node::Input;

use super::{SimEvent, WALL_CLOCK_MILLISECONDS, World};
use crate::fleet::machine_capacity;

impl World {
    pub(super) fn power_on(&mut self, node: u32) {
        let machine = &mut self.machines[node as usize];
        if machine.is_on() || machine.awaits_power_on {
            return;
        }
        self.checkers.on_restart(self.now, node, &machine.disk.records());
        if let Some(slots) =
            machine.slots.get(&self.fleet.component).filter(|_| !self.replicas.has(&self.fleet.component))
        {
            self.checkers.check_boot(self.now, node, slots.active, &slots.trees);
        }
        machine.start();
        let boot = machine.boot;
        self.recorder.power(self.now, node, true);
        self.recorder.ended(self.now, "power", Some(node));
        self.start_network(node);
        self.deliver(node, Input::Wake);
        if self.scenario.trials_at_once > 1 {
            let count = u16::try_from(self.scenario.trials_at_once).unwrap_or(u16::MAX);
            self.deliver(node, Input::TrialsAtOnce(count));
        }
        if self.replicas.are_used() {
            self.deliver(node, Input::Capacity(machine_capacity()));
        }
        self.read_wall_clock(node);
        self.deliver(node, Input::Addresses(self.addresses_of(node)));
        let at = self.now.after_milliseconds(WALL_CLOCK_MILLISECONDS);
        self.push(at, node, SimEvent::WallClock { node, boot });
        for component in self.fleet.components.clone() {
            // The core decides whether a replica starts again.
            if !self.replicas.has(&component) {
                self.start_service(node, &component);
            }
        }
        self.start_measuring(node);
        self.gossip.mark_dirty(node);
        self.calm_since = self.now;
    }

    /// Cuts a machine's power. It reboots after `back_after` milliseconds, or stays off if that is `None`.
    pub(super) fn crash(&mut self, node: u32, back_after: Option<u64>) {
        let machine = &mut self.machines[node as usize];
        if !machine.is_on() {
            return;
        }
        machine.awaits_power_on = back_after.is_none();
        let durable = machine.crash();
        for record in &durable {
            self.checkers.on_durable(self.now, node, record);
        }
        self.replicas.on_crash(node);
        self.migrations.on_crash(node);
        self.gossip.forget(node);
        self.stop_network(node);
        self.drop_backlog(node);
        self.abort_flows_of(node);
        self.checkers.on_crash(self.now, node);
        self.narrator.crashed(self.now, node, back_after);
        self.recorder.power(self.now, node, false);
        self.recorder.began(self.now, "power", Some(node), format_args!("machine {node} loses its power"));
        if let Some(back_after) = back_after {
            self.push(self.now.after_milliseconds(back_after), node, SimEvent::PowerOn { node });
        }
        self.gossip.mark_dirty(node);
        self.calm_since = self.now;
    }
}

//! The world's side of rings, pins and kills: the operator gives orders, and machines run checks.

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Input;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::kill::Kill;
use groundswell_protocol::trust::pin::{Keeps, Machines, Pin};
use groundswell_protocol::trust::rings::{Check, CheckResult};

use super::{SimEvent, World};
use crate::fleet::Release;
use crate::report::KillSpread;
use crate::report::trace::OPERATOR;
use crate::scenario::releases::{CANARY, CheckModel};
use crate::scenario::{Keep, PinSpec, Selector};

/// Shortest and longest time of a check that ends by itself.
const CHECK_MILLISECONDS: (u64, u64) = (500, 3_000);

impl World {
    /// What a right wall clock shows.
    pub(super) fn wall_time(&self) -> u64 {
        self.wall_start + self.now.as_milliseconds() / 1000
    }

    pub(super) fn approve(&mut self, release: usize, ring: &str) {
        let release = &self.releases[release];
        let plan = &release.plan;
        let index = plan.rings.iter().position(|one| one.name == ring).unwrap_or(plan.canary_approval());
        let rollout = release.rollout;
        let instruction = Instruction::Approve(u32::try_from(index).unwrap_or(u32::MAX));
        let what = format!("{}: an operator approves {ring}", release.spec.version);
        self.narrator.log(self.now, &what);
        self.recorder.marked(self.now, OPERATOR, None, &what);
        self.checkers.on_command(self.now, rollout, instruction);
        self.submit(0, self.fleet.command(rollout, instruction), None);
    }

    pub(super) fn pin(&mut self, step: usize, spec: &PinSpec) {
        let one = |node: u32| Machines::One(self.fleet.nodes[node as usize]);
        let all: Vec<Machines> = match spec.who {
            Selector::OfFleet(1000) => vec![Machines::All],
            Selector::Ring(ring) => {
                self.scenario.rings().into_iter().nth(ring as usize).map(Machines::Ring).into_iter().collect()
            }
            who => self.select_machines(step, who).into_iter().map(one).collect(),
        };
        let named = spec.release.map(|release| &self.releases[release]);
        let component = named.map(|release| release.spec.component.clone());
        let keeps = match (spec.keeps, named.map(|release| (release.order, release.spec.version.clone()))) {
            (Keep::AtMost, Some((order, version))) => Keeps::AtMost { order, version },
            (Keep::Skip, Some((order, version))) => Keeps::Skip { order, version },
            _ => Keeps::Running,
        };
        let now = self.wall_time();
        let policy = self.fleet.policy_version();
        let (until, what) = match spec.lasts {
            0 => (0, format!("an operator lifts the pin on {}", spec.whom())),
            lasts => (now.saturating_add(lasts), format!("an operator pins {} for {lasts} s", spec.whom())),
        };
        self.narrator.log(self.now, &what);
        self.recorder.marked(self.now, OPERATOR, None, &what);
        for machines in all {
            let component = component.clone();
            let keeps = keeps.clone();
            let reason = "simulated".to_owned();
            let pin = Pin { register: 0, policy, counter: 0, machines, component, keeps, reason, until };
            let Some(pin) = pin.place(&self.pins, now) else { continue };
            self.pins.retain(|other| other.register != pin.register);
            self.pins.push(pin.clone());
            self.submit(0, self.fleet.pin(pin), None);
        }
    }

    pub(super) fn kill_flag(&mut self, on: u32) {
        let flag = "simulated".to_owned();
        let reason = String::new();
        let policy = self.fleet.policy_version();
        let counter = self.kill.map_or(1, |kill| kill.counter + 1);
        let kill = Kill { register: 0, policy, counter, flag, variant: None, reason, is_lifted: false };
        self.narrator.log(self.now, "an operator kills a flag");
        self.kill =
            Some(KillSpread { counter, at_ms: self.now.as_milliseconds(), machines: 0, last_after_ms: 0 });
        self.submit(on % self.scenario.nodes, self.fleet.kill(kill), None);
    }

    pub(super) fn count_kill(&mut self, kill: &Kill) {
        if let Some(spread) = self.kill.as_mut().filter(|spread| spread.counter == kill.counter) {
            spread.machines += 1;
            spread.last_after_ms = self.now.as_milliseconds() - spread.at_ms;
        }
    }

    /// The pins that keep the release from some machines until after the scenario's limit.
    pub(super) fn lasting_pins(&self, release: &Release) -> impl Iterator<Item = &Pin> {
        let end = self.wall_start + self.scenario.limit_seconds;
        self.pins
            .iter()
            .filter(move |pin| pin.until > end && pin.blocks(&release.spec.component, release.order))
    }

    pub(super) fn is_under(&self, pin: &Pin, node: u32) -> bool {
        pin.machines.include(&self.fleet.nodes[node as usize], &self.fleet.labels[node as usize].ring)
    }

    /// Like the agent, it ends a check that hangs at its timeout, and reports a failure.
    pub(super) fn run_check(&mut self, node: u32, rollout: RolloutId, check: &Check) {
        let Some(release) = self.releases.iter().find(|release| release.rollout == rollout) else { return };
        let ring = self.fleet.labels[node as usize].ring.as_str();
        let has_next_ring = release.plan.rings.iter().rev().skip(1).any(|one| one.name == ring);
        let gate = if has_next_ring { ring } else { CANARY };
        let model = release.spec.checks.get(gate).copied().unwrap_or_default();
        let machine = &mut self.machines[node as usize];
        let timeout = u64::from(check.timeout_s) * 1000;
        let (model, takes) = match (model, machine.rng().between(CHECK_MILLISECONDS.0, CHECK_MILLISECONDS.1))
        {
            (CheckModel::Hangs, _) => (model, timeout),
            (_, takes) => (model, takes.min(timeout)),
        };
        let boot = machine.boot;
        let check = Box::new((rollout, model));
        self.push(self.now.after_milliseconds(takes), node, SimEvent::Checked { node, boot, check });
    }

    pub(super) fn finish_check(&mut self, node: u32, boot: u32, (rollout, model): (RolloutId, CheckModel)) {
        if !self.is_same_boot(node, boot) {
            return;
        }
        let note = match model {
            CheckModel::Passes => "passes",
            CheckModel::Fails => "fails",
            CheckModel::Hangs => "does not end in time",
        };
        self.narrator.log(self.now, &format!("machine {node}: the check of its ring {note}"));
        let passed = model == CheckModel::Passes;
        if passed {
            self.checkers.on_check_passed(node, rollout);
        }
        self.deliver(node, Input::Checked { rollout, result: CheckResult { passed, note: note.to_owned() } });
    }
}

//! Simulates the operator, who submits releases, commands, censuses and policies.
//!
//! Each goes to one machine. If that machine crashes before it can answer or pass it on, the operator submits it again.

use std::collections::BTreeMap;

use groundswell_protocol::facts::{Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::node::Input;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::command::Instruction;

use super::World;
use crate::report::trace::OPERATOR;
use crate::scenario::{Count, Order};
use crate::time::Moment;

/// A submission counts as acknowledged after this time.
const ANSWER_MILLISECONDS: u64 = 1_000;

/// A submitted fact that is not yet acknowledged.
pub(super) struct Submission {
    at: Moment,
    node: u32,
    /// The machine's boot generation at submission; `None` if no machine was running.
    boot: Option<u32>,
    fact: SignedFact,
    /// The release whose data is uploaded with it.
    bytes_of: Option<RolloutId>,
}

impl World {
    pub(super) fn command(&mut self, release: usize, order: Order) {
        let rollout = self.releases[release].rollout;
        let instruction = match order {
            Order::Pause | Order::Resume => {
                self.pause_counter += 1;
                if order == Order::Pause {
                    self.paused.insert(rollout);
                } else {
                    self.paused.remove(&rollout);
                }
                Instruction::Flow { counter: self.pause_counter, pause: order == Order::Pause }
            }
            Order::Stop => Instruction::Stop,
            // Opening one rank more than there are members means done.
            Order::Promote(Count::Number(ranks)) => Instruction::Promote(ranks.min(self.scenario.nodes + 1)),
            Order::Promote(ranks) => Instruction::Promote(ranks.of(self.scenario.nodes)),
        };
        self.checkers.on_command(self.now, rollout, instruction);
        self.recorder.marked(self.now, OPERATOR, None, format_args!("an operator signs: {instruction:?}"));
        let fact = self.fleet.command(rollout, instruction);
        self.submit(0, fact, None);
    }

    /// Rotates the keys. Like `swell fleet rotate`, asks one machine how past rollouts ended.
    pub(super) fn rotate(&mut self) {
        let status = self.first_running(0).and_then(|node| self.machines[node as usize].status(self.now));
        let known = status.map_or_else(Vec::new, |status| {
            let here = status.rollouts.iter().filter_map(|one| Some((one.rollout, one.ending?)));
            here.chain(status.ended.iter().map(|one| (one.rollout, one.ending))).collect()
        });
        let ended: BTreeMap<RolloutId, bool> = known
            .into_iter()
            .filter(|(_, ending)| *ending != Ending::Superseded)
            .map(|(rollout, ending)| (rollout, ending == Ending::Done))
            .collect();
        self.checkers.on_rotation(ended.iter().filter(|(_, done)| **done).map(|(rollout, _)| *rollout));
        self.narrator.log(self.now, "the release keys are rotated");
        self.replicas.on_rotation();
        let policy = self.fleet.rotate(&ended);
        self.submit(0, policy, None);
    }

    pub(super) fn move_machine(&mut self, index: u32, ring: &str) {
        let census = self.fleet.move_to(index, ring);
        self.checkers.on_move(index, self.fleet.census_version(), ring);
        self.narrator.log(self.now, &format!("machine {index} is moved to {ring}"));
        self.submit(0, census, None);
    }

    pub(super) fn publish(&mut self, release: usize, on: Option<u32>) {
        let wanted = on.unwrap_or(0);
        // A machine that withholds it would be its only source.
        let count = self.scenario.nodes;
        let mut others = (0..count).map(|step| (wanted + step) % count);
        let is_fit =
            |node: &u32| self.machines[*node as usize].is_on() && (*node == wanted || !self.withholds(*node));
        let node = others.find(is_fit).or_else(|| self.first_running(wanted)).unwrap_or(wanted);
        let rollout = self.releases[release].rollout;
        let fact = self.releases[release].fact.clone();
        self.narrator.published(self.now, node, &self.releases[release]);
        let version = &self.releases[release].spec.version;
        let message = format_args!("{version} is published on machine {node}");
        self.recorder.marked(self.now, OPERATOR, Some(node), message);
        self.submit(node, fact, Some(rollout));
        for copy in self.scenario.releases.len()..self.releases.len() {
            if self.releases[copy].copy_of == Some(release) {
                self.publish(copy, on);
            }
        }
    }

    /// Submits a fact to the first running machine from `first` on, or queues it until there is one.
    pub(super) fn submit(&mut self, first: u32, fact: SignedFact, bytes_of: Option<RolloutId>) {
        let mut chosen = self.machine_for_command(first, &fact);
        if chosen.is_none() && !self.must_wait_to_resume(&fact) {
            chosen = self.first_running(first);
        }
        let Some(node) = chosen else {
            self.submissions.push(Submission { at: self.now, node: first, boot: None, fact, bytes_of });
            return;
        };
        if let Some(release) = self.releases.iter().find(|release| Some(release.rollout) == bytes_of) {
            self.machines[node as usize].slots_of(&release.spec.component).blobs.insert(release.rollout);
        }
        let boot = Some(self.machines[node as usize].boot);
        self.submissions.push(Submission { at: self.now, node, boot, fact: fact.clone(), bytes_of });
        self.deliver(node, Input::Submitted(fact));
    }

    /// Repeats submissions whose machine crashed before acknowledging them.
    pub(super) fn retry_submissions(&mut self) {
        for mut submission in std::mem::take(&mut self.submissions) {
            if !self.can_pass_on(&submission) {
                submission.at = self.now;
            }
            if Some(self.machines[submission.node as usize].boot) != submission.boot {
                if self.first_running(submission.node).is_some() {
                    self.submit(submission.node, submission.fact, submission.bytes_of);
                } else {
                    self.submissions.push(submission);
                }
            } else if self.now.milliseconds_since(submission.at) < ANSWER_MILLISECONDS {
                self.submissions.push(submission);
            }
        }
    }

    /// Until then the fact would be lost with its machine, so it stays unacknowledged.
    fn can_pass_on(&self, submission: &Submission) -> bool {
        let from = submission.node;
        let mut peers =
            (0..self.scenario.nodes).filter(|node| *node != from && self.machines[*node as usize].is_on());
        if submission.bytes_of.is_some() {
            // Losing the only source of a release is a fault that scenarios play on purpose.
            return peers.next().is_some();
        }
        peers.any(|peer| self.links.connected(from, peer))
    }

    /// An operator whose resume is refused tries again, since a machine that is off may know of the pause.
    fn must_wait_to_resume(&self, fact: &SignedFact) -> bool {
        let Ok((_, Statement::Command(command))) = Fact::read_body(&fact.body, None) else { return false };
        matches!(command.instruction, Instruction::Flow { pause: false, .. })
            && self.machines.iter().any(|machine| !machine.is_on())
    }

    /// Finds a machine that knows the command's rollout; any other would reject it.
    fn machine_for_command(&self, first: u32, fact: &SignedFact) -> Option<u32> {
        let Ok((_, Statement::Command(command))) = Fact::read_body(&fact.body, None) else { return None };
        let count = self.scenario.nodes;
        (0..count)
            .map(|n| (n + first) % count)
            .find(|n| self.machines[*n as usize].progress(command.rollout).is_some())
    }

    fn first_running(&self, first: u32) -> Option<u32> {
        let count = self.scenario.nodes;
        (0..count).map(|n| (n + first) % count).find(|n| self.machines[*n as usize].is_on())
    }
}

//! Simulates the operator, who submits releases, commands, censuses and policies.
//!
//! Each goes to one machine. If that machine crashes before it can answer, the operator submits it again.

use std::collections::BTreeMap;

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::facts::{Fact, SignedFact, Statement};
use groundswell_protocol::node::Input;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::command::Instruction;

use super::World;
use super::queue::Moment;
use crate::report::trace::PEOPLE;
use crate::scenario::{Count, Order};

/// A submission counts as acknowledged after this time.
const ANSWER_MILLISECONDS: u64 = 1_000;

/// A submitted fact that is not yet acknowledged.
pub(super) struct Handed {
    at: Moment,
    node: u32,
    /// The machine's boot generation at submission; `None` if no machine was running.
    life: Option<u32>,
    fact: SignedFact,
    /// The release whose data is uploaded with it.
    bytes_of: Option<RolloutId>,
}

impl World {
    pub(super) fn command(&mut self, release: usize, order: Order) {
        let rollout = self.releases[release].rollout;
        let instruction = match order {
            Order::Pause | Order::Resume => {
                self.flows += 1;
                if order == Order::Pause {
                    self.paused.insert(rollout);
                } else {
                    self.paused.remove(&rollout);
                }
                Instruction::Flow { counter: self.flows, pause: order == Order::Pause }
            }
            Order::Stop => Instruction::Stop,
            // Opening one rank more than there are members means done.
            Order::Promote(Count::Number(ranks)) => Instruction::Promote(ranks.min(self.scenario.nodes + 1)),
            Order::Promote(ranks) => Instruction::Promote(ranks.of(self.scenario.nodes)),
        };
        self.referees.commanded(self.now, rollout, instruction);
        self.recorder.marked(self.now, PEOPLE, None, format_args!("an operator signs: {instruction:?}"));
        let fact = self.fleet.command(rollout, instruction);
        self.hand_over(0, fact, None);
    }

    /// Rotates the keys. Like `swell fleet rotate`, asks one machine how past rollouts ended.
    pub(super) fn rotate(&mut self) {
        let status = self.somebody_on(0).and_then(|node| self.machines[node as usize].status(self.now));
        let known = status.map_or_else(Vec::new, |status| {
            let here = status.rollouts.iter().filter_map(|one| Some((one.rollout, one.ending?)));
            here.chain(status.ended.iter().map(|one| (one.rollout, one.ending))).collect()
        });
        let ended: BTreeMap<RolloutId, bool> = known
            .into_iter()
            .filter(|(_, ending)| *ending != Ending::Superseded)
            .map(|(rollout, ending)| (rollout, ending == Ending::Done))
            .collect();
        self.referees.rotated(ended.iter().filter(|(_, done)| **done).map(|(rollout, _)| *rollout));
        self.story.tell(self.now, "the release keys are rotated");
        let policy = self.fleet.rotate(&ended);
        self.hand_over(0, policy, None);
    }

    pub(super) fn publish(&mut self, release: usize, on: Option<u32>) {
        let wanted = on.unwrap_or(0);
        let node = self.somebody_on(wanted).unwrap_or(wanted);
        let (rollout, fact) = (self.releases[release].rollout, self.releases[release].fact.clone());
        self.story.published(self.now, node, &self.releases[release]);
        let version = &self.releases[release].law.version;
        let words = format_args!("{version} is published on machine {node}");
        self.recorder.marked(self.now, PEOPLE, Some(node), words);
        self.hand_over(node, fact, Some(rollout));
    }

    /// Submits a fact to the first running machine from `first` on, or queues it until there is one.
    pub(super) fn hand_over(&mut self, first: u32, fact: SignedFact, bytes_of: Option<RolloutId>) {
        let Some(node) = self.who_takes_command(first, &fact).or_else(|| self.somebody_on(first)) else {
            self.handed.push(Handed { at: self.now, node: first, life: None, fact, bytes_of });
            return;
        };
        if let Some(release) = self.releases.iter().find(|release| Some(release.rollout) == bytes_of) {
            self.machines[node as usize].slots_of(&release.law.component).blobs.insert(release.rollout);
        }
        let life = Some(self.machines[node as usize].life);
        self.handed.push(Handed { at: self.now, node, life, fact: fact.clone(), bytes_of });
        self.deliver(node, Input::Submitted(fact));
    }

    /// Repeats submissions whose machine crashed before acknowledging them.
    pub(super) fn hand_over_again(&mut self) {
        // A lone machine cannot pass the fact on, so it stays unacknowledged.
        let somebody_hears = self.machines.iter().filter(|machine| machine.is_on()).nth(1).is_some();
        for mut handed in std::mem::take(&mut self.handed) {
            if !somebody_hears {
                handed.at = self.now;
            }
            if Some(self.machines[handed.node as usize].life) != handed.life {
                if self.somebody_on(handed.node).is_some() {
                    self.hand_over(handed.node, handed.fact, handed.bytes_of);
                } else {
                    self.handed.push(handed);
                }
            } else if self.now.milliseconds_since(handed.at) < ANSWER_MILLISECONDS {
                self.handed.push(handed);
            }
        }
    }

    /// Finds a machine that knows the command's rollout; any other would reject it.
    fn who_takes_command(&self, first: u32, fact: &SignedFact) -> Option<u32> {
        let Ok((_, Statement::Command(command))) = Fact::read_body(&fact.body, None) else { return None };
        let count = self.scenario.nodes;
        (0..count)
            .map(|n| (n + first) % count)
            .find(|n| self.machines[*n as usize].standing(command.rollout).is_some())
    }

    fn somebody_on(&self, first: u32) -> Option<u32> {
        let count = self.scenario.nodes;
        (0..count).map(|n| (n + first) % count).find(|n| self.machines[*n as usize].is_on())
    }
}

//! What people hand to the fleet: releases, words about them, machines that join.
//!
//! A person gives it to one machine and waits for its answer. If that machine loses its power first, the person hands
//! the same to another: what one machine forgot is not what the operator never said.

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

/// So long a machine may take to answer whoever handed it something.
const ANSWER_MILLISECONDS: u64 = 1_000;

/// What was handed to a machine that has not answered yet.
pub(super) struct Handed {
    at: Moment,
    node: u32,
    /// The life of the machine at that time: one that began another has forgotten. `None`: nobody was on.
    life: Option<u32>,
    fact: SignedFact,
    /// The release whose bytes go with it.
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
            // One more than there are members is done.
            Order::Promote(Count::Number(ranks)) => Instruction::Promote(ranks.min(self.scenario.nodes + 1)),
            Order::Promote(ranks) => Instruction::Promote(ranks.of(self.scenario.nodes)),
        };
        self.referees.commanded(self.now, rollout, instruction);
        self.recorder.marked(self.now, PEOPLE, None, format_args!("an operator signs: {instruction:?}"));
        let fact = self.fleet.command(rollout, instruction);
        self.hand_over(0, fact, None);
    }

    /// Takes the releases' keys away. Somebody's machine says how rollouts had ended, as `swell fleet rotate` asks one.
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
        self.story.tell(self.now, "the keys that signed the releases are taken away");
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

    /// Hands a fact to the first machine that is on, beginning with `first`, or as soon as one is.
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

    /// Hands over again what machines lost with their power before they can have answered.
    pub(super) fn hand_over_again(&mut self) {
        // Whoever is alone can tell nobody.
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

    /// A machine refuses a command for a rollout that it does not know, and the operator goes to another.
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

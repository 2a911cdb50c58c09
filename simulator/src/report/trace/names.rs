//! Describes facts and events for the report, naming machines by index and releases by version.

use std::collections::BTreeMap;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::facts::{BallotValue, Failure, RolloutId, Statement, StopReason, VoteState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::measure::words;
use groundswell_protocol::node::Event;
use groundswell_protocol::trust::command::Instruction;

use super::faults::clipped;
use super::rollouts::describe_hold;

#[derive(Clone, Debug)]
pub(super) struct Names {
    /// Sorted; the position is the machine's index.
    pub(super) nodes: Vec<NodeId>,
    /// Release index by rollout.
    pub(super) releases: BTreeMap<RolloutId, usize>,
    /// Release index by tree.
    pub(super) trees: BTreeMap<Digest, usize>,
    /// Version by release index.
    pub(super) versions: Vec<String>,
}

impl Names {
    pub(super) fn index_of(&self, node: NodeId) -> Option<u32> {
        self.nodes.binary_search(&node).ok().and_then(|index| u32::try_from(index).ok())
    }

    pub(super) fn machine(&self, node: NodeId) -> String {
        self.index_of(node).map_or_else(|| "an unknown node".to_owned(), |index| format!("machine {index}"))
    }

    fn version(&self, rollout: RolloutId) -> &str {
        self.releases.get(&rollout).map_or("an unknown release", |index| &self.versions[*index])
    }

    fn tree(&self, tree: Digest) -> &str {
        self.trees.get(&tree).map_or("an unknown tree", |index| &self.versions[*index])
    }

    pub(super) fn statement(&self, statement: &Statement) -> String {
        match statement {
            Statement::Pin(pin) => format!("pin {}", pin.register),
            Statement::Kill(kill) => format!("kill {}", kill.register),
            Statement::Directive(directive) => format!("directive {}", directive.register),
            Statement::Policy(policy) => format!("policy {}", policy.version),
            Statement::Inventory(inventory) => format!("inventory {}", inventory.version),
            Statement::Census(census) => format!("census {}", census.version),
            Statement::Manifest(manifest) => clipped(&format!("manifest of {}", manifest.version)),
            Statement::Vote(vote) => {
                let version = self.version(vote.rollout);
                format!("vote on {version}: {}", describe_vote(vote.state))
            }
            Statement::Ballot(ballot) => {
                let version = self.version(ballot.rollout);
                match ballot.say {
                    BallotValue::Term(term) => format!("ballot on {version}: term {term}"),
                    BallotValue::Open(open) => format!("ballot on {version}: open to {open}"),
                    BallotValue::Stop(reason) => {
                        format!("ballot on {version}: stop, {}", describe_stop(reason))
                    }
                }
            }
            Statement::Propose(propose) => format!(
                "proposal for {}: open to {} (term {})",
                self.version(propose.rollout),
                propose.open,
                propose.term
            ),
            Statement::Command(command) => format!(
                "command on {}: {}",
                self.version(command.rollout),
                describe_instruction(command.instruction)
            ),
            Statement::Beacon(_) => "beacon".to_owned(),
        }
    }

    /// Describes an event; `None` if it does not belong in a causal chain.
    pub(super) fn event(&self, event: &Event) -> Option<String> {
        let text = match event {
            Event::Killed { .. }
            | Event::Directed { .. }
            | Event::Pinned { .. }
            | Event::Clock { .. }
            | Event::Checked { .. }
            | Event::Maintenance { .. } => return None,
            Event::Rollout { version, .. } => format!("accepts the manifest of {version}"),
            Event::Vote { rollout, node, state: VoteState::Failed(failure), note, .. } => format!(
                "counts {} as failed with {} ({}): {note}",
                self.machine(*node),
                self.version(*rollout),
                describe_failure(*failure)
            ),
            Event::Opened { rollout, from, to } => {
                format!("{}: sees a quorum open {from} → {to}", self.version(*rollout))
            }
            Event::Term { rollout, term, leader } => {
                format!("{}: term {term}, led by {}", self.version(*rollout), self.machine(*leader))
            }
            Event::Proposed { rollout, term, open } => {
                format!("{}: proposes to open to {open} as leader of term {term}", self.version(*rollout))
            }
            Event::StopBallot { rollout, reason } => {
                format!("{}: decides to say stop, {}", self.version(*rollout), describe_stop(*reason))
            }
            Event::Stopped { rollout, why } => format!("{}: knows it stopped: {why}", self.version(*rollout)),
            Event::Alert { component, rule, firing, value } => {
                format!("{component}: {}", words::alert(rule, *firing, *value))
            }
            Event::Compared { rollout, what, .. } => format!("{}: {what}", self.version(*rollout)),
            Event::Service { component, what, .. } => format!("{component}: {what}"),
            Event::StopTakenBack { rollout } => {
                format!("{}: takes its stop back", self.version(*rollout))
            }
            Event::Imported { rollout } => format!("{}: came from a file", self.version(*rollout)),
            Event::Watched { rollout, node, state, note } => {
                format!(
                    "{}: the watch of {} is {state:?}: {note}",
                    self.version(*rollout),
                    self.machine(*node)
                )
            }
            Event::Done { rollout } => format!("{}: knows it is done", self.version(*rollout)),
            Event::Commanded { rollout, instruction, .. } => {
                format!("{}: an operator says {}", self.version(*rollout), describe_instruction(*instruction))
            }
            Event::Holding { rollout, hold } => {
                format!("{}: as a juror, {}", self.version(*rollout), describe_hold(*hold))
            }
            Event::Stage { rollout, from, to, note } => {
                let note = if note.is_empty() { String::new() } else { format!(": {note}") };
                format!("{}: {from:?} → {to:?}{note}", self.version(*rollout))
            }
            Event::Switched { tree, revert, .. } => {
                format!("{} {}", if *revert { "is back on" } else { "runs" }, self.tree(*tree))
            }
            Event::Health { report, .. } => match report.health {
                Health::Unhealthy => format!("probes fail: {}", report.note),
                Health::Healthy => "probes pass".to_owned(),
                Health::Unknown => return None,
            },
            Event::Trouble { what, .. } => format!("error: {what}"),
            Event::Conflict { what } => format!("sees a conflict: {what}"),
            Event::PersistFailed => "its disk refuses a write".to_owned(),
            Event::Cloned => "its key is in use elsewhere".to_owned(),
            Event::FreezeSuspected { heard, needed } => {
                format!("hears from {heard} electors of the {needed} it needs")
            }
            Event::NeedsAgent { needs, name } => format!("is too old for {name}, which needs agent {needs}"),
            Event::Recovered { boot } => format!("may sign again (boot {boot})"),
            Event::Vote { .. }
            | Event::Refused { .. }
            | Event::Policy { .. }
            | Event::Census { .. }
            | Event::Inventory { .. }
            | Event::Synced { .. } => return None,
        };
        Some(clipped(&text))
    }
}

fn describe_vote(state: VoteState) -> String {
    match state {
        VoteState::Staged => "staged".to_owned(),
        VoteState::Skip(reason) => format!("skips, {reason:?}"),
        VoteState::Trying => "about to switch".to_owned(),
        VoteState::Healthy => "healthy".to_owned(),
        VoteState::Failed(failure) => format!("failed, {}", describe_failure(failure)),
    }
}

fn describe_failure(failure: Failure) -> &'static str {
    match failure {
        Failure::Unknown => "the old version has not answered yet",
        Failure::Doubt => "the old version fails too",
        Failure::Recovered => "the old version is healthy",
    }
}

pub fn describe_stop(reason: StopReason) -> &'static str {
    match reason {
        StopReason::Evidence => "enough nodes failed",
        StopReason::Comparison => "machines with it measure worse than those without",
        StopReason::Superseded => "a later release took its place, and was stopped",
        StopReason::Expired => "it stalled for too long",
        StopReason::Bundle => "another part of its bundle was stopped",
        StopReason::Recall => "it was done, and machines blame it under watch",
    }
}

pub(super) fn describe_instruction(instruction: Instruction) -> String {
    match instruction {
        Instruction::Flow { pause: true, .. } => "pause".to_owned(),
        Instruction::Flow { pause: false, .. } => "resume".to_owned(),
        Instruction::Promote(open) => format!("promote to {open}"),
        Instruction::Approve(ring) => format!("approval of ring {}", u64::from(ring) + 1),
        Instruction::Waive(waiver) => format!("waiver of {} jurors", waiver.absent.count_ones()),
        Instruction::Stop => "stop".to_owned(),
    }
}

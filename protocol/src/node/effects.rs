//! Effects as values, shared by the agent, the simulator and recordings.

use wincode::{SchemaRead, SchemaWrite};

use crate::digest::Digest;
use crate::facts::RolloutId;
use crate::identity::{NodeId, Signature};
use crate::node::{Event, InputVerdict, Outbox, Record, Work, WriteId};
use crate::time::Time;
use crate::trust::names::ComponentName;
use crate::trust::probe::Probe;
use crate::trust::rings::Check;
use crate::version::AgentVersion;

/// A call of the [`Outbox`] method of the same name, as a value. `Bytes` holds a frame: the simulator shares one
/// copy among its machines.
///
/// Recordings store variants by position, so new ones go last.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Effect<Bytes = Vec<u8>> {
    Send { to: NodeId, frame: Bytes },
    Broadcast(Bytes),
    Persist { id: WriteId, record: Record },
    Forget(Vec<u8>),
    Fetch { work: Work, holders: Vec<NodeId> },
    Stage(Work),
    Cancel(RolloutId),
    Activate { component: ComponentName, tree: Digest },
    Revert { component: ComponentName, tree: Option<Digest> },
    Confirm { component: ComponentName, tree: Digest, keep: Vec<Digest> },
    Probe { component: ComponentName, tree: Digest, probes: Vec<Probe> },
    Admit(Vec<NodeId>),
    Learn { node: NodeId, addresses: Vec<String> },
    Report(Event),
    // No node asks for this any more, but stored recordings have it.
    BroadcastTo { agents: AgentVersion, frame: Bytes },
    RunCheck { rollout: RolloutId, component: ComponentName, tree: Digest, check: Check },
    Migrate { rollout: RolloutId, component: ComponentName, tree: Digest },
    EndReplica(ComponentName),
    RunUntil { component: ComponentName, until: Time },
    CheckIn(Bytes),
}

/// The effects of one `handle` call.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Effects {
    /// In the order in which they must be performed.
    pub list: Vec<Effect>,
    /// On the input's frame or fact, if it had one.
    pub verdict: Option<InputVerdict>,
    /// In the order in which they were made.
    pub signatures: Vec<Signature>,
}

impl Effects {
    pub fn last_write(&self) -> Option<WriteId> {
        self.list.iter().rev().find_map(|effect| match effect {
            Effect::Persist { id, .. } => Some(*id),
            _ => None,
        })
    }
}

impl Outbox for Effects {
    fn send(&mut self, to: NodeId, frame: Vec<u8>) {
        self.list.push(Effect::Send { to, frame });
    }
    fn broadcast(&mut self, frame: Vec<u8>) {
        self.list.push(Effect::Broadcast(frame));
    }
    fn check_in(&mut self, frame: Vec<u8>) {
        self.list.push(Effect::CheckIn(frame));
    }

    fn verdict(&mut self, verdict: InputVerdict) {
        self.verdict = Some(verdict);
    }
    fn persist(&mut self, id: WriteId, record: Record) {
        self.list.push(Effect::Persist { id, record });
    }
    fn forget(&mut self, key: Vec<u8>) {
        self.list.push(Effect::Forget(key));
    }
    fn fetch(&mut self, work: &Work, holders: &[NodeId]) {
        self.list.push(Effect::Fetch { work: work.clone(), holders: holders.to_vec() });
    }
    fn stage(&mut self, work: &Work) {
        self.list.push(Effect::Stage(work.clone()));
    }
    fn cancel(&mut self, rollout: RolloutId) {
        self.list.push(Effect::Cancel(rollout));
    }
    fn activate(&mut self, component: &ComponentName, tree: Digest) {
        self.list.push(Effect::Activate { component: component.clone(), tree });
    }
    fn revert(&mut self, component: &ComponentName, tree: Option<Digest>) {
        self.list.push(Effect::Revert { component: component.clone(), tree });
    }
    fn confirm(&mut self, component: &ComponentName, tree: Digest, keep: &[Digest]) {
        self.list.push(Effect::Confirm { component: component.clone(), tree, keep: keep.to_vec() });
    }
    fn probe(&mut self, component: &ComponentName, tree: Digest, probes: &[Probe]) {
        self.list.push(Effect::Probe { component: component.clone(), tree, probes: probes.to_vec() });
    }
    fn run_check(&mut self, rollout: RolloutId, component: &ComponentName, tree: Digest, check: &Check) {
        self.list.push(Effect::RunCheck {
            rollout,
            component: component.clone(),
            tree,
            check: check.clone(),
        });
    }
    fn migrate(&mut self, rollout: RolloutId, component: &ComponentName, tree: Digest) {
        self.list.push(Effect::Migrate { rollout, component: component.clone(), tree });
    }
    fn end_replica(&mut self, component: &ComponentName) {
        self.list.push(Effect::EndReplica(component.clone()));
    }
    fn run_until(&mut self, component: &ComponentName, until: Time) {
        self.list.push(Effect::RunUntil { component: component.clone(), until });
    }
    fn admit(&mut self, members: &[NodeId]) {
        self.list.push(Effect::Admit(members.to_vec()));
    }
    fn learn(&mut self, node: NodeId, addresses: &[String]) {
        self.list.push(Effect::Learn { node, addresses: addresses.to_vec() });
    }
    fn report(&mut self, event: Event) {
        self.list.push(Effect::Report(event));
    }
    fn signed(&mut self, signature: Signature) {
        self.signatures.push(signature);
    }
}

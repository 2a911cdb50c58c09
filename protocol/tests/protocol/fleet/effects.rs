//! An `Outbox` that records the core's effects.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{Event, InputVerdict, Outbox, Record, Work, WriteId};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::Probe;
use groundswell_protocol::trust::rings::Check;
use groundswell_protocol::version::AgentVersion;

/// One call of the core on its outbox.
#[derive(Clone, Debug)]
pub(crate) enum Effect {
    Send(NodeId, Vec<u8>),
    CheckIn(Vec<u8>),
    Broadcast(Vec<u8>),
    BroadcastTo(AgentVersion, Vec<u8>),
    Verdict(InputVerdict),
    Persist(WriteId, Record),
    Forget(Vec<u8>),
    Fetch(Work),
    Stage(Work),
    Cancel,
    Activate(ComponentName, Digest),
    Revert(ComponentName, Option<Digest>),
    Confirm,
    Probe(ComponentName, Digest),
    RunCheck(RolloutId),
    Report(Event),
}

/// The effects of one or more inputs, in order.
#[derive(Default)]
pub(crate) struct CollectedEffects(pub(crate) Vec<Effect>);

impl CollectedEffects {
    pub(crate) fn verdict(&self) -> Option<InputVerdict> {
        self.0.iter().find_map(|effect| match effect {
            Effect::Verdict(verdict) => Some(verdict.clone()),
            _ => None,
        })
    }

    /// All sent and broadcast frames.
    pub(crate) fn frames(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().filter_map(|effect| match effect {
            Effect::Send(_, frame) | Effect::Broadcast(frame) | Effect::BroadcastTo(_, frame) => {
                Some(frame.as_slice())
            }
            _ => None,
        })
    }

    pub(crate) fn events(&self) -> impl Iterator<Item = &Event> {
        self.0.iter().filter_map(|effect| match effect {
            Effect::Report(event) => Some(event),
            _ => None,
        })
    }
}

impl Outbox for CollectedEffects {
    fn send(&mut self, to: NodeId, frame: Vec<u8>) {
        self.0.push(Effect::Send(to, frame));
    }
    fn broadcast(&mut self, frame: Vec<u8>) {
        self.0.push(Effect::Broadcast(frame));
    }
    fn broadcast_to(&mut self, agents: AgentVersion, frame: Vec<u8>) {
        self.0.push(Effect::BroadcastTo(agents, frame));
    }
    fn check_in(&mut self, frame: Vec<u8>) {
        self.0.push(Effect::CheckIn(frame));
    }

    fn verdict(&mut self, verdict: InputVerdict) {
        assert!(self.has_no_verdict(), "at most one verdict per input");
        self.0.push(Effect::Verdict(verdict));
    }
    fn persist(&mut self, id: WriteId, record: Record) {
        self.0.push(Effect::Persist(id, record));
    }
    fn forget(&mut self, key: Vec<u8>) {
        assert!(key.len() <= 128, "keys of records are short");
        self.0.push(Effect::Forget(key));
    }
    fn fetch(&mut self, work: &Work, _holders: &[NodeId]) {
        self.0.push(Effect::Fetch(work.clone()));
    }
    fn stage(&mut self, work: &Work) {
        self.0.push(Effect::Stage(work.clone()));
    }
    fn cancel(&mut self, _rollout: RolloutId) {
        self.0.push(Effect::Cancel);
    }
    fn activate(&mut self, component: &ComponentName, tree: Digest) {
        self.0.push(Effect::Activate(component.clone(), tree));
    }
    fn revert(&mut self, component: &ComponentName, tree: Option<Digest>) {
        self.0.push(Effect::Revert(component.clone(), tree));
    }
    fn confirm(&mut self, _component: &ComponentName, tree: Digest, keep: &[Digest]) {
        assert!(keep.contains(&tree), "the anchor is kept");
        self.0.push(Effect::Confirm);
    }
    fn probe(&mut self, component: &ComponentName, tree: Digest, _probes: &[Probe]) {
        self.0.push(Effect::Probe(component.clone(), tree));
    }
    fn run_check(&mut self, rollout: RolloutId, _component: &ComponentName, _tree: Digest, _check: &Check) {
        self.0.push(Effect::RunCheck(rollout));
    }
    fn admit(&mut self, _members: &[NodeId]) {}
    fn learn(&mut self, _node: NodeId, _addresses: &[String]) {}
    fn report(&mut self, event: Event) {
        self.0.push(Effect::Report(event));
    }
}

impl CollectedEffects {
    fn has_no_verdict(&self) -> bool {
        self.verdict().is_none()
    }
}

//! The simulator's outbox: collects the core's effects in order.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::input::WriteId;
use groundswell_protocol::node::{Event, InputVerdict, Outbox, Record, Work};
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::Probe;
use groundswell_protocol::trust::rings::Check;

use super::message::{Message, Payload};

/// The core's effect, with frames shared among machines.
pub type Effect = groundswell_protocol::node::Effect<Payload>;

/// A reusable buffer for the effects of a `handle` call.
pub struct EffectBuffer {
    pub all: Vec<Effect>,
    /// The verdict on the input, and how many effects preceded it.
    pub verdict: Option<(InputVerdict, usize)>,
    /// Recently sent frames by id. The payload is cached only when an id repeats, so unique frames are freed on
    /// delivery.
    sent: Vec<(u64, Option<Payload>)>,
    /// Otherwise links need no addresses, and the following stay empty.
    has_network: bool,
    /// The members whose addresses the core has passed on.
    pub learnt: Vec<NodeId>,
    /// The position in `censuses` of the members that the core has admitted.
    pub admitted: Option<usize>,
    /// Each list of members that any core has admitted. A copy for each machine would not fit into memory.
    pub censuses: Vec<Vec<NodeId>>,
}

/// A power of two. A starting or idle fleet sends few distinct frames. When half a fleet opens at once, each juror
/// queues a second's worth of identical frames for thousands of machines.
const SENT_CACHE_SIZE: usize = 1024;
/// Larger frames are not cached.
const SENT_BYTES_MAX: usize = 1024;

impl EffectBuffer {
    pub fn new(has_network: bool) -> Self {
        Self {
            all: Vec::new(),
            verdict: None,
            sent: vec![(0, None); SENT_CACHE_SIZE],
            has_network,
            learnt: Vec::new(),
            admitted: None,
            censuses: Vec::new(),
        }
    }

    /// Shares identical small frames, so that they are stored and decoded once.
    fn intern(&mut self, frame: Vec<u8>) -> Payload {
        let message = Message::new(frame);
        if message.bytes().len() > SENT_BYTES_MAX {
            return message;
        }
        let index = usize::try_from(message.id() % SENT_CACHE_SIZE as u64).unwrap_or(0);
        let (id, cached) = &mut self.sent[index];
        if *id != message.id() {
            *id = message.id();
            *cached = None;
            return message;
        }
        match cached {
            Some(cached) if cached.bytes() == message.bytes() => Payload::clone(cached),
            _ => {
                *cached = Some(Payload::clone(&message));
                message
            }
        }
    }
}

impl Outbox for EffectBuffer {
    fn send(&mut self, to: NodeId, frame: Vec<u8>) {
        // Share a frame that goes to several peers in a row.
        let frame = match self.all.last() {
            Some(Effect::Send { frame: last, .. }) if last.bytes() == frame => Payload::clone(last),
            _ => self.intern(frame),
        };
        self.all.push(Effect::Send { to, frame });
    }

    fn send_all(&mut self, to: impl Iterator<Item = NodeId>, frame: Vec<u8>) {
        let frame = Message::new(frame);
        self.all.extend(to.map(|to| Effect::Send { to, frame: Payload::clone(&frame) }));
    }

    fn broadcast(&mut self, frame: Vec<u8>) {
        self.all.push(Effect::Broadcast(Message::new(frame)));
    }

    fn verdict(&mut self, verdict: InputVerdict) {
        assert!(self.verdict.is_none(), "BUG: the core gave two verdicts on one input");
        self.verdict = Some((verdict, self.all.len()));
    }

    fn persist(&mut self, id: WriteId, record: Record) {
        self.all.push(Effect::Persist { id, record });
    }

    fn forget(&mut self, key: Vec<u8>) {
        self.all.push(Effect::Forget(key));
    }

    fn fetch(&mut self, work: &Work, holders: &[NodeId]) {
        self.all.push(Effect::Fetch { work: work.clone(), holders: holders.to_vec() });
    }

    fn stage(&mut self, work: &Work) {
        self.all.push(Effect::Stage(work.clone()));
    }

    fn cancel(&mut self, rollout: RolloutId) {
        self.all.push(Effect::Cancel(rollout));
    }

    fn activate(&mut self, component: &ComponentName, tree: Digest) {
        self.all.push(Effect::Activate { component: component.clone(), tree });
    }

    fn revert(&mut self, component: &ComponentName, tree: Option<Digest>) {
        self.all.push(Effect::Revert { component: component.clone(), tree });
    }

    fn end_replica(&mut self, component: &ComponentName) {
        self.all.push(Effect::EndReplica(component.clone()));
    }

    fn run_until(&mut self, component: &ComponentName, until: Time) {
        self.all.push(Effect::RunUntil { component: component.clone(), until });
    }

    fn confirm(&mut self, component: &ComponentName, tree: Digest, keep: &[Digest]) {
        self.all.push(Effect::Confirm { component: component.clone(), tree, keep: keep.to_vec() });
    }

    fn probe(&mut self, component: &ComponentName, tree: Digest, probes: &[Probe]) {
        self.all.push(Effect::Probe { component: component.clone(), tree, probes: probes.to_vec() });
    }

    fn migrate(&mut self, rollout: RolloutId, component: &ComponentName, tree: Digest) {
        self.all.push(Effect::Migrate { rollout, component: component.clone(), tree });
    }

    fn run_check(&mut self, rollout: RolloutId, component: &ComponentName, tree: Digest, check: &Check) {
        self.all.push(Effect::RunCheck { rollout, component: component.clone(), tree, check: check.clone() });
    }

    // Simulated links admit every machine, so that the core has to cope with adversaries.
    fn admit(&mut self, members: &[NodeId]) {
        if !self.has_network {
            return;
        }
        // Scenarios only ever add members, so their number tells the lists apart.
        self.admitted = self.censuses.iter().position(|known| known.len() == members.len());
        if self.admitted.is_none() {
            self.admitted = Some(self.censuses.len());
            self.censuses.push(members.to_vec());
        }
    }

    fn learn(&mut self, node: NodeId, addresses: &[String]) {
        if self.has_network && !addresses.is_empty() {
            self.learnt.push(node);
        }
    }

    fn report(&mut self, event: Event) {
        self.all.push(Effect::Report(event));
    }
}

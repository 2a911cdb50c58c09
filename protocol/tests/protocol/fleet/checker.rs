//! Checks the safety invariants (S1-S10 in protocol/PROPERTIES.md) on every step of a test fleet.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::device::message::Message;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{
    BallotKind, BallotValue, Fact, Key, RolloutId, SignedFact, Statement, VoteState,
};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Record;
use groundswell_protocol::node::reader::Reader;
use groundswell_protocol::rollout::roster::Roster;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::manifest::{ReleaseOrder, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_protocol::wire::frame::Frame;
use groundswell_protocol::wire::packed::Packer;

use super::machine::{DiskOp, Machine};

/// A release that was signed.
pub(crate) struct Published {
    pub(crate) component: ComponentName,
    pub(crate) order: ReleaseOrder,
    pub(crate) select: Select,
    pub(crate) version: String,
    /// One for each platform.
    pub(crate) trees: Vec<Digest>,
    pub(crate) roster: Roster,
}

/// The log of all signatures, and what was published.
#[derive(Default)]
pub(crate) struct Checker {
    pub(crate) published: BTreeMap<RolloutId, Published>,
    /// For each register, the highest rank that its author has sent, and that fact's body.
    signed: BTreeMap<Key, (u64, Vec<u8>)>,
    leaders: BTreeMap<(RolloutId, u32), NodeId>,
    promoted: BTreeMap<RolloutId, u32>,
    activated: BTreeMap<(ComponentName, ReleaseOrder), BTreeSet<RolloutId>>,
    /// Releases from a file: a machine that is cut off cannot vote on them.
    pub(crate) imported: BTreeSet<RolloutId>,
    /// Activations that changed a slot.
    pub(crate) switches: u64,
    /// Number of `Frame::Missed` requests sent.
    pub(crate) missed_requests: u64,
}

fn facts_of(frame: Frame) -> Vec<SignedFact> {
    match frame {
        Frame::Gossip(fact) => vec![fact],
        Frame::Facts { facts, .. } => facts,
        Frame::Digest { beacon, yours, .. } | Frame::Summary { beacon, yours, .. } => {
            beacon.into_iter().chain(yours).collect()
        }
        Frame::ForAgents { frame, .. } => facts_of(Frame::decode(&frame).expect("a frame in a frame")),
        Frame::Device(Message::CheckIn(check_in)) => check_in.votes,
        Frame::Device(Message::Answer(answer)) => answer.facts,
        Frame::Want { .. }
        | Frame::PackedFacts { .. }
        | Frame::FactsOffer { .. }
        | Frame::FactsRequest { .. }
        | Frame::Device(_)
        | Frame::Placement(_)
        | Frame::Seen { .. }
        | Frame::Missed { .. }
        | Frame::LeaseRequest { .. }
        | Frame::LeaseAnswer { .. }
        | Frame::FirstLeaseRequest { .. }
        | Frame::LeasePending { .. }
        | Frame::RollCall
        | Frame::AdoptionsRequest
        | Frame::Adoptions(_)
        | Frame::Present { .. }
        | Frame::NewsRequest { .. }
        | Frame::VotesHeld { .. }
        | Frame::Offer { .. }
        | Frame::DocumentRequest { .. }
        | Frame::Patch { .. }
        | Frame::Published { .. }
        | Frame::PublisherRequest { .. }
        | Frame::Publishers { .. }
        | Frame::CheckRequest { .. } => Vec::new(),
        Frame::News(news) => news.your_vote.into_iter().collect(),
    }
}

impl Checker {
    pub(crate) fn record_command(&mut self, rollout: RolloutId, instruction: Instruction) {
        if let Instruction::Promote(open) = instruction {
            let promoted = self.promoted.entry(rollout).or_default();
            *promoted = open.max(*promoted);
        }
    }

    /// Turns `PackedFacts` into `Facts`, and leaves other frames as they are.
    pub(crate) fn unpacked(&self, fleet: FleetId, frame: Frame) -> Frame {
        let Frame::PackedFacts { rollout, batch, confirm } = frame else { return frame };
        let packer = Packer { fleet, rollout, roster: &self.published[&rollout].roster };
        Frame::Facts {
            facts: packer.unpack(&batch).expect("what a node packs can be read"),
            confirm,
            last: false,
        }
    }

    /// Checks a node's own facts in an outgoing frame: they are durable (S9), contradict nothing sent earlier (S10),
    /// and name one leader per term (S3).
    pub(crate) fn check_frame(&mut self, fleet: FleetId, by: &Machine, frame: &[u8]) {
        let frame = self.unpacked(fleet, Frame::decode(frame).expect("what a node sends is a frame"));
        self.missed_requests += u64::from(matches!(frame, Frame::Missed { .. }));
        for signed in facts_of(frame) {
            let fact = by.reader.fact(fleet, &signed).expect("what a node sends are facts");
            if fact.statement.author() != Some(by.id) {
                continue;
            }
            let already_sent = self.signed.get(&fact.key).is_some_and(|(rank, _)| *rank >= fact.rank);
            if !already_sent && !fact.key.is_beacon() {
                let kept = by.disk.durable.get(&Record::fact_key(&fact.key));
                let kept = match kept {
                    Some(Record::Fact(kept)) => by.reader.fact(fleet, kept).expect("a kept fact"),
                    _ => panic!("S9: {:?} was sent before it was durable", fact.statement),
                };
                assert!(kept.rank >= fact.rank, "S9: {:?} was sent before it was durable", fact.statement);
            }
            self.log_signature(&fact);
        }
    }

    fn log_signature(&mut self, fact: &Fact) {
        if let Statement::Propose(propose) = &fact.statement {
            let leader = *self.leaders.entry((propose.rollout, propose.term)).or_insert(propose.leader);
            assert_eq!(leader, propose.leader, "S3: two leaders in one term");
        }
        let entry = self.signed.entry(fact.key.clone()).or_insert((fact.rank, fact.signed.body.to_vec()));
        if fact.rank == entry.0 {
            assert!(entry.1 == *fact.signed.body, "S10: two bodies of one rank: {:?}", fact.statement);
        } else if fact.rank > entry.0 {
            *entry = (fact.rank, fact.signed.body.to_vec());
        }
    }

    /// The leader of a large fleet counts its own ballot before any neighbour has fetched it.
    fn log_own_ballots(&mut self, fleet: FleetId, by: &Machine) {
        for rollout in Vec::from_iter(self.published.keys().copied()) {
            let key = Record::fact_key(&Key::Ballot(rollout, by.id, BallotKind::Open));
            if let Some(Record::Fact(signed)) = by.disk.durable.get(&key) {
                self.log_signature(&by.reader.fact(fleet, signed).expect("a kept fact"));
            }
        }
    }

    /// How many of the rollout's jurors have signed an opening beyond `rank`.
    fn openers(&self, rollout: RolloutId, rank: u32, fleet: FleetId) -> u32 {
        let beyond = self.signed.iter().filter(|(key, (_, body))| {
            matches!(key, Key::Ballot(of, _, _) if *of == rollout)
                && matches!(Fact::read_body(body, Some(fleet)),
                    Ok((_, Statement::Ballot(ballot))) if matches!(ballot.say, BallotValue::Open(open) if open > rank))
        });
        u32::try_from(beyond.count()).unwrap()
    }

    /// Checks S1, S2, S4, S5, S6 and S8 when a node switches to a new tree, and that its `Trying` vote is durable.
    pub(crate) fn check_activation(
        &mut self,
        fleet: FleetId,
        by: &Machine,
        component: &ComponentName,
        tree: Digest,
        active: Option<ReleaseOrder>,
    ) {
        if by.slot.get(component) == Some(&tree) {
            return;
        }
        self.switches += 1;
        self.log_own_ballots(fleet, by);
        let of_tree = |p: &&Published| p.trees.contains(&tree) && p.component == *component;
        let newest = self.published.iter().filter(|(_, p)| of_tree(p)).max_by_key(|(_, p)| p.order);
        let (rollout, published) = newest.expect("S1: only signed trees activate");
        let stopped = by.stops.contains(rollout);
        assert!(!stopped, "S5: {} activated after its stop was known", published.version);
        if let Some(active) = active {
            assert!(published.order >= active, "S2: {} is a downgrade", published.version);
        }
        let roster = &published.roster;
        let rank = roster.rank(&by.id).unwrap_or(roster.count());
        let rank =
            if roster.is_device(rank) { roster.device_ranks(roster.ring_at(rank)).start } else { rank };
        let promoted = self.promoted.get(rollout).copied().unwrap_or(0);
        let openers = self.openers(*rollout, rank, fleet);
        assert!(
            promoted > rank || openers >= roster.quorum.quorum || active == Some(published.order),
            "S4: {} activated at rank {rank} with {openers} of {} jurors",
            published.version,
            roster.quorum.quorum
        );
        if roster.rank(&by.id).is_some()
            && !self.imported.contains(rollout)
            && active != Some(published.order)
        {
            let key = Record::fact_key(&Key::Vote(*rollout, by.id));
            let tried = match by.disk.durable.get(&key) {
                Some(Record::Fact(signed)) => match Fact::read_body(&signed.body, Some(fleet)) {
                    Ok((_, Statement::Vote(vote))) => vote.state >= VoteState::Trying,
                    _ => false,
                },
                _ => false,
            };
            assert!(tried, "{} activated before Trying was durable", published.version);
            let queued = by.disk.queue.iter().any(|work| {
                matches!(work, DiskOp::Write(_, Record::Installed { component: of, .. }) if of == component)
            });
            assert!(!queued, "S6: {} activated before the trial was durable", published.version);
        }
        let same_sequence = self.activated.entry((component.clone(), published.order)).or_default();
        same_sequence.insert(*rollout);
        let overlaps = |other: &&RolloutId| self.published[other].select.overlaps(&published.select);
        assert!(
            same_sequence.iter().filter(overlaps).count() <= 1,
            "S8: two releases of one sequence activated"
        );
    }
}

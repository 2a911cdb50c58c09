//! Checks the safety (S1-S14) and liveness (L1-L6) properties defined in protocol/PROPERTIES.md.
//!
//! The world shows each effect to the checkers before performing it. They keep their own state, independent of the
//! nodes', and only record violations.
//!
//! | module | covers |
//! |---|---|
//! | `property` | property ids and violations |
//! | `records` | durable records and restarts |
//! | `release` | an independent model of the rollout gate |
//! | `shadow`, `forgotten` | contradictions between a node's signed statements |
//! | `slots` | activation, revert and confirmation |
//! | `freshness` | contact with jurors before an activation |
//! | `windows`, `rings`, `budgets`, `bundles` | S11 to S14 |
//! | `spending`, `tunnels` | bounds on links, dials and bytes; S19 |
//! | `environments`, `rollbacks` | moves and confinements; S24 |
//! | `evidence`, `watch` | S28; S29 |
//! | `rotation` | key rotation |
//! | `progress` | liveness deadlines |
//! | `impossible` | reasons why a scenario cannot finish |

mod budgets;
mod bundles;
mod environments;
mod evidence;
mod forgotten;
mod freshness;
pub mod impossible;
pub mod progress;
mod property;
mod records;
mod release;
mod rings;
mod rollbacks;
mod rotation;
pub mod shadow;
mod slots;
pub mod spending;
#[cfg(test)]
mod tests;
pub mod tunnels;
mod watch;
mod windows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_protocol::bounds::{DIRECT_FLEET_MAX, JURY_MAX};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{
    BallotValue, Fact, RolloutId, SignedFact, Statement, StopReason, VoteState,
};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::reader::{DecodedFrame, Reader as _};
use groundswell_protocol::node::{Event, TableSize};
use groundswell_protocol::rollout::derived::Stop;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::pin::Pin;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::frame::Frame;

use crate::fleet::{Fleet, Release};
use crate::machine::message::Payload;
use crate::machine::reader::CachingReader;
use crate::scenario::Group;
use crate::time::Moment;
use freshness::JurorContact;
pub use property::{Play, Property, Violation};
use release::ReleaseModel;
use rotation::KeyRotation;
use shadow::ShadowLog;

/// Later violations are dropped: they mostly follow from the first ones.
const VIOLATIONS_MAX: usize = 32;

/// One machine's state in one rollout, derived from its events and records.
#[derive(Clone)]
struct NodeRollout {
    knows_manifest: bool,
    /// When tracking began in this boot.
    since: Moment,
    /// It reported the rollout in this boot. A second report violates S9.
    reported: bool,
    /// It retired the rollout or cancelled the download, so progress is no longer checked.
    cancelled: bool,
    stopped: bool,
    /// It runs the release only because it has nothing to go back to.
    is_stuck: bool,
    /// It knows of a stop, which must be durable by the time its disk is idle.
    stop_unsaved: bool,
    done: bool,
    /// The latest pause or resume it knows of, as (counter, paused).
    flow: (u32, bool),
    hold: (Hold, Moment),
    contact: Option<JurorContact>,
    /// It has activated the release before. A restart during the trial needs no new contact with jurors.
    tried: bool,
    /// The members whose trials it has heard of in this boot, where all count votes.
    known_trials: BTreeSet<NodeId>,
    /// For a rollback: the members that it has seen pass in this boot.
    gone_back: BTreeSet<NodeId>,
}

impl NodeRollout {
    fn new(now: Moment) -> Self {
        Self {
            knows_manifest: false,
            is_stuck: false,
            known_trials: BTreeSet::new(),
            gone_back: BTreeSet::new(),
            since: now,
            reported: false,
            cancelled: false,
            stopped: false,
            stop_unsaved: false,
            done: false,
            flow: (0, false),
            hold: (Hold::WaitingForHealth, now),
            contact: None,
            tried: false,
        }
    }
}

/// The state of all property checks in a run.
pub struct Checkers {
    releases: BTreeMap<RolloutId, ReleaseModel>,
    nodes: Vec<NodeId>,
    labels: Vec<Group>,
    /// The new ring of each machine that does not know of it yet, by machine and census version.
    moves: BTreeMap<(u32, u32), String>,
    electors: usize,
    /// Each ring has its own voters, and so its own budgets.
    has_own_voters: bool,
    clocks: windows::WallClocks,
    /// The pins that each machine knows, by register.
    pins: BTreeMap<(u32, u16), Pin>,
    /// Trials under way, on machines with or without power.
    on_trial: BTreeSet<(u32, RolloutId)>,
    liars: BTreeSet<u32>,
    /// Machines whose monotonic clock has drifted or jumped.
    skewed_clocks: BTreeSet<u32>,
    /// Machines without power, and since when.
    off: BTreeMap<u32, Moment>,
    /// When each machine last started.
    started: BTreeMap<u32, Moment>,
    /// In a small fleet: from whom each machine has had a frame since then.
    heard: BTreeMap<u32, BTreeSet<NodeId>>,
    /// When each machine last sent a new beacon.
    beacons: BTreeMap<(u32, AgentVersion), Moment>,
    /// Machines that have lost durable records.
    lost_disks: BTreeMap<u32, Moment>,
    /// Facts that `forgotten` excuses; they may be sent again.
    excused: BTreeSet<Digest>,
    links_faulty_until: Moment,
    /// Some rollout has had a planned hold, in which a beacon vouches for its author for longer, and in all rollouts.
    may_have_rested: bool,
    /// Whether gossip is enabled, so that beacons reach every node.
    gossip: bool,
    fleet: FleetId,
    reader: Arc<CachingReader>,
    shadow: ShadowLog,
    /// The last frame and its sender, so that a frame with many recipients is checked once.
    last_sent: Option<(Moment, u32, Payload)>,
    node_rollouts: BTreeMap<(u32, RolloutId), NodeRollout>,
    /// Current stages that have a deadline, and when they were entered.
    timed_stages: BTreeMap<(u32, RolloutId), (Stage, Moment)>,
    /// Per machine: whether it is about to activate, so that its incoming frames are inspected.
    listening: Vec<bool>,
    /// Machines that know of a stop which their disk does not show yet.
    unsaved_stops: BTreeSet<u32>,
    began_from: BTreeMap<(u32, Digest), Option<Digest>>,
    anchors: BTreeMap<(u32, ComponentName), Digest>,
    /// For a confirmed tree that may be recalled, the anchor before it.
    recall_targets: BTreeMap<(u32, Digest), Digest>,
    /// The trial recorded on each machine's disk, as (tree, boots).
    trials: BTreeMap<(u32, ComponentName), (Digest, u8)>,
    /// Machines that abandoned a trial after too many power failures.
    given_up: BTreeSet<u32>,
    /// A ring's check has failed on a machine whose clock may have ended it early.
    check_may_be_cut_short: bool,
    activated: BTreeSet<RolloutId>,
    /// Each juror with each release that it has opened.
    bound: BTreeSet<(u32, RolloutId)>,
    /// Deduplicates `record_violation_once`.
    recorded_once: BTreeSet<(Property, Option<u32>)>,
    rotation: KeyRotation,
    /// How the releases with a watch have fared on each machine.
    watches: BTreeMap<(RolloutId, u32), watch::MachineWatch>,
    /// By machine.
    spending: Vec<spending::Window>,
    /// The letters that were delivered, and are young enough to be taken again.
    letters: BTreeSet<tunnels::Postmark>,
    violations: Vec<Violation>,
}

impl Checkers {
    /// Statements by `liars` never count as violations.
    pub fn new(
        fleet: &Fleet,
        releases: &[Release],
        liars: BTreeSet<u32>,
        reader: Arc<CachingReader>,
    ) -> Self {
        Self {
            releases: releases.iter().map(|r| (r.rollout, ReleaseModel::new(fleet, r, releases))).collect(),
            nodes: fleet.nodes.clone(),
            labels: fleet.labels.clone(),
            moves: BTreeMap::new(),
            electors: fleet.labels.iter().filter(|labels| labels.elector).count(),
            has_own_voters: fleet.has_own_voters(),
            clocks: windows::WallClocks::default(),
            pins: BTreeMap::new(),
            on_trial: BTreeSet::new(),
            liars,
            skewed_clocks: BTreeSet::new(),
            off: BTreeMap::new(),
            started: BTreeMap::new(),
            heard: BTreeMap::new(),
            beacons: BTreeMap::new(),
            lost_disks: BTreeMap::new(),
            excused: BTreeSet::new(),
            links_faulty_until: Moment::default(),
            may_have_rested: false,
            gossip: true,
            fleet: fleet.id,
            reader,
            shadow: ShadowLog::default(),
            last_sent: None,
            node_rollouts: BTreeMap::new(),
            timed_stages: BTreeMap::new(),
            listening: vec![false; fleet.nodes.len()],
            unsaved_stops: BTreeSet::new(),
            began_from: BTreeMap::new(),
            anchors: BTreeMap::new(),
            recall_targets: BTreeMap::new(),
            trials: BTreeMap::new(),
            given_up: BTreeSet::new(),
            check_may_be_cut_short: false,
            activated: BTreeSet::new(),
            bound: BTreeSet::new(),
            recorded_once: BTreeSet::new(),
            rotation: KeyRotation::default(),
            watches: BTreeMap::new(),
            spending: vec![spending::Window::default(); fleet.nodes.len()],
            letters: BTreeSet::new(),
            violations: Vec::new(),
        }
    }

    pub fn with_gossip(self, gossip: bool) -> Self {
        Self { gossip, ..self }
    }

    /// Whether enough machines abandoned a trial after power failures to stop even a good release.
    pub fn power_may_stop(&self) -> bool {
        let faulty = self.nodes.len().saturating_sub(1) / 3;
        self.given_up.len() > usize::from(faulty > 0)
            || self.given_up.iter().any(|machine| self.is_alone_in_ring(*machine))
    }

    /// Whether a clock that leapt or ran fast may have failed a ring's check, which stops even a good release.
    pub fn clock_may_stop(&self) -> bool {
        self.check_may_be_cut_short
    }

    fn is_alone_in_ring(&self, machine: u32) -> bool {
        let ring = &self.labels[machine as usize].ring;
        self.labels.iter().filter(|other| other.ring == *ring).count() == 1
    }

    /// Whether it stalled on a comparison that could decide nothing, as happens by chance to a good release.
    pub fn stayed_unclear(&self, rollout: RolloutId) -> bool {
        self.releases.get(&rollout).is_some_and(|model| model.stayed_unclear)
    }

    /// Whether some juror that runs holds the rollout for this reason.
    pub fn is_held(&self, rollout: RolloutId, hold: Hold) -> bool {
        let holds = |((machine, of), state): (&(u32, RolloutId), &NodeRollout)| {
            *of == rollout && state.hold.0 == hold && !self.off.contains_key(machine)
        };
        self.node_rollouts.iter().any(holds)
    }

    /// Whether every machine gets every other's votes and beacons.
    pub fn is_all_to_all(&self) -> bool {
        self.electors <= JURY_MAX && self.nodes.len() <= DIRECT_FLEET_MAX
    }

    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }

    pub fn record_violation(&mut self, now: Moment, property: Property, machine: Option<u32>, what: String) {
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(Violation { property, at_ms: now.as_milliseconds(), machine, what });
        }
    }

    /// Records a persistent violation once per property and machine.
    fn record_violation_once(&mut self, now: Moment, property: Property, machine: Option<u32>, what: String) {
        if self.recorded_once.insert((property, machine)) {
            self.record_violation(now, property, machine, what);
        }
    }

    fn node_rollout(&mut self, now: Moment, machine: u32, rollout: RolloutId) -> &mut NodeRollout {
        self.node_rollouts.entry((machine, rollout)).or_insert_with(|| NodeRollout::new(now))
    }

    pub fn on_send(&mut self, now: Moment, machine: u32, frame: &Payload) {
        let is_again = |(at, by, last): &(Moment, u32, Payload)| {
            *at == now && *by == machine && Arc::ptr_eq(last, frame)
        };
        let again = self.last_sent.as_ref().is_some_and(is_again);
        if !again {
            self.note_question(machine, frame);
        }
        if again || self.liars.contains(&machine) {
            return;
        }
        self.last_sent = Some((now, machine, Payload::clone(frame)));
        match self.reader.peek(self.fleet, frame) {
            Ok(DecodedFrame::Gossip(Ok(fact))) => self.check_sent_fact(now, machine, &fact),
            Ok(DecodedFrame::Gossip(Err(error))) => {
                let what = format!("gossips an invalid fact: {error}");
                self.record_violation(now, Property::S7, Some(machine), what);
            }
            Ok(DecodedFrame::Direct(frame)) => match &*frame {
                Frame::Digest { beacon: Some(fact), .. } => self.check_sent_signed(now, machine, fact),
                other => {
                    for fact in self.reader.facts_in(self.fleet, other).iter() {
                        self.check_sent_signed(now, machine, fact);
                    }
                }
            },
            Err(error) => {
                let what = format!("sends an undecodable frame: {error}");
                self.record_violation(now, Property::S7, Some(machine), what);
            }
        }
    }

    fn note_question(&mut self, machine: u32, frame: &Payload) {
        if !self.listening[machine as usize] {
            return;
        }
        let Ok(DecodedFrame::Direct(frame)) = self.reader.peek(self.fleet, frame) else { return };
        let Frame::NewsRequest { rollout, nonce } = &*frame else { return };
        let state = self.node_rollouts.get_mut(&(machine, *rollout));
        if let Some(contact) = state.and_then(|state| state.contact.as_mut()) {
            contact.on_question(*nonce);
        }
    }

    fn is_own(&self, machine: u32, signed: &SignedFact) -> bool {
        matches!(signed.signatures.as_slice(), [one] if one.key == self.nodes[machine as usize])
    }

    fn check_sent_signed(&mut self, now: Moment, machine: u32, signed: &SignedFact) {
        if !self.is_own(machine, signed) {
            return;
        }
        match self.reader.fact(self.fleet, signed) {
            Ok(fact) => self.check_sent_fact(now, machine, &fact),
            Err(error) => {
                self.record_violation(
                    now,
                    Property::S7,
                    Some(machine),
                    format!("signs an invalid fact: {error}"),
                );
            }
        }
    }

    fn check_sent_fact(&mut self, now: Moment, machine: u32, fact: &Arc<Fact>) {
        if !self.is_own(machine, &fact.signed) {
            return;
        }
        match self.shadow.record_sent(machine, fact) {
            Ok(is_new) => {
                if is_new && matches!(fact.statement, Statement::Beacon(_)) {
                    self.beacons.insert((machine, fact.needs), now);
                }
                if is_new {
                    self.check_statement(now, machine, fact);
                }
            }
            Err((Property::S10, _)) if self.excused.contains(&fact.id) => {}
            Err((Property::S10, _))
                if self.is_forgotten_beacon(machine, fact) || self.is_forgotten_reading(machine, fact) =>
            {
                self.excused.insert(fact.id);
            }
            Err((property, what)) => self.record_violation(now, property, Some(machine), what),
        }
    }

    /// Notes that links may have dropped or delayed frames until now.
    pub fn on_faulty_links(&mut self, now: Moment) {
        self.links_faulty_until = now;
    }

    /// Records a liar's fact. Its ballots count towards quorums but cause no violations.
    pub fn on_lie(&mut self, now: Moment, machine: u32, signed: &SignedFact) {
        if let Ok(fact) = self.reader.fact(self.fleet, signed)
            && self.is_own(machine, signed)
            && fact.author_signed_if(|one| self.reader.is_signed(&fact, one))
        {
            self.check_statement(now, machine, &fact);
        }
    }

    /// Called before a frame is delivered.
    pub fn on_receive(&mut self, machine: u32, from: NodeId, frame: &Payload) {
        if self.is_all_to_all() {
            self.heard.entry(machine).or_default().insert(from);
        }
        if !self.listening[machine as usize] {
            return;
        }
        let Ok(mut decoded) = self.reader.decode(self.fleet, frame) else { return };
        if let DecodedFrame::Direct(direct) = &decoded
            && let Frame::PackedFacts { confirm, .. } = **direct
        {
            let facts = self.reader.facts_in(self.fleet, direct).into_owned();
            decoded = DecodedFrame::Direct(Arc::new(Frame::Facts { facts, confirm, last: false }));
        }
        for ((_, rollout), state) in self.node_rollouts.range_mut(machine_range(machine)) {
            if let (Some(contact), Some(model)) = (&mut state.contact, self.releases.get(rollout)) {
                contact.on_frame(from, &decoded, |node| model.seat(node));
            }
        }
    }

    /// Exempts a machine's ballots from the gate check, which depends on elapsed time.
    pub fn on_clock_skew(&mut self, machine: u32) {
        self.skewed_clocks.insert(machine);
    }

    /// Checks a statement that a node has committed to by sending or persisting it.
    fn check_statement(&mut self, now: Moment, machine: u32, fact: &Fact) {
        let mut violations = Vec::new();
        match &fact.statement {
            Statement::Ballot(ballot)
                if ballot.say == BallotValue::Stop(StopReason::Comparison)
                    && self
                        .releases
                        .get(&ballot.rollout)
                        .is_some_and(|one| !one.may_stop_by_comparison()) =>
            {
                let what = "stops a release by a comparison that lacks a rule or a second machine".to_owned();
                violations.push((Property::L3, what));
            }
            Statement::Ballot(ballot) => {
                if let BallotValue::Open(open) = ballot.say
                    && !self.skewed_clocks.contains(&machine)
                {
                    self.note_closed_windows(now);
                    let model = self.releases.get(&ballot.rollout);
                    let early =
                        model.and_then(|model| model.opens_ring_early(now, open, |node| self.lies(node)));
                    let early = early.or_else(|| model?.opens_past_canary(now, open, |node| self.lies(node)));
                    violations.extend(early.map(|what| (Property::S12, what)));
                    violations.extend(
                        self.opens_out_of_order(now, ballot.rollout, open).map(|what| (Property::S14, what)),
                    );
                }
                if let (BallotValue::Open(open), Some(model)) =
                    (ballot.say, self.releases.get_mut(&ballot.rollout))
                {
                    let lies =
                        |node: &NodeId| !self.liars.is_empty() && is_liar(&self.nodes, &self.liars, node);
                    let most = model.max_open(now, lies);
                    if open > most && !self.skewed_clocks.contains(&machine) {
                        let what = format!("opens {open} ranks when the votes allow {most} at most");
                        violations.push((Property::S4, what));
                    }
                    model.record_open(now, ballot.juror, open);
                    self.bound.insert((machine, ballot.rollout));
                    let rivals = self
                        .releases
                        .values()
                        .filter(|one| one.conflicts_with(&self.releases[&ballot.rollout]));
                    if let Some(other) =
                        rivals.map(|one| one.rollout).find(|one| self.bound.contains(&(machine, *one)))
                    {
                        violations.push((
                            Property::S8,
                            format!(
                                "opens {:?}, but is bound to {other:?} of the same order",
                                ballot.rollout
                            ),
                        ));
                    }
                }
            }
            Statement::Vote(vote) => {
                if let Some(model) = self.releases.get_mut(&vote.rollout) {
                    model.record_vote(now, vote, self.skewed_clocks.contains(&machine));
                }
                violations
                    .extend(self.overstates_trial(now, machine, vote).map(|what| (Property::S28, what)));
                self.note_watch_in_vote(machine, vote);
            }
            Statement::Propose(proposal) => {
                if let Some(model) = self.releases.get(&proposal.rollout) {
                    let leader = model.leader(proposal.term);
                    if leader != Some(proposal.leader) {
                        let what = format!("proposes in term {}, which {leader:?} leads", proposal.term);
                        violations.push((Property::S3, what));
                    }
                }
            }
            _ => {}
        }
        // A liar's ballots count towards quorums, but its violations are not the protocol's.
        if !self.liars.contains(&machine) {
            for (property, what) in violations {
                self.record_violation(now, property, Some(machine), what);
            }
        }
    }

    pub fn on_command(&mut self, now: Moment, rollout: RolloutId, instruction: Instruction) {
        match (instruction, self.releases.get_mut(&rollout)) {
            (Instruction::Promote(open), Some(model)) => model.record_promotion(now, open),
            (Instruction::Approve(ring), Some(model)) => model.approved = model.approved.max(Some(ring)),
            (Instruction::Stop, Some(model)) => model.is_aborted = true,
            _ => {}
        }
    }

    pub fn on_event(&mut self, now: Moment, machine: u32, event: &Event) {
        let me = self.nodes[machine as usize];
        if let Event::Vote { rollout, node, state, .. } = event {
            self.note_vote_on_rollback(machine, *rollout, *node, *state);
        }
        match event {
            Event::Census { version, .. } => self.on_census(machine, *version),
            Event::Rollout { rollout, .. } => {
                let state = self.node_rollout(now, machine, *rollout);
                state.knows_manifest = true;
                if std::mem::replace(&mut state.reported, true) && !self.liars.contains(&machine) {
                    let what = format!("revives the retired rollout {rollout:?}");
                    self.record_violation(now, Property::S9, Some(machine), what);
                }
            }
            Event::Vote {
                rollout,
                node,
                state: VoteState::Trying | VoteState::Healthy | VoteState::Failed(_),
                ..
            } if self.releases.get(rollout).is_some_and(|model| !model.only_jury_counts) => {
                self.node_rollout(now, machine, *rollout).known_trials.insert(*node);
            }
            Event::StopBallot { rollout, reason } => {
                self.check_stop_ballot(now, machine, *rollout, *reason);
                if *reason == StopReason::Recall {
                    self.check_recall_ballot(now, machine, *rollout);
                }
                let is_unclear = *reason == StopReason::Expired && self.is_held(*rollout, Hold::Comparison);
                if let Some(model) = self.releases.get_mut(rollout) {
                    model.stayed_unclear |= is_unclear;
                    model.stop_voters.insert(machine);
                }
            }
            Event::Policy { version } if *version > 1 => {
                self.rotation.informed.insert(machine);
                // Each new policy replaces the operator's key.
                self.pins.retain(|(of, _), pin| *of != machine || pin.policy >= *version);
            }
            Event::Checked { node, passed: false, .. } if *node == me => {
                self.check_may_be_cut_short |= self.skewed_clocks.contains(&machine);
            }
            Event::Pinned { pin } => self.learn_pin(machine, pin),
            Event::Stopped { rollout, why } => {
                self.check_stop(now, machine, *rollout);
                if let Some(model) = self.releases.get_mut(rollout) {
                    model.is_recalled |= why == Stop::Jury(StopReason::Recall).message();
                }
                let state = self.node_rollout(now, machine, *rollout);
                state.stopped = true;
                // A stop caused by a policy is derived again after a restart.
                if why != Stop::Policy.message() {
                    state.stop_unsaved = true;
                    self.unsaved_stops.insert(machine);
                }
            }
            Event::StopTakenBack { rollout } => self.node_rollout(now, machine, *rollout).stopped = false,
            Event::Done { rollout } => {
                self.node_rollout(now, machine, *rollout).done = true;
                self.track_contact(now, machine, *rollout);
            }
            Event::Opened { rollout, to, .. }
                if self.releases.get(rollout).is_some_and(|model| *to >= model.required_open(&me)) =>
            {
                self.track_contact(now, machine, *rollout);
            }
            Event::Commanded { rollout, instruction: Instruction::Flow { counter, pause }, .. } => {
                let state = self.node_rollout(now, machine, *rollout);
                state.flow = state.flow.max((*counter, *pause));
            }
            Event::Holding { rollout, hold } => {
                self.node_rollout(now, machine, *rollout).hold = (*hold, now);
                self.may_have_rested |= hold.is_planned();
            }
            Event::Stage { rollout, from, to, .. } => {
                self.follow_watch(now, machine, *rollout, (*from, *to));
                if let Some(contact) = &mut self.node_rollout(now, machine, *rollout).contact {
                    contact.on_stage(*to);
                }
                self.track_trial(machine, *rollout, *to);
                self.node_rollout(now, machine, *rollout).is_stuck = *to == Stage::Stuck;
                if *to == Stage::Reverted && !self.node_rollout(now, machine, *rollout).stopped {
                    self.releases.entry(*rollout).and_modify(|model| model.record_making_way(&me));
                }
                let model = self.releases.get(rollout);
                if model.is_some_and(|model| progress::stage_bound(*to, &model.plan).is_some()) {
                    self.timed_stages.insert((machine, *rollout), (*to, now));
                } else {
                    self.timed_stages.remove(&(machine, *rollout));
                }
            }
            _ => {}
        }
    }

    /// A node cancels a download because the rollout was retired or stopped.
    pub fn on_cancel(&mut self, machine: u32, rollout: RolloutId) {
        self.timed_stages.remove(&(machine, rollout));
        if let Some(state) = self.node_rollouts.get_mut(&(machine, rollout)) {
            state.cancelled = true;
        }
    }

    /// Starts recording the machine's contact with jurors ahead of its activation.
    fn track_contact(&mut self, now: Moment, machine: u32, rollout: RolloutId) {
        let state = self.node_rollout(now, machine, rollout);
        if !state.tried && state.contact.is_none() {
            state.contact = Some(JurorContact::default());
            self.listening[machine as usize] = true;
        }
    }

    /// S7: tables stay within their bounds, and the core awaits no more writes than the disk has pending.
    pub fn check_sizes(
        &mut self,
        now: Moment,
        machine: u32,
        sizes: &[TableSize],
        awaited: usize,
        pending: usize,
    ) {
        for size in sizes.iter().filter(|size| size.count > size.most) {
            let what = format!("{}: {}, bound {}", size.name, size.count, size.most);
            self.record_violation_once(now, Property::S7, Some(machine), what);
        }
        if awaited > pending {
            let what = format!("waits for {awaited} writes, but its disk has {pending} pending");
            self.record_violation_once(now, Property::S7, Some(machine), what);
        }
    }
}

/// The key range that covers one machine's rollouts.
fn machine_range(machine: u32) -> std::ops::RangeInclusive<(u32, RolloutId)> {
    (machine, RolloutId(Digest([0; 32])))..=(machine, RolloutId(Digest([255; 32])))
}

fn is_liar(nodes: &[NodeId], liars: &BTreeSet<u32>, node: &NodeId) -> bool {
    let machine = nodes.binary_search(node).ok().and_then(|index| u32::try_from(index).ok());
    machine.is_none_or(|machine| liars.contains(&machine))
}

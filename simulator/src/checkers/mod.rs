//! Checks the safety (S1-S10) and liveness (L1-L6) properties defined in ARCHITECTURE.md.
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
//! | `rotation` | key rotation |
//! | `progress` | liveness deadlines |
//! | `impossible` | reasons why a scenario cannot finish |

mod forgotten;
pub mod impossible;
mod news;
pub mod progress;
mod property;
mod records;
mod release;
mod rotation;
pub mod shadow;
mod slots;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, RolloutId, Say, SignedFact, Statement};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::reader::{Heard, Reader as _};
use groundswell_protocol::node::{Event, Size};
use groundswell_protocol::rollout::derived::Stop;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::manifest::ReleaseOrder;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::frame::Frame;

use crate::fleet::{Fleet, Release};
use crate::machine::message::Payload;
use crate::machine::reader::Remembering;
use crate::world::queue::Moment;
use news::News;
pub use property::{Property, Violation};
use release::Known;
use rotation::Rotated;
use shadow::Shadow;

/// Later violations are dropped: they mostly follow from the first ones.
const VIOLATIONS_MAX: usize = 32;

/// One machine's state in one rollout, derived from its events and records.
#[derive(Clone)]
struct Part {
    met: bool,
    /// When tracking began in this boot.
    since: Moment,
    /// It reported the rollout in this boot. A second report violates S9.
    reported: bool,
    /// It retired the rollout or cancelled the download, so progress is no longer checked.
    gone: bool,
    stopped: bool,
    /// It knows of a stop, which must be durable by the time its disk is idle.
    unsaved: bool,
    done: bool,
    /// The latest pause or resume it knows of, as (counter, paused).
    flow: (u32, bool),
    hold: (Hold, Moment),
    news: Option<News>,
    /// It has activated the release before. A restart during the trial needs no new contact with jurors.
    tried: bool,
}

impl Part {
    fn new(now: Moment) -> Self {
        Self {
            met: false,
            since: now,
            reported: false,
            gone: false,
            stopped: false,
            unsaved: false,
            done: false,
            flow: (0, false),
            hold: (Hold::WaitingForHealth, now),
            news: None,
            tried: false,
        }
    }
}

/// The state of all property checks in a run.
pub struct Referees {
    releases: BTreeMap<RolloutId, Known>,
    nodes: Vec<NodeId>,
    liars: BTreeSet<u32>,
    /// Machines whose monotonic clock has drifted or jumped.
    bent: BTreeSet<u32>,
    /// Machines without power.
    off: BTreeSet<u32>,
    /// When each machine last started.
    started: BTreeMap<u32, Moment>,
    /// When each machine last sent a new beacon.
    beacons: BTreeMap<(u32, AgentVersion), Moment>,
    /// Beacons excused by `is_forgotten_beacon`; they may be sent again.
    forgiven: BTreeSet<Digest>,
    links_bad: Moment,
    /// Whether gossip is enabled, so that beacons reach every node.
    gossip: bool,
    fleet: FleetId,
    reader: Arc<Remembering>,
    shadow: Shadow,
    /// The last frame and its sender, so that a frame with many recipients is checked once.
    last_sent: Option<(Moment, u32, Payload)>,
    parts: BTreeMap<(u32, RolloutId), Part>,
    /// Current stages that have a deadline, and when they were entered.
    moving: BTreeMap<(u32, RolloutId), (Stage, Moment)>,
    /// Per machine: whether it is about to activate, so that its incoming frames are inspected.
    listening: Vec<bool>,
    /// Machines that know of a stop which their disk does not show yet.
    unsaved: BTreeSet<u32>,
    began_from: BTreeMap<(u32, Digest), Option<Digest>>,
    anchors: BTreeMap<(u32, ComponentName), Digest>,
    /// The trial recorded on each machine's disk, as (tree, boots).
    trials: BTreeMap<(u32, ComponentName), (Digest, u8)>,
    /// Machines that abandoned a trial after too many power failures.
    given_up: BTreeSet<u32>,
    activated: BTreeMap<(ComponentName, ReleaseOrder), RolloutId>,
    bound: BTreeMap<(u32, (ComponentName, ReleaseOrder)), RolloutId>,
    /// Deduplicates `record_violation_once`.
    said_once: BTreeSet<(Property, Option<u32>)>,
    rotated: Rotated,
    violations: Vec<Violation>,
}

impl Referees {
    /// Statements by `liars` never count as violations.
    pub fn new(fleet: &Fleet, releases: &[Release], liars: BTreeSet<u32>, reader: Arc<Remembering>) -> Self {
        Self {
            releases: releases.iter().map(|r| (r.rollout, Known::new(r))).collect(),
            nodes: fleet.nodes.clone(),
            liars,
            bent: BTreeSet::new(),
            off: BTreeSet::new(),
            started: BTreeMap::new(),
            beacons: BTreeMap::new(),
            forgiven: BTreeSet::new(),
            links_bad: Moment::default(),
            gossip: true,
            fleet: fleet.id,
            reader,
            shadow: Shadow::default(),
            last_sent: None,
            parts: BTreeMap::new(),
            moving: BTreeMap::new(),
            listening: vec![false; fleet.nodes.len()],
            unsaved: BTreeSet::new(),
            began_from: BTreeMap::new(),
            anchors: BTreeMap::new(),
            trials: BTreeMap::new(),
            given_up: BTreeSet::new(),
            activated: BTreeMap::new(),
            bound: BTreeMap::new(),
            said_once: BTreeSet::new(),
            rotated: Rotated::default(),
            violations: Vec::new(),
        }
    }

    pub fn gossiping(self, gossip: bool) -> Self {
        Self { gossip, ..self }
    }

    /// Whether enough machines abandoned a trial after power failures to stop even a good release.
    pub fn power_may_stop(&self) -> bool {
        let faulty = self.nodes.len().saturating_sub(1) / 3;
        self.given_up.len() > usize::from(faulty > 0)
    }

    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }

    pub fn breach(&mut self, now: Moment, property: Property, machine: Option<u32>, what: String) {
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(Violation { property, at_ms: now.as_milliseconds(), machine, what });
        }
    }

    /// Records a persistent violation once per property and machine.
    fn breach_once(&mut self, now: Moment, property: Property, machine: Option<u32>, what: String) {
        if self.said_once.insert((property, machine)) {
            self.breach(now, property, machine, what);
        }
    }

    fn part(&mut self, now: Moment, place: u32, rollout: RolloutId) -> &mut Part {
        self.parts.entry((place, rollout)).or_insert_with(|| Part::new(now))
    }

    pub fn sent(&mut self, now: Moment, place: u32, frame: &Payload) {
        let is_again =
            |(at, by, last): &(Moment, u32, Payload)| *at == now && *by == place && Arc::ptr_eq(last, frame);
        let again = self.last_sent.as_ref().is_some_and(is_again);
        if again || self.liars.contains(&place) {
            return;
        }
        self.last_sent = Some((now, place, Payload::clone(frame)));
        match self.reader.glance(self.fleet, frame) {
            Ok(Heard::Gossip(Ok(fact))) => self.sent_fact(now, place, &fact),
            Ok(Heard::Gossip(Err(error))) => {
                let what = format!("gossips an invalid fact: {error}");
                self.breach(now, Property::S7, Some(place), what);
            }
            Ok(Heard::Direct(frame)) => match &*frame {
                Frame::Digest { beacon: Some(fact), .. } => self.sent_signed(now, place, fact),
                Frame::Facts { facts, .. } => {
                    for fact in facts {
                        self.sent_signed(now, place, fact);
                    }
                }
                _ => {}
            },
            Err(error) => {
                let what = format!("sends an undecodable frame: {error}");
                self.breach(now, Property::S7, Some(place), what);
            }
        }
    }

    fn is_own(&self, place: u32, signed: &SignedFact) -> bool {
        matches!(signed.signatures.as_slice(), [one] if one.key == self.nodes[place as usize])
    }

    fn sent_signed(&mut self, now: Moment, place: u32, signed: &SignedFact) {
        if !self.is_own(place, signed) {
            return;
        }
        match self.reader.fact(self.fleet, signed) {
            Ok(fact) => self.sent_fact(now, place, &fact),
            Err(error) => {
                self.breach(now, Property::S7, Some(place), format!("signs an invalid fact: {error}"));
            }
        }
    }

    fn sent_fact(&mut self, now: Moment, place: u32, fact: &Arc<Fact>) {
        if !self.is_own(place, &fact.signed) {
            return;
        }
        match self.shadow.sent(place, fact) {
            Ok(new) => {
                if new && matches!(fact.statement, Statement::Beacon(_)) {
                    self.beacons.insert((place, fact.needs), now);
                }
                if new {
                    self.said(now, place, fact);
                }
            }
            Err((Property::S10, _)) if self.forgiven.contains(&fact.id) => {}
            Err((Property::S10, _)) if self.is_forgotten_beacon(place, fact) => {
                self.forgiven.insert(fact.id);
            }
            Err((property, what)) => self.breach(now, property, Some(place), what),
        }
    }

    /// Notes that links may have dropped or delayed frames until now.
    pub fn links_were_bad(&mut self, now: Moment) {
        self.links_bad = now;
    }

    /// Records a liar's fact. Its ballots count towards quorums but cause no violations.
    pub fn lied(&mut self, now: Moment, place: u32, signed: &SignedFact) {
        if let Ok(fact) = self.reader.fact(self.fleet, signed)
            && self.is_own(place, signed)
            && fact.author_signed_if(|one| self.reader.is_signed(&fact, one))
        {
            self.said(now, place, &fact);
        }
    }

    /// Called before a frame is delivered.
    pub fn received(&mut self, place: u32, from: NodeId, frame: &Payload) {
        if !self.listening[place as usize] {
            return;
        }
        let Ok(heard) = self.reader.heard(self.fleet, frame) else { return };
        for ((_, rollout), part) in self.parts.range_mut(of_machine(place)) {
            if let (Some(news), Some(known)) = (&mut part.news, self.releases.get(rollout)) {
                news.heard(from, &heard, |node| known.seat(node));
            }
        }
    }

    /// Exempts a machine's ballots from the gate check, which depends on elapsed time.
    pub fn clock_bent(&mut self, place: u32) {
        self.bent.insert(place);
    }

    /// Checks a statement that a node has committed to by sending or persisting it.
    fn said(&mut self, now: Moment, place: u32, fact: &Fact) {
        let mut breaches = Vec::new();
        match &fact.statement {
            Statement::Ballot(ballot) => {
                if let (Say::Open(open), Some(known)) = (ballot.say, self.releases.get_mut(&ballot.rollout)) {
                    let lies = |node: &NodeId| !self.liars.is_empty() && lies(&self.nodes, &self.liars, node);
                    let most = known.most_allowed(now, lies);
                    if open > most && !self.bent.contains(&place) {
                        let what = format!("opens {open} ranks when the votes allow {most} at most");
                        breaches.push((Property::S4, what));
                    }
                    known.opens(now, ballot.juror, open);
                    let other = *self.bound.entry((place, known.place())).or_insert(ballot.rollout);
                    if other != ballot.rollout {
                        breaches.push((
                            Property::S8,
                            format!("opens {:?}, but is bound to {other:?} of the same order", ballot.rollout),
                        ));
                    }
                }
            }
            Statement::Vote(vote) => {
                if let Some(known) = self.releases.get_mut(&vote.rollout) {
                    known.voted(now, vote.node, vote.state);
                }
            }
            Statement::Propose(proposal) => {
                if let Some(known) = self.releases.get(&proposal.rollout) {
                    let leader = known.leader(proposal.term);
                    if leader != Some(proposal.leader) {
                        let what = format!("proposes in term {}, which {leader:?} leads", proposal.term);
                        breaches.push((Property::S3, what));
                    }
                }
            }
            _ => {}
        }
        // A liar's ballots count towards quorums, but its violations are not the protocol's.
        if !self.liars.contains(&place) {
            for (property, what) in breaches {
                self.breach(now, property, Some(place), what);
            }
        }
    }

    pub fn commanded(&mut self, now: Moment, rollout: RolloutId, instruction: Instruction) {
        if let (Instruction::Promote(open), Some(known)) = (instruction, self.releases.get_mut(&rollout)) {
            known.promotes(now, open);
        }
    }

    pub fn reported(&mut self, now: Moment, place: u32, event: &Event) {
        let me = self.nodes[place as usize];
        match event {
            Event::Rollout { rollout, .. } => {
                let part = self.part(now, place, *rollout);
                part.met = true;
                if std::mem::replace(&mut part.reported, true) && !self.liars.contains(&place) {
                    let what = format!("revives the retired rollout {rollout:?}");
                    self.breach(now, Property::S9, Some(place), what);
                }
            }
            Event::StopBallot { rollout, .. } => {
                if let Some(known) = self.releases.get_mut(rollout) {
                    known.stop_sayers.insert(place);
                }
            }
            Event::Policy { version } if *version > 1 => {
                self.rotated.knowing.insert(place);
            }
            Event::Stopped { rollout, why } => {
                self.judge_stop(now, place, *rollout);
                let part = self.part(now, place, *rollout);
                part.stopped = true;
                // A stop caused by a policy is derived again after a restart.
                if why != Stop::Policy.words() {
                    part.unsaved = true;
                    self.unsaved.insert(place);
                }
            }
            Event::StopTakenBack { rollout } => self.part(now, place, *rollout).stopped = false,
            Event::Done { rollout } => {
                self.part(now, place, *rollout).done = true;
                self.listen(now, place, *rollout);
            }
            Event::Opened { rollout, to, .. }
                if self.releases.get(rollout).is_some_and(|known| *to >= known.needed(&me)) =>
            {
                self.listen(now, place, *rollout);
            }
            Event::Commanded { rollout, instruction: Instruction::Flow { counter, pause }, .. } => {
                let part = self.part(now, place, *rollout);
                part.flow = part.flow.max((*counter, *pause));
            }
            Event::Holding { rollout, hold } => self.part(now, place, *rollout).hold = (*hold, now),
            Event::Stage { rollout, to, .. } => {
                let known = self.releases.get(rollout);
                if known.is_some_and(|known| progress::stage_bound(*to, &known.plan).is_some()) {
                    self.moving.insert((place, *rollout), (*to, now));
                } else {
                    self.moving.remove(&(place, *rollout));
                }
            }
            _ => {}
        }
    }

    /// A node cancels a download because the rollout was retired or stopped.
    pub fn cancelled(&mut self, place: u32, rollout: RolloutId) {
        self.moving.remove(&(place, rollout));
        if let Some(part) = self.parts.get_mut(&(place, rollout)) {
            part.gone = true;
        }
    }

    /// Starts recording the machine's contact with jurors ahead of its activation.
    fn listen(&mut self, now: Moment, place: u32, rollout: RolloutId) {
        let part = self.part(now, place, rollout);
        if !part.tried && part.news.is_none() {
            part.news = Some(News::default());
            self.listening[place as usize] = true;
        }
    }

    /// S7: tables stay within their bounds, and the core awaits no more writes than the disk has pending.
    pub fn measured(&mut self, now: Moment, place: u32, sizes: &[Size], waits_for: usize, owed: usize) {
        for size in sizes.iter().filter(|size| size.count > size.most) {
            let what = format!("{}: {}, bound {}", size.name, size.count, size.most);
            self.breach_once(now, Property::S7, Some(place), what);
        }
        if waits_for > owed {
            let what = format!("waits for {waits_for} writes, but its disk has {owed} pending");
            self.breach_once(now, Property::S7, Some(place), what);
        }
    }
}

/// The key range that covers one machine's rollouts.
fn of_machine(place: u32) -> std::ops::RangeInclusive<(u32, RolloutId)> {
    (place, RolloutId(Digest([0; 32])))..=(place, RolloutId(Digest([255; 32])))
}

fn lies(nodes: &[NodeId], liars: &BTreeSet<u32>, node: &NodeId) -> bool {
    let place = nodes.binary_search(node).ok().and_then(|place| u32::try_from(place).ok());
    place.is_none_or(|place| liars.contains(&place))
}

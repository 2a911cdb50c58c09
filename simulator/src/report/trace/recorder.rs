//! The hooks through which the world feeds a trace.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{BallotValue, Fact, SignedFact, Statement, VoteState};
use groundswell_protocol::node::event::Event;
use groundswell_protocol::node::{Input, Record, Via};
use groundswell_protocol::trust::policy::FleetId;
use groundswell_protocol::wire::frame::Frame;

use super::Trace;
use super::causes::{Action, Trigger};
use super::traffic::{FrameKind, gossiped_body, kind};
use crate::checkers::Violation;
use crate::generator::fold;
use crate::machine::effects::Effect;
use crate::machine::reader::CachingReader;
use crate::time::Moment;

/// The lane for operator actions: publishing and commands.
pub const OPERATOR: &str = "people";

/// The lane for network partitions.
pub const PARTITION: &str = "partition";

/// Maximum beacons tracked at once to measure latency.
const BEACONS_MAX: usize = 256;
/// A tracked beacon may be evicted after this long; gossip has delivered it everywhere by then.
const BEACON_MILLISECONDS: u64 = 30_000;

/// An optional trace. Without one, every hook does nothing.
#[derive(Default)]
pub struct TraceRecorder(Option<Box<Recording>>);

struct Recording {
    trace: Trace,
    fleet: FleetId,
    reader: Arc<CachingReader>,
    beacons: BTreeMap<u64, Moment>,
    tracked: VecDeque<(Moment, u64)>,
}

/// A hash used only to recognise the fact again.
fn fact_hash(body: &[u8]) -> u64 {
    fold(0, body)
}

/// Ranks the facts of one frame by how likely each is to be the cause of what follows.
fn weight(statement: &Statement) -> u8 {
    match statement {
        Statement::Ballot(ballot) if matches!(ballot.say, BallotValue::Stop(_)) => 5,
        Statement::Command(_) | Statement::Pin(_) | Statement::Kill(_) | Statement::Directive(_) => 5,
        Statement::Vote(vote) if matches!(vote.state, VoteState::Failed(_)) => 4,
        Statement::Propose(_) | Statement::Ballot(_) => 3,
        Statement::Vote(_) => 2,
        Statement::Manifest(_) => 1,
        Statement::Policy(_) | Statement::Census(_) | Statement::Inventory(_) | Statement::Beacon(_) => 0,
    }
}

fn body_kind(body: &[u8]) -> FrameKind {
    match body.first() {
        Some(1 | 2) => FrameKind::Trust,
        Some(3) => FrameKind::Manifest,
        Some(4) => FrameKind::Vote,
        Some(5) => FrameKind::Ballot,
        Some(6) => FrameKind::Proposal,
        Some(7) => FrameKind::Command,
        Some(8) => FrameKind::Beacon,
        _ => FrameKind::Unknown,
    }
}

impl TraceRecorder {
    /// Records into `trace`.
    pub fn of(trace: Trace, fleet: FleetId, reader: Arc<CachingReader>) -> Self {
        let recording =
            Recording { trace, fleet, reader, beacons: BTreeMap::new(), tracked: VecDeque::new() };
        Self(Some(Box::new(recording)))
    }

    /// Whether anything is recorded.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// A machine's core gets an input.
    #[inline]
    pub fn input(&mut self, now: Moment, node: u32, input: &Input<'_>) {
        if let Some(recording) = &mut self.0 {
            recording.input(now, node, input);
        }
    }

    /// Call before the effect is performed.
    #[inline]
    pub fn effect(&mut self, now: Moment, node: u32, effect: &Effect) {
        if let Some(recording) = &mut self.0 {
            recording.effect(now, node, effect);
        }
    }

    /// Call after the last effect of an input.
    #[inline]
    pub fn finish_input(&mut self, now: Moment, node: u32) {
        if let Some(recording) = &mut self.0 {
            recording.trace.finish_input(now, node);
        }
    }

    /// Counts a frame sent to one machine.
    #[inline]
    pub fn frame(&mut self, now: Moment, frame: &[u8]) {
        if let Some(recording) = &mut self.0 {
            let bucket = recording.trace.bucket(now);
            recording.trace.traffic.frame(bucket, frame);
        }
    }

    /// Counts the gossip layer's own control traffic.
    #[inline]
    pub fn announced(&mut self, now: Moment, bytes: u64) {
        if let Some(recording) = &mut self.0 {
            let bucket = recording.trace.bucket(now);
            recording.trace.traffic.announced(bucket, bytes);
        }
    }

    /// Counts release data sent to one machine.
    #[inline]
    pub fn payload(&mut self, now: Moment, bytes: u64, from_publisher: bool) {
        if let Some(recording) = &mut self.0 {
            let bucket = recording.trace.bucket(now);
            recording.trace.traffic.payload(bucket, bytes, from_publisher);
        }
    }

    #[inline]
    pub fn power(&mut self, now: Moment, node: u32, on: bool) {
        if let Some(recording) = &mut self.0 {
            recording.trace.power(now, node, on);
        }
    }

    /// Records which tree a machine now runs, if any.
    #[inline]
    pub fn runs(&mut self, now: Moment, node: u32, tree: Option<Digest>) {
        if let Some(recording) = &mut self.0 {
            let trace = &mut recording.trace;
            let bucket = trace.bucket(now);
            let release = tree.and_then(|tree| trace.names.trees.get(&tree).copied());
            trace.set_running(bucket, node, release);
        }
    }

    /// Starts a fault on one machine, or fleet-wide for `None`.
    #[inline]
    pub fn began(&mut self, now: Moment, lane: &'static str, node: Option<u32>, text: impl Display) {
        if let Some(recording) = &mut self.0 {
            recording.trace.faults.began(now, lane, node, &text);
            recording.trace.causes.add_external(now, node, text.to_string(), lane == OPERATOR);
        }
    }

    /// Ends a lane's faults on one machine, or on all for `None`.
    #[inline]
    pub fn ended(&mut self, now: Moment, lane: &'static str, node: Option<u32>) {
        if let Some(recording) = &mut self.0 {
            recording.trace.faults.ended(now, lane, node);
        }
    }

    /// Starts a fault that lasts until [`Self::ended_by`] is called for the same step.
    #[inline]
    pub fn began_by(
        &mut self,
        step: usize,
        now: Moment,
        lane: &'static str,
        node: Option<u32>,
        text: impl Display,
    ) {
        if let Some(recording) = &mut self.0 {
            recording.trace.faults.began_by(Some(step), now, lane, node, &text);
            recording.trace.causes.add_external(now, node, text.to_string(), false);
        }
    }

    #[inline]
    pub fn ended_by(&mut self, step: usize, now: Moment) {
        if let Some(recording) = &mut self.0 {
            recording.trace.faults.ended_by(step, now);
        }
    }

    /// Records an instantaneous event, such as a publication or a command.
    #[inline]
    pub fn marked(&mut self, now: Moment, lane: &'static str, node: Option<u32>, text: impl Display) {
        if let Some(recording) = &mut self.0 {
            recording.trace.faults.marked(now, lane, node, &text);
            recording.trace.causes.add_external(now, node, text.to_string(), lane == OPERATOR);
        }
    }

    /// Takes all violations so far, not only the new ones.
    #[inline]
    pub fn update_violations(&mut self, violations: &[Violation]) {
        if let Some(recording) = &mut self.0
            && recording.trace.violations_seen < violations.len()
        {
            recording.trace.on_violations(violations);
        }
    }

    pub fn finish(self, now: Moment) -> Option<Trace> {
        let mut trace = self.0?.trace;
        trace.bucket(now);
        trace.ended = now;
        Some(trace)
    }
}

impl Trace {
    fn finish_input(&mut self, _now: Moment, node: u32) {
        if !self.causes.finish_input() {
            return;
        }
        let goal = self.rollouts.get(self.goal);
        let stopped = goal.is_some_and(|history| {
            !history.stops.is_empty() || history.end.as_ref().is_some_and(|end| end.stopped.is_some())
        });
        if stopped && !self.has_stop_chain {
            self.has_stop_chain = true;
            self.has_end_chain = true;
            let title = format!("What led to the first stop, on machine {node}");
            self.chains.push(self.causes.chain(title, true, Some(node)));
        } else if !self.has_end_chain && goal.is_some_and(|history| history.end.is_some()) {
            self.has_end_chain = true;
            let title = format!("What led to the end, on machine {node}");
            self.chains.push(self.causes.chain(title, false, Some(node)));
        }
    }

    /// Puts the causal chain of the first violation ahead of all other chains.
    fn on_violations(&mut self, violations: &[Violation]) {
        let first = self.violations_seen == 0;
        self.violations_seen = violations.len();
        if let Some(violation) = violations.first().filter(|_| first) {
            // A fleet-wide violation has no machine to trace back from.
            let begins = if violation.machine.is_some() { "What led to" } else { "What changed last before" };
            let title = format!("{begins} the violation of {:?}: {}", violation.property, violation.what);
            self.chains.insert(0, self.causes.chain(super::faults::clipped(&title), true, violation.machine));
        }
    }
}

impl Recording {
    fn input(&mut self, now: Moment, node: u32, input: &Input<'_>) {
        let trigger = match input {
            Input::Received { from, via, frame } => {
                let from = self.trace.names.index_of(*from).unwrap_or(node);
                match via {
                    Via::Gossip => self.gossip_arrives(now, from, frame),
                    Via::Direct => self.frame_arrives(now, from, frame),
                }
            }
            other => Trigger::Local(self.describe_input(other)),
        };
        self.trace.causes.begin_input(now, node, trigger);
    }

    fn gossip_arrives(&mut self, now: Moment, from: u32, frame: &[u8]) -> Trigger {
        let kind = kind(frame);
        let Some(body) = gossiped_body(frame) else { return Trigger::Frame(kind, from) };
        let name = fact_hash(body);
        let latency = &mut self.trace.latency;
        if kind == FrameKind::Beacon {
            if let Some(sent) = self.beacons.get(&name) {
                latency.beacons.count(now.0.saturating_sub(sent.0));
            }
            return Trigger::Frame(kind, from);
        }
        let Some(origin) = self.trace.causes.origin(name) else { return Trigger::Frame(kind, from) };
        let histogram = match kind {
            FrameKind::Vote => &mut latency.votes,
            FrameKind::Ballot | FrameKind::Proposal => &mut latency.decisions,
            _ => &mut latency.documents,
        };
        histogram.count(now.0.saturating_sub(origin.at.0));
        Trigger::Fact { name, from, by_sync: false }
    }

    fn frame_arrives(&mut self, now: Moment, from: u32, frame: &[u8]) -> Trigger {
        let kind = kind(frame);
        let Some(facts) = self.facts_of(kind, frame) else { return Trigger::Frame(kind, from) };
        let mut best: Option<(u8, Moment, u64)> = None;
        for fact in &facts {
            let name = fact_hash(&fact.body);
            let Some(origin) = self.trace.causes.origin(name).filter(|o| o.kind != FrameKind::Beacon) else {
                continue;
            };
            self.trace.latency.synced.count(now.0.saturating_sub(origin.at.0));
            best = best.max(Some((origin.weight, origin.at, name)));
        }
        best.map_or(Trigger::Frame(kind, from), |(_, _, name)| Trigger::Fact { name, from, by_sync: true })
    }

    fn describe_input(&self, input: &Input<'_>) -> String {
        let ended = |what: &str, outcome: &Result<(), groundswell_protocol::node::DriverError>| match outcome
        {
            Ok(()) => what.to_owned(),
            Err(error) => format!("{what}: {}", error.words()),
        };
        match input {
            Input::Counted { .. } => "a proxy's counts".to_owned(),
            Input::Restored(_) => "an operator's restore".to_owned(),
            Input::WroteNothing { .. } => "data that is as before the trial".to_owned(),
            Input::Upgrading(_) | Input::Unneeded(_) => "news of an upgrade".to_owned(),
            Input::Failovers(_) => "the owners of services with failover".to_owned(),
            Input::Evict(_) => "a move to another environment".to_owned(),
            Input::Retry(_) => "an operator's wish to try again".to_owned(),
            Input::Checked { .. } => "the result of a check".to_owned(),
            Input::Migrated { outcome, .. } => ended("a migration has ended", outcome),
            Input::TakesAll => "it takes any component".to_owned(),
            Input::Platform(name) => format!("its platform is {name}"),
            Input::Capacity(_) => "what it has for replicas".to_owned(),
            Input::Usage { component, .. } => format!("what {component} uses"),
            Input::Vacate(component) => format!("an operator's wish to move {component}"),
            Input::Device(_) => "it is a device".to_owned(),
            Input::CheckInFailed => "no hub answers".to_owned(),
            Input::CheckInNow => "a reason to check in".to_owned(),
            Input::Sleeping => "it goes to sleep".to_owned(),
            Input::Neighbours(_) => "its neighbours".to_owned(),
            Input::Sightings(_) => "when it last saw its devices".to_owned(),
            Input::Imported(_) => "a release from a file".to_owned(),
            Input::Busy(_) => "whether a program is busy".to_owned(),
            Input::Wake => "its timer fires".to_owned(),
            Input::WallClock(_) => "a wall clock reading".to_owned(),
            Input::Leaving => "its agent ends".to_owned(),
            Input::Received { .. } => "a frame".to_owned(),
            Input::LinkUp(peer) => format!("a link to {} is up", self.trace.names.machine(*peer)),
            Input::LinkDown(peer) => format!("the link to {} is gone", self.trace.names.machine(*peer)),
            Input::Addresses(_) => "its addresses".to_owned(),
            Input::Persisted(_) => "what it wrote is durable".to_owned(),
            Input::PersistFailed(_) => "its disk refused a write".to_owned(),
            Input::Stored { outcome, .. } => ended("the download has ended", outcome),
            Input::Staged { outcome, .. } => ended("the tree is built", outcome),
            Input::Activated { outcome, .. } => ended("the switch is done", outcome),
            Input::Probed { .. } => "its probes report".to_owned(),
            Input::Submitted(_) => "a signed document is submitted".to_owned(),
            Input::TrialsAtOnce(count) => format!("may run {count} trials at once"),
            Input::Switching(component) => format!("{component} is still switching"),
            Input::AgentComponent(component) => format!("{component} is the agent"),
            Input::Guest(labels) => format!("a guest in ring {}", labels.ring),
            Input::Receiving(_) => "release data arrives".to_owned(),
            Input::Measured { component, .. } => format!("has measured {component}"),
            Input::PeerRuns { peer, version } => {
                format!("{} says that it runs {version}", self.trace.names.machine(*peer))
            }
        }
    }

    fn effect(&mut self, now: Moment, node: u32, effect: &Effect) {
        match effect {
            Effect::Broadcast(frame) => self.on_send(now, node, frame.bytes(), true),
            Effect::Send { frame, .. } => self.on_send(now, node, frame.bytes(), false),
            Effect::Persist { record, .. } => self.on_persist(node, record),
            Effect::Report(event) => self.on_report(now, node, event),
            _ => {}
        }
    }

    fn on_report(&mut self, now: Moment, node: u32, event: &Event) {
        self.trace.on_event(now, node, event);
    }

    /// Records the signing of a fact, which a node persists before it sends it.
    fn on_persist(&mut self, node: u32, record: &Record) {
        let Record::Fact(signed) = record else { return };
        if !self.is_signed_by(node, signed) || body_kind(&signed.body) == FrameKind::Beacon {
            return;
        }
        if let Ok((_, statement)) = Fact::read_body(&signed.body, None) {
            self.trace.causes.add_action(Action::Signs(self.trace.names.statement(&statement)));
        }
    }

    fn is_signed_by(&self, node: u32, signed: &SignedFact) -> bool {
        let me = self.trace.names.nodes.get(node as usize);
        matches!(signed.signatures.as_slice(), [one] if Some(&one.key) == me)
    }

    fn on_send(&mut self, now: Moment, node: u32, frame: &[u8], gossip: bool) {
        let kind = kind(frame);
        if kind == FrameKind::Beacon && gossip {
            return self.track_beacon(now, frame);
        }
        if kind.is_gossip() {
            let known =
                gossiped_body(frame).is_some_and(|body| self.trace.causes.origin(fact_hash(body)).is_some());
            if !known && let Ok(Frame::Gossip(fact)) = Frame::decode(frame) {
                self.on_first_send(&fact);
            }
        } else if let Some(facts) = self.facts_of(kind, frame) {
            for fact in &facts {
                if self.is_signed_by(node, fact) && self.trace.causes.origin(fact_hash(&fact.body)).is_none()
                {
                    self.on_first_send(fact);
                }
            }
        }
    }

    /// The facts of a frame that carries several.
    fn facts_of(&self, kind: FrameKind, frame: &[u8]) -> Option<Vec<SignedFact>> {
        if kind != FrameKind::Facts {
            return None;
        }
        Some(self.reader.facts_in(self.fleet, &Frame::decode(frame).ok()?).into_owned())
    }

    fn on_first_send(&mut self, fact: &SignedFact) {
        let kind = body_kind(&fact.body);
        if kind == FrameKind::Beacon {
            return;
        }
        if let Ok((_, statement)) = Fact::read_body(&fact.body, None) {
            let text = self.trace.names.statement(&statement);
            self.trace.causes.add_origin(fact_hash(&fact.body), kind, weight(&statement), text);
        }
    }

    fn track_beacon(&mut self, now: Moment, frame: &[u8]) {
        if self.tracked.len() >= BEACONS_MAX {
            let Some((since, _)) = self.tracked.front() else { return };
            if now.milliseconds_since(*since) < BEACON_MILLISECONDS {
                return;
            }
            if let Some((_, oldest)) = self.tracked.pop_front() {
                self.beacons.remove(&oldest);
            }
        }
        if let Some(body) = gossiped_body(frame) {
            let name = fact_hash(body);
            if self.beacons.insert(name, now).is_none() {
                self.tracked.push_back((now, name));
            }
        }
    }
}

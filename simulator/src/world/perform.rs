//! Performs the cores' effects: sends and delivers frames, commits records and handles reported events.

use std::hash::{Hash as _, Hasher as _};

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::{Event, Input, InputVerdict, Record, Via};

use super::gossip::cache::GossipMessage;
use super::gossip::{Announcement, HEARTBEAT_MILLISECONDS, HISTORY_HEARTBEATS, MESSAGE_ID_BYTES};
use super::{SimEvent, World};
use crate::fleet::Release;
use crate::generator::StableHasher;
use crate::machine::disk::{Commit, Write};
use crate::machine::effects::Effect;
use crate::machine::message::Payload;
use crate::report::kinds::EventKind;
use crate::scenario::CrashPoint;
use crate::time::Moment;

/// Shortest and longest time of one commit: 4 ms was measured for an append with fdatasync.
const COMMIT_MICROS: (u64, u64) = (3_000, 6_000);
/// The tag of a vote's body: see the table of `facts::fact`.
const VOTE_TAG: u8 = 4;

impl World {
    pub(super) fn perform(&mut self, node: u32, effect: Effect) {
        match effect {
            Effect::RunCheck { rollout, check, .. } => self.run_check(node, rollout, &check),
            Effect::Migrate { rollout, component, .. } => self.migrate(node, rollout, component),
            Effect::Send { to, frame } => {
                self.checkers.on_send(self.now, node, &frame);
                if let Some(to) = self.fleet.index_of(to)
                    && !self.suppresses_frame(node, Some(to), &frame)
                {
                    self.repeat_news(node, to, &frame);
                    let written = self.translate_version(node, &frame);
                    self.send(node, to, written.as_ref().unwrap_or(&frame));
                }
            }
            Effect::Broadcast(frame) | Effect::BroadcastTo { frame, .. } => {
                self.checkers.on_send(self.now, node, &frame);
                if !self.suppresses_frame(node, None, &frame) {
                    let written = self.translate_version(node, &frame);
                    self.broadcast(node, written.as_ref().unwrap_or(&frame));
                }
            }
            Effect::Admit(_) | Effect::Learn { .. } | Effect::CheckIn(_) => {}
            Effect::Persist { id, record } => {
                if self.hit_crash_point(node, CrashPoint::BeforePersist) {
                    return;
                }
                self.count_vote(node, &record);
                let key = self.reader.record_key(self.fleet.id, &record);
                self.write(node, Write::Put { id, key, record });
            }
            Effect::Forget(key) => self.write(node, Write::Delete(key.into())),
            Effect::Fetch { work, holders } => self.fetch(node, Box::new(work), holders),
            Effect::Stage(work) => self.stage(node, Box::new(work)),
            Effect::Cancel(rollout) => {
                self.checkers.on_cancel(node, rollout);
                self.cancel(node, rollout);
            }
            Effect::Activate { component, tree } => self.activate(node, component, tree),
            Effect::Revert { component, tree } => self.revert(node, component, tree),
            Effect::EndReplica(component) => self.switch_later(node, component, None),
            Effect::RunUntil { component, until } => self.limit_replica(node, &component, until),
            Effect::Confirm { component, tree, keep } => self.confirm(node, &component, tree, &keep),
            Effect::Probe { component, tree, probes } => self.restart_probing(node, component, tree, probes),
            Effect::Report(event) => self.report(node, &event),
        }
    }

    fn count_vote(&mut self, node: u32, record: &Record) {
        if let Record::Fact(fact) = record
            && fact.body.first() == Some(&VOTE_TAG)
            && fact.signatures.first().is_some_and(|one| one.key == self.fleet.nodes[node as usize])
        {
            self.vote_bytes[node as usize] += (fact.body.len() + size_of_val(&fact.signatures[0])) as u64;
        }
    }

    fn write(&mut self, node: u32, write: Write) {
        if self.machines[node as usize].disk.write(write) {
            self.commit_later(node);
        }
    }

    fn commit_later(&mut self, node: u32) {
        let machine = &mut self.machines[node as usize];
        let micros = machine.rng().between(COMMIT_MICROS.0, COMMIT_MICROS.1) * machine.disk.slowdown();
        let boot = machine.boot;
        self.push(self.now.after_micros(micros), node, SimEvent::Commit { node, boot });
    }

    pub(super) fn commit(&mut self, node: u32, boot: u32) {
        if !self.is_same_boot(node, boot) || self.hit_crash_point(node, CrashPoint::InCommit) {
            return;
        }
        let machine = &mut self.machines[node as usize];
        let commit = machine.disk.commit();
        if machine.disk.begin() {
            self.commit_later(node);
        }
        self.counters.commits += 1;
        match commit {
            Some(Commit::Done(last, records)) => {
                for record in &records {
                    self.checkers.on_durable(self.now, node, record);
                }
                if self.hit_crash_point(node, CrashPoint::AfterCommit) {
                    return;
                }
                if let Some(last) = last {
                    self.deliver(node, Input::Persisted(last));
                }
                // Handling that input may have hit a crash point.
                let disk = &self.machines[node as usize].disk;
                // A disk that refuses writes still deletes, while the core waits to write again.
                if last.is_some() && self.is_same_boot(node, boot) && disk.is_idle() {
                    self.checkers.on_disk_idle(self.now, node, || disk.records());
                }
            }
            Some(Commit::Failed(first)) => {
                self.deliver(node, Input::PersistFailed(first));
            }
            None => {}
        }
    }

    fn send(&mut self, from: u32, to: u32, frame: &Payload) {
        // A modelled network counts each hop instead.
        if !self.network.is_modelled() {
            self.count_frame(frame.bytes());
        }
        if from != to {
            self.transmit(from, to, frame, None, 0);
        }
    }

    /// Publishes a machine's own frame by gossip.
    pub(super) fn broadcast(&mut self, node: u32, frame: &Payload) {
        if !self.gossip.is_on() {
            return;
        }
        let flight = self.gossip.publish(self.now, node, frame);
        // Flood publishing: the author sends to all its links.
        for index in 0..self.gossip.linked(node).len() {
            let to = self.gossip.linked(node)[index];
            self.forward(node, to, 1, &flight, 0);
        }
    }

    fn relay(&mut self, node: u32, except: u32, hops: u8, flight: &GossipMessage) {
        if self.withholds(node) {
            return;
        }
        for index in 0..self.gossip.mesh(node).len() {
            let to = self.gossip.mesh(node)[index];
            if to != except {
                self.forward(node, to, hops.saturating_add(1), flight, self.gossip.wait_micros(node, flight));
            }
        }
    }

    /// Forwards a message after `wait` microseconds.
    fn forward(&mut self, node: u32, to: u32, hops: u8, flight: &GossipMessage, wait: u64) {
        // Skip a peer whose IDONTWANT arrives in time or, for a small message, whose own relayed copy does.
        let since = || {
            let waited = if flight.is_large() { 0 } else { self.gossip.wait_micros(to, flight) };
            self.links.latency_micros(node, to) + waited
        };
        if flight.received_before(to, self.now.after_micros(wait), since) {
            self.counters.not_wanted += 1;
            return;
        }
        self.count_frame(flight.message().bytes());
        self.transmit(node, to, flight.message(), Some((hops, flight)), wait);
    }

    /// Simulates IHAVE, IWANT and the reply: three one-way trips.
    pub(super) fn announce(&mut self) {
        let machines = &self.machines;
        let announced = self.gossip.announce(self.now, |node| machines[node as usize].is_on());
        let alive = u64::from(self.scenario.nodes);
        self.count_announcing(self.gossip.announcing_bytes(self.now, alive));
        for Announcement { from, to, flight } in announced {
            if self.withholds(from) {
                continue;
            }
            let mut latency = 0;
            let mut arrives = true;
            for (one, other) in [(from, to), (to, from)] {
                let name = self.links.transmit(self.now, one, other, MESSAGE_ID_BYTES)[0];
                arrives &= name.is_some_and(|name| name.damage.is_none());
                latency += name.map_or(0, |name| name.at.0 - self.now.0);
            }
            self.counters.asked_for += 1;
            self.count_announcing(2 * MESSAGE_ID_BYTES);
            if arrives && latency < HISTORY_HEARTBEATS * HEARTBEAT_MILLISECONDS * 1000 {
                self.count_frame(flight.message().bytes());
                self.transmit(from, to, flight.message(), Some((1, &flight)), latency);
            }
        }
    }

    fn count_announcing(&mut self, bytes: u64) {
        self.counters.frame_bytes += bytes;
        self.recorder.announced(self.now, bytes);
    }

    pub(super) fn count_frame(&mut self, frame: &[u8]) {
        self.counters.frames += 1;
        self.counters.frame_bytes += frame.len() as u64;
        self.recorder.frame(self.now, frame);
    }

    pub(super) fn arrive(&mut self, to: u32, from: u32, frame: &Payload) {
        if !self.links.passes(from, to) || !self.machines[to as usize].is_on() {
            return self.counters.kinds.count(EventKind::Lost);
        }
        self.receive(to, from, frame);
    }

    /// Passes a frame that is no gossip to the core, whichever way it took.
    pub(super) fn receive(&mut self, to: u32, from: u32, frame: &Payload) {
        self.fingerprint.mix(frame.id() ^ u64::from(from));
        let from = self.fleet.nodes[from as usize];
        let read = self.translate_version(to, frame);
        let frame = read.as_ref().unwrap_or(frame);
        self.checkers.on_receive(to, from, frame);
        self.reader.set_current_frame(frame);
        self.liar_state.capture(to, false, frame);
        self.deliver(to, Input::Received { from, via: Via::Direct, frame: frame.bytes() });
        self.counters.kinds.count(EventKind::of(frame.decoded()));
    }

    pub(super) fn arrive_gossip(&mut self, to: u32, from: u32, hops: u8, flight: &GossipMessage) {
        let reachable = self.links.passes(from, to) && self.machines[to as usize].is_on();
        if !reachable || !self.listens_to(to, from) {
            return self.counters.kinds.count(EventKind::Lost);
        }
        if !self.gossip.mark_received(self.now, to, flight) {
            self.counters.duplicates += 1;
            return self.counters.kinds.count(EventKind::Duplicate);
        }
        self.counters.first_copies += 1;
        self.counters.hops += u64::from(hops);
        self.counters.straight += u64::from(hops == 1);
        self.counters.hops_max = self.counters.hops_max.max(u64::from(hops));
        let frame = flight.message();
        self.liar_state.capture(to, true, frame);
        self.fingerprint.mix(frame.id());
        let peer = self.fleet.nodes[from as usize];
        let read = self.translate_version(to, frame);
        let frame = read.as_ref().unwrap_or(frame);
        self.checkers.on_receive(to, peer, frame);
        self.reader.set_current_frame(frame);
        let verdict =
            self.deliver(to, Input::Received { from: peer, via: Via::Gossip, frame: frame.bytes() });
        self.counters.kinds.count(EventKind::of(frame.decoded()));
        if verdict == Some(InputVerdict::Accepted) {
            self.relay(to, from, hops, flight);
        }
    }

    /// Passes a core's event to the fingerprint, the checkers and the log, and triggers steps that wait for it.
    fn report(&mut self, node: u32, event: &Event) {
        let mut fields = StableHasher(u64::from(node));
        event.hash(&mut fields);
        self.fingerprint.mix(fields.finish());
        if self.logs_events {
            self.narrator.log(self.now, &format!("machine {node}: {event:?}"));
        }
        self.checkers.on_event(self.now, node, event);
        if is_activity(event)
            && !self.is_hearsay(node, event)
            && !self.is_after_ending(node, event)
            && !self.is_of_retry(node, event)
            && !self.is_of_spare(node, event)
        {
            self.last_activity = self.now;
        }
        match event {
            Event::Opened { rollout, to, .. } => {
                let opened = self.opened.entry(*rollout).or_default();
                *opened = (*to).max(*opened);
            }
            Event::Stage { rollout, to: Stage::Failed, .. } => drop(self.failed.insert((node, *rollout))),
            Event::Stage { rollout, to: Stage::Confirmed, .. } => drop(self.failed.remove(&(node, *rollout))),
            Event::StopTakenBack { rollout } => {
                self.endings.remove(&(node, *rollout));
                self.migrations.on_stop_taken_back(node, *rollout);
            }
            Event::Stage { from: Stage::Confirmed, to: Stage::Reverting, .. } => self.settled_at = None,
            Event::Proposed { rollout, open, .. } => {
                self.last_leader = Some(node);
                self.check_evidence(node, *rollout, *open);
            }
            Event::Done { rollout } => {
                self.endings.insert((node, *rollout), Ending::Done);
            }
            Event::Stopped { rollout, .. } => {
                self.endings.insert((node, *rollout), Ending::Stopped);
                self.abort_migration(node, *rollout);
            }
            // A machine acts on a drain when it learns of it, even if an operator has lifted it since.
            Event::Directed { .. } => self.replicas.disturbed_at = self.now,
            Event::Killed { kill } => self.count_kill(kill),
            Event::Refused { .. } => self.counters.refusals += 1,
            _ => {}
        }
        if let Event::Done { rollout } | Event::Stopped { rollout, .. } = event {
            self.replicas.disturbed_at = self.now;
            self.ended_at.entry(*rollout).or_insert(self.now);
            if *rollout == self.goal().rollout {
                self.times.ended_ms.get_or_insert(self.now.as_milliseconds());
            }
        }
        self.skips.on_event(self.now, event);
        self.narrator.on_event(self.now, node, event, &self.fleet);
        self.queue_due_steps();
    }

    /// S28, by the votes that the leader holds as it proposes.
    fn check_evidence(&mut self, leader: u32, rollout: RolloutId, open: u32) {
        if !self.checkers.weighs_evidence(rollout) {
            return;
        }
        let Some(status) = self.machines[leader as usize].status(self.now) else { return };
        if let Some(known) = status.rollouts.iter().find(|one| one.rollout == rollout) {
            self.checkers.check_proposal(self.now, leader, known, open);
        }
    }

    /// A vote is activity when it is cast. With a lossy link, it reaches the last machine only by a later sync.
    fn is_hearsay(&self, node: u32, event: &Event) -> bool {
        matches!(event, Event::Vote { node: voter, .. } if *voter != self.fleet.nodes[node as usize])
    }

    /// Whether the event concerns a rollout that has already ended on this node. Idle fleets sync slowly.
    fn is_after_ending(&self, node: u32, event: &Event) -> bool {
        let (Event::Vote { rollout, .. } | Event::Term { rollout, .. } | Event::Opened { rollout, .. }) =
            event
        else {
            return false;
        };
        self.endings.contains_key(&(node, *rollout))
    }

    /// A machine on which a done release fails retries it for ever, which is no unrest of the fleet.
    fn is_of_retry(&self, node: u32, event: &Event) -> bool {
        let key = |release: &Release| (node, release.rollout);
        let is_retried = |release: &&Release| {
            self.failed.contains(&key(release)) && self.endings.get(&key(release)) == Some(&Ending::Done)
        };
        let mut retried = self.releases.iter().filter(is_retried);
        match event {
            Event::Stage { rollout, .. } => retried.any(|release| release.rollout == *rollout),
            Event::Switched { component, .. } => retried.any(|release| release.spec.component == *component),
            _ => false,
        }
    }

    /// Likely successors of a replica fetch its files once the release is done, however long that takes.
    fn is_of_spare(&self, node: u32, event: &Event) -> bool {
        let Event::Stage { rollout, to: Stage::Staging | Stage::Staged, .. } = event else { return false };
        self.endings.get(&(node, *rollout)) == Some(&Ending::Done)
            && self.releases.iter().any(|one| one.rollout == *rollout && one.spec.replicas.is_some())
    }

    pub(super) fn last_activity(&self) -> Moment {
        self.last_activity
    }
}

/// Whether an event shows that a rollout is still active.
fn is_activity(event: &Event) -> bool {
    matches!(
        event,
        Event::Opened { .. }
            | Event::Killed { .. }
            | Event::Inventory { .. }
            | Event::Term { .. }
            | Event::Proposed { .. }
            | Event::StopBallot { .. }
            | Event::Stopped { .. }
            | Event::Done { .. }
            | Event::Stage { .. }
            | Event::Switched { .. }
            | Event::Vote { .. }
    )
}

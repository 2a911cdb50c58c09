//! Offers a large rollout's facts by name, so that each node gets each of them once.
//!
//! A node asks the first peer that offers a fact, at once. It remembers the others, and asks all of them if the fact does
//! not come. So false offers delay a fact by at most twice [`PULL_TIMEOUT`], however many peers make them.
//!
//! The [circle](super::circle) offers votes and beacons in this way, and [`super::openings`] ballots.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Node;
use super::event::{Event, Refusal};
use super::outbox::Outbox;
use super::rollout::Rollout;
use crate::bounds::{PULL_OFFERERS_MAX, PULL_TIMEOUT, PULLS_MAX};
use crate::facts::{BallotKind, Fact, Key, RolloutId};
use crate::identity::NodeId;
use crate::time::Time;
use crate::wire::frame::Frame;
use crate::wire::listing::{self, Listed, Register};

/// The facts that were asked for.
#[derive(Debug, Default)]
pub(super) struct Pulls {
    all: BTreeMap<Key, Pull>,
    /// One timer serves all, so a request may wait for twice its timeout.
    check_at: Option<Time>,
}

#[derive(Debug)]
struct Pull {
    rank: u64,
    asked_at: Time,
    /// The offers that came meanwhile, one of each peer.
    others: Vec<Offer>,
}

#[derive(Clone, Copy, Debug)]
struct Offer {
    peer: NodeId,
    rollout: RolloutId,
    entry: Listed,
}

impl Pulls {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.check_at
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Notes the offer of a fact that this node lacks. Returns whether to ask for it now.
    fn note(&mut self, now: Time, key: Key, offer: Offer) -> bool {
        if let Some(pull) = self.all.get_mut(&key) {
            return !pull.remember(offer);
        }
        if self.all.len() < PULLS_MAX {
            self.all.insert(key, Pull { rank: offer.entry.rank, asked_at: now, others: Vec::new() });
            self.check_at.get_or_insert(now + PULL_TIMEOUT);
        }
        true
    }

    /// Call when a new fact has come. Returns the peers that have offered this very one.
    pub(super) fn settle(&mut self, fact: &Fact) -> Vec<NodeId> {
        let Some(pull) = self.all.get_mut(&fact.key) else { return Vec::new() };
        let holders = pull.others.iter().filter(|offer| offer.entry.rank == fact.rank);
        let holders = holders.map(|offer| offer.peer).collect();
        pull.others.retain(|offer| offer.entry.rank > fact.rank);
        if pull.others.is_empty() {
            self.all.remove(&fact.key);
        }
        if self.all.is_empty() {
            self.check_at = None;
        }
        holders
    }
}

impl Pull {
    /// Returns false if there is no room for the offer.
    fn remember(&mut self, offer: Offer) -> bool {
        self.others.retain(|earlier| earlier.peer != offer.peer);
        if self.others.len() >= PULL_OFFERERS_MAX {
            return false;
        }
        self.others.push(offer);
        true
    }
}

impl Rollout {
    fn key_of(&self, entry: Listed) -> Option<Key> {
        let author = self.roster.numbered(entry.author)?;
        Some(match entry.register {
            Register::Vote => Key::Vote(self.id, author),
            Register::Beacon if self.needs.is_first() => Key::Beacon(author),
            Register::Beacon => Key::LaterBeacon(author, self.needs),
            Register::Opening => Key::Ballot(self.id, author, BallotKind::Open),
        })
    }

    /// Returns `None` for a fact that has no name in this rollout.
    fn entry_of(&self, fact: &Fact) -> Option<Listed> {
        let register = match fact.key {
            Key::Vote(..) => Register::Vote,
            Key::Ballot(..) => Register::Opening,
            _ => Register::Beacon,
        };
        let author = self.roster.number_of(&fact.statement.author()?)?;
        let entry = Listed { author, register, rank: fact.rank };
        (self.key_of(entry)? == fact.key).then_some(entry)
    }

    /// Ballots are for all. Votes and beacons pass only between jurors.
    fn is_shared_with(&self, peer: &NodeId, register: Register) -> bool {
        register == Register::Opening || self.is_juror && self.roster.is_juror(peer)
    }
}

impl Node {
    /// Offers the facts to a peer, and sends those that have no name.
    pub(super) fn offer_for(
        &self,
        rollout: &Rollout,
        to: NodeId,
        facts: &[Arc<Fact>],
        out: &mut impl Outbox,
    ) {
        let mut entries = Vec::new();
        let mut unnamed = Vec::new();
        for fact in facts {
            match rollout.entry_of(fact) {
                Some(entry) => entries.push(entry),
                None => unnamed.push(Arc::clone(fact)),
            }
        }
        for some in entries.chunks(listing::ENTRIES_MAX) {
            out.send(to, Frame::FactsOffer { rollout: rollout.id, listing: listing::encode(some) }.encode());
        }
        self.send_for(rollout, to, &unnamed, false, out);
    }

    pub(super) fn handle_facts_offer(
        &mut self,
        now: Time,
        peer: NodeId,
        rollout: RolloutId,
        listing: &[u8],
        out: &mut impl Outbox,
    ) {
        let Some(entries) = read_listing(peer, listing, out) else { return };
        let Some(tracked) = self.rollouts.get_mut(rollout) else {
            return self.ask_for_rollout(now, peer, rollout, out);
        };
        let mut wanted = Vec::new();
        for entry in entries {
            if !tracked.is_shared_with(&peer, entry.register) {
                continue;
            }
            let Some(key) = tracked.key_of(entry) else { continue };
            if entry.register == Register::Opening {
                tracked.openings.note_offer(peer, entry.rank);
            }
            let held = self.registers.get(&key).map(|fact| fact.rank);
            if held == Some(entry.rank) {
                self.circle.note_holder(&key, peer);
            }
            if held < Some(entry.rank) && self.pulls.note(now, key, Offer { peer, rollout, entry }) {
                wanted.push(entry);
            }
        }
        if !wanted.is_empty() {
            request(peer, rollout, &wanted, out);
            self.schedule.mark_timers_changed();
        }
    }

    pub(super) fn answer_facts_request(
        &self,
        peer: NodeId,
        rollout: RolloutId,
        listing: &[u8],
        out: &mut impl Outbox,
    ) {
        let Some(entries) = read_listing(peer, listing, out) else { return };
        let Some(tracked) = self.rollouts.get(rollout) else { return };
        let shared = entries.into_iter().filter(|entry| tracked.is_shared_with(&peer, entry.register));
        let mut keys = Vec::from_iter(shared.filter_map(|entry| tracked.key_of(entry)));
        keys.sort_unstable();
        keys.dedup();
        let facts = Vec::from_iter(keys.iter().filter_map(|key| self.registers.get(key)).cloned());
        self.send_for(tracked, peer, &facts, false, out);
    }

    /// Asks the other peers for each fact that is overdue.
    pub(super) fn repeat_pulls_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        if self.pulls.check_at.is_none_or(|at| now < at) {
            return;
        }
        let mut requests: BTreeMap<(NodeId, RolloutId), Vec<Listed>> = BTreeMap::new();
        self.pulls.all.retain(|key, pull| {
            let held = self.registers.get(key).map(|fact| fact.rank);
            if held < Some(pull.rank) && now < pull.asked_at + PULL_TIMEOUT {
                return true;
            }
            for offer in pull.others.iter().filter(|offer| held < Some(offer.entry.rank)) {
                requests.entry((offer.peer, offer.rollout)).or_default().push(offer.entry);
            }
            false
        });
        for ((peer, rollout), entries) in requests {
            request(peer, rollout, &entries, out);
        }
        self.pulls.check_at = (!self.pulls.all.is_empty()).then_some(now + PULL_TIMEOUT);
    }
}

fn request(peer: NodeId, rollout: RolloutId, entries: &[Listed], out: &mut impl Outbox) {
    for some in entries.chunks(listing::ENTRIES_MAX) {
        out.send(peer, Frame::FactsRequest { rollout, listing: listing::encode(some) }.encode());
    }
}

fn read_listing(from: NodeId, listing: &[u8], out: &mut impl Outbox) -> Option<Vec<Listed>> {
    let entries = listing::decode(listing);
    if entries.is_none() {
        out.report(Event::Refused { from: Some(from), why: Refusal::BadFrame });
    }
    entries
}

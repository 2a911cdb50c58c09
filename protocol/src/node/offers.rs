//! Spreads documents from neighbour to neighbour, in a fleet without a full mesh.
//!
//! Gossip delivers everything several times, and nothing above 16 KiB. So a node that gets a document in any other way
//! offers it to its neighbours by name. Each asks one of those who offer it, and the next if that one is silent. A census
//! or an inventory comes as a [patch](crate::device::patch), and whole only if that does not fit.
//!
//! Offers only add speed. What they miss, the next sync finds.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::Node;
use super::outbox::Outbox;
use super::syncing::send_facts;
use crate::bounds::{
    OFFER_BYTES_PER_MILLISECOND, OFFER_ENTRIES_MAX, OFFER_TIMEOUT, OFFERERS_MAX, OFFERS_MAX,
};
use crate::device::patch::{Patch, Sketch, Table};
use crate::facts::{Fact, Key};
use crate::identity::NodeId;
use crate::sync::summary::{self, Difference};
use crate::time::{Span, Time};
use crate::wire::frame::{Entry, Frame};

#[derive(Debug, Default)]
pub(super) struct Offers {
    /// The documents to offer in the next pass.
    risen: Vec<Key>,
    wanted: BTreeMap<Entry, Wanted>,
}

/// A document that was offered, and that this node lacks.
#[derive(Debug, Default)]
struct Wanted {
    /// Those who offer it, and have not been asked.
    offerers: VecDeque<NodeId>,
    asked: Option<NodeId>,
    /// What the awaited patch applies to.
    base: Option<Arc<Fact>>,
    next_at: Time,
}

impl Wanted {
    fn is_offered_by(&self, peer: NodeId) -> bool {
        self.asked == Some(peer) || self.offerers.contains(&peer)
    }
}

impl Offers {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.wanted.values().map(|wanted| wanted.next_at).min()
    }

    pub(super) fn len(&self) -> usize {
        self.wanted.len()
    }

    pub(super) fn awaits(&self, fact: &Fact) -> bool {
        self.wanted.contains_key(&summary::entry(fact))
    }

    /// Returns whether the peer will be asked if need be. No single peer can fill the table.
    fn note(&mut self, peer: NodeId, entry: Entry) -> bool {
        if self.wanted.get(&entry).is_some_and(|wanted| wanted.is_offered_by(peer)) {
            return true;
        }
        let of_peer = self.wanted.values().filter(|wanted| wanted.is_offered_by(peer)).count();
        if of_peer >= OFFER_ENTRIES_MAX || self.wanted.len() >= OFFERS_MAX {
            return false;
        }
        let offerers = &mut self.wanted.entry(entry).or_default().offerers;
        if offerers.len() >= OFFERERS_MAX {
            return false;
        }
        offerers.push_back(peer);
        true
    }
}

impl Node {
    /// Notes a new fact that gossip has not brought. Only what people have signed is offered.
    pub(super) fn offer_document(&mut self, fact: &Fact) {
        if fact.statement.author().is_none() && self.is_routed() && !self.offers.risen.contains(&fact.key) {
            self.offers.risen.push(fact.key.clone());
            self.schedule.mark_changed();
        }
    }

    pub(super) fn exchange_offers_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        self.send_offers(out);
        let due = self.offers.wanted.iter().filter(|(_, wanted)| wanted.next_at <= now);
        for entry in due.map(|(entry, _)| *entry).collect::<Vec<_>>() {
            self.ask_next_offerer(now, entry, out);
        }
    }

    fn send_offers(&mut self, out: &mut impl Outbox) {
        if self.offers.risen.is_empty() {
            return;
        }
        let mut risen = std::mem::take(&mut self.offers.risen);
        // An older census is soon dropped, and would go round for ever.
        let newest = self.newest_census_key();
        risen.retain(|key| !matches!(key, Key::Census(..)) || Some(key) == newest.as_ref());
        for peer in self.links.iter().filter(|peer| !self.members.is_device(peer)) {
            let version = self.versions.shared_with(peer);
            let held = risen.iter().filter_map(|key| self.registers.get(key));
            send_offer(*peer, held.filter(|fact| self.registers.needs(fact) <= version), out);
        }
    }

    pub(super) fn handle_offer(&mut self, from: NodeId, entries: &[Entry]) {
        for entry in entries {
            if self.lacks_entry(*entry) && self.offers.note(from, *entry) {
                self.schedule.mark_timers_changed();
            }
        }
    }

    fn lacks_entry(&self, entry: Entry) -> bool {
        !summary::compare(&self.registers, self.versions.own(), entry.key..=entry.key, &[entry])
            .wanted
            .is_empty()
    }

    fn ask_next_offerer(&mut self, now: Time, entry: Entry, out: &mut impl Outbox) {
        let Some(mut wanted) = self.offers.wanted.remove(&entry) else { return };
        let Some(peer) = wanted.offerers.pop_front() else { return };
        if !self.lacks_entry(entry) {
            return;
        }
        wanted.asked = Some(peer);
        wanted.base = self.base_for(entry.key).cloned();
        // The whole may come, and is about as large as the one before.
        let bytes = wanted.base.as_ref().map_or(0, |base| base.signed.body.len() as u64);
        wanted.next_at = now + OFFER_TIMEOUT + Span(bytes / OFFER_BYTES_PER_MILLISECOND);
        let table = wanted.base.as_ref().and_then(|base| Table::of(&base.statement));
        let sketch = table.map(|table| table.sketch()).unwrap_or_default();
        out.send(peer, Frame::DocumentRequest { entry, sketch }.encode());
        self.offers.wanted.insert(entry, wanted);
    }

    fn base_for(&self, key: u64) -> Option<&Arc<Fact>> {
        if !Key::is_of_table(key) {
            return None;
        }
        if key == Key::Inventory.short() {
            return self.registers.get(&Key::Inventory);
        }
        self.registers.get(&self.newest_census_key()?)
    }

    fn newest_census_key(&self) -> Option<Key> {
        self.trust.newest_census().map(|(id, census)| Key::Census(census.version, id))
    }

    pub(super) fn answer_document_request(
        &self,
        peer: NodeId,
        entry: Entry,
        sketch: &Sketch,
        out: &mut impl Outbox,
    ) {
        let version = self.versions.shared_with(&peer);
        for fact in summary::facts_of(&self.registers, version, &[entry.key]) {
            if !sketch.is_empty()
                && let Some(patch) = Table::of(&fact.statement).and_then(|table| table.patch(&fact, sketch))
            {
                out.send(peer, Frame::Patch { entry, patch }.encode());
            } else {
                send_facts(peer, &[fact], false, false, out);
            }
        }
    }

    pub(super) fn handle_patch(
        &mut self,
        now: Time,
        from: NodeId,
        entry: Entry,
        patch: &Patch,
        out: &mut impl Outbox,
    ) {
        // Applying it is costly, so each request gets one try.
        let Some(wanted) = self.offers.wanted.get_mut(&entry) else { return };
        if wanted.asked != Some(from) {
            return;
        }
        let Some(base) = wanted.base.take() else { return };
        let signed = Table::of(&base.statement).and_then(|table| patch.apply(self.fleet, &table));
        match signed.map(|signed| self.validate_if_new(&signed)) {
            Some(Ok(Some(fact))) => {
                self.accept_foreign_fact(now, &fact, out);
                self.offer_document(&fact);
            }
            Some(Ok(None)) => {}
            // The hashes of a range may collide, so this blames nobody.
            Some(Err(_)) | None => {
                out.send(from, Frame::DocumentRequest { entry, sketch: Sketch::default() }.encode());
            }
        }
    }

    /// Takes censuses and inventories out of a sync, so that they travel as patches too. They stay in if a policy or a
    /// manifest must arrive in order with them, or if this node's recovery goes by them (S10).
    pub(super) fn divert_tables(
        &mut self,
        peer: NodeId,
        entries: &[Entry],
        difference: &mut Difference,
        out: &mut impl Outbox,
    ) {
        if !self.is_routed() || self.members.is_device(&peer) {
            return;
        }
        if !difference.surplus.iter().any(|fact| Key::is_of_policy_or_manifest(fact.short)) {
            send_offer(peer, difference.surplus.iter().filter(|fact| Key::is_of_table(fact.short)), out);
            difference.surplus.retain(|fact| !Key::is_of_table(fact.short));
        }
        if self.is_recovering() || difference.wanted.iter().any(|key| Key::is_of_policy_or_manifest(*key)) {
            return;
        }
        for entry in entries.iter().filter(|entry| Key::is_of_table(entry.key)) {
            if difference.wanted.contains(&entry.key) && self.offers.note(peer, *entry) {
                difference.wanted.retain(|key| *key != entry.key);
                self.schedule.mark_timers_changed();
            }
        }
    }
}

fn send_offer<'a>(to: NodeId, facts: impl Iterator<Item = &'a Arc<Fact>>, out: &mut impl Outbox) {
    let entries: Vec<Entry> = facts.map(|fact| summary::entry(fact)).collect();
    for some in entries.chunks(OFFER_ENTRIES_MAX) {
        out.send(to, Frame::Offer { entries: some.to_vec() }.encode());
    }
}

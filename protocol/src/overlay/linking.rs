//! Chooses the links that this machine needs, and gets those that are missing.
//!
//! It needs the nearest reachable members on each side, and one in each [band](super::ring::Ring::bands). The census
//! tells it when it has the very nearest, and then nothing more is sent. Until then it searches and dials, ever less
//! often, since a member may be dead or behind NAT.

use std::ops::Range;

use super::message::{Cargo, Contact, Need, Packet, Position};
use super::neighbours::Neighbour;
use super::ring::{Side, distance, position};
use super::{Action, Overlay};
use crate::identity::NodeId;
use crate::node::entropy::Generator;
use crate::small_map::SmallMap;
use crate::time::{Span, Time};

/// Links on each side. With two, the ring holds while one is replaced.
const NEAR_LINKS: usize = 2;
/// Far links that a machine dials. About as many are dialled by others.
const FAR_LINKS: usize = 6;
/// Those of a machine that nobody can dial, which takes links of others and gives none.
const FAR_LINKS_UNREACHABLE: usize = 2;
/// Members that are remembered on each side: so many whose dial has failed, whose link was lost, and others.
const CANDIDATES_MAX: usize = 6;
/// Changes within this time share one review.
const REVIEW_PAUSE: Span = Span::milliseconds(50);
/// After this long, the next member is dialled beside one that does not answer.
const DIAL_PATIENCE: Span = Span::seconds(2);
/// A link that lasted this long was not lost for being refused or evicted.
const STABLE_AFTER: Span = Span::seconds(30);
/// The longest pause between dials of a member that seems to be back.
const REDIAL_LIVING_AFTER: Span = Span::seconds(60);
/// Searches that find no nearer member before this machine suspects that the fleet has two rings.
const FRUITLESS_SEARCHES: u32 = 3;

/// Paces the tries of one thing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff {
    pub(super) tries: u32,
    pub(super) next_at: Time,
}

impl Backoff {
    /// The mean pause doubles from a second to half a minute. It stays there while a short outage may end, and then grows to
    /// a quarter of an hour.
    pub(super) fn note_try(&mut self, now: Time, generator: &mut Generator) {
        let doublings = self.tries.min(5) + self.tries.saturating_sub(12).min(5);
        let pause = Span::seconds(1 << doublings);
        self.tries = self.tries.saturating_add(1);
        // Machines that began together drift apart, so that some machine soon notices the end of a split.
        self.next_at = now + Span(pause.0 / 2 + generator.below(pause.0));
    }
}

/// A member near this machine.
#[derive(Debug, Default)]
struct Candidate {
    addresses: Vec<String>,
    dials: Backoff,
    /// It has answered a dial, and is not crowded out by nearer members that never do.
    has_answered: bool,
    /// Its last link ended early.
    was_brief: bool,
    dialled_at: Time,
    dialling_since: Option<Time>,
}

impl Candidate {
    fn hasten_dial(&mut self) {
        if !self.was_brief {
            self.dials.next_at = self.dials.next_at.min(self.dialled_at + REDIAL_LIVING_AFTER);
        }
    }
}

#[derive(Debug)]
struct Band {
    steps: Range<usize>,
    searches: Backoff,
    /// The position whose search is under way.
    sought: Option<Position>,
}

#[derive(Debug, Default)]
pub(super) struct Linking {
    candidates: SmallMap<NodeId, Candidate>,
    bands: Vec<Band>,
    near_searches: Backoff,
    blind_dials: Backoff,
    review_at: Option<Time>,
}

impl Linking {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.review_at
    }

    pub(super) fn review_by(&mut self, at: Time) {
        self.review_at = Some(self.review_at.map_or(at, |planned| planned.min(at)));
    }

    pub(super) fn review_soon(&mut self, now: Time) {
        self.review_by(now + REVIEW_PAUSE);
    }

    /// Call when a member has appeared nearby. If a split has ended, others are back too, and the ring closes like a zip.
    pub(super) fn hasten_dials(&mut self, now: Time) {
        for candidate in self.candidates.values_mut() {
            candidate.hasten_dial();
        }
        self.review_soon(now);
    }

    pub(super) fn note_link(&mut self, now: Time, node: &NodeId) {
        if let Some(candidate) = self.candidates.get_mut(node) {
            candidate.has_answered |= candidate.dialling_since.take().is_some();
        }
        self.review_soon(now);
    }
}

impl Overlay {
    /// Reports that a dial has ended without a link.
    pub fn dial_failed(&mut self, now: Time, node: NodeId) {
        if let Some(candidate) = self.linking.candidates.get_mut(&node) {
            candidate.dialling_since = None;
            self.linking.review_soon(now);
        }
    }

    /// A machine that nobody can dial takes one on each side, since many like it may hang on the same members.
    fn near_links(&self) -> usize {
        if self.is_reachable { self.near_links_max() } else { 1 }
    }

    fn near_links_max(&self) -> usize {
        if self.link_budget() > 3 * NEAR_LINKS { NEAR_LINKS } else { 1 }
    }

    /// The members that this machine would be linked with if all were up and reachable.
    fn nearest_in_census(&self) -> Vec<NodeId> {
        let on_side = |side| (1..=self.near_links()).filter_map(move |steps| self.ring.step(side, steps));
        Side::BOTH.into_iter().flat_map(on_side).collect()
    }

    fn has_nearest(&self) -> bool {
        self.nearest_in_census()
            .iter()
            .all(|node| self.neighbours.get(node).is_some_and(Neighbour::is_reachable))
    }

    /// Call when the members have changed.
    pub(super) fn restart_linking(&mut self, now: Time) {
        let far_links = (self.link_budget().saturating_sub(2 * self.near_links_max()) / 3).min(FAR_LINKS);
        let band = |steps| Band { steps, searches: Backoff::default(), sought: None };
        self.linking.bands = self.ring.bands(far_links).into_iter().map(band).collect();
        self.linking.near_searches = Backoff::default();
        // The driver may remember their addresses from before a restart.
        let without_address = |node| Contact { node, addresses: Vec::new(), is_reachable: false };
        self.add_candidates(now, self.nearest_in_census().into_iter().map(without_address).collect());
    }

    pub(super) fn note_lost_link(&mut self, now: Time, node: &NodeId, lost: &Neighbour) {
        self.linking.review_soon(now);
        let was_stable = now >= lost.since + STABLE_AFTER;
        if let Some(candidate) = self.linking.candidates.get_mut(node) {
            candidate.was_brief = !was_stable && lost.own_need == Need::Near;
        }
        if !was_stable || lost.own_need == Need::None {
            return;
        }
        if let Some(candidate) = self.linking.candidates.get_mut(node) {
            candidate.dials = Backoff::default();
        }
        if lost.own_need == Need::Near {
            self.linking.near_searches = Backoff::default();
            self.linking.blind_dials = Backoff::default();
        }
        let steps = self.ring.steps_to(node).unwrap_or(0);
        for band in self.linking.bands.iter_mut().filter(|band| band.steps.contains(&steps)) {
            band.searches = Backoff::default();
        }
    }

    pub(super) fn handle_referral(&mut self, now: Time, contacts: Vec<Contact>) {
        if self.is_active() {
            return self.add_candidates(now, contacts);
        }
        let is_new =
            |contact: &Contact| contact.node != self.me && !self.neighbours.contains_key(&contact.node);
        for Contact { node, addresses, .. } in contacts.into_iter().filter(is_new).take(NEAR_LINKS) {
            self.actions.push(Action::Dial { node, addresses });
        }
    }

    pub(super) fn add_candidates(&mut self, now: Time, contacts: Vec<Contact>) {
        for Contact { node, addresses, is_reachable } in contacts {
            let candidate = self.linking.candidates.get_or_insert_with(&node, Candidate::default);
            if candidate.addresses.is_empty() && !addresses.is_empty() {
                candidate.dials = Backoff::default();
            }
            if is_reachable {
                candidate.hasten_dial();
            }
            if !addresses.is_empty() {
                candidate.addresses = addresses;
            }
        }
        self.forget_distant_candidates();
        self.linking.review_soon(now);
    }

    fn forget_distant_candidates(&mut self) {
        let mut failed = Vec::new();
        let mut lost = Vec::new();
        let mut others = Vec::new();
        for (node, candidate) in self.linking.candidates.iter() {
            if *node == self.me || !self.ring.contains(node) {
                continue;
            }
            if candidate.dials.tries == 0 || self.neighbours.contains_key(node) {
                others.push(*node);
            } else if candidate.has_answered {
                lost.push(*node);
            } else {
                failed.push(*node);
            }
        }
        let mut kept = Vec::new();
        for side in Side::BOTH {
            for group in [&failed, &lost, &others] {
                kept.extend(side.nearest(position(&self.me), group.clone(), CANDIDATES_MAX));
            }
        }
        self.linking.candidates.retain(|node, _| kept.contains(node));
    }

    pub(super) fn maintain_links_if_due(&mut self, now: Time) {
        if self.linking.review_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        if self.is_active() {
            let mut near = self.link_side(now, Side::Before);
            near.extend(self.link_side(now, Side::After));
            let far = self.link_bands(now);
            self.set_needs(now, &near, &far);
            self.search_for_nearer(now);
            self.dial_blindly(now);
            self.invite_if_due(now);
            self.close_surplus(now);
        }
        self.send_hellos();
    }

    fn set_needs(&mut self, now: Time, near: &[NodeId], far: &[NodeId]) {
        // A full member that takes this machine back for a moment has nothing new to tell.
        let is_retry = near
            .iter()
            .filter_map(|node| self.linking.candidates.get(node))
            .any(|candidate| candidate.was_brief);
        for (node, neighbour) in self.neighbours.iter_mut() {
            let before = neighbour.own_need;
            neighbour.own_need = if near.contains(node) {
                Need::Near
            } else if far.contains(node) {
                Need::Far
            } else {
                Need::None
            };
            // A nearer member has taken its place, and may know one that is nearer still.
            if before == Need::Near && neighbour.own_need != Need::Near && !is_retry {
                self.linking.hasten_dials(now);
                let searches = &mut self.linking.near_searches;
                *searches = Backoff { tries: 0, next_at: searches.next_at.min(now + DIAL_PATIENCE) };
            }
        }
    }

    /// The neighbours that can be part of the ring.
    fn reachable_neighbours(&self) -> Vec<NodeId> {
        let reachable =
            self.neighbours.iter().filter(|(_, neighbour)| neighbour.is_member && neighbour.is_reachable());
        reachable.map(|(node, _)| *node).collect()
    }

    /// Returns the nearest links on one side, and dials candidates that are nearer.
    fn link_side(&mut self, now: Time, side: Side) -> Vec<NodeId> {
        let own = position(&self.me);
        let linked = side.nearest(own, self.reachable_neighbours(), self.near_links());
        let is_unlinked = |node: &&NodeId| !self.neighbours.contains_key(node);
        let unlinked = self.linking.candidates.keys().filter(is_unlinked);
        let mut expected = 0;
        for node in side.nearest(own, unlinked.chain(&linked).copied().collect(), usize::MAX) {
            if linked.contains(&node) || self.dial_candidate(now, node) {
                expected += 1;
            }
            if expected == self.near_links() {
                break;
            }
        }
        linked
    }

    /// Dials a candidate if that is due. Returns whether a link is to be expected.
    fn dial_candidate(&mut self, now: Time, node: NodeId) -> bool {
        let Some(candidate) = self.linking.candidates.get_mut(&node) else { return false };
        if now >= candidate.dials.next_at && candidate.dialling_since.is_none() {
            candidate.dials.note_try(now, &mut self.generator);
            candidate.dialled_at = now;
            candidate.dialling_since = Some(now);
            self.actions.push(Action::Dial { node, addresses: candidate.addresses.clone() });
        }
        let Some(since) = candidate.dialling_since else {
            let next_at = candidate.dials.next_at;
            self.linking.review_by(next_at);
            return false;
        };
        let is_expected = candidate.dials.tries <= 1 && now < since + DIAL_PATIENCE;
        if is_expected {
            self.linking.review_by(since + DIAL_PATIENCE);
        }
        is_expected
    }

    /// Returns a link for each band, and searches in the bands that have none.
    fn link_bands(&mut self, now: Time) -> Vec<NodeId> {
        let mut linked = self.reachable_neighbours();
        linked.sort_by_key(|node| self.neighbours.get(node).map(|neighbour| neighbour.since));
        let wanted = if self.is_reachable { FAR_LINKS } else { FAR_LINKS_UNREACHABLE };
        let mut chosen = Vec::new();
        for index in (0..self.linking.bands.len()).rev().take(wanted) {
            let band = &self.linking.bands[index];
            let is_in_band =
                |node: &&NodeId| self.ring.steps_to(node).is_some_and(|at| band.steps.contains(&at));
            match linked.iter().find(is_in_band) {
                Some(node) => chosen.push(*node),
                None => self.search_in_band(now, index),
            }
        }
        chosen
    }

    fn search_in_band(&mut self, now: Time, index: usize) {
        if !self.has_relay() {
            return;
        }
        if now >= self.linking.bands[index].searches.next_at {
            let steps = self.linking.bands[index].steps.clone();
            let step = steps.start + self.draw(steps.len());
            let Some(sought) = self.ring.step(Side::After, step).as_ref().map(position) else { return };
            let band = &mut self.linking.bands[index];
            // The dial that follows needs time too.
            band.searches.note_try(now + DIAL_PATIENCE + self.lag.of_route(), &mut self.generator);
            band.sought = Some(sought);
            let detours = band.searches.tries > 1;
            self.search(now, sought, detours);
        }
        self.linking.review_by(self.linking.bands[index].searches.next_at);
    }

    /// Dials one of the members that the search for a far link has found.
    pub(super) fn dial_into_band(&mut self, sought: Position, contacts: &[Contact]) {
        let Some(band) = self.linking.bands.iter_mut().find(|band| band.sought == Some(sought)) else {
            return;
        };
        band.sought = None;
        // A member learns that it is reachable only from somebody who tries.
        let tries_any = band.searches.tries <= 1;
        let fits = |contact: &&Contact| {
            (contact.is_reachable || tries_any)
                && !self.neighbours.contains_key(&contact.node)
                && self.ring.steps_to(&contact.node).is_some_and(|steps| band.steps.contains(&steps))
        };
        let nearest =
            contacts.iter().filter(fits).min_by_key(|contact| distance(sought, position(&contact.node)));
        if let Some(contact) = nearest {
            self.actions.push(Action::Dial { node: contact.node, addresses: contact.addresses.clone() });
        }
    }

    fn search_for_nearer(&mut self, now: Time) {
        if self.has_nearest() || !self.has_relay() {
            return;
        }
        if now >= self.linking.near_searches.next_at {
            self.linking.near_searches.note_try(now + self.lag.of_route(), &mut self.generator);
            // A search from afar may end at a member that the nearest neighbours do not know.
            let detours = self.linking.near_searches.tries > 1;
            self.search(now, position(&self.me), detours);
            if self.linking.near_searches.tries > FRUITLESS_SEARCHES {
                self.look_up_nearest(now);
            }
        }
        self.linking.review_by(self.linking.near_searches.next_at);
    }

    /// Asks by name for those of the very nearest members that no search has named.
    fn look_up_nearest(&mut self, now: Time) {
        for node in self.nearest_in_census() {
            let is_named =
                self.linking.candidates.get(&node).is_some_and(|candidate| !candidate.addresses.is_empty());
            if !is_named && !self.neighbours.contains_key(&node) {
                self.route(now, Packet::new(position(&node), Cargo::Lookup));
            }
        }
    }

    /// A new neighbour may belong to another ring, as after a split of the network. One search then joins the two.
    pub(super) fn search_through_newcomer(&mut self, now: Time, newcomer: NodeId) {
        if self.is_active() && !self.has_nearest() {
            self.search_through(now, newcomer, position(&self.me));
        }
    }

    /// Has the driver dial whomever it knows, while searches cannot begin or lead nowhere.
    fn dial_blindly(&mut self, now: Time) {
        let is_stuck = !self.has_nearest() && self.linking.near_searches.tries > FRUITLESS_SEARCHES;
        if self.has_relay() && !is_stuck {
            return;
        }
        if !self.has_relay() {
            // The driver has a backoff for each address.
            let next_at = self.linking.blind_dials.next_at.min(now + DIAL_PATIENCE);
            self.linking.blind_dials = Backoff { tries: 0, next_at };
        } else {
            self.linking.blind_dials.tries = self.linking.near_searches.tries + 1;
        }
        if now >= self.linking.blind_dials.next_at {
            self.linking.blind_dials.note_try(now, &mut self.generator);
            self.actions.push(Action::DialAny);
        }
        self.linking.review_by(self.linking.blind_dials.next_at);
    }
}

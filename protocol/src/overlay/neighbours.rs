//! The links that exist: what each end needs one for, and which are closed.

use super::forwarding::Hop;
use super::message::{Contact, Hello, Message, Need};
use super::ring::position;
use super::{Action, Dialled, Overlay};
use crate::bounds::LINKS_KEPT_MAX;
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::time::{Span, Time};

/// A link that neither end needs is closed when it has not been used for this long.
const SPARE_IDLE: Span = Span::seconds(8);
/// A new link is not evicted for this long, so that its peer can learn of other members first.
const GRACE: Span = Span::seconds(2);

#[derive(Debug)]
pub(super) struct Neighbour {
    pub(super) is_member: bool,
    pub(super) own_need: Need,
    pub(super) hop: Hop,
    pub(super) since: Time,
    dialled: Dialled,
    used_at: Time,
    hello: Option<Hello>,
    /// The need and reachability in this machine's last hello; `None` if another is due.
    told: Option<(Need, bool)>,
}

impl Neighbour {
    /// Whether others could probably dial it too. Only such members make up the ring; the rest hang on to it.
    pub(super) fn is_reachable(&self) -> bool {
        let says_so = self.hello.as_ref().is_some_and(|hello| hello.is_reachable);
        self.dialled == Dialled::ByMe || self.dialled == Dialled::ByPeer && says_so
    }

    /// A peer that takes the fleet for a full mesh says nothing, and would dial again.
    fn peers_need(&self) -> Need {
        self.hello.as_ref().map_or(Need::Near, |hello| hello.need)
    }

    fn is_kept(&self) -> bool {
        self.own_need != Need::None || self.peers_need() != Need::None
    }
}

impl Overlay {
    /// Reports a link with a member that is always on, or with a guest. Call it again when a direct connection replaces
    /// a relayed one.
    pub fn link_up(&mut self, now: Time, node: NodeId, dialled: Dialled) {
        let new = || Neighbour {
            is_member: self.ring.contains(&node),
            own_need: Need::None,
            hop: Hop::default(),
            since: now,
            dialled,
            used_at: now,
            hello: None,
            told: None,
        };
        let neighbour = self.neighbours.get_or_insert_with(&node, new);
        // A second connection takes nothing from what the first has shown.
        if neighbour.dialled == Dialled::ThroughRelay || dialled == Dialled::ByMe {
            neighbour.dialled = dialled;
        }
        // The peer may have restarted.
        neighbour.told = None;
        if dialled == Dialled::ByPeer {
            self.is_reachable = true;
        }
        self.linking.note_link(now, &node);
        self.flush_tunnel(now, node);
    }

    pub fn link_down(&mut self, now: Time, node: NodeId) {
        let Some(mut neighbour) = self.neighbours.remove(&node) else { return };
        self.note_lost_link(now, &node, &neighbour);
        self.resend(now, neighbour.hop.take_unconfirmed());
    }

    /// Reports that a frame or stream has used the link, which keeps it open. Repeat it every few seconds for a stream.
    pub fn note_use(&mut self, now: Time, node: &NodeId) {
        if let Some(neighbour) = self.neighbours.get_mut(node) {
            neighbour.used_at = now;
        }
    }

    /// The links that stay although nothing uses them.
    pub fn kept_links(&self) -> impl Iterator<Item = NodeId> {
        self.neighbours.iter().filter(|(_, neighbour)| neighbour.is_kept()).map(|(node, _)| *node)
    }

    pub(super) fn spare_links(&self) -> usize {
        self.neighbours.len() - self.kept_links().count()
    }

    /// How many links may stay. The rest of the driver's limit is for newcomers, so that none is refused.
    pub(super) fn link_budget(&self) -> usize {
        self.links_max.saturating_sub(self.links_max.div_ceil(4)).max(1)
    }

    pub(super) fn contact_of(&self, node: NodeId) -> Option<Contact> {
        let neighbour = self.neighbours.get(&node).filter(|neighbour| neighbour.is_member)?;
        let addresses = neighbour.hello.as_ref()?.addresses.clone();
        Some(Contact { node, addresses, is_reachable: neighbour.is_reachable() })
    }

    pub(super) fn handle_hello(&mut self, now: Time, from: NodeId, hello: Hello) {
        let Some(neighbour) = self.neighbours.get_mut(&from) else { return };
        let was_near = neighbour.hello.as_ref().is_some_and(|before| before.need == Need::Near);
        if was_near && hello.need != Need::Near {
            self.linking.hasten_dials(now);
        }
        let is_first = neighbour.hello.replace(hello).is_none();
        if let Some(contact) = self.contact_of(from) {
            self.add_candidates(now, vec![contact]);
        }
        self.linking.review_soon(now);
        if is_first && self.neighbours.len() > LINKS_KEPT_MAX.min(self.link_budget()) {
            self.refer_to_others(from);
        }
        if is_first {
            self.search_through_newcomer(now, from);
        }
    }

    fn refer_to_others(&mut self, node: NodeId) {
        let contacts = self.contacts_around(position(&node), position(&node));
        self.transmit(node, &Message::Referral(contacts));
    }

    pub(super) fn greet_neighbours_again(&mut self, now: Time) {
        for neighbour in self.neighbours.values_mut() {
            neighbour.told = None;
        }
        self.linking.review_soon(now);
    }

    /// In a small fleet nobody begins, so nothing is sent.
    pub(super) fn send_hellos(&mut self) {
        let is_active = self.is_active();
        // A member of a full mesh is a good relay, whoever has dialled its links.
        let is_reachable = self.is_reachable || !is_active && self.ring.has_me();
        for (node, neighbour) in self.neighbours.iter_mut() {
            let need = if is_active { neighbour.own_need } else { Need::Near };
            let is_expected = is_active || neighbour.hello.is_some();
            if is_expected && neighbour.told != Some((need, is_reachable)) {
                neighbour.told = Some((need, is_reachable));
                let hello = Hello { addresses: self.addresses.clone(), is_reachable, need };
                self.actions.push(Action::Transmit { to: *node, bytes: Message::Hello(hello).encode() });
            }
        }
    }

    /// Closes idle spare links, and evicts others while there are too many.
    pub(super) fn close_surplus(&mut self, now: Time) {
        swappable!(close_surplus());
        let lag = self.lag.of_link();
        let mut unneeded: Vec<_> = self
            .neighbours
            .iter()
            .filter(|(_, neighbour)| neighbour.own_need == Need::None)
            .map(|(node, neighbour)| {
                (neighbour.peers_need(), neighbour.used_at, neighbour.since + GRACE + lag, *node)
            })
            .collect();
        // The newest far link goes first. If it displaced an older one, that one's peer would displace the next.
        unneeded.sort_by_key(|&(need, used_at, grace_ends, _)| match need {
            Need::Far => (need, u64::MAX - grace_ends.0),
            Need::None | Need::Near => (need, used_at.0),
        });
        for (need, used_at, grace_ends, node) in unneeded {
            let keeps_too_many = need == Need::Far && self.kept_links().count() > LINKS_KEPT_MAX;
            let is_in_the_way = keeps_too_many || self.neighbours.len() > self.link_budget();
            if need == Need::None && now >= used_at + SPARE_IDLE {
                self.close(now, node);
            } else if is_in_the_way && now >= grace_ends {
                self.counters.links_evicted += 1;
                self.close(now, node);
            } else if is_in_the_way {
                self.linking.review_by(grace_ends);
                // No link that is worth more goes in its place.
                if need != Need::Near && self.neighbours.len() < self.links_max {
                    return;
                }
            } else if need == Need::None {
                self.linking.review_by(used_at + SPARE_IDLE);
            }
        }
    }

    fn close(&mut self, now: Time, node: NodeId) {
        self.actions.push(Action::Close(node));
        self.link_down(now, node);
    }
}

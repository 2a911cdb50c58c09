//! Finds out whether others can dial this machine.
//!
//! One that starts late dials all its links itself, and looks like a machine behind NAT. It therefore invites members
//! to dial it, ever less often, until one gets through.

use super::linking::Backoff;
use super::message::{Cargo, Contact, Packet};
use super::ring::{Side, position};
use super::{Action, Overlay};
use crate::time::{Span, Time};

/// Invitations are not authenticated, so a machine follows only one in this time.
const FOLLOW_PAUSE: Span = Span::seconds(1);

#[derive(Debug, Default)]
pub(super) struct Invitations {
    sent: Backoff,
    follows_from: Time,
}

impl Overlay {
    pub(super) fn own_contact(&self) -> Contact {
        Contact { node: self.me, addresses: self.addresses.clone(), is_reachable: self.is_reachable }
    }

    pub(super) fn invite_if_due(&mut self, now: Time) {
        if self.is_reachable || self.addresses.is_empty() || !self.has_relay() {
            return;
        }
        if now >= self.invitations.sent.next_at {
            self.invitations.sent.note_try(now + self.lag.of_route(), &mut self.generator);
            // Most machines are dialled anyway during the first pause.
            if self.invitations.sent.tries > 1 {
                self.invite(now);
            }
        }
        self.linking.review_by(self.invitations.sent.next_at);
    }

    fn invite(&mut self, now: Time) {
        let first = self.draw(self.ring.len());
        let mut members =
            (first..self.ring.len()).chain(0..first).filter_map(|steps| self.ring.step(Side::After, steps));
        let Some(invited) = members.find(|node| !self.neighbours.contains_key(node)) else { return };
        self.route(now, Packet::new(position(&invited), Cargo::Invitation(self.own_contact())));
    }

    pub(super) fn handle_invitation(&mut self, now: Time, Contact { node, addresses, .. }: Contact) {
        if now < self.invitations.follows_from || self.neighbours.len() >= self.links_max {
            return;
        }
        if node != self.me && self.ring.contains(&node) && !self.neighbours.contains_key(&node) {
            self.invitations.follows_from = now + FOLLOW_PAUSE;
            self.actions.push(Action::Dial { node, addresses });
        }
    }
}

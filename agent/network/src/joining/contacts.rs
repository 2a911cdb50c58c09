//! Introduces admitted machines to each other, so that they need not all begin with a link to the one peer they know.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::wire::codec;
use groundswell_release::signed::Signed;
use wincode::{SchemaRead, SchemaWrite};

use crate::link::ADDRESSES_MAX;

/// How many members an answer names.
pub(super) const CONTACTS_MAX: usize = 6;
const REMEMBERED_MAX: usize = 4_096;
/// Nothing keeps these addresses current.
const FORGET_AFTER: Duration = Duration::from_secs(3_600);
const ADDRESS_BYTES_MAX: usize = 320;

/// A join request, followed by its machine's addresses.
///
/// The addresses need no signature, since the request names the key of the connection.
#[derive(SchemaRead, SchemaWrite)]
pub(super) struct AddressedRequest {
    pub(super) request: Signed,
    pub(super) addresses: Vec<String>,
}

/// A join request in either of its forms.
pub(super) struct ReceivedRequest {
    pub(super) signed: Signed,
    /// Devices and guests send none, and get no contacts.
    pub(super) addresses: Option<Vec<String>>,
}

impl ReceivedRequest {
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        if let Ok(AddressedRequest { request, addresses }) = codec::decode(bytes) {
            return Some(Self { signed: request, addresses: Some(addresses) });
        }
        Some(Self { signed: codec::decode(bytes).ok()?, addresses: None })
    }
}

/// Where a member is said to listen.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub(super) struct Contact {
    pub(super) node: NodeId,
    pub(super) addresses: Vec<String>,
}

/// The members that have lately fetched the census here. Those that still wait for it would refuse a link.
#[derive(Default)]
pub(super) struct Newcomers(BTreeMap<NodeId, Newcomer>);

struct Newcomer {
    addresses: Vec<String>,
    heard_at: Instant,
}

impl Newcomers {
    /// Remembers a member, and returns those whose keys are nearest on each side: its neighbours on the overlay's ring.
    pub(super) fn introduce(&mut self, node: NodeId, addresses: Vec<String>, now: Instant) -> Vec<Contact> {
        self.0.remove(&node);
        let mut ring = self.0.range(node..).chain(self.0.range(..node));
        let mut nearest: Vec<_> = ring.by_ref().take(CONTACTS_MAX / 2).collect();
        nearest.extend(ring.rev().take(CONTACTS_MAX / 2));
        let contacts: Vec<Contact> = nearest
            .into_iter()
            .map(|(node, newcomer)| Contact { node: *node, addresses: newcomer.addresses.clone() })
            .collect();

        let fitting = addresses.into_iter().filter(|address| address.len() <= ADDRESS_BYTES_MAX);
        let mut addresses: Vec<String> = fitting.take(ADDRESSES_MAX).collect();
        addresses.shrink_to_fit();
        if addresses.is_empty() {
            return contacts;
        }
        // Replacing a neighbour keeps the others spread around the ring.
        if self.0.len() >= REMEMBERED_MAX
            && let Some(neighbour) = contacts.first()
        {
            self.0.remove(&neighbour.node);
        }
        self.0.insert(node, Newcomer { addresses, heard_at: now });
        contacts
    }

    pub(super) fn forget_old(&mut self, now: Instant) {
        self.0.retain(|_, newcomer| now < newcomer.heard_at + FORGET_AFTER);
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;

    use super::*;

    #[test]
    fn a_member_learns_of_its_neighbours_around_the_ring_until_they_are_forgotten() {
        let now = Instant::now();
        let mut newcomers = Newcomers::default();
        for number in 0..20 {
            newcomers.introduce(PublicKey([number; 32]), vec![format!("/memory/{number}")], now);
        }
        let contacts = newcomers.introduce(PublicKey([1; 32]), Vec::new(), now);
        assert_eq!(Vec::from_iter(contacts.iter().map(|contact| contact.node.0[0])), [2, 3, 4, 0, 19, 18]);

        newcomers.forget_old(now + FORGET_AFTER);
        assert!(newcomers.introduce(PublicKey([1; 32]), Vec::new(), now).is_empty());
    }
}

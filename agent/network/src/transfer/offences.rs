//! Counts peers' protocol violations by kind, and bans peers that keep serving corrupt data.
//!
//! Violations are rejected where they are detected. A ban lasts until restart: the peer's streams are closed and
//! nothing more is requested from it.

use std::collections::BTreeMap;

use groundswell_api::network::Offence;
use groundswell_protocol::identity::NodeId;

/// Corruptions, over all blobs, after which a peer is banned. Each download drops it after the first.
pub const CORRUPTIONS_MAX: u32 = 3;

/// Unsolicited pieces tolerated per stream: as many as can be in flight when fetches are cancelled.
pub(super) const UNASKED_MAX: u32 = 512;

/// How many peers are tracked. The peer with the fewest corruptions is evicted first.
const PEERS_MAX: usize = 256;

/// Totals since the start, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Offences([u64; Offence::ALL.len()]);

impl Offences {
    pub fn of(&self, offence: Offence) -> u64 {
        self.0[offence as usize]
    }

    pub(super) fn count(&mut self, offence: Offence) {
        self.0[offence as usize] += 1;
    }
}

/// Counts how often each peer has served corrupt data.
#[derive(Default)]
pub(super) struct BanList {
    corruptions: BTreeMap<NodeId, u32>,
}

impl BanList {
    /// Counts a corruption, and returns true if it triggers the ban.
    pub(super) fn count_corruption(&mut self, peer: NodeId) -> bool {
        if self.corruptions.len() >= PEERS_MAX && !self.corruptions.contains_key(&peer) {
            let mildest = self.corruptions.iter().min_by_key(|(_, count)| **count).map(|(peer, _)| *peer);
            if let Some(mildest) = mildest {
                self.corruptions.remove(&mildest);
            }
        }
        let count = self.corruptions.entry(peer).or_default();
        *count = count.saturating_add(1);
        *count == CORRUPTIONS_MAX
    }

    pub(super) fn is_banned(&self, peer: &NodeId) -> bool {
        self.corruptions.get(peer).is_some_and(|count| *count >= CORRUPTIONS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;

    use super::*;

    #[test]
    fn a_peer_is_banned_at_its_third_corruption_and_memory_is_bounded() {
        let mut bans = BanList::default();
        let liar = PublicKey([9; 32]);
        assert_eq!([1, 2, 3, 4].map(|_| bans.count_corruption(liar)), [false, false, true, false]);
        for number in 0..2_000_u16 {
            let mut key = [1; 32];
            key[..2].copy_from_slice(&number.to_be_bytes());
            bans.count_corruption(PublicKey(key));
        }
        assert!(bans.corruptions.len() <= PEERS_MAX && bans.is_banned(&liar));
    }

    #[test]
    fn every_offence_has_its_own_counter_and_label() {
        let mut offences = Offences::default();
        Offence::ALL.into_iter().for_each(|offence| offences.count(offence));
        assert!(Offence::ALL.into_iter().all(|offence| offences.of(offence) == 1));
        let labels: std::collections::BTreeSet<&str> =
            Offence::ALL.into_iter().map(Offence::metric_label).collect();
        assert_eq!(labels.len(), Offence::ALL.len());
    }
}

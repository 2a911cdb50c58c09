//! Answers peers' messages and tracks which peers subscribe to which blob.
//!
//! [`Serving::on_ask`] introduces subscribers to each other, so that a swarm forms around the first holder, and leaves
//! scheduling to [`Upload`]. The driver passes in what it holds and serves hash pages itself.

use std::collections::{BTreeMap, BTreeSet};

use super::groups::{GroupSet, Share};
use super::piece_hashes::piece_range;
use super::pieces::PieceSet;
use super::upload::{HolderRole, PieceRequest, Serve, Upload, UploadDecision};
use super::wire::{Answer, Ask, Have, PEERS_NAMED_MAX};
use crate::digest::Digest;
use crate::identity::NodeId;
use crate::time::Time;

/// Subscriptions per peer: enough for all the chunks of a release that are fetched at once.
pub const INTERESTS_PER_PEER_MAX: usize = 1024;

pub const INTERESTED_PEERS_MAX: usize = 256;

/// What this node holds of the blob in question.
#[derive(Clone, Copy, Debug)]
pub struct Holding<'a> {
    /// The blob's size.
    pub bytes: u64,
    pub pieces: &'a PieceSet,
    /// The groups held of the requested piece, if it is incomplete.
    pub part: GroupSet,
    pub role: HolderRole,
}

/// The answering side of all blobs.
pub struct Serving {
    pub upload: Upload,
    interested: BTreeMap<Digest, BTreeSet<NodeId>>,
    interests: BTreeMap<NodeId, BTreeSet<Digest>>,
}

impl Serving {
    pub fn new(upload: Upload) -> Self {
        Self { upload, interested: BTreeMap::new(), interests: BTreeMap::new() }
    }

    /// Returns the immediate answer, if any. [`Ask::Hashes`] is left to the driver. Pass `holding` for any known blob,
    /// even if no piece has arrived yet.
    pub fn on_ask(
        &mut self,
        now: Time,
        peer: NodeId,
        ask: Ask,
        holding: Option<Holding<'_>>,
    ) -> Option<Answer> {
        match ask {
            Ask::Subscribe { blob } => {
                let noted = self.note_interest(peer, blob);
                let holding = holding.filter(|_| noted);
                Some(holding.map_or(Answer::NotHere { blob }, |holding| self.have(peer, blob, holding)))
            }
            Ask::Request { blob, piece, here, tried, insist } => {
                let Some(holding) = holding else { return Some(Answer::NotHere { blob }) };
                let is_complete = holding.pieces.contains(piece);
                let length = piece_range(holding.bytes, piece).map_or(0, |(_, length)| length);
                if !is_complete && holding.part.is_empty() {
                    return Some(self.have(peer, blob, holding));
                }
                let of_it = if is_complete { GroupSet::all(length) } else { holding.part };
                let Some(share) = Share::of(of_it, here, length) else {
                    return Some(Answer::NoMore { blob, piece });
                };
                let wanted = PieceRequest {
                    piece: (blob, piece),
                    blob_bytes: holding.bytes,
                    share,
                    bytes: share.groups.bytes(length),
                    tried: &tried,
                    insist,
                    role: holding.role,
                };
                match self.upload.request(now, peer, wanted) {
                    UploadDecision::Queued => None,
                    UploadDecision::Refer(peers) => Some(Answer::Refer { blob, piece, peers }),
                    UploadDecision::Busy if is_complete => Some(Answer::Busy { blob, piece }),
                    UploadDecision::Busy => Some(Answer::NoMore { blob, piece }),
                }
            }
            Ask::Cancel { blob, piece } => {
                self.upload.cancel(peer, (blob, piece));
                None
            }
            Ask::Received { blob, pieces } => {
                self.upload.on_report(now, peer, blob, &pieces);
                None
            }
            Ask::Forget { blob } => {
                self.upload.forget(peer, blob);
                self.forget_interest(peer, blob);
                None
            }
            Ask::Hashes { .. }
            | Ask::RequestLease { .. }
            | Ask::LeaseQueued { .. }
            | Ask::LeaseHolder { .. } => None,
        }
    }

    /// The peers to notify of new pieces of `blob`.
    pub fn interested(&self, blob: &Digest) -> impl Iterator<Item = NodeId> {
        self.interested.get(blob).into_iter().flatten().copied()
    }

    /// A piece was sent, or could not be: see [`Upload::sent`].
    pub fn sent(&mut self, serve: Serve, delivered: bool) {
        self.upload.sent(serve, delivered);
    }

    pub fn on_disconnect(&mut self, peer: NodeId) {
        self.upload.on_disconnect(peer);
        for blob in self.interests.remove(&peer).unwrap_or_default() {
            self.remove_interested(peer, blob);
        }
    }

    /// Lists our pieces and other subscribers. The list starts after `peer` in key order, so that each peer learns of
    /// different ones.
    fn have(&self, peer: NodeId, blob: Digest, holding: Holding<'_>) -> Answer {
        let interested = self.interested.get(&blob);
        let after = interested.into_iter().flat_map(|set| set.range(peer..));
        let before = interested.into_iter().flat_map(|set| set.range(..peer));
        let others = after.chain(before).copied().filter(|other| *other != peer);
        let peers = others.take(PEERS_NAMED_MAX).collect();
        Answer::Have(Have::new(blob, holding.bytes, holding.pieces, peers))
    }

    fn note_interest(&mut self, peer: NodeId, blob: Digest) -> bool {
        if !self.interests.contains_key(&peer) && self.interests.len() >= INTERESTED_PEERS_MAX {
            return false;
        }
        let blobs = self.interests.entry(peer).or_default();
        if blobs.len() >= INTERESTS_PER_PEER_MAX && !blobs.contains(&blob) {
            return false;
        }
        blobs.insert(blob);
        self.interested.entry(blob).or_default().insert(peer);
        true
    }

    fn forget_interest(&mut self, peer: NodeId, blob: Digest) {
        if let Some(blobs) = self.interests.get_mut(&peer) {
            blobs.remove(&blob);
            if blobs.is_empty() {
                self.interests.remove(&peer);
            }
        }
        self.remove_interested(peer, blob);
    }

    fn remove_interested(&mut self, peer: NodeId, blob: Digest) {
        if let Some(peers) = self.interested.get_mut(&blob) {
            peers.remove(&peer);
            if peers.is_empty() {
                self.interested.remove(&blob);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::PublicKey;

    fn peer(number: u16) -> NodeId {
        let mut key = [0; 32];
        key[..2].copy_from_slice(&number.to_be_bytes());
        PublicKey(key)
    }

    fn ask(serving: &mut Serving, from: u16, blob: Digest) -> Answer {
        let pieces = PieceSet::all(1);
        let holding = Holding { bytes: 10, pieces: &pieces, part: GroupSet::NONE, role: HolderRole::Origin };
        serving.on_ask(Time(0), peer(from), Ask::Subscribe { blob }, Some(holding)).unwrap()
    }

    #[test]
    fn subscribers_are_introduced_to_each_other_until_they_unsubscribe() {
        let mut serving = Serving::new(Upload::new(None));
        let blob = Digest([1; 32]);
        ask(&mut serving, 1, blob);
        ask(&mut serving, 2, blob);
        let Answer::Have(have) = ask(&mut serving, 3, blob) else { panic!("we have it") };
        assert_eq!(have.peers, [peer(1), peer(2)]);
        serving.on_ask(Time(0), peer(1), Ask::Forget { blob }, None);
        serving.on_disconnect(peer(2));
        assert_eq!(serving.interested(&blob).collect::<Vec<_>>(), [peer(3)]);
        serving.on_disconnect(peer(3));
        assert!(serving.interested.is_empty() && serving.interests.is_empty());
    }

    #[test]
    fn interests_are_bounded_per_peer_and_in_peers() {
        let mut serving = Serving::new(Upload::new(None));
        for number in 0..2000_u16 {
            let mut name = [0; 32];
            name[..2].copy_from_slice(&number.to_be_bytes());
            let answer = ask(&mut serving, 1, Digest(name));
            let within = usize::from(number) < INTERESTS_PER_PEER_MAX;
            assert_eq!(matches!(answer, Answer::Have(_)), within);
            ask(&mut serving, number + 2, Digest([9; 32]));
        }
        assert_eq!(serving.interests.len(), INTERESTED_PEERS_MAX);
        assert_eq!(serving.interested.len(), INTERESTS_PER_PEER_MAX + 1);
    }
}

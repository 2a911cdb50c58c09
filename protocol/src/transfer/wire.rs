//! Messages of the piece protocol and their encoding.
//!
//! The peer that opens a stream sends [`Ask`]s, and the holder sends [`Answer`]s. Each answer names its subject, so
//! there are no request ids. A message is a version byte and the enum's fixed-integer encoding. The driver does the
//! framing.
//!
//! | ask | answer |
//! |---|---|
//! | `Subscribe` | `Have` or `NotHere`, then `News` of further pieces until `Forget` |
//! | `Hashes` | `Hashes` or `NotHere` |
//! | `Request` | `Piece`, one `Group` per requested group, `Refer`, `Busy`, or `Have` if none of the piece is held |
//! | `Request` for a partial piece | one `Group` per held group, then `NoMore` |
//! | `Cancel`, `Forget`, `Received` | none |
//! | `RequestLease` | `LeaseHolder` or `LeaseQueued`, on the coordinator's own stream so that pieces cannot delay it |
//!
//! Decoding enforces all bounds and accepts only the canonical encoding.

use std::sync::Arc;

use wincode::config::Configuration;
use wincode::{SchemaRead, SchemaWrite};

use super::groups::{GROUP_BYTES, GROUPS_MAX, GroupSet, PartialPiece};
use super::piece_hashes::{BLOB_BYTES_MAX, PIECE_BYTES, PieceHashes, piece_count};
use super::pieces::PieceSet;
use crate::digest::Digest;
use crate::identity::NodeId;

/// The version that this file writes, and the only one it reads.
pub const VERSION: u8 = 1;

/// Bytes of a message that carries neither a piece nor a set of them, at most.
pub const MESSAGE_BYTES_MAX: usize = 16 * 1024;

/// Bytes of any message, at most: a piece and its header.
pub const FRAME_BYTES_MAX: usize = PIECE_BYTES as usize + 64;

/// Peers named in one message, at most.
pub const PEERS_NAMED_MAX: usize = 8;

/// Pieces named in one message, at most.
pub const PIECES_NAMED_MAX: usize = 256;

pub const HASHES_PER_PAGE: usize = 480;

const _: () = assert!(HASHES_PER_PAGE * 32 + 64 <= MESSAGE_BYTES_MAX);
const _: () = assert!((BLOB_BYTES_MAX / PIECE_BYTES as u64).div_ceil(8) + 512 <= FRAME_BYTES_MAX as u64);

/// From the asker to the holder.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Ask {
    /// Asks which pieces the holder has, and subscribes to new ones.
    Subscribe { blob: Digest },
    /// Requests one page of piece hashes.
    Hashes {
        blob: Digest,
        /// Each page holds [`HASHES_PER_PAGE`] values.
        page: u16,
    },
    /// Requests one piece.
    Request {
        blob: Digest,
        piece: u32,
        /// Groups that the requester already has.
        here: GroupSet,
        /// Referred peers that did not deliver, at most [`PEERS_NAMED_MAX`].
        tried: Vec<NodeId>,
        /// `tried` is full, so do not refer again.
        insist: bool,
    },
    /// Cancels a request or returns a lease.
    Cancel { blob: Digest, piece: u32 },
    /// Unsubscribes and cancels all requests for the blob.
    Forget { blob: Digest },
    /// Reports pieces received from any peer, so the holder can track delivery and relaying.
    Received {
        blob: Digest,
        /// The pieces, 1 to [`PIECES_NAMED_MAX`].
        pieces: Vec<u32>,
    },
    /// Asks a coordinator for the lease to fetch a piece from outside the site.
    RequestLease { blob: Digest, piece: u32 },
    /// The site's window is full. The grant will follow later.
    LeaseQueued { blob: Digest, piece: u32 },
    /// Names the lease holder, which may be the recipient. [`Ask::Cancel`] returns the lease.
    LeaseHolder { blob: Digest, piece: u32, who: NodeId },
}

impl Ask {
    /// Whether it concerns leases, and so must also be passed to the blob's download.
    pub fn is_lease_message(&self) -> bool {
        matches!(
            self,
            Self::RequestLease { .. }
                | Self::LeaseQueued { .. }
                | Self::LeaseHolder { .. }
                | Self::Cancel { .. }
        )
    }

    /// The reply to a lease request when `me` has the complete blob. Without it, requests to a coordinator that has
    /// finished would time out.
    pub fn lease_reply_when_complete(&self, me: NodeId) -> Option<Self> {
        match self {
            Self::RequestLease { blob, piece } => {
                Some(Self::LeaseHolder { blob: *blob, piece: *piece, who: me })
            }
            _ => None,
        }
    }
}

/// From the holder to the asker.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Answer {
    Have(Have),
    /// The holder lacks the blob, or the requested part of it.
    NotHere {
        blob: Digest,
    },
    /// A page of piece hashes. Only the last may be short.
    Hashes {
        blob: Digest,
        page: u16,
        /// At most [`HASHES_PER_PAGE`].
        values: Vec<[u8; 32]>,
    },
    Piece {
        blob: Digest,
        piece: u32,
        /// Its bytes, at most [`PIECE_BYTES`].
        data: Vec<u8>,
    },
    /// Redirects the request to peers that were granted the piece.
    Refer {
        blob: Digest,
        piece: u32,
        /// Whom to ask, 1 to [`PEERS_NAMED_MAX`].
        peers: Vec<NodeId>,
    },
    /// Retry later.
    Busy {
        blob: Digest,
        piece: u32,
    },
    /// Announces 1 to [`PIECES_NAMED_MAX`] pieces in total.
    News {
        blob: Digest,
        /// Complete pieces.
        gained: Vec<u32>,
        /// Pieces with new groups, to request if no peer offers them complete.
        partial: Vec<PartialPiece>,
    },
    /// One group of a piece.
    Group {
        blob: Digest,
        piece: u32,
        group: u8,
        /// Chaining values of all the piece's groups, at most [`GROUPS_MAX`]. Empty if the requester has them.
        values: Vec<[u8; 32]>,
        /// At most [`GROUP_BYTES`]. Shared because the receiver relays it.
        data: Arc<[u8]>,
    },
    /// The holder has no more groups of this piece for now.
    NoMore {
        blob: Digest,
        piece: u32,
    },
}

impl Answer {
    pub fn blob(&self) -> Digest {
        match self {
            Self::Have(have) => have.blob,
            Self::NotHere { blob }
            | Self::Hashes { blob, .. }
            | Self::Piece { blob, .. }
            | Self::Refer { blob, .. }
            | Self::Busy { blob, .. }
            | Self::News { blob, .. }
            | Self::Group { blob, .. }
            | Self::NoMore { blob, .. } => *blob,
        }
    }

    pub fn payload_bytes(&self) -> u64 {
        match self {
            Self::Piece { data, .. } => data.len() as u64,
            Self::Group { data, .. } => data.len() as u64,
            _ => 0,
        }
    }
}

/// What a holder has of a blob.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Have {
    pub blob: Digest,
    pub bytes: u64,
    /// The pieces as in [`PieceSet::to_bytes`]; empty for all of them.
    bitmap: Vec<u8>,
    /// Other subscribers, at most [`PEERS_NAMED_MAX`].
    pub peers: Vec<NodeId>,
}

impl Have {
    /// Truncates `peers` to [`PEERS_NAMED_MAX`].
    pub fn new(blob: Digest, bytes: u64, pieces: &PieceSet, mut peers: Vec<NodeId>) -> Self {
        peers.truncate(PEERS_NAMED_MAX);
        let bitmap = if pieces.is_full() { Vec::new() } else { pieces.to_bytes() };
        Self { blob, bytes, bitmap, peers }
    }

    /// `None` if the bitmap does not fit the size or is not canonical.
    pub fn pieces(&self) -> Option<PieceSet> {
        let count = piece_count(self.bytes);
        if self.bitmap.is_empty() {
            return Some(PieceSet::all(count));
        }
        PieceSet::from_bytes(count, &self.bitmap).filter(|pieces| !pieces.is_full())
    }
}

/// A decoding failure, caused by a faulty peer or an unsupported version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    #[error("piece protocol version {0} is not {VERSION}")]
    Version(u8),
    /// Too long for its kind, or empty.
    #[error("a piece message of {0} bytes is out of bounds")]
    Length(usize),
    #[error("not a piece message")]
    Malformed,
    /// A list, size or number is beyond its bound.
    #[error("a piece message exceeds the bound on its {0}")]
    Bound(&'static str),
}

/// A message of either direction.
pub trait Message: Sized {
    /// The message's bytes, version first.
    fn encode(&self) -> Vec<u8>;
    /// Reads bytes from a peer: bounded, canonical, nothing trailing.
    fn decode(bytes: &[u8]) -> Result<Self, WireError>;
}

/// Limits the allocation that a hostile length can cause.
const fn configuration() -> Configuration<true, FRAME_BYTES_MAX> {
    Configuration::default().with_preallocation_size_limit::<FRAME_BYTES_MAX>()
}

impl Message for Ask {
    fn encode(&self) -> Vec<u8> {
        prepend_version(wincode::config::serialize(self, configuration()))
    }

    fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let body = strip_version(bytes, MESSAGE_BYTES_MAX)?;
        let ask: Self =
            wincode::config::deserialize_exact(body, configuration()).map_err(|_| WireError::Malformed)?;
        match &ask {
            Self::Request { tried, .. } if tried.len() > PEERS_NAMED_MAX => Err(WireError::Bound("peers")),
            Self::Request { here, .. } if GroupSet::from_bits(here.bits()).is_none() => {
                Err(WireError::Bound("groups"))
            }
            Self::Received { pieces, .. } if pieces.is_empty() || pieces.len() > PIECES_NAMED_MAX => {
                Err(WireError::Bound("pieces"))
            }
            _ => Ok(ask),
        }
    }
}

impl Message for Answer {
    fn encode(&self) -> Vec<u8> {
        prepend_version(wincode::config::serialize(self, configuration()))
    }

    fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let body = strip_version(bytes, FRAME_BYTES_MAX)?;
        let answer: Self =
            wincode::config::deserialize_exact(body, configuration()).map_err(|_| WireError::Malformed)?;
        answer.check(bytes.len())?;
        Ok(answer)
    }
}

impl Answer {
    fn check(&self, bytes: usize) -> Result<(), WireError> {
        match self {
            Self::Piece { data, .. } if data.len() > PIECE_BYTES as usize => Err(WireError::Bound("data")),
            Self::Group { data, .. } if data.len() > GROUP_BYTES as usize => Err(WireError::Bound("data")),
            Self::Group { group, values, .. }
                if *group >= GROUPS_MAX || values.len() > usize::from(GROUPS_MAX) =>
            {
                Err(WireError::Bound("groups"))
            }
            Self::Piece { .. } | Self::Group { .. } => Ok(()),
            Self::Have(have) if have.bytes > BLOB_BYTES_MAX => Err(WireError::Bound("size")),
            Self::Have(have) if have.peers.len() > PEERS_NAMED_MAX => Err(WireError::Bound("peers")),
            Self::Have(have) if have.pieces().is_none() => Err(WireError::Bound("pieces")),
            Self::Have(_) => Ok(()),
            _ if bytes > MESSAGE_BYTES_MAX => Err(WireError::Length(bytes)),
            Self::Hashes { values, .. } if values.is_empty() || values.len() > HASHES_PER_PAGE => {
                Err(WireError::Bound("values"))
            }
            Self::Refer { peers, .. } if peers.is_empty() || peers.len() > PEERS_NAMED_MAX => {
                Err(WireError::Bound("peers"))
            }
            Self::News { gained, partial, .. }
                if !(1..=PIECES_NAMED_MAX).contains(&(gained.len() + partial.len())) =>
            {
                Err(WireError::Bound("pieces"))
            }
            Self::News { partial, .. } if !partial.iter().all(|begun| begun.is_within_bounds()) => {
                Err(WireError::Bound("groups"))
            }
            _ => Ok(()),
        }
    }

    /// One page of piece hashes, or [`Answer::NotHere`] if `page` is out of range.
    pub fn hash_page(hashes: &PieceHashes, page: u16) -> Self {
        let blob = hashes.blob();
        match hashes.values().chunks(HASHES_PER_PAGE).nth(usize::from(page)) {
            Some(values) => Self::Hashes { blob, page, values: values.to_vec() },
            None => Self::NotHere { blob },
        }
    }
}

fn prepend_version(body: Result<Vec<u8>, wincode::WriteError>) -> Vec<u8> {
    let mut bytes = body.expect("BUG: a message within its bounds always encodes");
    bytes.insert(0, VERSION);
    bytes
}

fn strip_version(bytes: &[u8], max: usize) -> Result<&[u8], WireError> {
    match bytes {
        _ if bytes.len() > max => Err(WireError::Length(bytes.len())),
        [VERSION, body @ ..] => Ok(body),
        [other, ..] => Err(WireError::Version(*other)),
        [] => Err(WireError::Length(0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::PublicKey;
    use proptest::prelude::*;

    fn digest() -> impl Strategy<Value = Digest> {
        any::<[u8; 32]>().prop_map(Digest)
    }

    fn peers(most: usize) -> impl Strategy<Value = Vec<NodeId>> {
        prop::collection::vec(any::<[u8; 32]>().prop_map(PublicKey), 0..=most)
    }

    fn asks() -> impl Strategy<Value = Ask> {
        prop_oneof![
            digest().prop_map(|blob| Ask::Subscribe { blob }),
            (digest(), any::<u16>()).prop_map(|(blob, page)| Ask::Hashes { blob, page }),
            (digest(), any::<u32>(), 0_u8..16, peers(PEERS_NAMED_MAX), any::<bool>()).prop_map(
                |(blob, piece, here, tried, insist)| Ask::Request {
                    blob,
                    piece,
                    here: GroupSet::from_bits(here).unwrap(),
                    tried,
                    insist
                }
            ),
            (digest(), any::<u32>()).prop_map(|(blob, piece)| Ask::Cancel { blob, piece }),
            digest().prop_map(|blob| Ask::Forget { blob }),
            (digest(), prop::collection::vec(any::<u32>(), 1..=PIECES_NAMED_MAX))
                .prop_map(|(blob, pieces)| Ask::Received { blob, pieces }),
            (digest(), any::<u32>()).prop_map(|(blob, piece)| Ask::RequestLease { blob, piece }),
            (digest(), any::<u32>()).prop_map(|(blob, piece)| Ask::LeaseQueued { blob, piece }),
            (digest(), any::<u32>(), any::<[u8; 32]>()).prop_map(|(blob, piece, who)| Ask::LeaseHolder {
                blob,
                piece,
                who: PublicKey(who)
            }),
        ]
    }

    fn answers() -> impl Strategy<Value = Answer> {
        prop_oneof![
            (
                digest(),
                0..=BLOB_BYTES_MAX,
                prop::collection::vec(any::<u32>(), 0..50),
                peers(PEERS_NAMED_MAX)
            )
                .prop_map(|(blob, bytes, held, peers)| {
                    let mut pieces = PieceSet::none(piece_count(bytes));
                    held.iter().for_each(|piece| {
                        pieces.insert(piece % piece_count(bytes));
                    });
                    Answer::Have(Have::new(blob, bytes, &pieces, peers))
                }),
            digest().prop_map(|blob| Answer::NotHere { blob }),
            (digest(), any::<u16>(), prop::collection::vec(any::<[u8; 32]>(), 1..=HASHES_PER_PAGE))
                .prop_map(|(blob, page, values)| Answer::Hashes { blob, page, values }),
            (digest(), any::<u32>(), 0..=PIECE_BYTES as usize)
                .prop_map(|(blob, piece, bytes)| Answer::Piece { blob, piece, data: vec![9; bytes] }),
            (digest(), any::<u32>(), peers(PEERS_NAMED_MAX - 1)).prop_map(|(blob, piece, mut peers)| {
                peers.push(PublicKey([1; 32]));
                Answer::Refer { blob, piece, peers }
            }),
            (digest(), any::<u32>()).prop_map(|(blob, piece)| Answer::Busy { blob, piece }),
            (
                digest(),
                prop::collection::vec(any::<u32>(), 1..=PIECES_NAMED_MAX),
                any::<prop::sample::Index>()
            )
                .prop_map(|(blob, mut gained, at)| {
                    let partial = gained.split_off(at.index(gained.len())).into_iter();
                    let here = GroupSet::NONE.with(2);
                    let partial = partial.map(|piece| PartialPiece { piece, here }).collect();
                    Answer::News { blob, gained, partial }
                }),
            (digest(), any::<u32>()).prop_map(|(blob, piece)| Answer::NoMore { blob, piece }),
            (digest(), any::<u32>(), 0..GROUPS_MAX, any::<bool>(), 0..=GROUP_BYTES as usize).prop_map(
                |(blob, piece, group, first, bytes)| {
                    let values = if first { vec![[4; 32]; usize::from(GROUPS_MAX)] } else { Vec::new() };
                    Answer::Group { blob, piece, group, values, data: vec![9; bytes].into() }
                }
            ),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn messages_round_trip(ask in asks(), answer in answers()) {
            prop_assert_eq!(Ask::decode(&ask.encode()), Ok(ask));
            let bytes = answer.encode();
            prop_assert!(bytes.len() <= FRAME_BYTES_MAX);
            prop_assert_eq!(Answer::decode(&bytes), Ok(answer));
        }

        #[test]
        fn trailing_and_missing_bytes_are_refused(ask in asks(), answer in answers(), cut in 1_usize..40) {
            let asked = ask.encode();
            let answered = answer.encode();
            let longer = |bytes: &[u8]| [bytes, &[0]].concat();
            prop_assert!(Ask::decode(&longer(&asked)).is_err());
            prop_assert!(Answer::decode(&longer(&answered)).is_err());
            prop_assert!(Ask::decode(&asked[..asked.len().saturating_sub(cut)]).is_err());
            prop_assert!(Answer::decode(&answered[..answered.len().saturating_sub(cut)]).is_err());
        }

        #[test]
        fn whatever_decodes_encodes_to_the_same_bytes(
            mut bytes in prop::collection::vec(any::<u8>(), 0..300), tag in 0_u8..8, versioned in any::<bool>(),
        ) {
            if versioned && bytes.len() > 5 { bytes[..5].copy_from_slice(&[VERSION, tag, 0, 0, 0]); }
            if let Ok(ask) = Ask::decode(&bytes) { prop_assert_eq!(ask.encode(), bytes.clone()); }
            if let Ok(answer) = Answer::decode(&bytes) { prop_assert_eq!(answer.encode(), bytes); }
        }

        #[test]
        fn a_changed_byte_is_refused_or_another_message(answer in answers(), at: prop::sample::Index, to: u8) {
            let mut bytes = answer.encode();
            let at = at.index(bytes.len());
            prop_assume!(bytes[at] != to);
            bytes[at] = to;
            if let Ok(other) = Answer::decode(&bytes) {
                prop_assert_ne!(&other, &answer);
                prop_assert_eq!(other.encode(), bytes);
            }
        }
    }

    #[test]
    fn request_and_referral_encodings_are_stable() {
        let blob = Digest([0xab; 32]);
        let peer = PublicKey([0xcd; 32]);
        let here = GroupSet::NONE.with(1);
        let request = Ask::Request { blob, piece: 258, here, tried: vec![peer], insist: true };
        let expected =
            format!("0102000000{}02010000020100000000000000{}01", "ab".repeat(32), "cd".repeat(32));
        assert_eq!(hex::encode(request.encode()), expected);
        let refer = Answer::Refer { blob, piece: 1, peers: vec![peer] };
        let expected = format!("0104000000{}010000000100000000000000{}", "ab".repeat(32), "cd".repeat(32));
        assert_eq!(hex::encode(refer.encode()), expected);
    }

    #[test]
    fn a_complete_node_names_itself_as_lease_holder() {
        let blob = Digest([3; 32]);
        let me = PublicKey([7; 32]);
        let brings = Ask::RequestLease { blob, piece: 5 }.lease_reply_when_complete(me);
        assert_eq!(brings, Some(Ask::LeaseHolder { blob, piece: 5, who: me }));
        assert_eq!(Ask::Cancel { blob, piece: 5 }.lease_reply_when_complete(me), None);
    }

    #[test]
    fn decoding_enforces_bounds() {
        let blob = Digest([1; 32]);
        let many = vec![PublicKey([2; 32]); PEERS_NAMED_MAX + 1];
        let request =
            Ask::Request { blob, piece: 0, here: GroupSet::NONE, tried: many.clone(), insist: false };
        assert_eq!(Ask::decode(&request.encode()), Err(WireError::Bound("peers")));
        let arrivals = Ask::Received { blob, pieces: vec![0; PIECES_NAMED_MAX + 1] };
        assert_eq!(Ask::decode(&arrivals.encode()), Err(WireError::Bound("pieces")));
        let refer = Answer::Refer { blob, piece: 0, peers: many };
        assert_eq!(Answer::decode(&refer.encode()), Err(WireError::Bound("peers")));
        for named in [0, PIECES_NAMED_MAX + 1] {
            let some = PartialPiece { piece: 0, here: GroupSet::NONE.with(3) };
            let gained = vec![0; named / 2];
            let partial = vec![some; named.div_ceil(2)];
            let news = Answer::News { blob, gained, partial };
            assert_eq!(Answer::decode(&news.encode()), Err(WireError::Bound("pieces")));
        }
        for bits in [0, 16] {
            let some = PartialPiece { piece: 7, here: GroupSet::NONE.with(1) };
            let mut hostile = Answer::News { blob, gained: Vec::new(), partial: vec![some] }.encode();
            *hostile.last_mut().unwrap() = bits;
            assert_eq!(Answer::decode(&hostile), Err(WireError::Bound("groups")));
        }
        let large = Answer::Piece { blob, piece: 0, data: vec![0; PIECE_BYTES as usize + 1] };
        assert_eq!(Answer::decode(&large.encode()), Err(WireError::Bound("data")));
        let group = |group, values, bytes| Answer::Group {
            blob,
            piece: 0,
            group,
            values: vec![[0; 32]; values],
            data: vec![0; bytes].into(),
        };
        for (refused, why) in
            [(group(4, 4, 1), "groups"), (group(0, 5, 1), "groups"), (group(0, 4, 16_385), "data")]
        {
            assert_eq!(Answer::decode(&refused.encode()), Err(WireError::Bound(why)));
        }
        let request = Ask::Request { blob, piece: 0, here: GroupSet::NONE, tried: Vec::new(), insist: false };
        let mut hostile = request.encode();
        hostile[41] = 16;
        assert_eq!(Ask::decode(&hostile), Err(WireError::Bound("groups")));
        let mut hostile = Answer::Piece { blob, piece: 0, data: vec![0; 4] }.encode();
        hostile[41..49].copy_from_slice(&u64::MAX.to_le_bytes());
        assert_eq!(Answer::decode(&hostile), Err(WireError::Malformed));
        assert_eq!(Answer::decode(&[2, 0, 0, 0, 0]), Err(WireError::Version(2)));
    }
}

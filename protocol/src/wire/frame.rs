//! Frames: what one node sends to another.
//!
//! | bytes | what |
//! |---|---|
//! | 1 | version of the frames: 1 |
//! | rest | [`Frame`] in the codec's canonical form |

use wincode::{SchemaRead, SchemaWrite};

use super::codec;
use crate::bounds::{
    FACTS_PER_FRAME_MAX, FRAME_MAX, INQUIRY_RANKS_MAX, MESSAGE_MAX, OFFER_ENTRIES_MAX, PUBLISHERS_MAX,
    SUMMARY_ENTRIES_MAX, VOTE_MARKS_MAX,
};
use crate::committee::handover::Adoptions;
use crate::device::patch::{Patch, Sketch};
use crate::digest::Digest;
use crate::facts::{RolloutId, SignedFact};
use crate::identity::NodeId;
use crate::lease::{Answer, Claim};
use crate::placement::message::Message;
use crate::time::UnixSeconds;
use crate::version::AgentVersion;

/// The version byte of every frame.
pub const FRAME_VERSION: u8 = 1;

/// One register in a summary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub struct Entry {
    /// See `Key::short`.
    pub key: u64,
    pub rank: u64,
    /// First eight bytes of the fact's id.
    pub id: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Frame {
    Gossip(SignedFact),
    /// Begins or answers a sync.
    Digest {
        /// Of all registers but beacons.
        digest: Digest,
        /// The sender's newest beacon, once it has one.
        beacon: Option<SignedFact>,
        /// In an answer: the receiver's own newest beacon, if the sender holds a later one than it showed.
        yours: Option<SignedFact>,
        /// Whether this answers a `Digest` that was equal: ends the sync.
        equal: bool,
    },
    /// One page of registers; answers a `Digest` that differed.
    Summary {
        /// Lowest key of the page.
        first: u64,
        /// Highest key of the page.
        last: u64,
        /// By rising key; at most `SUMMARY_ENTRIES_MAX`.
        entries: Vec<Entry>,
        /// The sender's newest beacon, on the first page.
        beacon: Option<SignedFact>,
        /// The receiver's own newest beacon, as in `Digest`, on every page: it must not be lost before the sync ends.
        yours: Option<SignedFact>,
    },
    /// Requests the facts of at most `SUMMARY_ENTRIES_MAX` keys. An empty list ends the sync.
    Want {
        /// Sorted `Key::short` values.
        keys: Vec<u64>,
    },
    /// Facts, at most `FACTS_PER_FRAME_MAX`, in the order of their keys.
    Facts {
        facts: Vec<SignedFact>,
        /// Requests a `Seen` in reply.
        confirm: bool,
        /// Nothing more follows in this sync.
        last: bool,
    },
    /// Acknowledges `Facts` with `confirm`.
    Seen {
        /// What the sender now holds for those keys.
        entries: Vec<Entry>,
    },
    /// A juror's request for missing beacons and, where only the jury counts, votes.
    Missed {
        rollout: RolloutId,
        /// Bitmask of the missing jurors; seat 0 is the lowest bit.
        seats: u64,
        /// The missing members, sorted; at most `INQUIRY_RANKS_MAX`.
        ranks: Vec<u32>,
    },
    /// Scopes a sync frame to what this agent version understands; sent only to such agents. An unwrapped frame has the
    /// scope of the first version.
    ForAgents {
        /// Both sides run at least this version.
        version: AgentVersion,
        /// An encoded frame other than `ForAgents`.
        frame: Vec<u8>,
    },
    /// Asks for a [lease](crate::lease) or renews it; without a claim, gives it back. The highest round counts.
    LeaseRequest {
        round: u64,
        claim: Option<Claim>,
    },
    LeaseAnswer {
        round: u64,
        answer: Answer,
    },
    /// A juror asks a member to run its ring's check.
    CheckRequest {
        rollout: RolloutId,
    },
    Placement(Message),
    Device(crate::device::message::Message),
    /// A member that is about to switch asks a juror for [`News`].
    NewsRequest {
        rollout: RolloutId,
        nonce: u64,
    },
    News(News),
    /// A juror asks another for the votes that differ from its own.
    VotesHeld {
        rollout: RolloutId,
        /// The rank of the first mark.
        first: u32,
        /// For each rank a short form of its vote's rank, or 0; at most `VOTE_MARKS_MAX`.
        marks: Vec<u16>,
    },
    /// Names documents that the sender holds; at most `OFFER_ENTRIES_MAX`.
    Offer {
        entries: Vec<Entry>,
    },
    /// Asks for an offered document. The answer is a `Patch` to what the sketch is of, or `Facts`.
    DocumentRequest {
        entry: Entry,
        sketch: Sketch,
    },
    Patch {
        /// That of the request.
        entry: Entry,
        patch: Patch,
    },
    /// Tells a juror that the release was published through the sender, which has its files.
    Published {
        rollout: RolloutId,
    },
    PublisherRequest {
        rollout: RolloutId,
    },
    /// Those who have sent this juror `Published`; at most `PUBLISHERS_MAX`.
    Publishers {
        rollout: RolloutId,
        nodes: Vec<NodeId>,
    },
    /// In a large fleet, the `LeaseRequest` to the grantor that is asked first. That one counts who is down.
    FirstLeaseRequest {
        round: u64,
        claim: Claim,
    },
    /// Answers a `FirstLeaseRequest` that depends on a roll call under way. Nothing is granted or refused.
    LeasePending {
        round: u64,
        /// How long the grantor needs for its open questions.
        wait_ms: u32,
    },
    /// A grantor asks whether a member is there.
    RollCall,
    /// Answers a `RollCall`. The link or tunnel vouches for its sender and its age.
    Present {
        is_on_trial: bool,
    },
    /// Like `Facts`, for votes, beacons and ballots in [their short form](super::packed).
    PackedFacts {
        rollout: RolloutId,
        /// At most `FRAME_MAX` bytes.
        batch: Vec<u8>,
        confirm: bool,
    },
    /// Names such facts that the sender holds.
    FactsOffer {
        rollout: RolloutId,
        /// A [listing](super::listing) of at most `FRAME_MAX` bytes.
        listing: Vec<u8>,
    },
    /// Asks for offered facts.
    FactsRequest {
        rollout: RolloutId,
        /// As in `FactsOffer`.
        listing: Vec<u8>,
    },
    /// Asks a voter which census it has on its disk, and what it knows of the others'.
    AdoptionsRequest,
    Adoptions(Adoptions),
}

/// What a juror knew when it was asked. The link or tunnel vouches for its sender.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct News {
    pub rollout: RolloutId,
    /// That of the request.
    pub nonce: u64,
    pub open: u32,
    /// The rollout is stopped or paused.
    pub is_halted: bool,
    /// The versions of its newest policy and census.
    pub policy: u32,
    pub census: u32,
    pub clock: Option<UnixSeconds>,
    pub your_vote: Option<SignedFact>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadFrame {
    #[error("the frame is larger than {MESSAGE_MAX} bytes")]
    TooLarge,
    #[error("the frame has version {0}, this node speaks {FRAME_VERSION}")]
    Version(u8),
    /// Not canonical, or a list beyond its bound.
    #[error("the frame is malformed")]
    Malformed,
}

fn version_and_tag(frame: &[u8]) -> Option<&[u8]> {
    frame.get(..5)
}

impl Frame {
    pub fn encode(&self) -> Vec<u8> {
        let frame = codec::encode(self);
        let mut bytes = Vec::with_capacity(1 + frame.len());
        bytes.push(FRAME_VERSION);
        bytes.extend_from_slice(&frame);
        bytes
    }

    /// Wraps the frame in `ForAgents` unless `version` is the first.
    pub fn encode_for(&self, version: AgentVersion) -> Vec<u8> {
        let frame = self.encode();
        if version.is_first() { frame } else { Self::ForAgents { version, frame }.encode() }
    }

    /// Never panics, whatever the bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, BadFrame> {
        if bytes.len() > MESSAGE_MAX {
            return Err(BadFrame::TooLarge);
        }
        match bytes.split_first() {
            Some((&FRAME_VERSION, rest)) => {
                let frame: Self = codec::decode(rest).map_err(|_| BadFrame::Malformed)?;
                let is_nested = matches!(&frame, Self::ForAgents { frame: inner, .. } if version_and_tag(inner) == version_and_tag(bytes));
                if frame.is_bounded() && !is_nested { Ok(frame) } else { Err(BadFrame::Malformed) }
            }
            Some((&version, _)) => Err(BadFrame::Version(version)),
            None => Err(BadFrame::Malformed),
        }
    }

    fn is_bounded(&self) -> bool {
        match self {
            Self::Gossip(_) | Self::Digest { .. } => true,
            Self::LeaseRequest { .. } | Self::LeaseAnswer { .. } | Self::CheckRequest { .. } => true,
            Self::FirstLeaseRequest { .. } | Self::LeasePending { .. } => true,
            Self::RollCall | Self::Present { .. } | Self::AdoptionsRequest => true,
            Self::Adoptions(adoptions) => adoptions.is_valid(),
            Self::NewsRequest { .. } | Self::News(_) => true,
            Self::VotesHeld { marks, .. } => marks.len() <= VOTE_MARKS_MAX as usize,
            Self::PackedFacts { batch, .. } => batch.len() <= FRAME_MAX,
            Self::FactsOffer { listing, .. } | Self::FactsRequest { listing, .. } => {
                listing.len() <= FRAME_MAX
            }
            Self::Offer { entries } => entries.len() <= OFFER_ENTRIES_MAX,
            Self::DocumentRequest { sketch, .. } => sketch.is_valid(),
            Self::Patch { .. } | Self::Published { .. } | Self::PublisherRequest { .. } => true,
            Self::Publishers { nodes, .. } => nodes.len() <= PUBLISHERS_MAX,
            Self::Placement(message) => message.is_bounded(),
            Self::Device(message) => message.is_bounded(),
            Self::ForAgents { version, .. } => !version.is_first(),
            Self::Summary { first, last, entries, .. } => {
                first <= last
                    && entries.len() <= SUMMARY_ENTRIES_MAX
                    && entries.is_sorted()
                    && entries.iter().all(|e| (*first..=*last).contains(&e.key))
            }
            Self::Want { keys } => keys.len() <= SUMMARY_ENTRIES_MAX && keys.is_sorted_by(|a, b| a < b),
            Self::Facts { facts, .. } => facts.len() <= FACTS_PER_FRAME_MAX,
            Self::Seen { entries } => entries.len() <= FACTS_PER_FRAME_MAX,
            Self::Missed { ranks, .. } => {
                ranks.len() <= INQUIRY_RANKS_MAX && ranks.is_sorted_by(|a, b| a < b)
            }
        }
    }
}

//! Counts traffic by kind, classifying frames by their first bytes without decoding them.

use super::timeline::{Coarsen, Sums};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FrameKind {
    /// Gossip: policies and censuses.
    Trust,
    /// Gossip: releases.
    Manifest,
    /// Gossip: operator commands.
    Command,
    /// Gossip: node votes.
    Vote,
    /// Gossip: juror ballots.
    Ballot,
    /// Gossip: leader proposals.
    Proposal,
    /// Gossip: the gossip layer's own announcements and requests.
    Announcement,
    /// Gossip: heartbeats.
    Beacon,
    /// Sync: a hash to compare two nodes' facts.
    Digest,
    /// Sync: the list of a node's facts.
    Summary,
    /// A request for facts, in a sync or from a juror that missed some.
    Want,
    /// Sync: facts.
    Facts,
    /// Sync: an acknowledgement.
    Seen,
    /// A message of the overlay, on one of its hops.
    Overlay,
    /// Not a valid frame.
    Unknown,
}

pub const KINDS: usize = 15;

impl FrameKind {
    pub const ALL: [Self; KINDS] = [
        Self::Trust,
        Self::Manifest,
        Self::Command,
        Self::Vote,
        Self::Ballot,
        Self::Proposal,
        Self::Announcement,
        Self::Beacon,
        Self::Digest,
        Self::Summary,
        Self::Want,
        Self::Facts,
        Self::Seen,
        Self::Overlay,
        Self::Unknown,
    ];

    pub fn label(self) -> &'static str {
        match self {
            Self::Trust => "policies and censuses",
            Self::Manifest => "manifests",
            Self::Command => "commands",
            Self::Vote => "votes",
            Self::Ballot => "ballots",
            Self::Proposal => "proposals",
            Self::Announcement => "announcements",
            Self::Beacon => "beacons",
            Self::Digest => "sync: digests",
            Self::Summary => "sync: summaries",
            Self::Want => "sync: requests",
            Self::Facts => "sync: facts",
            Self::Seen => "sync: receipts",
            Self::Overlay => "tunnels and searches",
            Self::Unknown => "unreadable",
        }
    }

    /// Whether the gossip layer carries it.
    pub fn is_gossip(self) -> bool {
        self <= Self::Beacon
    }
}

/// A frame is a version byte, a four-byte variant tag, then the content.
const TAG: std::ops::Range<usize> = 1..5;
/// A gossiped fact begins with the length of its body (eight bytes).
const LENGTH: std::ops::Range<usize> = 5..13;

pub(super) fn kind(frame: &[u8]) -> FrameKind {
    if groundswell_protocol::overlay::message::is_message(frame) {
        return FrameKind::Overlay;
    }
    let Some(tag) = frame.get(TAG).and_then(|bytes| bytes.try_into().ok()).map(u32::from_le_bytes) else {
        return FrameKind::Unknown;
    };
    match tag {
        0 => match frame.get(LENGTH.end) {
            Some(1 | 2) => FrameKind::Trust,
            Some(3) => FrameKind::Manifest,
            Some(4) => FrameKind::Vote,
            Some(5) => FrameKind::Ballot,
            Some(6) => FrameKind::Proposal,
            Some(7) => FrameKind::Command,
            Some(8) => FrameKind::Beacon,
            _ => FrameKind::Unknown,
        },
        1 => FrameKind::Digest,
        2 | 27 => FrameKind::Summary,
        3 | 6 | 28 => FrameKind::Want,
        4 | 26 => FrameKind::Facts,
        5 => FrameKind::Seen,
        _ => FrameKind::Unknown,
    }
}

/// The body of a gossiped fact.
pub(super) fn gossiped_body(frame: &[u8]) -> Option<&[u8]> {
    let length = u64::from_le_bytes(frame.get(LENGTH)?.try_into().ok()?);
    let end = LENGTH.end.checked_add(usize::try_from(length).ok()?)?;
    frame.get(LENGTH.end..end)
}

/// Number of traffic streams plotted over time.
const STREAMS: usize = 3;
/// Stream: frames of the gossip layer.
pub const GOSSIP: usize = 0;
/// Stream: frames from node to node.
pub const SYNC: usize = 1;
/// Stream: bytes of releases.
pub const PAYLOAD: usize = 2;

#[derive(Clone, Copy, Debug, Default)]
pub struct Amount {
    pub count: u64,
    pub bytes: u64,
}

impl Amount {
    fn add(&mut self, bytes: u64) {
        self.count += 1;
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

#[derive(Clone, Debug, Default)]
pub struct TrafficTrace {
    /// Frames by kind, every copy on the gossip layer counted.
    pub frames: [Amount; KINDS],
    /// Bytes of releases from the machine that published them.
    pub from_publisher: Amount,
    /// Bytes of releases from others.
    pub from_peers: Amount,
    /// Bytes by stream and time.
    pub streams: Sums<STREAMS>,
}

impl TrafficTrace {
    pub(super) fn frame(&mut self, bucket: u32, frame: &[u8]) {
        let kind = kind(frame);
        let bytes = frame.len() as u64;
        self.frames[kind as usize].add(bytes);
        self.streams.add(bucket, if kind.is_gossip() { GOSSIP } else { SYNC }, bytes);
    }

    pub(super) fn announced(&mut self, bucket: u32, bytes: u64) {
        self.frames[FrameKind::Announcement as usize].add(bytes);
        self.streams.add(bucket, GOSSIP, bytes);
    }

    pub(super) fn payload(&mut self, bucket: u32, bytes: u64, from_publisher: bool) {
        let amount = if from_publisher { &mut self.from_publisher } else { &mut self.from_peers };
        amount.add(bytes);
        self.streams.add(bucket, PAYLOAD, bytes);
    }
}

impl Coarsen for TrafficTrace {
    fn coarsen(&mut self) {
        self.streams.coarsen();
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::facts::{RolloutId, SignedFact};
    use groundswell_protocol::wire::frame::Frame;

    use super::*;

    #[test]
    fn the_first_bytes_of_every_frame_tell_its_kind() {
        let fact = |tag| SignedFact { body: vec![tag, 1, 2, 3].into(), signatures: Vec::new().into() };
        let expected = [
            (1, FrameKind::Trust),
            (2, FrameKind::Trust),
            (3, FrameKind::Manifest),
            (4, FrameKind::Vote),
            (5, FrameKind::Ballot),
        ];
        let more = [
            (6, FrameKind::Proposal),
            (7, FrameKind::Command),
            (8, FrameKind::Beacon),
            (9, FrameKind::Unknown),
        ];
        for (tag, wanted) in expected.into_iter().chain(more) {
            let frame = Frame::Gossip(fact(tag)).encode();
            assert_eq!(kind(&frame), wanted);
            assert_eq!(gossiped_body(&frame), Some(fact(tag).body.as_slice()));
        }
        let digest = Frame::Digest { digest: Digest([0; 32]), beacon: None, yours: None, equal: false };
        assert_eq!(kind(&digest.encode()), FrameKind::Digest);
        let summary = Frame::Summary { first: 0, last: 1, entries: Vec::new(), beacon: None, yours: None };
        assert_eq!(kind(&summary.encode()), FrameKind::Summary);
        assert_eq!(kind(&Frame::Want { keys: Vec::new() }.encode()), FrameKind::Want);
        let missed = Frame::Missed { rollout: RolloutId(Digest([0; 32])), seats: 1, ranks: Vec::new() };
        assert_eq!(kind(&missed.encode()), FrameKind::Want);
        let facts = Frame::Facts { facts: Vec::new(), confirm: false, last: true };
        assert_eq!(kind(&facts.encode()), FrameKind::Facts);
        let rollout = RolloutId(Digest([0; 32]));
        let packed = Frame::PackedFacts { rollout, batch: Vec::new(), confirm: false };
        assert_eq!(kind(&packed.encode()), FrameKind::Facts);
        assert_eq!(kind(&Frame::FactsOffer { rollout, listing: Vec::new() }.encode()), FrameKind::Summary);
        assert_eq!(kind(&Frame::FactsRequest { rollout, listing: Vec::new() }.encode()), FrameKind::Want);
        assert_eq!(kind(&Frame::Seen { entries: Vec::new() }.encode()), FrameKind::Seen);
    }

    #[test]
    fn malformed_frames_are_classified_as_unknown() {
        for frame in [&[][..], &[1], &[1, 0, 0, 0, 0], &[1, 9, 9, 9, 9], &[255; 13]] {
            assert_eq!(kind(frame), FrameKind::Unknown);
            assert_eq!(gossiped_body(frame), None);
        }
        assert_eq!(gossiped_body(&[255; 64]), None, "a length beyond the frame");
    }
}

//! Counts a run's events by kind, to show where simulation time goes.

use groundswell_protocol::facts::{Key, SignedFact};
use groundswell_protocol::node::reader::DecodedFrame;
use groundswell_protocol::wire::frame::{BadFrame, Frame};
use serde::{Serialize, Serializer};

/// In the order of the variants of [`EventKind`].
const NAMES: [&str; 27] = [
    "power on",
    "wake",
    "wake too early",
    "link",
    "overlay",
    "wake of the overlay",
    "commit",
    "fetch",
    "switch",
    "probe",
    "wall clock",
    "the world itself",
    "lie",
    "damaged",
    "frame for nobody",
    "gossip heard before",
    "gossip document",
    "gossip vote",
    "gossip ballot",
    "gossip proposal",
    "gossip command",
    "gossip beacon",
    "sync",
    "facts with a beacon",
    "facts",
    "seen",
    "placement",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
pub enum EventKind {
    PowerOn,
    Wake,
    EarlyWake,
    /// A link went up or down.
    Link,
    /// A message of the overlay has crossed a link.
    Overlay,
    OverlayWake,
    /// A disk commit finished.
    Commit,
    /// Release data was requested or arrived, or a tree was built.
    Fetch,
    /// A slot switch finished.
    Switch,
    /// A probe or a measurement was due.
    Probe,
    /// The wall clock was read.
    WallClock,
    /// Heartbeats, scenario steps, faults and periodic checks.
    World,
    /// A liar acted.
    Lie,
    /// A corrupted frame arrived.
    Damaged,
    /// A frame's recipient was off or unreachable.
    Lost,
    /// A gossiped frame arrived again.
    Duplicate,
    /// A gossiped policy, census or manifest.
    Document,
    /// A gossiped vote.
    Vote,
    /// A gossiped ballot.
    Ballot,
    /// A gossiped proposal.
    Propose,
    /// A gossiped command.
    Command,
    /// A gossiped beacon.
    Beacon,
    /// Digests, summaries and the requests that follow them.
    Sync,
    /// Facts that start with a beacon: a heartbeat sent to a jury.
    JuryBeacon,
    /// Other facts.
    Facts,
    /// An acknowledgement of facts.
    Seen,
    /// Heartbeats of replicas, their answers, offers and invitations.
    Placement,
}

/// The tag of a beacon's body: see the table of `facts::fact`.
const BEACON_TAG: u8 = 8;

impl EventKind {
    /// Classifies a decoded frame; `None` means that it was not delivered.
    pub fn of(decoded: Option<&Result<DecodedFrame, BadFrame>>) -> Self {
        let is_beacon = |fact: &SignedFact| fact.body.first() == Some(&BEACON_TAG);
        match decoded {
            None => Self::Lost,
            Some(Ok(DecodedFrame::Gossip(Ok(fact)))) => match &fact.key {
                Key::Policy(..) | Key::Census(..) | Key::Inventory | Key::Manifest(..) => Self::Document,
                Key::Vote(..) => Self::Vote,
                Key::Ballot(..) => Self::Ballot,
                Key::Propose(..) => Self::Propose,
                Key::Command(..) | Key::Pin(_) | Key::Kill(_) | Key::Directive(_) => Self::Command,
                Key::Beacon(_) | Key::LaterBeacon(..) => Self::Beacon,
            },
            Some(Ok(DecodedFrame::Direct(frame))) => match &**frame {
                Frame::Facts { facts, .. } if facts.first().is_some_and(is_beacon) => Self::JuryBeacon,
                Frame::Facts { .. } | Frame::PackedFacts { .. } => Self::Facts,
                Frame::Seen { .. } => Self::Seen,
                Frame::Placement(_) => Self::Placement,
                _ => Self::Sync,
            },
            Some(Ok(DecodedFrame::Gossip(Err(_))) | Err(_)) => Self::Damaged,
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct EventCounts([u64; NAMES.len()]);

impl EventCounts {
    pub fn count(&mut self, kind: EventKind) {
        self.0[kind as usize] += 1;
    }

    pub fn add(&mut self, other: &Self) {
        for (here, there) in self.0.iter_mut().zip(other.0) {
            *here += there;
        }
    }

    /// The non-zero counts, largest first.
    pub fn by_frequency(&self) -> Vec<(&'static str, u64)> {
        let mut all: Vec<_> = NAMES.into_iter().zip(self.0).filter(|(_, count)| *count > 0).collect();
        all.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        all
    }
}

impl Serialize for EventCounts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.by_frequency())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_named_and_sorted_by_frequency() {
        let mut kinds = EventCounts::default();
        assert_eq!(EventKind::Placement as usize + 1, NAMES.len());
        kinds.count(EventKind::Seen);
        kinds.count(EventKind::Wake);
        kinds.count(EventKind::Wake);
        let mut twice = kinds;
        twice.add(&kinds);
        assert_eq!(twice.by_frequency(), [("wake", 4), ("seen", 2)]);
    }
}

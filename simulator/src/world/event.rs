//! The events that the simulation schedules.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Work;
use groundswell_protocol::trust::names::ComponentName;

use super::fetch::PartDelivery;
use super::gossip::cache::GossipMessage;
use super::migrations::MigrationEvent;
use super::network::NetworkEvent;
use super::queue::WORLD;
use crate::machine::fetch::FlowId;
use crate::machine::message::Payload;
use crate::report::kinds::EventKind;
use crate::scenario::releases::CheckModel;

/// A queued event. Millions may be pending, so large fields are boxed.
#[derive(Debug)]
pub(super) enum SimEvent {
    PowerOn {
        node: u32,
    },
    /// The core asked to be woken.
    Wake {
        node: u32,
        boot: u32,
        serial: u64,
    },
    /// A frame arrives.
    Direct {
        to: u32,
        from: u32,
        frame: Payload,
    },
    /// A gossip frame arrives.
    Gossip {
        to: u32,
        from: u32,
        hops: u8,
        flight: GossipMessage,
    },
    /// A corrupted frame arrives.
    Damaged {
        to: u32,
        from: u32,
        frame: Payload,
        gossip: bool,
    },
    /// A link of a machine came up or went down.
    Link {
        node: u32,
        peer: u32,
        up: bool,
    },
    /// Several `Link` events for one machine, batched because all links come up together when a fleet starts.
    Links {
        node: u32,
        changes: Box<[(u32, bool)]>,
    },
    /// A commit ends.
    Commit {
        node: u32,
        boot: u32,
    },
    /// A download searches for holders.
    Seek {
        node: u32,
        boot: u32,
        rollout: Box<RolloutId>,
    },
    /// A flow may have finished.
    Flow {
        flow: FlowId,
    },
    /// Release data arrives.
    Part {
        node: u32,
        boot: u32,
        part: Box<PartDelivery>,
    },
    /// A download is complete.
    Fetched {
        node: u32,
        boot: u32,
        rollout: Box<RolloutId>,
    },
    /// Staging ends.
    Built {
        node: u32,
        boot: u32,
        work: Box<Work>,
    },
    /// A switch ends.
    Switched {
        node: u32,
        boot: u32,
        switch: Box<(ComponentName, Option<Digest>)>,
    },
    /// A probe is due for the prober with this serial number.
    Probe {
        node: u32,
        boot: u32,
        probing: Box<(u64, ComponentName)>,
    },
    /// The check of a ring ends.
    Checked {
        node: u32,
        boot: u32,
        check: Box<(RolloutId, CheckModel)>,
    },
    /// A component is due to be measured.
    Measure {
        node: u32,
        boot: u32,
        meter: usize,
    },
    /// A call about a migration arrives, or its timer is due.
    Migration {
        node: u32,
        event: Box<MigrationEvent>,
    },
    /// Something happens in a machine's network layer.
    Network {
        node: u32,
        event: Box<NetworkEvent>,
    },
    /// The running service crashes the machine.
    HostDies {
        node: u32,
        boot: u32,
    },
    /// The wall clock is read.
    WallClock {
        node: u32,
        boot: u32,
    },
    /// The gossip layer repairs its meshes and announces messages.
    Heartbeat,
    /// A step of the scenario is due.
    Step {
        step: usize,
    },
    /// A recurring fault fires.
    FaultTurn {
        step: usize,
    },
    FaultEnds {
        step: usize,
    },
    /// Once a second: runs the periodic checks and decides whether the run is over.
    Look,
    /// A liar's next round.
    Lie {
        node: u32,
    },
}

impl SimEvent {
    /// Encodes the variant and machine for the fingerprint.
    pub(super) fn tag(&self) -> u64 {
        let (kind, node) = match self {
            Self::PowerOn { node } => (1, *node),
            Self::Wake { node, .. } => (2, *node),
            Self::Direct { to, .. } => (3, *to),
            Self::Gossip { to, .. } => (4, *to),
            Self::Link { node, .. } | Self::Links { node, .. } => (5, *node),
            Self::Commit { node, .. } => (6, *node),
            Self::Seek { node, .. } => (7, *node),
            Self::Fetched { node, .. } => (8, *node),
            Self::Built { node, .. } => (9, *node),
            Self::Switched { node, .. } => (10, *node),
            Self::Probe { node, .. } => (11, *node),
            Self::HostDies { node, .. } => (12, *node),
            Self::WallClock { node, .. } => (13, *node),
            Self::Heartbeat => (14, WORLD),
            Self::Step { .. } => (15, WORLD),
            Self::Look => (16, WORLD),
            Self::Lie { node } => (17, *node),
            Self::Damaged { to, .. } => (18, *to),
            Self::Flow { .. } => (19, WORLD),
            Self::Part { node, .. } => (20, *node),
            Self::FaultTurn { .. } => (21, WORLD),
            Self::FaultEnds { .. } => (22, WORLD),
            Self::Measure { node, .. } => (23, *node),
            Self::Checked { node, .. } => (24, *node),
            Self::Migration { node, .. } => (25, *node),
            Self::Network { node, .. } => (26, *node),
        };
        kind << 32 | u64::from(node)
    }

    /// The category for statistics. `None` for wake-ups and frames, which are classified on delivery.
    pub(super) fn kind(&self) -> Option<EventKind> {
        Some(match self {
            Self::Wake { .. } | Self::Direct { .. } | Self::Gossip { .. } => return None,
            Self::Network { event, .. } => match **event {
                NetworkEvent::Frame { .. } => return None,
                NetworkEvent::Wake(_) => EventKind::OverlayWake,
                _ => EventKind::Link,
            },
            Self::PowerOn { .. } => EventKind::PowerOn,
            Self::Damaged { .. } => EventKind::Damaged,
            Self::Link { .. } | Self::Links { .. } => EventKind::Link,
            Self::Commit { .. } => EventKind::Commit,
            Self::Seek { .. }
            | Self::Flow { .. }
            | Self::Part { .. }
            | Self::Fetched { .. }
            | Self::Built { .. } => EventKind::Fetch,
            Self::Switched { .. } | Self::Migration { .. } => EventKind::Switch,
            Self::Probe { .. } | Self::Measure { .. } | Self::Checked { .. } => EventKind::Probe,
            Self::WallClock { .. } => EventKind::WallClock,
            Self::Lie { .. } => EventKind::Lie,
            Self::HostDies { .. }
            | Self::Heartbeat
            | Self::Step { .. }
            | Self::FaultTurn { .. }
            | Self::FaultEnds { .. }
            | Self::Look => EventKind::World,
        })
    }
}

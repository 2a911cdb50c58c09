//! Links, transfers and joining, as the control API shows them.

use std::fmt;
use std::net::IpAddr;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::transfer::wire::WireError;
use groundswell_release::signed::Signed;
use serde::{Deserialize, Serialize};

/// How this node is linked to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    pub node: NodeId,
    #[serde(flatten)]
    pub kind: RouteKind,
    /// This node opened the connection.
    pub outbound: bool,
    /// The address of the other end, unless the link is relayed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip: Option<IpAddr>,
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let direction = if self.outbound { "out" } else { "in" };
        match self.kind {
            RouteKind::Quic => write!(f, "quic {direction}"),
            RouteKind::Tcp => write!(f, "tcp {direction}"),
            RouteKind::Websocket => write!(f, "websocket {direction}"),
            RouteKind::Relay { via } => write!(f, "via {}", via.short()),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "over", rename_all = "snake_case")]
pub enum RouteKind {
    Quic,
    Tcp,
    Websocket,
    Relay { via: NodeId },
}

impl RouteKind {
    pub fn is_relayed(self) -> bool {
        matches!(self, Self::Relay { .. })
    }
}

/// What a notice is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NoticeKind {
    /// This machine's clock is so wrong that QUIC refuses to work.
    Clock,
    /// An address of `listen` is not one of this machine.
    Listen,
    /// A peer of `bootstrap` does not answer.
    Silent,
    /// A peer ends links at once: it does not count this node as a member.
    TurnedAway,
    /// A node that is in no census wants a link.
    Stranger,
    /// A peer has the bundle of another fleet.
    OtherFleet,
    /// A device reaches no hub, or is not yet running as its role says.
    Device,
    /// `HTTPS_PROXY` cannot be used.
    Proxy,
    /// This machine keeps refusing links, because it has as many as `links_max` allows.
    LinksRefused,
    /// This machine keeps dropping frames, because its queues are full.
    FramesDropped,
    /// This machine knows that it was taken off the member list.
    Retired,
    /// A kind added by a newer agent.
    #[serde(other)]
    Other,
}

/// A network problem that needs the operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    pub kind: NoticeKind,
    /// The other node that it is about, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// What is wrong.
    pub what: String,
    /// What to do.
    pub todo: String,
}

/// Payload rate limits, adjustable at run time. `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caps {
    /// The limit for all peers together. It holds within 2 % over any second.
    pub upload_bytes_per_second: Option<u64>,
    /// The limit for all peers together. It is enforced per complete piece.
    pub download_bytes_per_second: Option<u64>,
    /// The limit for each peer.
    pub link_upload_bytes_per_second: Option<u64>,
}

impl Caps {
    /// Lowers the upload cap to `limit`.
    #[must_use]
    pub fn with_upload_within(self, limit: Option<u64>) -> Self {
        let both = self.upload_bytes_per_second.into_iter().chain(limit);
        Self { upload_bytes_per_second: both.min(), ..self }
    }

    pub fn describe(&self) -> String {
        let rate = |rate: Option<u64>| match rate {
            Some(rate) => format!("{} kB/s", rate / 1000),
            None => "unlimited".to_owned(),
        };
        let mut sent = rate(self.upload_bytes_per_second);
        if self.link_upload_bytes_per_second.is_some() {
            sent += &format!(" and {} to each peer", rate(self.link_upload_bytes_per_second));
        }
        format!("{sent} sent, {} received", rate(self.download_bytes_per_second))
    }
}

/// A peer's violation of the piece protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Offence {
    /// Announced an oversized message.
    Length,
    /// Sent an undecodable message or another protocol version.
    Malformed,
    /// Sent a list, bitmap or number that is out of bounds.
    Bound,
    /// Reported a blob size other than the signed one.
    Size,
    /// Served bytes that failed verification.
    Corrupt,
    /// Kept sending unsolicited pieces.
    Unasked,
    /// Did not finish a message in time.
    Slow,
    /// Did not read its answers.
    NotReading,
}

impl Offence {
    pub const ALL: [Self; 8] = [
        Self::Length,
        Self::Malformed,
        Self::Bound,
        Self::Size,
        Self::Corrupt,
        Self::Unasked,
        Self::Slow,
        Self::NotReading,
    ];

    pub fn metric_label(self) -> &'static str {
        match self {
            Self::Length => "length",
            Self::Malformed => "malformed",
            Self::Bound => "bound",
            Self::Size => "size",
            Self::Corrupt => "corrupt",
            Self::Unasked => "unasked",
            Self::Slow => "slow",
            Self::NotReading => "deaf",
        }
    }

    pub fn of(refused: WireError) -> Self {
        match refused {
            WireError::Length(_) => Self::Length,
            WireError::Version(_) | WireError::Malformed => Self::Malformed,
            WireError::Bound(_) => Self::Bound,
        }
    }
}

/// A request that waits for `swell fleet admit`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    pub request: Signed,
    pub from: Option<IpAddr>,
}

/// Where a machine stands that has a token and is not enrolled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JoinView {
    pub guest: bool,
    /// An agent that has taken the request; a member, if any has.
    pub heard_by: Option<NodeId>,
    pub heard_by_member: bool,
    /// Why an agent of this fleet turned the request down.
    pub refused: Option<String>,
    /// What went wrong with the peers that were named.
    pub problems: Vec<String>,
}

//! The fleet's two gossip topics: one for all agents, and one for those that read extensions.
//!
//! The first agent version rejects documents with extensions and blames the forwarding peer, so those use a topic that
//! it does not subscribe to.

use std::collections::HashSet;

use groundswell_protocol::version::AgentVersion;
use libp2p::gossipsub::{IdentTopic, TopicHash};

/// Bytes of the fleet id in a topic, which is sent with every message. A collision is harmless: every fact is signed
/// for its fleet.
const TOPIC_BYTES_MAX: usize = 16;

/// Whom a gossiped frame is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    Everybody,
    /// Agents that read extensions.
    LaterAgents,
}

impl Audience {
    pub(super) const ALL: [Self; 2] = [Self::Everybody, Self::LaterAgents];

    /// The audience for a frame that needs this agent version.
    pub(super) fn of(agents: AgentVersion) -> Self {
        if agents.is_first() { Self::Everybody } else { Self::LaterAgents }
    }
}

pub(super) struct Topics {
    fleet: String,
    everybody: IdentTopic,
    later_agents: IdentTopic,
}

impl Topics {
    pub(super) fn new(fleet: &str) -> Self {
        let short = fleet.get(..TOPIC_BYTES_MAX).unwrap_or(fleet);
        Self {
            fleet: short.to_owned(),
            everybody: IdentTopic::new(short),
            later_agents: IdentTopic::new(format!("{short}+")),
        }
    }

    /// The shortened fleet id.
    pub(super) fn fleet(&self) -> &str {
        &self.fleet
    }

    pub(super) fn of(&self, audience: Audience) -> &IdentTopic {
        match audience {
            Audience::Everybody => &self.everybody,
            Audience::LaterAgents => &self.later_agents,
        }
    }

    pub(super) fn hashes(&self) -> HashSet<TopicHash> {
        Audience::ALL.into_iter().map(|audience| self.of(audience).hash()).collect()
    }
}

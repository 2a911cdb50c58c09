//! Whom gossip is for: one topic of the fleet for all agents, and one for those that came later.
//!
//! The first agents refuse documents with extensions, and blame whoever passed them on. So these go where those agents
//! do not listen.

use std::collections::HashSet;

use groundswell_protocol::version::AgentVersion;
use libp2p::gossipsub::{IdentTopic, TopicHash};

/// Longest part of the fleet's name in a topic, bytes. The topic goes with every copy of every message. Should two
/// fleets share it, nothing is mixed up: every fact is signed for its fleet.
const TOPIC_BYTES_MAX: usize = 16;

/// Whom a gossiped frame is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    /// All agents.
    Everybody,
    /// Agents that read extensions.
    LaterAgents,
}

impl Audience {
    pub(super) const ALL: [Self; 2] = [Self::Everybody, Self::LaterAgents];

    /// Those who understand what agents of this version do.
    pub(super) fn of(agents: AgentVersion) -> Self {
        if agents.is_first() { Self::Everybody } else { Self::LaterAgents }
    }
}

/// The fleet's topics.
pub(super) struct Topics {
    fleet: String,
    everybody: IdentTopic,
    later_agents: IdentTopic,
}

impl Topics {
    /// Of the fleet with this name.
    pub(super) fn new(fleet: &str) -> Self {
        let short = fleet.get(..TOPIC_BYTES_MAX).unwrap_or(fleet);
        Self {
            fleet: short.to_owned(),
            everybody: IdentTopic::new(short),
            later_agents: IdentTopic::new(format!("{short}+")),
        }
    }

    /// What the fleet is called in the link.
    pub(super) fn fleet(&self) -> &str {
        &self.fleet
    }

    /// The topic that an audience listens to.
    pub(super) fn of(&self, audience: Audience) -> &IdentTopic {
        match audience {
            Audience::Everybody => &self.everybody,
            Audience::LaterAgents => &self.later_agents,
        }
    }

    /// All of them.
    pub(super) fn hashes(&self) -> HashSet<TopicHash> {
        Audience::ALL.into_iter().map(|audience| self.of(audience).hash()).collect()
    }
}

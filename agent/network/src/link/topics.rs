//! The fleet's gossip topics.

use libp2p::gossipsub::IdentTopic;

/// Bytes of the fleet id in a topic, which is sent with every message. A collision is harmless: every fact is signed
/// for its fleet.
const TOPIC_BYTES_MAX: usize = 16;

pub(super) struct Topics {
    fleet: String,
}

impl Topics {
    pub(super) fn new(fleet: &str) -> Self {
        Self { fleet: fleet.get(..TOPIC_BYTES_MAX).unwrap_or(fleet).to_owned() }
    }

    /// The shortened fleet id.
    pub(super) fn fleet(&self) -> &str {
        &self.fleet
    }

    /// The topic of all that this agent publishes.
    pub(super) fn own(&self) -> IdentTopic {
        IdentTopic::new(&self.fleet)
    }

    /// The topics that this agent reads. The previous release reads both, and publishes most facts on the second.
    pub(super) fn subscribed(&self) -> [IdentTopic; 2] {
        [self.own(), IdentTopic::new(format!("{}+", self.fleet))]
    }
}

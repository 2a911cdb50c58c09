//! Publishes gossip, and passes received gossip to the driver and its verdicts back.

use std::time::Instant;

use groundswell_config::addresses::{node_of, peer_of};
use libp2p::PeerId;
use libp2p::gossipsub::{MessageAcceptance, MessageId, PublishError};

use super::super::settings::GOSSIP_FRAME_BYTES_MAX;
use super::super::{GossipToken, GossipValidation, LinkEvent, Via};
use super::SwarmTask;

/// Whether a frame was offered to gossipsub before.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    First,
    Retry,
}

impl SwarmTask {
    /// Hands a frame to gossipsub. Returns false if it must be retried.
    pub(super) fn publish(&mut self, frame: &[u8], attempt: Attempt) -> bool {
        let topic = self.topics.own().hash();
        match self.swarm.behaviour_mut().gossip.publish(topic, frame) {
            Ok(_) => {
                self.counters.gossip_published.add_one();
                true
            }
            Err(PublishError::NoPeersSubscribedToTopic | PublishError::AllQueuesFull(_)) => false,
            Err(PublishError::Duplicate) => {
                if attempt == Attempt::Retry {
                    // All queues were full, but gossipsub cached the message. Accepting it makes gossipsub forward it.
                    let token = GossipToken { message: *blake3::hash(frame).as_bytes(), from: self.own };
                    self.report_validation(token, GossipValidation::Accept);
                    self.counters.gossip_published.add_one();
                }
                true
            }
            Err(error) => {
                self.counters.gossip_dropped.add_one();
                tracing::warn!(%error, "BUG: gossipsub refused a frame of allowed size");
                true
            }
        }
    }

    /// Retries the frames that could not be published earlier.
    pub(super) fn publish_waiting(&mut self) {
        let mut waiting = std::mem::take(&mut self.unpublished);
        let expired = waiting.retry(Instant::now(), |frame| self.publish(frame, Attempt::Retry));
        self.unpublished = waiting;
        self.counters.gossip_dropped.add(expired);
    }

    /// Tells gossipsub whether to forward a message.
    pub(super) fn report_validation(&mut self, token: GossipToken, verdict: GossipValidation) {
        let acceptance = match verdict {
            GossipValidation::Accept => MessageAcceptance::Accept,
            GossipValidation::Ignore => MessageAcceptance::Ignore,
            GossipValidation::Reject => MessageAcceptance::Reject,
        };
        let message = MessageId::from(token.message.as_slice());
        self.swarm.behaviour_mut().gossip.report_message_validation_result(
            &message,
            &peer_of(token.from),
            acceptance,
        );
    }

    /// Checks a received message's size and sender, and queues it for the driver to validate.
    pub(super) fn on_gossip(&mut self, source: &PeerId, message: &MessageId, bytes: Vec<u8>) {
        let (Some(from), Ok(message)) = (node_of(source), <[u8; 32]>::try_from(message.0.as_slice())) else {
            return;
        };
        let token = GossipToken { message, from };
        if bytes.is_empty() || bytes.len() > GOSSIP_FRAME_BYTES_MAX || !self.may_link(&from) {
            self.report_validation(token, GossipValidation::Reject);
            return;
        }
        self.counters.gossip_received.add_one();
        if !self.backlog.push(LinkEvent::Frame { from, via: Via::Gossip(token), bytes }) {
            self.counters.gossip_dropped.add_one();
            self.report_validation(token, GossipValidation::Ignore);
        }
    }
}

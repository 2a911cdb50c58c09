//! The bounded queue of events for the driver.
//!
//! The swarm task must never wait for the driver, so frames beyond the limits are rejected. Link state is merged rather
//! than dropped: an undelivered `Up` and its `Down` cancel out.

use std::collections::VecDeque;

use groundswell_protocol::identity::NodeId;

use super::{LinkEvent, Via};

/// Gossiped frames that wait; each has at most [`GOSSIP_FRAME_BYTES_MAX`](super::GOSSIP_FRAME_BYTES_MAX).
const GOSSIP_MAX: usize = 1024;
/// Queued bytes of direct frames at which reading from their streams pauses.
const DIRECT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Queued `Listening` and `Refused` events.
const INFO_EVENTS_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Backlog {
    events: VecDeque<LinkEvent>,
    gossip: usize,
    direct_bytes: usize,
    info_events: usize,
}

impl Backlog {
    /// Queues an event. Returns false if it was dropped for lack of capacity.
    pub(super) fn push(&mut self, event: LinkEvent) -> bool {
        let fits = match &event {
            LinkEvent::Down { node } => {
                if self.remove_undelivered_up(*node) {
                    return true;
                }
                true
            }
            LinkEvent::Up { .. } => true,
            LinkEvent::PeerVersion { node, .. } => {
                // A peer can repeat this at will; keep only the latest.
                let is_older = |event: &LinkEvent| matches!(event, LinkEvent::PeerVersion { node: other, .. } if other == node);
                self.events.retain(|event| !is_older(event));
                true
            }
            LinkEvent::Frame { via: Via::Gossip(_), .. } => self.gossip < GOSSIP_MAX,
            LinkEvent::Frame { via: Via::Direct, .. } => self.accepts_direct(),
            LinkEvent::Listening { .. } | LinkEvent::Refused { .. } => self.info_events < INFO_EVENTS_MAX,
        };
        if fits {
            if let Some((counter, size)) = self.counter_for(&event) {
                *counter += size;
            }
            self.events.push_back(event);
        }
        fits
    }

    pub(super) fn accepts_direct(&self) -> bool {
        self.direct_bytes < DIRECT_BYTES_MAX
    }

    /// The oldest event.
    pub(super) fn pop(&mut self) -> Option<LinkEvent> {
        let event = self.events.pop_front()?;
        if let Some((counter, size)) = self.counter_for(&event) {
            *counter -= size;
        }
        Some(event)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Removes the node's last queued change of state if that is `Up`, and returns whether it was.
    fn remove_undelivered_up(&mut self, node: NodeId) -> bool {
        let Some(position) = self.events.iter().rposition(|event| is_state_of(event, node)) else {
            return false;
        };
        let is_up = matches!(self.events[position], LinkEvent::Up { .. });
        if is_up {
            self.events.remove(position);
        }
        is_up
    }

    /// Returns the counter that limits this kind of event, and how much the event adds to it.
    fn counter_for(&mut self, event: &LinkEvent) -> Option<(&mut usize, usize)> {
        match event {
            LinkEvent::Up { .. } | LinkEvent::Down { .. } | LinkEvent::PeerVersion { .. } => None,
            LinkEvent::Frame { via: Via::Gossip(_), .. } => Some((&mut self.gossip, 1)),
            LinkEvent::Frame { via: Via::Direct, bytes, .. } => Some((&mut self.direct_bytes, bytes.len())),
            LinkEvent::Listening { .. } | LinkEvent::Refused { .. } => Some((&mut self.info_events, 1)),
        }
    }
}

fn is_state_of(event: &LinkEvent, wanted: NodeId) -> bool {
    matches!(event, LinkEvent::Up { node } | LinkEvent::Down { node } if *node == wanted)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use groundswell_protocol::identity::PublicKey;
    use groundswell_protocol::version::AgentVersion;

    const NODE: PublicKey = PublicKey([1; 32]);

    fn direct(size: usize) -> LinkEvent {
        LinkEvent::Frame { from: NODE, via: Via::Direct, bytes: vec![0; size] }
    }

    #[test]
    fn direct_frames_are_bounded_by_queued_bytes() {
        let mut backlog = Backlog::default();
        assert!(backlog.push(direct(DIRECT_BYTES_MAX - 1)) && backlog.push(direct(10)));
        assert!(!backlog.accepts_direct() && !backlog.push(direct(1)));
        backlog.pop();
        assert!(backlog.push(direct(1)));
    }

    #[test]
    fn info_events_are_bounded_but_link_state_is_never_dropped() {
        let mut backlog = Backlog::default();
        let refused = || LinkEvent::Refused { peer: None, why: "test".into() };
        assert_eq!((0..1000).filter(|_| backlog.push(refused())).count(), INFO_EVENTS_MAX);
        assert!(backlog.push(LinkEvent::Up { node: NODE }));
    }

    #[test]
    fn only_the_latest_version_of_a_peer_is_queued() {
        let mut backlog = Backlog::default();
        for patch in 0..1000 {
            assert!(
                backlog.push(LinkEvent::PeerVersion { node: NODE, version: AgentVersion::new(1, 0, patch) })
            );
        }
        assert_eq!(
            backlog.pop(),
            Some(LinkEvent::PeerVersion { node: NODE, version: AgentVersion::new(1, 0, 999) })
        );
        assert!(backlog.is_empty());
    }

    #[test]
    fn a_flapping_link_leaves_at_most_two_events() {
        let mut backlog = Backlog::default();
        backlog.push(LinkEvent::Down { node: NODE });
        for _ in 0..100 {
            backlog.push(LinkEvent::Up { node: NODE });
            backlog.push(LinkEvent::Down { node: NODE });
        }
        backlog.push(LinkEvent::Up { node: NODE });
        assert_matches!(backlog.pop(), Some(LinkEvent::Down { .. }));
        assert_matches!(backlog.pop(), Some(LinkEvent::Up { .. }));
        assert!(backlog.is_empty());
    }
}

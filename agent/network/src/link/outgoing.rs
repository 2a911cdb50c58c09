//! Outgoing direct frames: one bounded queue per peer.
//!
//! A queue exists from the first frame until the link ends. It is parked while the peer is dialled; then a writer
//! drains it. Limits on frames and bytes, per peer and in total, keep a stalled peer from blocking others.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_protocol::identity::NodeId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::settings::{OUTGOING_PEER_BYTES_MAX, OUTGOING_PEER_FRAMES_MAX, PARKED_TIMEOUT};

/// A frame with its share of the send budgets, released on drop.
pub(super) struct QueuedFrame {
    pub(super) frame: Vec<u8>,
    permit: OwnedSemaphorePermit,
    peer_permit: Option<OwnedSemaphorePermit>,
}

impl QueuedFrame {
    /// Reserves the frame's bytes. Returns `None` if the budget is exhausted.
    pub(super) fn new(frame: Vec<u8>, budget: &Arc<Semaphore>) -> Option<Self> {
        let permit = try_reserve(budget, &frame)?;
        Some(Self { frame, permit, peer_permit: None })
    }

    /// Releases the budgets and returns the frame.
    pub(super) fn into_frame(self) -> Vec<u8> {
        drop((self.permit, self.peer_permit));
        self.frame
    }
}

fn try_reserve(budget: &Arc<Semaphore>, frame: &[u8]) -> Option<OwnedSemaphorePermit> {
    Arc::clone(budget).try_acquire_many_owned(u32::try_from(frame.len()).ok()?).ok()
}

struct Queue {
    sender: mpsc::Sender<QueuedFrame>,
    budget: Arc<Semaphore>,
    /// The receiver, until a writer takes it.
    parked: Option<(mpsc::Receiver<QueuedFrame>, Instant)>,
    last_used: Instant,
}

/// The queues of all peers.
#[derive(Default)]
pub(super) struct SendQueues {
    queues: HashMap<NodeId, Queue>,
}

impl SendQueues {
    /// Queues a frame; a new queue starts parked. Returns false if it is full and the frame was dropped.
    pub(super) fn push(&mut self, to: NodeId, mut queued: QueuedFrame, now: Instant) -> bool {
        let queue = self.queues.entry(to).or_insert_with(|| {
            let (sender, receiver) = mpsc::channel(OUTGOING_PEER_FRAMES_MAX);
            let budget = Arc::new(Semaphore::new(OUTGOING_PEER_BYTES_MAX));
            Queue { sender, budget, parked: Some((receiver, now)), last_used: now }
        });
        queue.last_used = now;
        queued.peer_permit = try_reserve(&queue.budget, &queued.frame);
        queued.peer_permit.is_some() && queue.sender.try_send(queued).is_ok()
    }

    /// Takes a parked queue's receiver. The caller must start a writer.
    pub(super) fn unpark(&mut self, to: &NodeId) -> Option<mpsc::Receiver<QueuedFrame>> {
        let (receiver, _since) = self.queues.get_mut(to)?.parked.take()?;
        Some(receiver)
    }

    /// Removes the peer's queue. Frames not yet written are dropped with its writer.
    pub(super) fn remove(&mut self, to: &NodeId) {
        self.queues.remove(to);
    }

    /// Removes queues parked for too long, and returns the number of frames dropped.
    pub(super) fn expire(&mut self, now: Instant) -> usize {
        let mut dropped = 0;
        self.queues.retain(|_, queue| match &queue.parked {
            Some((waiting, since)) if now.duration_since(*since) >= PARKED_TIMEOUT => {
                dropped += waiting.len();
                false
            }
            _ => true,
        });
        dropped
    }

    pub(super) fn any_parked(&self) -> bool {
        self.queues.values().any(|queue| queue.parked.is_some())
    }

    /// How long ago a frame was last put into the peer's queue, if ever on this link.
    pub(super) fn idle_for(&self, node: &NodeId, now: Instant) -> Option<Duration> {
        Some(now.duration_since(self.queues.get(node)?.last_used))
    }
}

#[cfg(test)]
mod tests {
    use super::super::settings::{DIRECT_FRAME_BYTES_MAX, OUTGOING_BYTES_MAX};
    use super::*;
    use groundswell_protocol::identity::PublicKey;

    const ONE: NodeId = PublicKey([1; 32]);
    const OTHER: NodeId = PublicKey([2; 32]);

    #[test]
    fn stalled_peer_fills_only_its_own_queue() {
        let all = Arc::new(Semaphore::new(OUTGOING_BYTES_MAX));
        let mut outgoing = SendQueues::default();
        let now = Instant::now();
        let mut push = |to| {
            QueuedFrame::new(vec![0; DIRECT_FRAME_BYTES_MAX], &all)
                .is_some_and(|queued| outgoing.push(to, queued, now))
        };
        let taken = (0..100).filter(|_| push(ONE)).count();
        assert_eq!(taken, OUTGOING_PEER_BYTES_MAX / DIRECT_FRAME_BYTES_MAX);
        assert!(push(OTHER));
    }

    #[test]
    fn parked_frames_expire_and_release_their_budget() {
        let all = Arc::new(Semaphore::new(100));
        let mut outgoing = SendQueues::default();
        let now = Instant::now();
        assert!(outgoing.push(ONE, QueuedFrame::new(vec![0; 60], &all).unwrap(), now));
        assert!(QueuedFrame::new(vec![0; 60], &all).is_none());
        assert_eq!(outgoing.expire(now), 0);
        assert_eq!(outgoing.expire(now + PARKED_TIMEOUT), 1);
        assert!(!outgoing.any_parked() && QueuedFrame::new(vec![0; 60], &all).is_some());
    }
}

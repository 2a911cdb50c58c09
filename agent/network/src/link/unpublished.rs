//! A bounded queue of gossip waiting for a subscribed peer. The oldest frames are dropped on overflow or expiry; sync
//! delivers their content.

use std::collections::VecDeque;
use std::time::Instant;

use super::settings::{UNPUBLISHED_MAX, UNPUBLISHED_TIMEOUT};

/// The frames that wait, oldest first.
#[derive(Default)]
pub(super) struct Unpublished {
    frames: VecDeque<(Instant, Vec<u8>)>,
}

impl Unpublished {
    /// Queues a frame, and returns how many older ones it evicted.
    pub(super) fn push(&mut self, frame: Vec<u8>, now: Instant) -> usize {
        let surplus = (self.frames.len() + 1).saturating_sub(UNPUBLISHED_MAX);
        self.frames.drain(..surplus);
        self.frames.push_back((now, frame));
        surplus
    }

    /// Publishes frames in order until one fails. Returns the number that had expired.
    pub(super) fn retry(&mut self, now: Instant, mut publish: impl FnMut(&[u8]) -> bool) -> usize {
        let before = self.frames.len();
        self.frames.retain(|(since, _)| now.duration_since(*since) < UNPUBLISHED_TIMEOUT);
        let expired = before - self.frames.len();
        while let Some((_, frame)) = self.frames.front() {
            if !publish(frame) {
                break;
            }
            self.frames.pop_front();
        }
        expired
    }

    pub(super) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_frames_are_kept_and_published_in_order() {
        let now = Instant::now();
        let mut waiting = Unpublished::default();
        let dropped: usize = (0..300u32).map(|number| waiting.push(number.to_be_bytes().to_vec(), now)).sum();
        assert_eq!(dropped, 300 - UNPUBLISHED_MAX);
        let mut left = Vec::new();
        assert_eq!(waiting.retry(now, |_| false), 0);
        waiting.retry(now, |frame| {
            left.push(u32::from_be_bytes(frame.try_into().unwrap()));
            true
        });
        assert_eq!(left, (44..300).collect::<Vec<_>>());
        assert!(waiting.is_empty());
    }

    #[test]
    fn expired_frames_are_not_published() {
        let now = Instant::now();
        let mut waiting = Unpublished::default();
        waiting.push(vec![1], now);
        assert_eq!(waiting.retry(now + UNPUBLISHED_TIMEOUT, |_| panic!("it is too old")), 1);
    }
}

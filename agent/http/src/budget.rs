//! Bounds the memory that all requests and answers of a listener hold together.
//!
//! A limit on each, times a limit on their number, is more than a machine has. So large ones share a budget. Small ones
//! never wait for it, since the number of connections bounds them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hyper::body::Bytes;
use tokio::time::{Instant, sleep};

const RETRY_EVERY: Duration = Duration::from_millis(20);

/// A number of bytes from which [`Share`]s are taken. Clones draw from the same bytes.
#[derive(Clone, Debug)]
pub struct Budget {
    /// The bytes that are left: first in the whole budget, then in this part of it. A share draws from every pool.
    pools: Vec<Arc<AtomicUsize>>,
    /// Bytes of each share that are not counted.
    exempt_bytes: usize,
}

impl Budget {
    /// Creates a budget of `bytes`. The first `exempt_bytes` of each share do not count against it.
    pub fn new(bytes: usize, exempt_bytes: usize) -> Self {
        Self { pools: Vec::new(), exempt_bytes }.part(bytes)
    }

    /// Returns a budget for one client, which then cannot take more than `bytes` of the whole.
    pub fn part(&self, bytes: usize) -> Self {
        let mut part = self.clone();
        part.pools.push(Arc::new(bytes.into()));
        part
    }

    /// Returns an empty share.
    pub fn share(&self) -> Share {
        Share { budget: self.clone(), bytes: 0 }
    }
}

/// What one request or answer holds. Dropping it gives that back.
#[derive(Debug)]
pub struct Share {
    budget: Budget,
    bytes: usize,
}

fn give_back(pools: &[Arc<AtomicUsize>], bytes: usize) {
    for pool in pools {
        pool.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Share {
    /// Takes `more` bytes from the budget. Returns false, and takes none, if too few are left.
    #[must_use]
    pub fn try_grow(&mut self, more: usize) -> bool {
        let Budget { pools, exempt_bytes } = &self.budget;
        let after = self.bytes.saturating_add(more);
        let counted = after.saturating_sub(*exempt_bytes) - self.bytes.saturating_sub(*exempt_bytes);
        for (index, pool) in pools.iter().enumerate() {
            let taken =
                pool.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(counted));
            if taken.is_err() {
                give_back(&pools[..index], counted);
                return false;
            }
        }
        self.bytes = after;
        true
    }

    /// Retries [`Self::try_grow`] until `timeout`. The wait is limited, since those that hold the bytes may be
    /// waiting too.
    #[must_use]
    pub async fn grow(&mut self, more: usize, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        while !self.try_grow(more) {
            if Instant::now() >= deadline {
                return false;
            }
            sleep(RETRY_EVERY).await;
        }
        true
    }

    /// Ties the share to `bytes`, so that it lasts until their last copy is dropped.
    pub fn holding(self, bytes: Vec<u8>) -> Bytes {
        struct Held(Vec<u8>, #[expect(dead_code, reason = "it is only dropped")] Share);
        impl AsRef<[u8]> for Held {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        Bytes::from_owner(Held(bytes, self))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        give_back(&self.budget.pools, self.bytes.saturating_sub(self.budget.exempt_bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn large_shares_wait_for_room_and_small_ones_never_do() {
        let all = Budget::new(100, 10);
        let mut first = all.part(60).share();
        let mut second = all.share();
        assert!(first.try_grow(70) && !first.try_grow(1), "one client gets only its part");
        assert!(second.try_grow(50) && all.share().try_grow(10));
        let bytes = first.holding(vec![1]).slice(..1);
        assert!(!second.grow(1, Duration::from_secs(1)).await);
        drop(bytes);
        assert!(second.try_grow(60) && !second.try_grow(1));
    }
}

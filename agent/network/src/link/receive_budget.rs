//! A memory budget for incoming frames, shared by all peers and reserved as bytes arrive.
//!
//! A reader that waits too long evicts the slowest frame, so that peers that trickle data cannot block others. The
//! core's next sync recovers the lost frame's content.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How long a frame waits for memory before it evicts the slowest.
const EVICT_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct ReceiveBudget {
    /// Holds one permit for each byte that is not reserved.
    free: Arc<Semaphore>,
    frames: Mutex<Frames>,
}

#[derive(Debug, Default)]
struct Frames {
    /// The number of the newest frame.
    last: u64,
    arriving: BTreeMap<u64, PartialFrame>,
}

#[derive(Debug)]
struct PartialFrame {
    since: Instant,
    bytes: u32,
    evicted: CancellationToken,
}

impl PartialFrame {
    /// Bytes/s, measured over at least `EVICT_AFTER`.
    fn speed(&self, now: Instant) -> u64 {
        let taken = now.duration_since(self.since).max(EVICT_AFTER).as_millis();
        u64::from(self.bytes) * 1_000 / u64::try_from(taken).unwrap_or(u64::MAX)
    }
}

impl ReceiveBudget {
    pub(super) fn new(bytes: usize) -> Arc<Self> {
        Arc::new(Self { free: Arc::new(Semaphore::new(bytes)), frames: Mutex::default() })
    }

    /// Starts an empty reservation for a frame.
    pub(super) fn reserve(self: &Arc<Self>) -> Reservation {
        let evicted = CancellationToken::new();
        let mut frames = self.frames.lock();
        frames.last += 1;
        let number = frames.last;
        let arriving = PartialFrame { since: Instant::now(), bytes: 0, evicted: evicted.clone() };
        frames.arriving.insert(number, arriving);
        drop(frames);
        Reservation { budget: Arc::clone(self), number, permit: None, evicted }
    }

    fn evict_slowest(&self) {
        let frames = self.frames.lock();
        let now = Instant::now();
        // Evict one frame at a time, however many are waiting.
        if frames.arriving.values().any(|frame| frame.evicted.is_cancelled()) {
            return;
        }
        let holding = frames.arriving.values().filter(|frame| frame.bytes > 0);
        if let Some(slowest) = holding.min_by_key(|frame| frame.speed(now)) {
            slowest.evicted.cancel();
        }
    }
}

/// One frame's share of the budget, released on drop.
#[derive(Debug)]
pub(super) struct Reservation {
    budget: Arc<ReceiveBudget>,
    number: u64,
    permit: Option<OwnedSemaphorePermit>,
    evicted: CancellationToken,
}

impl Reservation {
    /// Reserves `bytes` more, then waits for them to arrive.
    ///
    /// # Errors
    /// Those of `arrival`, or `TimedOut` if the frame was evicted.
    pub(super) async fn fill(
        &mut self,
        bytes: usize,
        arrival: impl Future<Output = io::Result<()>>,
    ) -> io::Result<()> {
        let bytes = u32::try_from(bytes).map_err(io::Error::other)?;
        let evicted = self.evicted.clone();
        let filled = async {
            self.acquire(bytes).await?;
            arrival.await
        };
        tokio::select! {
            biased;
            () = evicted.cancelled() => Err(io::Error::new(io::ErrorKind::TimedOut, "it was too slow while others waited")),
            filled = filled => filled,
        }
    }

    async fn acquire(&mut self, bytes: u32) -> io::Result<()> {
        let more = loop {
            let free = Arc::clone(&self.budget.free);
            match timeout(EVICT_AFTER, free.acquire_many_owned(bytes)).await {
                Ok(more) => break more.map_err(io::Error::other)?,
                Err(_) => self.budget.evict_slowest(),
            }
        };
        match &mut self.permit {
            Some(taken) => taken.merge(more),
            None => self.permit = Some(more),
        }
        if let Some(frame) = self.budget.frames.lock().arriving.get_mut(&self.number) {
            frame.bytes += bytes;
        }
        Ok(())
    }

    /// Marks the frame as complete, so that it can no longer be evicted.
    pub(super) fn mark_complete(&self) {
        self.budget.frames.lock().arriving.remove(&self.number);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.mark_complete();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    const FULL: usize = 1_000;

    #[tokio::test(start_paused = true)]
    async fn slowest_frame_is_evicted_and_faster_ones_continue() {
        let budget = ReceiveBudget::new(FULL);
        let mut slow = budget.reserve();
        let mut quick = budget.reserve();
        slow.fill(200, ready(Ok(()))).await.expect("room");
        tokio::time::sleep(EVICT_AFTER * 10).await;
        quick.fill(700, ready(Ok(()))).await.expect("room");
        let stuck = tokio::spawn(async move { slow.fill(1, pending()).await });
        let mut third = budget.reserve();
        third.fill(300, ready(Ok(()))).await.expect("the slow one makes way");
        let why = stuck.await.expect("it ends").expect_err("too slow");
        assert_eq!(why.kind(), io::ErrorKind::TimedOut);
        quick.fill(0, ready(Ok(()))).await.expect("it goes on");
    }

    #[tokio::test(start_paused = true)]
    async fn frames_competing_for_memory_do_not_deadlock() {
        let budget = ReceiveBudget::new(FULL);
        async fn arrive(budget: Arc<ReceiveBudget>) -> io::Result<()> {
            let mut reservation = budget.reserve();
            for _ in 0..4 {
                let arrival = async {
                    tokio::time::sleep(EVICT_AFTER / 10).await;
                    Ok(())
                };
                reservation.fill(FULL / 4, arrival).await?;
            }
            reservation.mark_complete();
            Ok(())
        }
        let all = (0..8).map(|_| tokio::spawn(arrive(Arc::clone(&budget))));
        let all = futures::future::join_all(all).await;
        assert!(all.iter().any(|one| matches!(one, Ok(Ok(())))), "{all:?}");
        assert_eq!(budget.free.available_permits(), FULL);
        assert!(budget.frames.lock().arriving.is_empty());
    }
}

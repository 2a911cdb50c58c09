//! Room in memory for frames on their way in, shared by all peers and taken as their bytes arrive.
//!
//! Whoever finds none for a while takes it from the frame that arrives most slowly, so that peers which send a little now
//! and then keep nobody waiting. That frame is lost, and the core's next sync makes up for it.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How long a frame waits before another one makes way for it.
const WAIT: Duration = Duration::from_secs(1);

/// The room of all frames.
#[derive(Debug)]
pub(super) struct Room {
    free: Arc<Semaphore>,
    frames: Mutex<Frames>,
}

#[derive(Debug, Default)]
struct Frames {
    last: u64,
    arriving: BTreeMap<u64, Arriving>,
}

#[derive(Debug)]
struct Arriving {
    since: Instant,
    bytes: u32,
    make_way: CancellationToken,
}

impl Arriving {
    /// Bytes a second. A frame that has just begun counts as one that has taken the usual wait.
    fn speed(&self, now: Instant) -> u64 {
        let taken = now.duration_since(self.since).max(WAIT).as_millis();
        u64::from(self.bytes) * 1_000 / u64::try_from(taken).unwrap_or(u64::MAX)
    }
}

impl Room {
    pub(super) fn new(bytes: usize) -> Arc<Self> {
        Arc::new(Self { free: Arc::new(Semaphore::new(bytes)), frames: Mutex::default() })
    }

    /// A place for a frame, of no size yet.
    pub(super) fn place(self: &Arc<Self>) -> Place {
        let make_way = CancellationToken::new();
        let mut frames = self.lock();
        frames.last += 1;
        let number = frames.last;
        let arriving = Arriving { since: Instant::now(), bytes: 0, make_way: make_way.clone() };
        frames.arriving.insert(number, arriving);
        drop(frames);
        Place { room: Arc::clone(self), number, taken: None, make_way }
    }

    fn end_slowest(&self) {
        let (frames, now) = (self.lock(), Instant::now());
        // Many may wait at once, and one at a time is enough.
        if frames.arriving.values().any(|frame| frame.make_way.is_cancelled()) {
            return;
        }
        let holding = frames.arriving.values().filter(|frame| frame.bytes > 0);
        if let Some(slowest) = holding.min_by_key(|frame| frame.speed(now)) {
            slowest.make_way.cancel();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Frames> {
        self.frames.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One frame's place, free again when it is dropped.
#[derive(Debug)]
pub(super) struct Place {
    room: Arc<Room>,
    number: u64,
    taken: Option<OwnedSemaphorePermit>,
    make_way: CancellationToken,
}

impl Place {
    /// Takes room for so many bytes more, and waits for them to arrive.
    ///
    /// # Errors
    /// Those of `arrival`, and `TimedOut` if the frame had to make way for another.
    pub(super) async fn fill(
        &mut self,
        bytes: usize,
        arrival: impl Future<Output = io::Result<()>>,
    ) -> io::Result<()> {
        let bytes = u32::try_from(bytes).map_err(io::Error::other)?;
        let make_way = self.make_way.clone();
        let filled = async {
            self.take(bytes).await?;
            arrival.await
        };
        tokio::select! {
            biased;
            () = make_way.cancelled() => Err(io::Error::new(io::ErrorKind::TimedOut, "it was too slow while others waited")),
            filled = filled => filled,
        }
    }

    async fn take(&mut self, bytes: u32) -> io::Result<()> {
        let more = loop {
            let free = Arc::clone(&self.room.free);
            match timeout(WAIT, free.acquire_many_owned(bytes)).await {
                Ok(more) => break more.map_err(io::Error::other)?,
                Err(_) => self.room.end_slowest(),
            }
        };
        match &mut self.taken {
            Some(taken) => taken.merge(more),
            None => self.taken = Some(more),
        }
        if let Some(frame) = self.room.lock().arriving.get_mut(&self.number) {
            frame.bytes += bytes;
        }
        Ok(())
    }

    /// The frame is there: nobody takes its room any more.
    pub(super) fn has_arrived(&self) {
        self.room.lock().arriving.remove(&self.number);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.has_arrived();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    const FULL: usize = 1_000;

    #[tokio::test(start_paused = true)]
    async fn slow_frames_make_way_and_quick_ones_do_not() {
        let room = Room::new(FULL);
        let (mut slow, mut quick) = (room.place(), room.place());
        slow.fill(200, ready(Ok(()))).await.expect("room");
        tokio::time::sleep(WAIT * 10).await;
        quick.fill(700, ready(Ok(()))).await.expect("room");
        let stuck = tokio::spawn(async move { slow.fill(1, pending()).await });
        let mut third = room.place();
        third.fill(300, ready(Ok(()))).await.expect("the slow one makes way");
        let why = stuck.await.expect("it ends").expect_err("too slow");
        assert_eq!(why.kind(), io::ErrorKind::TimedOut);
        quick.fill(0, ready(Ok(()))).await.expect("it goes on");
    }

    #[tokio::test(start_paused = true)]
    async fn frames_that_all_wait_for_room_do_not_wait_for_ever() {
        let room = Room::new(FULL);
        async fn arrive(room: Arc<Room>) -> io::Result<()> {
            let mut place = room.place();
            for _ in 0..4 {
                let arrival = async {
                    tokio::time::sleep(WAIT / 10).await;
                    Ok(())
                };
                place.fill(FULL / 4, arrival).await?;
            }
            place.has_arrived();
            Ok(())
        }
        let all = (0..8).map(|_| tokio::spawn(arrive(Arc::clone(&room))));
        let all = futures::future::join_all(all).await;
        assert!(all.iter().any(|one| matches!(one, Ok(Ok(())))), "{all:?}");
        assert_eq!(room.free.available_permits(), FULL);
        assert!(room.lock().arriving.is_empty());
    }
}

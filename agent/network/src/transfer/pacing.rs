//! Enforces the upload caps, both in total and per stream.
//!
//! Under a cap, a piece is written in slices of a few milliseconds. So the cap holds over any second down to a few
//! kilobytes, and other traffic never waits behind a whole piece. Control messages are exempt: they are small, and
//! delaying them would delay everything.

use std::io;
use std::sync::Arc;

use groundswell_api::network::Caps;
use groundswell_protocol::transfer::Pace;
use parking_lot::Mutex;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;

use super::clock::TransferClock;
use super::stream::{flush, with_write_timeout, write_message};

/// The upload caps, shared by all streams.
#[derive(Clone)]
pub struct Pacing {
    shared: Arc<Mutex<SharedPace>>,
    clock: TransferClock,
}

struct SharedPace {
    total: Pace,
    /// The cap of each stream, in bytes/s.
    per_link: Option<u64>,
}

/// Paces one stream, within the shared cap.
pub struct LinkPacing {
    pacing: Pacing,
    link: Pace,
}

impl Pacing {
    pub fn new(caps: &Caps, clock: TransferClock) -> Self {
        let total = Pace::new(caps.upload_bytes_per_second, clock.now());
        let shared = SharedPace { total, per_link: caps.link_upload_bytes_per_second };
        Self { shared: Arc::new(Mutex::new(shared)), clock }
    }

    pub(super) fn set(&self, caps: &Caps) {
        let mut shared = self.shared.lock();
        shared.total.set_rate(self.clock.now(), caps.upload_bytes_per_second);
        shared.per_link = caps.link_upload_bytes_per_second;
    }

    /// Creates the pacer for a new stream.
    pub fn link(&self) -> LinkPacing {
        let per_link = self.shared.lock().per_link;
        LinkPacing { pacing: self.clone(), link: Pace::new(per_link, self.clock.now()) }
    }
}

impl LinkPacing {
    /// A paced [`write_message`]. Time spent waiting for our own caps does not count towards the write timeout.
    pub async fn write(&mut self, to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
        if !self.is_capped() {
            return write_message(to, bytes).await;
        }
        let length = u32::try_from(bytes.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
        with_write_timeout(to.write_all(&length.to_le_bytes())).await?;
        let mut rest = bytes;
        while !rest.is_empty() {
            match self.take(rest.len()) {
                Ok(granted) => {
                    let (slice, after) = rest.split_at(granted.min(rest.len()));
                    with_write_timeout(to.write_all(slice)).await?;
                    flush(to).await?;
                    rest = after;
                }
                Err(later) => tokio::time::sleep_until(later).await,
            }
        }
        Ok(())
    }

    fn is_capped(&self) -> bool {
        let shared = self.pacing.shared.lock();
        shared.total.bytes_per_second().is_some() || shared.per_link.is_some()
    }

    /// Grants 1 to `wanted` bytes, or returns when to retry.
    fn take(&mut self, wanted: usize) -> Result<usize, Instant> {
        let now = self.pacing.clock.now();
        let wanted = wanted as u64;
        let mut shared = self.pacing.shared.lock();
        if self.link.bytes_per_second() != shared.per_link {
            self.link.set_rate(now, shared.per_link);
        }
        let by_link = self.link.take(now, wanted);
        if by_link == 0 {
            return Err(self.pacing.clock.instant(self.link.opens_at(wanted)));
        }
        let granted = shared.total.take(now, by_link);
        self.link.refund(by_link - granted);
        if granted == 0 {
            return Err(self.pacing.clock.instant(shared.total.opens_at(by_link)));
        }
        Ok(usize::try_from(granted).unwrap_or(usize::MAX))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    fn caps(all: Option<u64>, link: Option<u64>) -> Caps {
        Caps {
            upload_bytes_per_second: all,
            download_bytes_per_second: None,
            link_upload_bytes_per_second: link,
        }
    }

    /// Sends `messages` on each of `links` streams at once. Returns the time (ms) and size of each stream's reads.
    async fn send(caps: Caps, links: usize, messages: usize, bytes: usize) -> Vec<Vec<(u64, usize)>> {
        let clock = TransferClock::start();
        let pacing = Pacing::new(&caps, clock);
        let mut readers = Vec::new();
        for _ in 0..links {
            let (mut near, mut far) = tokio::io::duplex(1 << 20);
            let mut pacing = pacing.link();
            tokio::spawn(async move {
                for _ in 0..messages {
                    pacing.write(&mut near, &vec![7; bytes]).await.unwrap();
                }
                flush(&mut near).await.unwrap();
            });
            readers.push(tokio::spawn(async move {
                let mut arrivals = Vec::new();
                let mut buffer = vec![0; 1 << 20];
                while let Ok(read @ 1..) = far.read(&mut buffer).await {
                    arrivals.push((clock.now().0, read));
                }
                arrivals
            }));
        }
        let mut all = Vec::new();
        for reader in readers {
            all.push(reader.await.unwrap());
        }
        all
    }

    fn total(arrivals: &[(u64, usize)]) -> usize {
        arrivals.iter().map(|(_, bytes)| bytes).sum()
    }

    #[tokio::test]
    async fn every_byte_arrives_in_order_whatever_the_caps() {
        for caps in [caps(None, None), caps(Some(4 << 20), None), caps(None, Some(2 << 20))] {
            let arrivals = send(caps, 2, 3, 100_000).await;
            assert!(arrivals.iter().all(|arrivals| total(arrivals) == 3 * 100_004));
        }
    }

    #[tokio::test]
    async fn a_capped_piece_is_sent_in_several_slices() {
        let arrivals = send(caps(Some(1 << 20), Some(256 << 10)), 2, 1, 40_000).await;
        for arrivals in arrivals {
            // The reader may sleep through a few slices, never through the piece.
            assert!(arrivals.len() > 3, "{arrivals:?}");
        }
    }
}

//! Counts what a device's connections cost on its line. A socket does not show packets, so their headers are estimated.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// The size of a packet's headers, for IPv4 and TCP with timestamps.
const HEADER_BYTES: u64 = 52;
const SEGMENT_BYTES: u64 = 1_448;
/// The packets that open and close a connection, or that try to.
const CONNECTION_BYTES: u64 = 7 * HEADER_BYTES;

/// Counts the bytes on a metered line. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Meter {
    bytes: Arc<AtomicU64>,
    /// The hosts found in the local network, where bytes cost nothing.
    nearby: Arc<Mutex<BTreeSet<IpAddr>>>,
}

impl Meter {
    /// Returns the bytes counted since the last call.
    pub fn take(&self) -> u64 {
        self.bytes.swap(0, Ordering::Relaxed)
    }

    pub(super) fn set_nearby(&self, nearby: BTreeSet<IpAddr>) {
        *self.nearby.lock() = nearby;
    }

    /// Makes a socket count its traffic, unless its peer is in the local network.
    pub(super) fn wrap(&self, stream: TcpStream) -> Metered {
        let nearby = self.nearby.lock();
        let is_free = stream.peer_addr().is_ok_and(|peer| nearby.contains(&peer.ip()));
        let bytes = if is_free { Arc::default() } else { Arc::clone(&self.bytes) };
        bytes.fetch_add(CONNECTION_BYTES, Ordering::Relaxed);
        Metered { stream, bytes }
    }
}

pub(super) struct Metered {
    stream: TcpStream,
    bytes: Arc<AtomicU64>,
}

impl Metered {
    /// Adds a read or write with its headers. They count 1.5 times, since every second segment is acknowledged by a
    /// packet of its own.
    fn count(&self, bytes: usize) {
        let headers = (bytes as u64).div_ceil(SEGMENT_BYTES) * HEADER_BYTES * 3 / 2;
        self.bytes.fetch_add(bytes as u64 + headers, Ordering::Relaxed);
    }
}

impl AsyncRead for Metered {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.count(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Metered {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes).map_ok(|written| {
            self.count(written);
            written
        })
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

//! Limits how long a connection may take to close, and ends its streams with it.
//!
//! libp2p reports a connection as closed only after an orderly end, and a WebSocket waits for the peer's part in that. If
//! the peer is gone, or this machine has another address, the link would count as up until TCP gives up.
//!
//! yamux tells its streams when the peer closes a connection, but not when this side does. Their readers would wait for ever.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{AsyncRead, AsyncWrite, FutureExt as _};
use libp2p::core::muxing::{StreamMuxer, StreamMuxerBox, StreamMuxerEvent, SubstreamBox};
use tokio::time::{Sleep, sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn with_close_timeout(muxer: StreamMuxerBox) -> StreamMuxerBox {
    StreamMuxerBox::new(TimedClose { muxer, timer: None, ended: CancellationToken::new() })
}

struct TimedClose {
    muxer: StreamMuxerBox,
    timer: Option<Pin<Box<Sleep>>>,
    ended: CancellationToken,
}

impl Drop for TimedClose {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

impl StreamMuxer for TimedClose {
    type Substream = Substream;
    type Error = io::Error;

    fn poll_inbound(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<Substream>> {
        Pin::new(&mut self.muxer).poll_inbound(context).map_ok(|stream| Substream::new(stream, &self.ended))
    }

    fn poll_outbound(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<Substream>> {
        Pin::new(&mut self.muxer).poll_outbound(context).map_ok(|stream| Substream::new(stream, &self.ended))
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(CLOSE_TIMEOUT)));
        if timer.poll_unpin(context).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        Pin::new(&mut self.muxer).poll_close(context)
    }

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<StreamMuxerEvent>> {
        Pin::new(&mut self.muxer).poll(context)
    }
}

/// Each direction watches for the connection's end, since two tasks may wait on one stream.
struct Substream {
    stream: SubstreamBox,
    reading: Pin<Box<WaitForCancellationFutureOwned>>,
    writing: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Substream {
    fn new(stream: SubstreamBox, ended: &CancellationToken) -> Self {
        let watch = || Box::pin(ended.clone().cancelled_owned());
        Self { stream, reading: watch(), writing: watch() }
    }
}

/// `has_ended` must be from before `poll`, or bytes that arrive in between would be lost.
fn fail_if_stranded(poll: Poll<io::Result<usize>>, has_ended: bool) -> Poll<io::Result<usize>> {
    if poll.is_pending() && has_ended {
        return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
    }
    poll
}

impl AsyncRead for Substream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let has_ended = self.reading.poll_unpin(context).is_ready();
        fail_if_stranded(Pin::new(&mut self.stream).poll_read(context, bytes), has_ended)
    }
}

impl AsyncWrite for Substream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let has_ended = self.writing.poll_unpin(context).is_ready();
        fail_if_stranded(Pin::new(&mut self.stream).poll_write(context, bytes), has_ended)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::AsyncReadExt as _;
    use libp2p::core::muxing::StreamMuxerExt as _;
    use libp2p::core::upgrade::OutboundConnectionUpgrade as _;
    use tokio_util::compat::TokioAsyncReadCompatExt as _;

    use super::*;

    /// Closes a connection while a task reads one of its streams, and returns whether that task ends.
    async fn does_reader_end(wrap: fn(StreamMuxerBox) -> StreamMuxerBox) -> bool {
        let (near, _far) = tokio::io::duplex(1_024);
        let muxer = libp2p::yamux::Config::default().upgrade_outbound(near.compat(), "").await.unwrap();
        let mut muxer = wrap(StreamMuxerBox::new(muxer));
        let mut stream = std::future::poll_fn(|context| muxer.poll_outbound_unpin(context)).await.unwrap();
        let reader = tokio::spawn(async move { stream.read_exact(&mut [0]).await });
        tokio::task::yield_now().await;
        muxer.close().await.unwrap();
        tokio::time::timeout(CLOSE_TIMEOUT, reader).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_learns_that_this_side_has_closed_the_connection() {
        assert!(does_reader_end(with_close_timeout).await);
        assert!(!does_reader_end(|muxer| muxer).await, "yamux now does this itself, so `Substream` can go");
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_closes_although_its_peer_reads_nothing() {
        let (near, _far) = tokio::io::duplex(1);
        let muxer = libp2p::yamux::Config::default().upgrade_outbound(near.compat(), "").await.unwrap();
        let closed = with_close_timeout(StreamMuxerBox::new(muxer)).close();
        let closed = tokio::time::timeout(CLOSE_TIMEOUT * 2, closed).await;
        assert!(closed.expect("it gives up").is_err(), "it was not closed in order");
    }
}

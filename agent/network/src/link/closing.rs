//! Limits how long a connection may take to close.
//!
//! libp2p reports a connection as closed only after an orderly end, and a WebSocket waits for the peer's part in that. If
//! the peer is gone, or this machine has another address, the link would count as up until TCP gives up.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt as _;
use libp2p::core::muxing::{StreamMuxer, StreamMuxerBox, StreamMuxerEvent, SubstreamBox};
use tokio::time::{Sleep, sleep};

const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn with_close_timeout(muxer: StreamMuxerBox) -> StreamMuxerBox {
    StreamMuxerBox::new(TimedClose { muxer, timer: None })
}

struct TimedClose {
    muxer: StreamMuxerBox,
    timer: Option<Pin<Box<Sleep>>>,
}

impl StreamMuxer for TimedClose {
    type Substream = SubstreamBox;
    type Error = io::Error;

    fn poll_inbound(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<SubstreamBox>> {
        Pin::new(&mut self.muxer).poll_inbound(context)
    }

    fn poll_outbound(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<SubstreamBox>> {
        Pin::new(&mut self.muxer).poll_outbound(context)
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

#[cfg(test)]
mod tests {
    use libp2p::core::muxing::StreamMuxerExt as _;
    use libp2p::core::upgrade::OutboundConnectionUpgrade as _;
    use tokio_util::compat::TokioAsyncReadCompatExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_closes_although_its_peer_reads_nothing() {
        let (near, _far) = tokio::io::duplex(1);
        let muxer = libp2p::yamux::Config::default().upgrade_outbound(near.compat(), "").await.unwrap();
        let closed = with_close_timeout(StreamMuxerBox::new(muxer)).close();
        let closed = tokio::time::timeout(CLOSE_TIMEOUT * 2, closed).await;
        assert!(closed.expect("it gives up").is_err(), "it was not closed in order");
    }
}

//! Piece streams: substreams of `/groundswell/pieces/1`, handed on as plain readers and writers.
//!
//! The `transfer` module defines their content. This file only bounds the streams waiting to be picked up, and refuses
//! further ones.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::StreamExt as _;
use groundswell_config::addresses::node_of;
use groundswell_protocol::identity::NodeId;
use libp2p::{Stream, StreamProtocol};
use libp2p_stream::IncomingStreams;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt as _};

use super::streams;
use super::usage::{InUse, Usage};

pub(super) const PROTOCOL: StreamProtocol = StreamProtocol::new("/groundswell/pieces/1");

/// Streams that peers have opened to ask for pieces, with the key of the peer.
pub type IncomingPieces = mpsc::Receiver<(NodeId, PieceStream)>;

/// A stream of piece traffic with one peer. Closing it or dropping it ends only this stream.
pub struct PieceStream<S = Compat<Stream>> {
    stream: S,
    in_use: InUse,
}

impl<S> PieceStream<S> {
    pub(super) fn irreplaceable(stream: S, mut in_use: InUse) -> Self {
        in_use.mark_irreplaceable();
        Self { stream, in_use }
    }
}

impl PieceStream {
    pub(super) fn new(stream: Stream, in_use: InUse) -> Self {
        Self { stream: stream.compat(), in_use }
    }

    /// Lets a full node close this stream's link while no bytes flow. Its user must be able to go on over a new stream.
    pub(crate) fn resumable(mut self) -> Self {
        self.in_use.mark_resumable();
        self
    }
}

impl<S> std::fmt::Debug for PieceStream<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PieceStream")
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PieceStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let outcome = ready!(Pin::new(&mut self.stream).poll_read(cx, buf));
        self.in_use.mark_read();
        self.in_use.note_bytes();
        Poll::Ready(outcome)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PieceStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let outcome = ready!(Pin::new(&mut self.stream).poll_write(cx, buf));
        self.in_use.note_bytes();
        Poll::Ready(outcome)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Accepts, greets and forwards incoming streams until the link shuts down.
pub(super) async fn accept(
    mut incoming: IncomingStreams,
    usage: Usage,
    taken: mpsc::Sender<(NodeId, PieceStream)>,
) {
    let mut greetings = JoinSet::new();
    loop {
        tokio::select! {
            Some((peer, stream)) = incoming.next() => {
                let Some(node) = node_of(&peer) else { continue };
                // If the queue is full, drop the stream; the peer sees it end without a greeting.
                let Ok(permit) = taken.clone().try_reserve_owned() else { continue };
                let in_use = usage.accept(node);
                greetings.spawn(async move {
                    let mut stream = stream;
                    if streams::greet(&mut stream).await.is_ok() {
                        permit.send((node, PieceStream::new(stream, in_use)));
                    }
                });
            }
            Some(_) = greetings.join_next() => {}
            else => return,
        }
    }
}

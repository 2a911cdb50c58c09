//! One HTTP request to a server on this machine.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, to_bytes};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWrite;
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;

/// Ignores failed writes. A server may answer, say with 413, and close before it has read the request; if it has not
/// answered, reading fails.
struct LenientWriter(OwnedWriteHalf);

impl AsyncWrite for LenientWriter {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes).map(|written| written.or(Ok(bytes.len())))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

/// Of a head, and of what is read or written at once, on either side of the proxy.
pub(super) const BUFFER_MAX: usize = 64 << 10;

/// Each request has a connection of its own: a server may close an idle one just as it is used again.
pub(super) async fn send(to: SocketAddr, request: Request<Body>) -> io::Result<Response<Incoming>> {
    let stream = TcpStream::connect(to).await?;
    stream.set_nodelay(true)?;
    let (reader, writer) = stream.into_split();
    let stream = TokioIo::new(tokio::io::join(reader, LenientWriter(writer)));
    let mut builder = hyper::client::conn::http1::Builder::new();
    let (mut sender, connection) =
        builder.max_buf_size(BUFFER_MAX).handshake(stream).await.map_err(explain)?;
    tokio::spawn(connection.with_upgrades());
    sender.send_request(request).await.map_err(explain)
}

/// Fails for an answer of more than `bytes_max`.
pub(super) async fn fetch(
    to: SocketAddr,
    request: Request<Body>,
    bytes_max: usize,
) -> io::Result<(StatusCode, Bytes)> {
    let (head, body) = send(to, request).await?.into_parts();
    Ok((head.status, to_bytes(Body::new(body), bytes_max).await.map_err(explain)?))
}

fn explain(error: impl Error) -> io::Error {
    io::Error::other(error.source().map_or_else(|| error.to_string(), ToString::to_string))
}

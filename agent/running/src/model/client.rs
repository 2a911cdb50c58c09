//! One HTTP request to a server on this machine.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use groundswell_http::Body;
use groundswell_http::client::{self, Answer};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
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

async fn ask(to: SocketAddr, request: Request<Body>) -> io::Result<Answer> {
    let stream = TcpStream::connect(to).await?;
    stream.set_nodelay(true)?;
    let (reader, writer) = stream.into_split();
    client::send(Box::new(tokio::io::join(reader, LenientWriter(writer))), request, BUFFER_MAX).await
}

pub(super) async fn send(to: SocketAddr, request: Request<Body>) -> io::Result<Response<Incoming>> {
    ask(to, request).await.map(Answer::into_response)
}

/// Fails for an answer of more than `bytes_max`.
pub(super) async fn fetch(
    to: SocketAddr,
    request: Request<Body>,
    bytes_max: usize,
) -> io::Result<(StatusCode, Vec<u8>)> {
    let mut answer = ask(to, request).await?;
    match answer.read(bytes_max).await? {
        body if body.len() > bytes_max => Err(io::Error::other("length limit exceeded")),
        body => Ok((answer.status(), body)),
    }
}

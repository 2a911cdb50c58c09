//! Connections to the program, or to another proxy on this machine.
//!
//! Each client has its own, in the client's version of HTTP if the program speaks that. So the program sees what it would see without a proxy.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use groundswell_http::Body;
use groundswell_http::connection::{Connection, Failure};
use http_body_util::{BodyExt, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::header::TRANSFER_ENCODING;
use hyper::{Request, Response, StatusCode, Version};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, OnceCell};

use crate::translating::{speaks_http2, to_http1};

/// The largest head, and the most that is read or written at once, on either side of the proxy.
pub(crate) const BUFFER_MAX: usize = 64 << 10;
/// How long an idle HTTP/1 connection is reused. Servers close an idle connection after a second or more. A request
/// that is sent just then would be lost.
pub(crate) const REUSE_WITHIN: Duration = Duration::from_millis(500);

/// Ignores failed writes. A server may answer, say with 413, and close before it has read the request; if it has not
/// answered, reading fails.
pub(crate) struct LenientStream<S>(pub(crate) S);

impl<S: AsyncRead + Unpin> AsyncRead for LenientStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(task, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for LenientStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(task, bytes).map(|written| written.or(Ok(bytes.len())))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let total_length = |_| Ok(parts.iter().map(|part| part.len()).sum());
        Pin::new(&mut self.0).poll_write_vectored(task, parts).map(|written| written.or_else(total_length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(task)
    }
}

/// Sends one client's requests to a server.
pub(crate) struct Upstream {
    pub(crate) address: SocketAddr,
    /// Sent first on each connection.
    proxy_header: Option<Arc<str>>,
    /// The connection that the next request may reuse.
    cached: Mutex<Option<Connection>>,
    /// Whether the program speaks HTTP/2, found out once for all clients of a port. It is `None` for another proxy.
    speaks_http2: Option<Arc<OnceCell<bool>>>,
}

/// Returns the header of version 1 of the PROXY protocol.
pub(crate) fn proxy_header(from: SocketAddr, to: SocketAddr) -> Arc<str> {
    let from_ip = from.ip().to_canonical();
    let to_ip = to.ip().to_canonical();
    let family = if from_ip.is_ipv4() { "TCP4" } else { "TCP6" };
    format!("PROXY {family} {from_ip} {to_ip} {} {}\r\n", from.port(), to.port()).into()
}

impl Upstream {
    pub(crate) fn new(address: SocketAddr, proxy_header: Option<Arc<str>>) -> Self {
        Self { address, proxy_header, cached: Mutex::default(), speaks_http2: None }
    }

    pub(crate) fn with_http2_cache(self, speaks_http2: Arc<OnceCell<bool>>) -> Self {
        Self { speaks_http2: Some(speaks_http2), ..self }
    }

    /// Opens a connection to find out whether the server speaks HTTP/2.
    pub(crate) async fn probe_http2(&self) -> io::Result<bool> {
        speaks_http2(self.connect().await?).await
    }

    async fn needs_http1(&self) -> bool {
        let Some(known) = &self.speaks_http2 else { return false };
        // A server of HTTP/2 would not have kept silent.
        !known.get_or_try_init(|| self.probe_http2()).await.is_ok_and(|speaks| *speaks)
    }

    pub(crate) async fn connect(&self) -> io::Result<TcpStream> {
        let mut stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        if let Some(header) = &self.proxy_header {
            stream.write_all(header.as_bytes()).await?;
        }
        Ok(stream)
    }

    async fn open(&self, version: Version) -> io::Result<Connection> {
        let stream = self.connect().await?;
        match version {
            Version::HTTP_2 => Connection::http2(Box::new(stream), BUFFER_MAX).await,
            _ => Connection::http1(Box::new(LenientStream(stream)), BUFFER_MAX).await,
        }
    }

    /// Sends a request over a new connection that serves nothing else.
    pub(crate) async fn send_once(&self, request: Request<Body>) -> io::Result<Response<Incoming>> {
        let mut connection = self.open(request.version()).await?;
        connection.send(request).await.map_err(|failure| failure.error)
    }

    /// Sends a request, over the cached connection if possible. If a reused one fails, a request that is safe to repeat
    /// is sent once more. `idle` is the time since the previous answer has ended.
    pub(crate) async fn send(
        &self,
        mut request: Request<Body>,
        idle: Duration,
    ) -> io::Result<Response<Incoming>> {
        let is_http2 = request.version() == Version::HTTP_2;
        if is_http2 && Box::pin(self.needs_http1()).await {
            to_http1(&mut request);
            // Its client's other requests must not wait for it.
            let mut response = Box::pin(self.send_once(request)).await?;
            response.headers_mut().remove(TRANSFER_ENCODING);
            return Ok(response);
        }

        let mut cached = self.cached.lock().await;
        let is_stale = !is_http2 && idle >= REUSE_WITHIN;
        cached.take_if(|connection| !connection.is_ready() || is_stale);
        let is_reused = cached.is_some();
        let connection = match &mut *cached {
            Some(connection) => connection,
            // Boxed, since the future of every request would have its size.
            None => cached.insert(Box::pin(self.open(request.version())).await?),
        };

        let may_repeat = is_reused && request.method().is_idempotent() && request.body().is_end_stream();
        let mut copy = None;
        if may_repeat {
            let (head, body) = request.into_parts();
            copy = Some(head.clone());
            request = Request::from_parts(head, body);
        }

        let answer = connection.send(request);
        drop(cached);
        match answer.await {
            Ok(response) => Ok(response),
            Err(Failure { unsent, error }) => {
                let retry = match (unsent, copy) {
                    (Some(request), _) if is_reused => *request,
                    (_, Some(head)) => Request::from_parts(head, Body::empty()),
                    _ => return Err(error),
                };
                Box::pin(self.send_once(retry)).await
            }
        }
    }

    /// Sends a request, and returns the status and the whole body. Fails for an answer of more than `bytes_max`.
    pub(crate) async fn fetch(
        &self,
        request: Request<Body>,
        bytes_max: usize,
    ) -> io::Result<(StatusCode, Vec<u8>)> {
        let (head, body) = self.send_once(request).await?.into_parts();
        let body = Limited::new(body, bytes_max).collect().await.map_err(io::Error::other)?;
        Ok((head.status, body.to_bytes().into()))
    }
}

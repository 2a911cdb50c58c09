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

/// Of a head, and of what is read or written at once, on either side of the proxy.
pub(crate) const BUFFER_MAX: usize = 64 << 10;
/// Servers close an idle connection after a second or more. A request that is sent just then would be lost.
const REUSE_WITHIN: Duration = Duration::from_millis(500);

/// Ignores failed writes. A server may answer, say with 413, and close before it has read the request; if it has not
/// answered, reading fails.
struct Lenient(TcpStream);

impl AsyncRead for Lenient {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(task, into)
    }
}

impl AsyncWrite for Lenient {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(task, bytes).map(|written| written.or(Ok(bytes.len())))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let all = |_| Ok(parts.iter().map(|part| part.len()).sum());
        Pin::new(&mut self.0).poll_write_vectored(task, parts).map(|written| written.or_else(all))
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

pub(crate) struct Upstream {
    pub(crate) address: SocketAddr,
    /// Sent first on each connection.
    proxy_header: Option<Arc<str>>,
    kept: Mutex<Option<Connection>>,
    /// Found out once for all clients of a port. `None` for another proxy.
    speaks_http2: Option<Arc<OnceCell<bool>>>,
}

/// Version 1 of the PROXY protocol. `None` stands for the proxy itself.
pub(crate) fn proxy_header(client_and_server: Option<[SocketAddr; 2]>) -> Arc<str> {
    let Some([from, to]) = client_and_server else { return "PROXY UNKNOWN\r\n".into() };
    let from_ip = from.ip().to_canonical();
    let to_ip = to.ip().to_canonical();
    let family = if from_ip.is_ipv4() { "TCP4" } else { "TCP6" };
    format!("PROXY {family} {from_ip} {to_ip} {} {}\r\n", from.port(), to.port()).into()
}

impl Upstream {
    pub(crate) fn new(address: SocketAddr, proxy_header: Option<Arc<str>>) -> Self {
        Self { address, proxy_header, kept: Mutex::default(), speaks_http2: None }
    }

    pub(crate) fn of_program(self, speaks_http2: Arc<OnceCell<bool>>) -> Self {
        Self { speaks_http2: Some(speaks_http2), ..self }
    }

    /// Returns whether it speaks HTTP/2.
    pub(crate) async fn greet(&self) -> io::Result<bool> {
        speaks_http2(self.connect().await?).await
    }

    async fn needs_http1(&self) -> bool {
        let Some(known) = &self.speaks_http2 else { return false };
        // A server of HTTP/2 would not have kept silent.
        !known.get_or_try_init(|| self.greet()).await.is_ok_and(|speaks| *speaks)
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
            _ => Connection::http1(Box::new(Lenient(stream)), BUFFER_MAX).await,
        }
    }

    /// Over a connection that serves nothing else.
    pub(crate) async fn send_once(&self, request: Request<Body>) -> io::Result<Response<Incoming>> {
        let mut connection = self.open(request.version()).await?;
        connection.send(request).await.map_err(|failure| failure.error)
    }

    /// `idle` is the time since the answer before has ended.
    pub(crate) async fn send(
        &self,
        mut request: Request<Body>,
        idle: Duration,
    ) -> io::Result<Response<Incoming>> {
        let is_shared = request.version() == Version::HTTP_2;
        if is_shared && Box::pin(self.needs_http1()).await {
            to_http1(&mut request);
            // Its client's other requests must not wait for it.
            let mut response = Box::pin(self.send_once(request)).await?;
            response.headers_mut().remove(TRANSFER_ENCODING);
            return Ok(response);
        }
        let mut kept = self.kept.lock().await;
        kept.take_if(|connection| !connection.is_ready() || !is_shared && idle >= REUSE_WITHIN);
        let is_reused = kept.is_some();
        let connection = match &mut *kept {
            Some(connection) => connection,
            // Boxed, since the future of every request would have its size.
            None => kept.insert(Box::pin(self.open(request.version())).await?),
        };
        let may_repeat = is_reused && request.method().is_idempotent() && request.body().is_end_stream();
        let mut copy = None;
        if may_repeat {
            let (head, body) = request.into_parts();
            copy = Some(head.clone());
            request = Request::from_parts(head, body);
        }
        let answer = connection.send(request);
        drop(kept);
        match answer.await {
            Ok(response) => Ok(response),
            Err(Failure { unsent, error }) => {
                let again = unsent.filter(|_| is_reused).map(|request| *request);
                let again = again.or(copy.map(|head| Request::from_parts(head, Body::empty())));
                Box::pin(self.send_once(again.ok_or(error)?)).await
            }
        }
    }

    /// Fails for an answer of more than `bytes_max`.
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

//! Accepts connections, answers them within limits, and ends them in order.
//!
//! [`serve`] does it all. A server that has more to do with each connection, such as TLS, calls the two halves itself:
//! [`accept`] and [`serve_connection`].

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream, unix};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tower_service::Service;

use crate::{Body, Stream};

/// How long answers that are under way may take once [`serve`] is stopped.
const GRACE: Duration = Duration::from_secs(2);
/// The pause after a failed accept, for which usually no file descriptor was left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Requests at once on one connection of HTTP/2.
const STREAMS_MAX: u32 = 1_000;
/// A client of HTTP/2 is asked this often whether it is there, and has as long to answer.
const PING_EVERY: Duration = Duration::from_secs(60);

/// What a server allows its clients.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// How many connections are served at once. Further ones wait in the listener's queue.
    pub connections: usize,
    /// Bytes of a request's head, and of what is read or written at once.
    pub buffer: usize,
    /// How long a request's head may take, with the idle time before it.
    pub head_time: Duration,
    /// A TCP connection ends if its client takes nothing of an answer for that long, which frees the answer.
    pub unread_time: Option<Duration>,
}

/// What answers requests.
#[derive(Clone)]
pub struct Handler(Arc<dyn Fn(Request<Incoming>) -> BoxFuture<'static, Response<Body>> + Send + Sync>);

impl Handler {
    pub fn new<F>(answer: impl Fn(Request<Incoming>) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        Self(Arc::new(move |request| answer(request).boxed()))
    }

    /// Takes an axum router, which is always ready.
    pub fn of_router<R>(router: R) -> Self
    where
        R: Service<Request<Incoming>, Response = Response<Body>, Error = !, Future: Send>,
        R: Clone + Send + Sync + 'static,
    {
        Self::new(move |request| router.clone().call(request).map(|Ok(response)| response))
    }

    pub fn answer(&self, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        self.0(request)
    }
}

/// A TCP or Unix listener.
pub trait Listener {
    type Stream: Stream + 'static;
    type Address;

    fn next(&self, limits: Limits) -> impl Future<Output = io::Result<(Self::Stream, Self::Address)>> + Send;
}

impl Listener for UnixListener {
    type Stream = UnixStream;
    type Address = unix::SocketAddr;

    async fn next(&self, _: Limits) -> io::Result<(UnixStream, unix::SocketAddr)> {
        self.accept().await
    }
}

impl Listener for TcpListener {
    type Stream = TcpStream;
    type Address = SocketAddr;

    #[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
    async fn next(&self, limits: Limits) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, from) = self.accept().await?;
        // Options fail only on a connection that has ended.
        let _ = stream.set_nodelay(true);
        #[cfg(target_os = "linux")]
        if let Some(time) = limits.unread_time {
            let milliseconds = u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
            let _ = rustix::net::sockopt::set_tcp_user_timeout(&stream, milliseconds);
        }
        Ok((stream, from))
    }
}

/// A connection's place among those of its listener. It must be kept until the connection ends.
pub type Place = OwnedSemaphorePermit;

/// Serves until `stop`. Then closes the listener and idle connections, and briefly waits for answers under way.
pub async fn serve(listener: impl Listener, limits: Limits, handler: Handler, stop: CancellationToken) {
    let mut connections = JoinSet::new();
    let accepting = accept(listener, limits, |stream, _, place| {
        // Free the tasks of connections that have ended.
        while connections.try_join_next().is_some() {}
        let closing = stop.clone().cancelled_owned().boxed();
        let serving = serve_connection(Box::new(stream), limits, handler.clone(), closing);
        connections.spawn(serving.map(|()| drop(place)));
    });
    stop.run_until_cancelled(accepting).await;
    let _ = timeout(GRACE, async { while connections.join_next().await.is_some() {} }).await;
}

/// Passes each connection to `take`. Runs until it is dropped.
pub async fn accept<L: Listener>(
    listener: L,
    limits: Limits,
    mut take: impl FnMut(L::Stream, L::Address, Place),
) {
    let places = Arc::new(Semaphore::new(limits.connections));
    let mut is_failing = false;
    while let Ok(place) = Arc::clone(&places).acquire_owned().await {
        match listener.next(limits).await {
            Ok((stream, from)) => {
                is_failing = false;
                take(stream, from, place);
            }
            Err(error) => {
                if !is_failing {
                    is_failing = true;
                    tracing::warn!("An HTTP connection cannot be accepted: {error}.");
                }
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Answers requests until the client leaves, or `closing` ends and no answer is under way. Errors are the client's.
pub fn serve_connection(
    stream: Box<dyn Stream>,
    limits: Limits,
    handler: Handler,
    closing: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let service = service_fn(move |request| handler.answer(request).map(Ok::<_, !>));
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(limits.head_time).max_buf_size(limits.buffer);
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service).with_upgrades());
        tokio::select! {
            _ = &mut connection => return,
            () = closing => connection.as_mut().graceful_shutdown(),
        }
        let _ = connection.await;
    })
}

/// Does what [`serve_connection`] does, for a client that begins with HTTP/2. When `closing` ends, the client is told
/// to send no further requests.
pub fn serve_http2(
    stream: Box<dyn Stream>,
    limits: Limits,
    handler: Handler,
    closing: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    serve_http2_streams(stream, limits, STREAMS_MAX, handler, closing)
}

/// Does what [`serve_http2`] does, with at most `streams_max` requests at once.
pub fn serve_http2_streams(
    stream: Box<dyn Stream>,
    limits: Limits,
    streams_max: u32,
    handler: Handler,
    closing: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let service = service_fn(move |request| handler.answer(request).map(Ok::<_, !>));
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.timer(TokioTimer::new()).keep_alive_interval(PING_EVERY).keep_alive_timeout(PING_EVERY);
        builder.max_concurrent_streams(streams_max).max_send_buf_size(limits.buffer);
        builder.max_header_list_size(u32::try_from(limits.buffer).unwrap_or(u32::MAX));
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
        tokio::select! {
            _ = &mut connection => return,
            () = closing => connection.as_mut().graceful_shutdown(),
        }
        let _ = timeout(limits.head_time, connection).await;
    })
}

#[cfg(test)]
mod tests;

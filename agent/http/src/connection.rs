//! A connection that carries many requests. It ends once it is dropped and its answers have been read or dropped.

use std::io;

use futures::future::{BoxFuture, FutureExt, TryFutureExt};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};

use crate::client::{open_http1, with_cause};
use crate::{Body, Stream};

/// The client's end of an HTTP/1 or HTTP/2 connection.
pub struct Connection(Sender);

enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

/// Why a request got no answer.
pub struct Failure {
    /// The request, if none of it was sent.
    pub unsent: Option<Box<Request<Body>>>,
    pub error: io::Error,
}

impl From<TrySendError<Request<Body>>> for Failure {
    fn from(mut failed: TrySendError<Request<Body>>) -> Self {
        Self { unsent: failed.take_message().map(Box::new), error: with_cause(failed.into_error()) }
    }
}

impl Connection {
    /// Starts HTTP/1. `buffer_max` bounds an answer's head, and what is read or written at once.
    pub fn http1(stream: Box<dyn Stream>, buffer_max: usize) -> BoxFuture<'static, io::Result<Self>> {
        open_http1(stream, buffer_max).map_ok(|(sender, _)| Self(Sender::Http1(sender))).boxed()
    }

    /// Starts HTTP/2 without TLS and without an upgrade, as gRPC is spoken inside a network.
    pub fn http2(stream: Box<dyn Stream>, buffer_max: usize) -> BoxFuture<'static, io::Result<Self>> {
        Box::pin(async move {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder
                .max_send_buf_size(buffer_max)
                .max_header_list_size(u32::try_from(buffer_max).unwrap_or(u32::MAX));
            let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(with_cause)?;
            tokio::spawn(connection);
            Ok(Self(Sender::Http2(sender)))
        })
    }

    /// Whether it is open, and takes a request now.
    pub fn is_ready(&self) -> bool {
        match &self.0 {
            Sender::Http1(sender) => sender.is_ready(),
            Sender::Http2(sender) => sender.is_ready(),
        }
    }

    /// Whether it will take no request any more.
    pub fn is_closed(&self) -> bool {
        match &self.0 {
            Sender::Http1(sender) => sender.is_closed(),
            Sender::Http2(sender) => sender.is_closed(),
        }
    }

    /// Sends a request. Returns when the answer's head is there.
    pub fn send(
        &mut self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Incoming>, Failure>> {
        match &mut self.0 {
            Sender::Http1(sender) => sender.try_send_request(request).err_into().boxed(),
            Sender::Http2(sender) => sender.try_send_request(request).err_into().boxed(),
        }
    }
}

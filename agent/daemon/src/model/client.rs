//! One HTTP request to a server on this machine.

use std::error::Error;
use std::io;
use std::net::SocketAddr;

use axum::body::{Body, Bytes, to_bytes};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

/// Each request has a connection of its own: a server may close an idle one just as it is used again.
pub(super) async fn send(to: SocketAddr, request: Request<Body>) -> io::Result<Response<Incoming>> {
    let stream = TcpStream::connect(to).await?;
    stream.set_nodelay(true)?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(explain)?;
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

//! Accepts connections, and lets them end without losing a request.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::sleep;

use super::answering::Proxy;
use crate::model::client::BUFFER_MAX;

/// When the service ends, a busy client is told with its next answer to reconnect. A connection that stays idle this
/// long, after any answer under way, is closed; closing at once would cut off a request that is just being sent.
const IDLE_TIME: Duration = Duration::from_secs(2);
const TLS_HANDSHAKE: u8 = 0x16;
/// For each port. Further ones wait in its queue.
const CONNECTIONS_MAX: usize = 4_096;
/// For the next request. Longer than load balancers keep an unused connection.
const UNUSED_MAX: Duration = Duration::from_secs(15 * 60);

/// A connection's place among those of its port. What takes the connection over keeps it.
pub(super) type Place = Arc<OwnedSemaphorePermit>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Model,
    /// From the old version's proxy.
    FromProxy,
    /// Passed on unread to this address.
    Other(SocketAddr),
}

pub(super) fn accept(proxy: &Arc<Proxy>, listener: TcpListener, kind: Kind) {
    let proxy = Arc::clone(proxy);
    tokio::spawn(async move {
        let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let next = async || (Arc::clone(&places).acquire_owned().await, listener.accept().await);
        while let Some((Ok(place), accepted)) = proxy.ending.run_until_cancelled(next()).await {
            match accepted {
                Ok((stream, peer)) => {
                    proxy.work.spawn(serve(Arc::clone(&proxy), stream, peer, kind, place.into()));
                }
                // Out of descriptors.
                Err(_) => sleep(Duration::from_millis(50)).await,
            }
        }
    });
}

async fn serve(
    proxy: Arc<Proxy>,
    stream: TcpStream,
    peer: SocketAddr,
    kind: Kind,
    place: Place,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    socket2::SockRef::from(&stream).set_keepalive(true)?;
    if let Kind::Other(address) = kind {
        proxy.relays.spawn(relay(stream, address, place));
        return Ok(());
    }
    // A request holds a receiver until its answer is sent.
    let busy = watch::Sender::new(());
    let mut has_idled = std::pin::pin!(async {
        proxy.ending.cancelled().await;
        busy.closed().await;
        sleep(IDLE_TIME).await;
    });
    let mut first = [0; 3];
    tokio::select! {
        peeked = stream.peek(&mut first) => peeked?,
        () = &mut has_idled => return Ok(()),
        () = sleep(UNUSED_MAX) => return Ok(()),
    };
    if first[0] == TLS_HANDSHAKE || &first == b"PRI" {
        proxy.relays.spawn(relay(stream, proxy.server, place));
        return Ok(());
    }
    let client = (kind == Kind::Model).then(|| peer.ip().to_canonical());
    let answer = service_fn(|mut request: hyper::Request<_>| {
        request.extensions_mut().insert(Arc::clone(&place));
        let (proxy, busy) = (Arc::clone(&proxy), busy.subscribe());
        let holding = move |frame| {
            let _ = &busy;
            frame
        };
        async move { Ok::<_, Infallible>(proxy.answer(request, client).await.map(|body| body.map_frame(holding))) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(UNUSED_MAX).max_buf_size(BUFFER_MAX);
    let connection = builder.serve_connection(TokioIo::new(stream), answer).with_upgrades();
    let mut connection = std::pin::pin!(connection);
    tokio::select! {
        ended = &mut connection => return ended.map_err(io::Error::other),
        () = has_idled => connection.as_mut().graceful_shutdown(),
    }
    connection.await.map_err(io::Error::other)
}

async fn relay(mut client: TcpStream, to: SocketAddr, _place: Place) -> io::Result<()> {
    let mut server = TcpStream::connect(to).await?;
    server.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}

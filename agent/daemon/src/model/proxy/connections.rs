//! Accepts connections, and lets them end without losing a request.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::sleep;

use super::answering::Proxy;

/// When the service ends, a busy client is told with its next answer to reconnect. A connection that stays idle this
/// long, after any answer under way, is closed; closing at once would cut off a request that is just being sent.
const IDLE_TIME: Duration = Duration::from_secs(2);
const TLS_HANDSHAKE: u8 = 0x16;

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
        while let Some(accepted) = proxy.ending.run_until_cancelled(listener.accept()).await {
            match accepted {
                Ok((stream, peer)) => drop(proxy.work.spawn(serve(Arc::clone(&proxy), stream, peer, kind))),
                // Out of descriptors.
                Err(_) => sleep(Duration::from_millis(50)).await,
            }
        }
    });
}

async fn serve(proxy: Arc<Proxy>, stream: TcpStream, peer: SocketAddr, kind: Kind) -> io::Result<()> {
    stream.set_nodelay(true)?;
    socket2::SockRef::from(&stream).set_keepalive(true)?;
    if let Kind::Other(address) = kind {
        proxy.relays.spawn(relay(stream, address));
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
    };
    if first[0] == TLS_HANDSHAKE || &first == b"PRI" {
        proxy.relays.spawn(relay(stream, proxy.server));
        return Ok(());
    }
    let client = (kind == Kind::Model).then(|| peer.ip().to_canonical());
    let answer = service_fn(|request| {
        let (proxy, busy) = (Arc::clone(&proxy), busy.subscribe());
        let holding = move |frame| {
            let _ = &busy;
            frame
        };
        async move { Ok::<_, Infallible>(proxy.answer(request, client).await.map(|body| body.map_frame(holding))) }
    });
    let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), answer).with_upgrades();
    let mut connection = std::pin::pin!(connection);
    tokio::select! {
        ended = &mut connection => return ended.map_err(io::Error::other),
        () = has_idled => connection.as_mut().graceful_shutdown(),
    }
    connection.await.map_err(io::Error::other)
}

async fn relay(mut client: TcpStream, to: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(to).await?;
    server.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}

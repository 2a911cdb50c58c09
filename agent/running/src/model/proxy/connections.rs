//! Accepts connections, and lets them end without losing a request.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use groundswell_http::Body;
use groundswell_http::server::{self, Handler, Limits};
use http_body_util::BodyExt;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::sleep;

use super::answering::Proxy;
use crate::model::client::BUFFER_MAX;

/// When the service ends, a busy client is told with its next answer to reconnect. A connection that stays idle this
/// long, after any answer under way, is closed; closing at once would cut off a request that is just being sent.
const IDLE_TIME: Duration = Duration::from_secs(2);
const TLS_HANDSHAKE: u8 = 0x16;
/// For each port.
const LIMITS: Limits = Limits {
    connections: 4_096,
    buffer: BUFFER_MAX,
    // Longer than load balancers keep an unused connection.
    head_time: Duration::from_secs(15 * 60),
    unread_time: None,
};

/// What takes a connection over keeps its place.
pub(super) type Place = Arc<server::Place>;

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
        let accepting = server::accept(listener, LIMITS, |stream, peer, place| {
            proxy.work.spawn(serve(Arc::clone(&proxy), stream, peer, kind, place.into()));
        });
        proxy.ending.run_until_cancelled(accepting).await;
    });
}

async fn serve(
    proxy: Arc<Proxy>,
    stream: TcpStream,
    peer: SocketAddr,
    kind: Kind,
    place: Place,
) -> io::Result<()> {
    socket2::SockRef::from(&stream).set_keepalive(true)?;
    if let Kind::Other(address) = kind {
        proxy.relays.spawn(relay(stream, address, place));
        return Ok(());
    }
    // A request holds a receiver until its answer is sent.
    let busy = watch::Sender::new(());
    let (ending, requests) = (proxy.ending.clone(), busy.clone());
    let mut has_idled = Box::pin(async move {
        ending.cancelled().await;
        requests.closed().await;
        sleep(IDLE_TIME).await;
    });
    let mut first = [0; 3];
    tokio::select! {
        peeked = stream.peek(&mut first) => peeked?,
        () = &mut has_idled => return Ok(()),
        () = sleep(LIMITS.head_time) => return Ok(()),
    };
    if first[0] == TLS_HANDSHAKE || &first == b"PRI" {
        proxy.relays.spawn(relay(stream, proxy.server, place));
        return Ok(());
    }
    let client = (kind == Kind::Model).then(|| peer.ip().to_canonical());
    let handler = Handler::new(move |mut request| {
        request.extensions_mut().insert(Arc::clone(&place));
        let (proxy, busy) = (Arc::clone(&proxy), busy.subscribe());
        let holding = move |frame| {
            let _ = &busy;
            frame
        };
        async move { proxy.answer(request, client).await.map(|body| Body::new(body.map_frame(holding))) }
    });
    server::serve_connection(Box::new(stream), LIMITS, handler, has_idled).await;
    Ok(())
}

async fn relay(mut client: TcpStream, to: SocketAddr, _place: Place) -> io::Result<()> {
    let mut server = TcpStream::connect(to).await?;
    server.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}

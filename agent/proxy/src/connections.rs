//! Accepts connections, and lets them end without losing a request.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Once};
use std::time::Duration;

use groundswell_http::server::{self, Handler, Limits, Place};
use groundswell_release::definition::{Passing, Protocol};
use groundswell_running::service::{front_user, print_error, user_of_peer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep};

use crate::activity::{Activity, WatchedStream};
use crate::forwarded::{self, Peer, Scheme};
use crate::forwarding::{Client, Origin};
use crate::relay::relay;
use crate::shared::Proxy;
use crate::sniffing;
use crate::upstream::{BUFFER_MAX, Upstream, proxy_header};

/// Where no other version takes over, clients wait for this one's end. So a connection is then closed once it has been
/// idle this long; closing at once would cut off a request that is just being sent.
pub(crate) const SHUTDOWN_IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the first byte of a connection, and from the first byte of a head to its last.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// How long an unused connection is kept. Load balancers keep theirs for less.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;
const HTTP2_PREFACE: &[u8; 4] = b"PRI ";
/// The limits of each port.
const LIMITS: Limits = Limits {
    connections: 16_384,
    buffer: BUFFER_MAX,
    head_time: IDLE_TIMEOUT,
    unread_time: Some(Duration::from_secs(300)),
};

/// Where the connections of one listener go.
#[derive(Clone, Copy)]
pub(crate) struct Target {
    pub(crate) address: SocketAddr,
    pub(crate) passing: Passing,
    /// The connections come from another version's proxy.
    pub(crate) is_from_proxy: bool,
    /// This is the service's first port, the only one that another version's proxy can reach.
    pub(crate) is_first: bool,
}

/// Spawns a task that accepts and serves the listener's clients until the proxy ends.
pub(crate) fn accept(proxy: &Arc<Proxy>, listener: TcpListener, target: Target) {
    let proxy = Arc::clone(proxy);
    let unread_time = if target.passing.protocol == Protocol::Http { LIMITS.unread_time } else { None };
    tokio::spawn(async move {
        let speaks_http2 = Arc::default();
        let accepting = server::accept(listener, Limits { unread_time, ..LIMITS }, |stream, peer, place| {
            proxy.work.spawn(serve(
                Arc::clone(&proxy),
                stream,
                peer,
                target,
                Arc::clone(&speaks_http2),
                place,
            ));
        });
        proxy.ending.run_until_cancelled(accepting).await;
    });
}

/// Serves one connection: as HTTP/1 or HTTP/2, or by relaying its bytes unread. `place` counts it towards the port's
/// limit of connections.
async fn serve(
    proxy: Arc<Proxy>,
    stream: TcpStream,
    peer: SocketAddr,
    target: Target,
    speaks_http2: Arc<OnceCell<bool>>,
    place: Place,
) -> io::Result<()> {
    socket2::SockRef::from(&stream).set_keepalive(true)?;
    let local = stream.local_addr()?;
    let origin = origin_of(&proxy, target, peer, local).ok_or(io::ErrorKind::PermissionDenied)?;
    let header = target.passing.proxy_protocol.then(|| proxy_header(peer, local));
    let upstream = Upstream::new(target.address, header).with_http2_cache(speaks_http2);
    let activity = Activity::new();

    let is_http = target.passing.protocol != Protocol::Tcp;
    if target.passing.protocol == Protocol::Auto {
        // A pool may open a connection long before either side speaks.
        let sniffed = tokio::select! {
            biased;
            sniffed = sniffing::connect_unless_http(&stream, &upstream) => sniffed?,
            () = until_idle(&proxy, &activity, Duration::MAX) => return Ok(()),
        };
        if let Some(server) = sniffed {
            spawn_relay(&proxy, stream, server, place);
            return Ok(());
        }
    }

    let mut first = [0; HTTP2_PREFACE.len()];
    if is_http {
        tokio::select! {
            biased;
            peeked = peek(&stream, &mut first) => peeked?,
            () = until_idle(&proxy, &activity, HEAD_TIMEOUT) => return Ok(()),
        }
    }
    if !is_http || first[0] == TLS_HANDSHAKE {
        spawn_relay(&proxy, stream, upstream.connect().await?, place);
        return Ok(());
    }
    warn_once_unless_http(first[0]);

    let client = Arc::new(Client {
        proxy: Arc::clone(&proxy),
        upstream,
        activity: activity.clone(),
        origin,
        is_on_first_port: target.is_first,
        // The old version would take this proxy for the client, and might trust it more.
        may_repeat: target.is_first && !target.is_from_proxy && !target.passing.proxy_protocol,
        _place: place,
    });

    let handler = Handler::new(move |request| Arc::clone(&client).answer(request));
    if first == *HTTP2_PREFACE {
        let closing = Box::pin(until_http2_closes(Arc::clone(&proxy), activity.clone()));
        tokio::select! {
            biased;
            () = server::serve_http2(Box::new(stream), LIMITS, handler, closing) => {}
            // A client that does not read while it is idle never learns that it is to leave.
            () = until_idle(&proxy, &activity, Duration::MAX) => {}
        }
        return Ok(());
    }
    let stream = Box::new(WatchedStream::new(stream, activity.clone()));
    tokio::select! {
        biased;
        () = server::serve_connection(stream, LIMITS, handler, Box::pin(std::future::pending())) => {}
        () = until_idle(&proxy, &activity, IDLE_TIMEOUT) => {}
    }
    Ok(())
}

/// Returns `None` for a user who comes by the way of the front or of another version, and is neither.
fn origin_of(proxy: &Proxy, target: Target, peer: SocketAddr, local: SocketAddr) -> Option<Origin> {
    // Root and the service's own user control the program anyway.
    let is_own = |user| user == 0 || user == rustix::process::geteuid().as_raw();
    if target.is_from_proxy {
        let user = user_of_peer(peer, local)?;
        let is_known = is_own(user) || proxy.state().other_user() == Some(user);
        return if is_known { Some(Origin::OtherVersion) } else { None };
    }
    if forwarded::is_front(peer.ip()) {
        let user = user_of_peer(peer, local)?;
        let is_known = is_own(user) || front_user() == Some(user);
        return if is_known { Some(Origin::Front) } else { None };
    }
    // In IPv6 the front has no address of its own.
    let is_local_ipv6 = peer.ip() == local.ip() && peer.ip().to_canonical().is_ipv6();
    if is_local_ipv6 && user_of_peer(peer, local).is_some_and(|user| front_user() == Some(user)) {
        return Some(Origin::Front);
    }
    let is_local = peer.ip().to_canonical().is_loopback() || peer.ip() == local.ip();
    Some(Origin::Direct { peer: Peer::new(peer.ip(), Scheme::Http), is_local })
}

/// Prints a hint the first time that a client begins with a byte that cannot be HTTP.
fn warn_once_unless_http(first_byte: u8) {
    static HINT: Once = Once::new();
    if !first_byte.is_ascii_alphabetic() && !b"\0\r\n".contains(&first_byte) {
        HINT.call_once(|| {
            print_error(&"a client speaks no HTTP: if it is meant to, give the port protocol = \"tcp\"");
        });
    }
}

/// Returns when an HTTP/2 client is to be told to leave. That protocol can do so without losing what it is just sending.
async fn until_http2_closes(proxy: Arc<Proxy>, activity: Activity) {
    while !proxy.closes() && activity.idle_time() < IDLE_TIMEOUT {
        proxy.ending.run_until_cancelled(sleep(POLL_INTERVAL)).await;
    }
    // Without this pause, a client would be sent away from each connection before its first request.
    sleep(FAST_POLL_INTERVAL).await;
}

/// Waits for as many bytes as tell HTTP/2 from the rest.
async fn peek(stream: &TcpStream, first: &mut [u8; 4]) -> io::Result<()> {
    loop {
        let count = stream.peek(first).await?;
        if count == 0 || count == first.len() || !HTTP2_PREFACE.starts_with(&first[..count]) {
            return Ok(());
        }
        sleep(FAST_POLL_INTERVAL).await;
    }
}

/// Returns when a connection is to be closed. A client that goes on asking is told to leave with an answer.
async fn until_idle(proxy: &Proxy, activity: &Activity, idle_max: Duration) {
    let is_over = |idle_max| activity.idle_time() >= idle_max || activity.head_time() >= HEAD_TIMEOUT;
    while proxy.ending.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_some() {
        if is_over(idle_max) {
            return;
        }
    }

    // The proxy is ending.
    let began = Instant::now();
    let idle_max = || if proxy.is_awaited() { SHUTDOWN_IDLE_TIMEOUT } else { idle_max };
    while !is_over(idle_max()) || began.elapsed() < SHUTDOWN_IDLE_TIMEOUT {
        sleep(FAST_POLL_INTERVAL).await;
    }
}

fn spawn_relay(proxy: &Arc<Proxy>, mut client: TcpStream, mut server: TcpStream, place: Place) {
    let ending = Arc::clone(proxy);
    proxy.relays.spawn(async move {
        let _place = place;
        relay(&mut client, &mut server, ending.until_awaited()).await
    });
}

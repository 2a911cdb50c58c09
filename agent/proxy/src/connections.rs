//! Accepts connections, and lets them end without losing a request.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Once};
use std::time::Duration;

use groundswell_http::server::{self, Handler, Limits, Place};
use groundswell_release::definition::{Passing, Protocol};
use groundswell_running::service::print_error;
use hyper::header::HeaderValue;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep};

use crate::activity::{Activity, Watched};
use crate::forwarding::Client;
use crate::shared::Proxy;
use crate::sniffing;
use crate::upstream::{BUFFER_MAX, Upstream, proxy_header};

/// Where no other version takes over, clients wait for this one's end. So a connection is then closed once it has been
/// idle this long; closing at once would cut off a request that is just being sent.
const IDLE_TIME_AT_END: Duration = Duration::from_secs(2);
/// For the first byte of a connection, and from the first byte of a head to its last.
pub(crate) const HEAD_TIME: Duration = Duration::from_secs(60);
/// Longer than load balancers keep an unused connection.
const IDLE_TIME: Duration = Duration::from_secs(15 * 60);
const LOOK_EVERY: Duration = Duration::from_secs(5);
const LOOK_EVERY_AT_END: Duration = Duration::from_millis(250);
const TLS_HANDSHAKE: u8 = 0x16;
const HTTP2_PREFACE: &[u8; 4] = b"PRI ";
/// For each port.
const LIMITS: Limits = Limits {
    connections: 16_384,
    buffer: BUFFER_MAX,
    head_time: IDLE_TIME,
    unread_time: Some(Duration::from_secs(300)),
};

/// Where the connections of one listener go.
#[derive(Clone, Copy)]
pub(crate) struct Target {
    pub(crate) address: SocketAddr,
    pub(crate) passing: Passing,
    /// They come from another version's proxy.
    pub(crate) is_from_proxy: bool,
    /// Only the first port can be reached by another version's proxy.
    pub(crate) is_first: bool,
}

pub(crate) fn accept(proxy: &Arc<Proxy>, listener: TcpListener, target: Target) {
    let proxy = Arc::clone(proxy);
    let unread_time = LIMITS.unread_time.filter(|_| target.passing.protocol == Protocol::Http);
    tokio::spawn(async move {
        let speaks_http2 = Arc::default();
        let accepting = server::accept(listener, Limits { unread_time, ..LIMITS }, |stream, peer, place| {
            proxy.work.spawn(serve(
                Arc::clone(&proxy),
                stream,
                peer,
                (target, Arc::clone(&speaks_http2)),
                place,
            ));
        });
        proxy.ending.run_until_cancelled(accepting).await;
    });
}

async fn serve(
    proxy: Arc<Proxy>,
    stream: TcpStream,
    peer: SocketAddr,
    (target, speaks_http2): (Target, Arc<OnceCell<bool>>),
    place: Place,
) -> io::Result<()> {
    socket2::SockRef::from(&stream).set_keepalive(true)?;
    let own = stream.local_addr()?;
    let upstream =
        Upstream::new(target.address, target.passing.proxy_protocol.then(|| proxy_header(Some([peer, own]))))
            .of_program(speaks_http2);
    let activity = Activity::new();
    let is_http = target.passing.protocol != Protocol::Tcp;
    if target.passing.protocol == Protocol::Auto
        && let Some(mut server) = sniffing::unless_http(&stream, &upstream).await?
    {
        let mut client = stream;
        proxy.relays.spawn(async move {
            let _place = place;
            copy_bidirectional(&mut client, &mut server).await
        });
        return Ok(());
    }
    let mut first = [0; HTTP2_PREFACE.len()];
    if is_http {
        tokio::select! {
            biased;
            peeked = peek(&stream, &mut first) => peeked?,
            () = until_idle(&proxy, &activity, HEAD_TIME) => return Ok(()),
        }
    }
    if !is_http || first[0] == TLS_HANDSHAKE {
        proxy.relays.spawn(relay(stream, upstream, place));
        return Ok(());
    }
    if !first[0].is_ascii_alphabetic() && !b"\0\r\n".contains(&first[0]) {
        static HINT: Once = Once::new();
        HINT.call_once(|| {
            print_error(&"a client speaks no HTTP: if it is meant to, give the port protocol = \"tcp\"");
        });
    }
    let from = peer.ip().to_canonical();
    let client = Arc::new(Client {
        proxy: Arc::clone(&proxy),
        upstream,
        activity: activity.clone(),
        address: HeaderValue::try_from(from.to_string()).ok().filter(|_| !target.is_from_proxy),
        is_local: from.is_loopback() || peer.ip() == own.ip(),
        // The old version would take this proxy for the client, and might trust it more.
        may_repeat: target.is_first && !target.is_from_proxy && !target.passing.proxy_protocol,
        _place: place,
    });
    let handler = Handler::new(move |request| Arc::clone(&client).answer(request));
    if first == *HTTP2_PREFACE {
        // HTTP/2 can tell a client to leave without losing what that is just sending.
        let closing = async move {
            while !proxy.closes() && activity.idle_time() < IDLE_TIME {
                proxy.ending.run_until_cancelled(sleep(LOOK_EVERY)).await;
            }
            // Or a client would be sent away from each connection before its first request.
            sleep(LOOK_EVERY_AT_END).await;
        };
        server::serve_http2(Box::new(stream), LIMITS, handler, Box::pin(closing)).await;
        return Ok(());
    }
    let stream = Box::new(Watched(stream, activity.clone()));
    tokio::select! {
        biased;
        () = server::serve_connection(stream, LIMITS, handler, Box::pin(std::future::pending())) => {}
        () = until_idle(&proxy, &activity, IDLE_TIME) => {}
    }
    Ok(())
}

/// Waits for as many bytes as tell HTTP/2 from the rest.
async fn peek(stream: &TcpStream, first: &mut [u8; 4]) -> io::Result<()> {
    loop {
        let count = stream.peek(first).await?;
        if count == 0 || count == first.len() || !HTTP2_PREFACE.starts_with(&first[..count]) {
            return Ok(());
        }
        sleep(LOOK_EVERY_AT_END).await;
    }
}

/// Returns when an HTTP/1 connection is to be closed. A client that goes on asking is told to leave with an answer.
async fn until_idle(proxy: &Proxy, activity: &Activity, idle_max: Duration) {
    let is_over = |idle_max| activity.idle_time() >= idle_max || activity.head_time() >= HEAD_TIME;
    while proxy.ending.run_until_cancelled(sleep(LOOK_EVERY)).await.is_some() {
        if is_over(idle_max) {
            return;
        }
    }
    let began = Instant::now();
    let is_replaced = proxy.state().is_replaced();
    while !is_over(if is_replaced { idle_max } else { IDLE_TIME_AT_END })
        || began.elapsed() < IDLE_TIME_AT_END
    {
        sleep(LOOK_EVERY_AT_END).await;
    }
}

async fn relay(mut client: TcpStream, upstream: Upstream, _place: Place) -> io::Result<()> {
    copy_bidirectional(&mut client, &mut upstream.connect().await?).await.map(drop)
}

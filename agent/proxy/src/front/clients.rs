//! Accepts the connections of clients and of other fronts, and lets them end without losing a request.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use groundswell_http::Stream;
use groundswell_http::server::{self, Handler, Limits};
use rustls::server::Acceptor;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;

use super::answering::Client;
use super::instance::CONNECT_TIMEOUT;
use super::limits::{HANDSHAKE_TIMEOUT, HEAD_TIMEOUT, HURRIED_TIMEOUT, IDLE_TIMEOUT, LIMITS, STREAMS_MAX};
use super::quota::Place;
use super::shared::Front;
use super::table::{FINISH_WITHIN, LINGER_MAX, PeerKey};
use super::{tls, tunnel};
use crate::activity::WatchedStream;
use crate::connections::SHUTDOWN_IDLE_TIMEOUT;
use crate::forwarded::Scheme;
use crate::relay::relay_with_buffer;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Without this pause, a client of HTTP/2 that has just come would be sent away before its first request.
const LEAVE_AFTER: Duration = Duration::from_millis(250);
/// The most that one record of TLS holds.
const RELAY_BUFFER: usize = 16 << 10;

/// What a connection carries. A client's comes with its place in the share of the name that it has asked for.
enum Purpose {
    Http1(Place),
    Http2(Place),
    Tunnel { caller: PeerKey, service: String },
}

/// Spawns a task that accepts and serves the listener's clients until the front ends.
pub(super) fn accept(front: Arc<Front>, listener: TcpListener, scheme: Scheme) {
    tokio::spawn(async move {
        let accepting = server::accept(listener, LIMITS, |stream, from, _| {
            // Closed at once, the client can try the name's next address.
            if let Some(place) = front.admit_connection(from.ip()) {
                front.connections.spawn(serve(Arc::clone(&front), stream, from.ip(), scheme, place));
            }
        });
        front.ending.run_until_cancelled(accepting).await;
    });
}

async fn serve(
    front: Arc<Front>,
    stream: TcpStream,
    from: IpAddr,
    scheme: Scheme,
    place: Place,
) -> io::Result<()> {
    tunnel::keep_alive(&stream)?;
    if scheme == Scheme::Http {
        serve_http1(Client::new(front, from, scheme, place, None), Box::new(stream)).await;
        return Ok(());
    }
    // Boxed, since the connection would keep the handshake's memory.
    let (stream, purpose) = timeout(HANDSHAKE_TIMEOUT, Box::pin(shake_hands(&front, stream))).await??;
    match purpose {
        Purpose::Http1(named) => {
            serve_http1(Client::new(front, from, scheme, place, Some(named)), stream).await;
        }
        Purpose::Http2(named) => {
            serve_http2(Client::new(front, from, scheme, place, Some(named)), stream).await;
        }
        Purpose::Tunnel { caller, service } => {
            // A front stands for many clients, and any other caller is turned away at once.
            drop(place);
            Box::pin(serve_tunnel(&front, stream, &caller, &service)).await?;
        }
    }
    Ok(())
}

async fn shake_hands(front: &Front, stream: TcpStream) -> io::Result<(Box<dyn Stream>, Purpose)> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let routing = front.routing();
    if !tls::wants_tunnel(&start.client_hello()) {
        let name = start.client_hello().server_name().unwrap_or_default().trim_end_matches('.').to_owned();
        let named = front.connections_by_name.take_for_name(&name).ok_or(io::ErrorKind::QuotaExceeded)?;
        let stream = start.into_stream(Arc::clone(&routing.client_tls)).await?;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(tls::HTTP2_ALPN);
        let stream: Box<dyn Stream> = Box::new(stream);
        return Ok((stream, if is_http2 { Purpose::Http2(named) } else { Purpose::Http1(named) }));
    }

    let settings = routing.tunnel_tls.as_ref().ok_or(io::ErrorKind::PermissionDenied)?;
    let stream = start.into_stream(Arc::clone(&settings.server)).await?;
    let caller = tls::peer_key(stream.get_ref().1).ok_or(io::ErrorKind::PermissionDenied)?;
    let mut stream: Box<dyn Stream> = Box::new(stream);
    let service = tunnel::read_service(&mut stream).await?;
    Ok((stream, Purpose::Tunnel { caller, service }))
}

fn handler_of(client: &Arc<Client>) -> Handler {
    let client = Arc::clone(client);
    Handler::new(move |request| Arc::clone(&client).answer(request))
}

/// When the front ends, a client that goes on asking is told to leave with an answer. Closing the connection between
/// two requests would cut off one that is just being sent.
async fn serve_http1(client: Arc<Client>, stream: Box<dyn Stream>) {
    let stream = Box::new(WatchedStream::new(stream, client.activity.clone()));
    let serving =
        server::serve_connection(stream, LIMITS, handler_of(&client), Box::pin(std::future::pending()));
    tokio::select! {
        biased;
        () = serving => {}
        () = until_unused(&client) => {}
    }
}

async fn serve_http2(client: Arc<Client>, stream: Box<dyn Stream>) {
    let (tell, told) = tokio::sync::oneshot::channel::<()>();
    let closing = Box::pin(async move { told.await.unwrap_or_default() });
    // In HTTP/2, this is how long answers may go on after the client was told to leave.
    let limits = Limits { head_time: LINGER_MAX, ..LIMITS };
    let serving = server::serve_http2_streams(stream, limits, STREAMS_MAX, handler_of(&client), closing);
    let leaving = async {
        client.front.ending.run_until_cancelled(until_unused(&client)).await;
        sleep(LEAVE_AFTER).await;
        drop(tell);
        // A client need not heed that.
        until_unused(&client).await;
    };
    tokio::select! {
        biased;
        () = serving => {}
        () = leaving => {}
    }
}

/// Returns when a connection has done nothing for too long, or has taken too long over a head.
async fn until_unused(client: &Client) {
    loop {
        let is_exiting = client.front.exiting.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_none();
        let idle_max = if is_exiting {
            sleep(SHUTDOWN_IDLE_TIMEOUT).await;
            SHUTDOWN_IDLE_TIMEOUT
        } else if client.front.is_hurried() {
            HURRIED_TIMEOUT
        } else if client.has_asked() {
            IDLE_TIMEOUT
        } else {
            HEAD_TIMEOUT
        };
        if client.activity.idle_time() >= idle_max
            || client.activity.head_time() >= idle_max.min(HEAD_TIMEOUT)
        {
            return;
        }
    }
}

/// Connects another front to a service on this machine.
async fn serve_tunnel(
    front: &Front,
    mut stream: Box<dyn Stream>,
    caller: &PeerKey,
    service: &str,
) -> io::Result<()> {
    let offered = front.routing().offered_to(caller, service);
    let offered = offered.map(|backend| (backend.local.clone(), backend.service.host.clone()));
    let Some((local, host)) = offered else { return tunnel::reply(&mut stream, tunnel::NOT_ALLOWED).await };
    let Some(_place) = front.connections_by_name.take_for_name(&host) else {
        return tunnel::reply(&mut stream, tunnel::NOT_SERVING).await;
    };
    let server = match local {
        Some(local) => local.connect(CONNECT_TIMEOUT).await.ok(),
        None => None,
    };
    let Some(mut server) = server else { return tunnel::reply(&mut stream, tunnel::NOT_SERVING).await };
    tunnel::reply(&mut stream, tunnel::OPEN).await?;

    // A retired front must not keep its way in. One that is merely drained may finish its requests.
    let revoked = async {
        loop {
            front.until(|routing| routing.offered_to(caller, service).is_none()).await;
            sleep(FINISH_WITHIN).await;
            if front.routing().offered_to(caller, service).is_none() {
                return;
            }
        }
    };
    let copying = relay_with_buffer(&mut *stream, &mut server, RELAY_BUFFER, front.exiting.cancelled());
    tokio::select! {
        biased;
        copied = copying => copied,
        () = revoked => Ok(()),
    }
}

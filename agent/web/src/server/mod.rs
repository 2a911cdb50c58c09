//! Accepts connections, with TLS if there is a certificate.
//!
//! Their number and their age are bounded. So a browser that never reads holds one place and one buffer for some minutes,
//! and one that does read connects again without a gap.

mod entrance;
mod last_lines;
mod log_tail;
mod operations;
mod room;
mod routes;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::{Extension, Router};
use groundswell_http::Stream;
use groundswell_http::server::{self, Handler, Limits};
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::compat::{FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};
use tokio_util::sync::CancellationToken;

use crate::access::Access;
use crate::feed::Feed;
use crate::operations::Operations;

pub const CONNECTIONS_MAX: usize = 256;
/// How many connections one address may have, except loopback, where a proxy may speak for many.
const PER_ADDRESS_MAX: usize = 64;
const HEAD_TIMEOUT: Duration = Duration::from_secs(15);
/// One connection more is accepted, to be turned away at once.
const LIMITS: Limits =
    Limits { connections: CONNECTIONS_MAX + 1, buffer: 64 << 10, head_time: HEAD_TIMEOUT, unread_time: None };
const LIFETIME: Duration = Duration::from_secs(240);
/// How long after its lifetime a connection may finish an answer. A hardware token may wait for its owner.
const GRACE: Duration = Duration::from_secs(60);
const NOT_TLS: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: 36\r\nConnection: close\r\n\r\n\
                         This page needs https, and not http\n";

/// What a server shows, and to whom.
pub struct Site {
    pub access: Access,
    pub feed: Arc<Feed>,
    /// Steers rollouts, and runs restarts and the like. It is `None` on an agent, which has no key.
    pub operations: Option<Operations>,
    /// Reads the machines' names from the fleet directory. The agent knows others.
    pub names: Arc<dyn Fn() -> Admitted + Send + Sync>,
}

/// The far end of a connection.
#[derive(Clone)]
struct Peer {
    address: IpAddr,
    certificates: Arc<[CertificateDer<'static>]>,
    /// The port that it came to.
    port: u16,
    /// Tells the connection's streams to end.
    closing: CancellationToken,
}

pub async fn bind(address: SocketAddr) -> Result<TcpListener, Problem> {
    TcpListener::bind(address).await.map_err(|error| {
        let todo = "choose another address or port; `ss -lntp` shows which program uses one";
        Problem::local(format!("cannot listen on {address}"), error.to_string(), todo)
    })
}

/// A connection's place among those of its address.
struct AddressPlace {
    connections: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
    address: IpAddr,
}

impl AddressPlace {
    fn take(connections: &Arc<Mutex<BTreeMap<IpAddr, usize>>>, address: IpAddr) -> Option<Self> {
        let mut counts = connections.lock().unwrap_or_else(PoisonError::into_inner);
        let has_room = counts.values().sum::<usize>() < CONNECTIONS_MAX
            && (address.is_loopback() || counts.get(&address).is_none_or(|count| *count < PER_ADDRESS_MAX));
        if !has_room {
            return None;
        }
        *counts.entry(address).or_default() += 1;
        Some(Self { connections: Arc::clone(connections), address })
    }
}

impl Drop for AddressPlace {
    fn drop(&mut self) {
        let mut counts = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        counts.entry(self.address).and_modify(|count| *count -= 1);
        counts.retain(|_, count| *count > 0);
    }
}

/// Runs until it is dropped.
pub async fn serve(listener: TcpListener, site: Site) {
    let site = Arc::new(site);
    let places = Arc::default();
    let router = routes::router(Arc::clone(&site));
    let port = listener.local_addr().map_or(0, |local| local.port());
    server::accept(listener, LIMITS, |stream, from, place| {
        let address = from.ip().to_canonical();
        let Some(address_place) = AddressPlace::take(&places, address) else {
            tracing::debug!(%from, "The web page has too many connections.");
            return;
        };
        let peer = Peer { address, certificates: Arc::default(), port, closing: CancellationToken::new() };
        let serving = handshake_and_answer(stream, peer, Arc::clone(&site), router.clone());
        tokio::spawn(async move {
            let _ = timeout(LIFETIME + GRACE, serving).await;
            drop((address_place, place));
        });
    })
    .await;
}

async fn handshake_and_answer(mut stream: TcpStream, peer: Peer, site: Arc<Site>, router: Router) {
    let Some(tls) = site.access.tls() else { return answer(Box::new(stream), peer, router).await };
    let mut first = [0; 4096];
    match timeout(HEAD_TIMEOUT, stream.peek(&mut first[..1])).await {
        // A plain HTTP request begins with its method.
        Ok(Ok(1)) if first[0].is_ascii_uppercase() => {
            // Unread input would reset the connection before the answer arrives.
            let _ = stream.read(&mut first).await;
            let _ = stream.write_all(NOT_TLS).await;
            return;
        }
        Ok(Ok(1)) => {}
        _ => return,
    }

    if tls.asks_for_certificates()
        && let Some(wait) = site.access.wait(peer.address)
    {
        tokio::time::sleep(wait).await;
    }
    match timeout(HEAD_TIMEOUT, tls.acceptor.accept(stream.compat())).await {
        Ok(Ok(stream)) => {
            let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default().into();
            answer(Box::new(stream.compat()), Peer { certificates, ..peer }, router).await;
        }
        Ok(Err(error)) => match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(why)) => {
                site.access.refuse_certificate(peer.address, &why.to_string());
            }
            _ => tracing::debug!(from = %peer.address, "The web page's TLS handshake failed: {error}."),
        },
        Err(_) => {}
    }
}

async fn answer(stream: Box<dyn Stream>, peer: Peer, router: Router) {
    let streams = peer.closing.clone();
    let routes = Handler::of_router(router.layer(Extension(peer)));
    let handler = Handler::new(move |mut request| {
        room::take_from(&mut request);
        routes.answer(request)
    });
    let closing = async move {
        tokio::time::sleep(LIFETIME).await;
        streams.cancel();
    };
    server::serve_connection(stream, LIMITS, handler, Box::pin(closing)).await;
}

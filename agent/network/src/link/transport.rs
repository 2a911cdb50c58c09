//! Builds the transport: QUIC, and TCP, WebSocket or a relay with Noise and yamux, with DNS through the system resolver.

use std::sync::Arc;
use std::time::Duration;

use groundswell_config::addresses::StreamAddress;
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::timeout::TransportTimeout;
use libp2p::core::transport::{Boxed, OrTransport};
use libp2p::identity::Keypair;
use libp2p::metrics::{BandwidthTransport, Registry};
use libp2p::{Transport, quic, relay, tcp};
use libp2p_websocket as websocket;

use super::dialer::DialerTransport;
use super::dns::DnsTransport;
use super::memory::InMemory;
use super::securing::{Connected, STREAMS_PER_CONNECTION_MAX, secure};
use super::settings::{LinkError, LinkSettings};
use super::strangers::Screening;

/// How long it may take from the first packet to a connection with a known key.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Unread bytes of one QUIC stream: 160 Mbit/s over a path of 50 ms. libp2p's default is ten times that.
const QUIC_STREAM_BYTES_MAX: u32 = 1024 * 1024;
/// Unread bytes of one QUIC connection.
const QUIC_CONNECTION_BYTES_MAX: u32 = 4 * 1024 * 1024;
/// Silence after which a QUIC peer is dead. A killed process sends no reset here, unlike with TCP. The first unanswered
/// packet restarts the count, so on an idle link it may take 48 s.
const QUIC_IDLE_MILLISECONDS: u32 = 28_000;
/// Silence after which a small packet keeps the connection alive. Some routers forget an idle UDP flow after 30 s.
const QUIC_KEEP_ALIVE: Duration = Duration::from_secs(20);

/// Builds the transport; its bytes are counted in `registry`.
pub(super) fn build(
    keypair: &Keypair,
    settings: &LinkSettings,
    relayed: relay::client::Transport,
    screening: Screening,
    registry: &mut Registry,
) -> Result<Boxed<Connected>, LinkError> {
    // An agent in memory needs sockets too, for the peer that its token names.
    let mut direct = over_sockets(keypair, settings)?;
    if settings.is_in_memory() {
        direct = either(secure(InMemory::default(), keypair).map_err(setup_error)?, direct);
    }
    let counted =
        BandwidthTransport::new(direct, registry).map(|(peer, muxer), _| (peer, StreamMuxerBox::new(muxer)));
    // Relayed bytes are counted on the link to the relay.
    let combined = either(secure(relayed, keypair).map_err(setup_error)?, counted.boxed());
    let screening = Arc::new(screening);
    Ok(TransportTimeout::new(combined, HANDSHAKE_TIMEOUT)
        .boxed()
        .and_then(move |connected, point| screening.screen(connected, point))
        .boxed())
}

fn over_sockets(keypair: &Keypair, settings: &LinkSettings) -> Result<Boxed<Connected>, LinkError> {
    seed_randomness()?;
    let dialled = DialerTransport { dialer: settings.dialer.clone(), keypair: keypair.clone() }.boxed();
    let plain = DnsTransport::new(quic_or_tcp(keypair)?).boxed();
    Ok(either(dialled, either(websockets(keypair, settings)?, plain)))
}

/// Seeds the random generator of handshakes. It spends 25 ms of CPU on jitter entropy when first used, which is better
/// paid now than while a peer waits.
fn seed_randomness() -> Result<(), LinkError> {
    aws_lc_rs::rand::fill(&mut [0; 32]).map_err(|_| LinkError::Setup("no randomness".to_owned()))
}

pub(super) fn quic_or_tcp(keypair: &Keypair) -> Result<Boxed<Connected>, LinkError> {
    let tcp = secure(tcp::tokio::Transport::new(tcp::Config::default().nodelay(true)), keypair)
        .map_err(setup_error)?;
    let quic = quic::tokio::Transport::new(quic_config(keypair))
        .map(|(peer, muxer), _| (peer, StreamMuxerBox::new(muxer)));
    Ok(either(quic.boxed(), tcp))
}

/// Builds the transport that listens for WebSockets. Its certificate is self-signed, since nobody checks it: see
/// `dialer`.
fn websockets(keypair: &Keypair, settings: &LinkSettings) -> Result<Boxed<Connected>, LinkError> {
    let mut transport =
        websocket::Config::new(tcp::tokio::Transport::new(tcp::Config::default().nodelay(true)));
    if settings.listen.iter().filter_map(StreamAddress::of).any(|address| address.has_tls) {
        let generated =
            rcgen::generate_simple_self_signed(["groundswell".to_owned()]).map_err(setup_error)?;
        let key = websocket::tls::PrivateKey::new(generated.signing_key.serialize_der());
        let certificate = websocket::tls::Certificate::new(generated.cert.der().to_vec());
        transport.set_tls_config(websocket::tls::Config::new(key, [certificate]).map_err(setup_error)?);
    }
    secure(transport, keypair).map_err(setup_error)
}

/// Combines two transports. An address goes to the first that supports it.
fn either(first: Boxed<Connected>, second: Boxed<Connected>) -> Boxed<Connected> {
    OrTransport::new(first, second).map(|either, _| either.into_inner()).boxed()
}

fn setup_error(error: impl std::error::Error) -> LinkError {
    LinkError::Setup(error.to_string())
}

fn quic_config(keypair: &Keypair) -> quic::Config {
    let mut config = quic::Config::new(keypair);
    config.max_concurrent_stream_limit = STREAMS_PER_CONNECTION_MAX;
    config.max_stream_data = QUIC_STREAM_BYTES_MAX;
    config.max_connection_data = QUIC_CONNECTION_BYTES_MAX;
    config.max_idle_timeout = QUIC_IDLE_MILLISECONDS;
    config.keep_alive_interval = QUIC_KEEP_ALIVE;
    config
}

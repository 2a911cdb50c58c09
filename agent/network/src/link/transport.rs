//! Builds the transport: QUIC, and TCP or a relay with Noise and yamux, with DNS through the system resolver.

use std::sync::Arc;
use std::time::Duration;

use futures::{AsyncRead, AsyncWrite};
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::timeout::TransportTimeout;
use libp2p::core::transport::{Boxed, OrTransport};
use libp2p::core::upgrade::Version;
use libp2p::identity::Keypair;
use libp2p::metrics::{BandwidthTransport, Registry};
use libp2p::{PeerId, Transport, noise, quic, relay, tcp, yamux};

use super::dns::DnsTransport;
use super::settings::LinkError;
use super::strangers::Screening;

/// From the first packet to a connection with a known key.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Substreams that a peer may hold open on one connection. Bounds what it can make this node buffer:
/// 256 KiB each with yamux.
const STREAMS_PER_CONNECTION_MAX: u32 = 64;
/// Unread bytes of one QUIC stream: 160 Mbit/s over a path of 50 ms. libp2p's default is ten times that.
const QUIC_STREAM_BYTES_MAX: u32 = 1024 * 1024;
/// Unread bytes of one QUIC connection.
const QUIC_CONNECTION_BYTES_MAX: u32 = 4 * 1024 * 1024;
/// Silence after which a QUIC peer is dead: two keep-alives lost. A killed process sends no reset here,
/// unlike with TCP. The first unanswered keep-alive restarts the count, so it may take 25 s, about
/// as long as with ping.
const QUIC_IDLE_MILLISECONDS: u32 = 18_000;
/// Silence after which a small packet keeps the connection alive.
const QUIC_KEEP_ALIVE: Duration = Duration::from_secs(7);

pub(super) type Connected = (PeerId, StreamMuxerBox);

/// Builds the transport; its bytes are counted in `registry`.
pub(super) fn build(
    keypair: &Keypair,
    relayed: relay::client::Transport,
    screening: Screening,
    registry: &mut Registry,
) -> Result<Boxed<Connected>, LinkError> {
    seed_randomness()?;
    let counted = BandwidthTransport::new(DnsTransport::new(quic_or_tcp(keypair)?).boxed(), registry)
        .map(|(peer, muxer), _| (peer, StreamMuxerBox::new(muxer)));
    // Relayed bytes are counted on the link to the relay.
    let all =
        OrTransport::new(secure(relayed, keypair)?, counted.boxed()).map(|either, _| either.into_inner());
    let screening = Arc::new(screening);
    Ok(TransportTimeout::new(all, HANDSHAKE_TIMEOUT)
        .boxed()
        .and_then(move |connected, point| screening.screen(connected, point))
        .boxed())
}

/// The handshake RNG spends 25 ms of CPU on jitter entropy when first used. Pay that now rather than while a peer
/// waits.
fn seed_randomness() -> Result<(), LinkError> {
    aws_lc_rs::rand::fill(&mut [0; 32]).map_err(|_| LinkError::Setup("no randomness".to_owned()))
}

pub(super) fn quic_or_tcp(keypair: &Keypair) -> Result<Boxed<Connected>, LinkError> {
    let tcp = secure(tcp::tokio::Transport::new(tcp::Config::default().nodelay(true)), keypair)?;
    let quic = quic::tokio::Transport::new(quic_config(keypair))
        .map(|(peer, muxer), _| (peer, StreamMuxerBox::new(muxer)));
    Ok(OrTransport::new(quic, tcp).map(|either, _| either.into_inner()).boxed())
}

fn secure<T>(transport: T, keypair: &Keypair) -> Result<Boxed<Connected>, LinkError>
where
    T: Transport<Dial: Send, ListenerUpgrade: Send, Error: Send + Sync> + Send + Unpin + 'static,
    T::Output: AsyncRead + AsyncWrite + Send + Unpin,
{
    let noise = noise::Config::new(keypair).map_err(|error| LinkError::Setup(error.to_string()))?;
    let mut yamux = yamux::Config::default();
    yamux.set_max_num_streams(STREAMS_PER_CONNECTION_MAX as usize);
    Ok(transport
        .upgrade(Version::V1Lazy)
        .authenticate(noise)
        .multiplex(yamux)
        .map(|(peer, muxer), _| (peer, StreamMuxerBox::new(muxer)))
        .boxed())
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

//! Turns a stream of bytes into a connection with a known key: Noise, then yamux.

use futures::{AsyncRead, AsyncWrite};
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::Boxed;
use libp2p::core::upgrade::Version;
use libp2p::identity::Keypair;
use libp2p::{PeerId, Transport, noise, yamux};

use super::closing::with_close_timeout;

/// Substreams that a peer may hold open on one connection. Bounds what it can make this node buffer:
/// 256 KiB each with yamux.
pub(super) const STREAMS_PER_CONNECTION_MAX: u32 = 64;

/// An authenticated connection: the peer's key, and the multiplexer of its streams.
pub(super) type Connected = (PeerId, StreamMuxerBox);

/// Adds Noise and yamux to a transport's connections.
pub(super) fn secure<T>(transport: T, keypair: &Keypair) -> Result<Boxed<Connected>, noise::Error>
where
    T: Transport<Dial: Send, ListenerUpgrade: Send, Error: Send + Sync> + Send + Unpin + 'static,
    T::Output: AsyncRead + AsyncWrite + Send + Unpin,
{
    let mut yamux = yamux::Config::default();
    yamux.set_max_num_streams(STREAMS_PER_CONNECTION_MAX as usize);
    Ok(transport
        .upgrade(Version::V1Lazy)
        .authenticate(noise::Config::new(keypair)?)
        .multiplex(yamux)
        .map(|(peer, muxer), _| (peer, with_close_timeout(StreamMuxerBox::new(muxer))))
        .boxed())
}

/// Returns the message of the innermost error, without libp2p's wrappers.
pub(super) fn root_cause(error: &std::io::Error) -> String {
    let mut deepest: &dyn std::error::Error = error;
    while let Some(source) = deepest.source() {
        deepest = source;
    }
    deepest.to_string()
}

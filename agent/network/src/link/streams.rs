//! Opening and accepting substreams, with a greeting.
//!
//! Protocol negotiation does not prove that a stream was accepted: libp2p silently drops an inbound stream if the
//! previous one is still unclaimed. So the acceptor writes one byte; the opener waits for it before sending, and
//! retries if the stream ends first.

use std::io;
use std::time::Duration;

use futures::{AsyncReadExt as _, AsyncWriteExt as _};
use groundswell_config::addresses::peer_of;
use groundswell_protocol::identity::NodeId;
use libp2p::{Stream, StreamProtocol};
use libp2p_stream::{Control, OpenStreamError};
use tokio::time::timeout;

/// The byte that the acceptor sends.
const GREETING: u8 = 1;
/// How long it may take from asking for a stream to the greeting.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
const OPEN_TRIES: u32 = 4;
/// The pause before a retry is this times the number of attempts.
const RETRY_DELAY: Duration = Duration::from_millis(30);

/// Opens a stream to a linked node.
///
/// # Errors
/// `NotConnected` or `ConnectionReset` if the link ended, `TimedOut` if the peer did not respond, `Unsupported` if it
/// lacks the protocol, `ConnectionRefused` if it is at its stream limit.
pub(super) async fn open(control: &mut Control, to: NodeId, protocol: StreamProtocol) -> io::Result<Stream> {
    let mut tries = 1;
    loop {
        match timeout(OPEN_TIMEOUT, open_once(control, to, protocol.clone())).await {
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused && tries < OPEN_TRIES => {
                tokio::time::sleep(RETRY_DELAY * tries).await;
                tries += 1;
            }
            Ok(outcome) => return outcome,
            Err(_) => return Err(peer_error(io::ErrorKind::TimedOut, to, "did not open the stream in time")),
        }
    }
}

/// Whether another connection to the same node may do better.
pub(super) fn has_link_ended(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionRefused, InvalidData, TimedOut, Unsupported};
    !matches!(error.kind(), ConnectionRefused | InvalidData | TimedOut | Unsupported)
}

async fn open_once(control: &mut Control, to: NodeId, protocol: StreamProtocol) -> io::Result<Stream> {
    let mut stream =
        control.open_stream(peer_of(to), protocol).await.map_err(|error| open_error(error, to))?;
    let mut byte = [0];
    match stream.read_exact(&mut byte).await {
        Ok(()) if byte[0] == GREETING => Ok(stream),
        Ok(()) => Err(peer_error(io::ErrorKind::InvalidData, to, "began the stream with an unknown byte")),
        Err(_) => Err(peer_error(io::ErrorKind::ConnectionRefused, to, "cannot accept another stream")),
    }
}

/// Confirms to the opener that its stream was accepted.
pub(super) async fn greet(stream: &mut Stream) -> io::Result<()> {
    let greeting = async {
        stream.write_all(&[GREETING]).await?;
        stream.flush().await
    };
    timeout(OPEN_TIMEOUT, greeting).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

fn open_error(error: OpenStreamError, to: NodeId) -> io::Error {
    match error {
        // libp2p's own text names only the channel that closed with the connection.
        OpenStreamError::Io(error) if error.kind() == io::ErrorKind::ConnectionReset => {
            let why =
                format!("the link to node {} was cut before it got this request; try again", to.short());
            io::Error::new(error.kind(), why)
        }
        OpenStreamError::Io(error) => error,
        OpenStreamError::UnsupportedProtocol(protocol) => {
            peer_error(io::ErrorKind::Unsupported, to, &format!("does not speak {protocol}"))
        }
        _ => peer_error(io::ErrorKind::Other, to, "did not open the stream"),
    }
}

fn peer_error(kind: io::ErrorKind, node: NodeId, what: &str) -> io::Error {
    io::Error::new(kind, format!("node {} {what}", node.short()))
}

#[cfg(test)]
mod tests {
    use futures::channel::oneshot::Canceled;
    use groundswell_protocol::identity::PublicKey;

    use super::*;

    #[test]
    fn a_cut_link_is_named_and_still_counts_as_ended() {
        let node = PublicKey([7; 32]);
        let cut = io::Error::new(io::ErrorKind::ConnectionReset, Canceled);
        let error = open_error(OpenStreamError::Io(cut), node);
        assert!(error.to_string().starts_with(&format!("the link to node {} was cut", node.short())));
        assert!(has_link_ended(&error));
    }
}

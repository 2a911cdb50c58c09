//! Message framing and timeouts on streams between nodes.
//!
//! A frame is a four-byte little-endian length followed by a [`groundswell_protocol::transfer::wire`] message. The
//! transport is hidden behind [`Streams`].

use std::future::Future;
use std::io;
use std::time::Duration;

use groundswell_api::network::Offence;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::transfer::wire::{FRAME_BYTES_MAX, Message, WireError};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// A write that takes longer means the peer is not reading, and closes the stream.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

const READ_TIMEOUT_BASE: Duration = Duration::from_secs(30);

const READ_BYTES_PER_SECOND_MIN: u64 = 512;

/// A bidirectional byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A stream to or from one peer. The side that opened it asks, and the other answers.
pub type PieceStream = Box<dyn Duplex>;

/// Opens streams to peers.
pub trait Streams: Clone + Send + Sync + 'static {
    /// Opens a stream, connecting to `peer` if necessary. Fails if it is unreachable now.
    fn open(&self, peer: NodeId) -> impl Future<Output = io::Result<PieceStream>> + Send;

    /// Whether a stream to `peer` needs a new link, in a fleet whose machines keep only a few.
    fn is_distant(&self, _peer: &NodeId) -> bool {
        false
    }
}

/// Reads one message, calling `on_progress` as its bytes arrive. `None` at the end of the stream.
pub(super) async fn read_message<M: Message>(
    from: &mut (impl AsyncRead + Unpin),
    mut on_progress: impl FnMut(),
) -> io::Result<Option<M>> {
    let mut length = [0; 4];
    match from.read_exact(&mut length).await {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    }
    let length = u32::from_le_bytes(length) as usize;
    if length > FRAME_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, WireError::Length(length)));
    }
    let mut bytes = vec![0; length];
    let time_limit = read_timeout(length);
    let read = tokio::time::timeout(time_limit, async {
        let mut rest = bytes.as_mut_slice();
        while !rest.is_empty() {
            let read = from.read(rest).await?;
            if read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            rest = &mut rest[read..];
            on_progress();
        }
        Ok(())
    })
    .await;
    read.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, TooSlow)))?;
    M::decode(&bytes).map(Some).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

#[derive(Debug, thiserror::Error)]
#[error("the peer did not finish its message in time")]
pub(super) struct TooSlow;

/// Time allowed for a message once it has started. It suffices for the slowest link, or a 16 KiB/s cap shared by all of
/// a peer's receivers, but a trickle of bytes cannot hold a stream open.
fn read_timeout(length: usize) -> Duration {
    READ_TIMEOUT_BASE + Duration::from_secs(length as u64 / READ_BYTES_PER_SECOND_MIN)
}

/// The offence, if the peer is to blame for a stream error.
pub(super) fn offence_of(error: &io::Error) -> Option<Offence> {
    let cause = error.get_ref()?;
    if let Some(wire_error) = cause.downcast_ref::<WireError>() {
        return Some(Offence::of(*wire_error));
    }
    cause.is::<TooSlow>().then_some(Offence::Slow)
}

/// Writes one frame. The caller must flush.
pub(super) async fn write_message(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    let length = u32::try_from(bytes.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
    with_write_timeout(async {
        to.write_all(&length.to_le_bytes()).await?;
        to.write_all(bytes).await
    })
    .await
}

/// Flushes within the write timeout.
pub(super) async fn flush(to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    with_write_timeout(to.flush()).await
}

pub(super) async fn with_write_timeout(step: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    tokio::time::timeout(WRITE_TIMEOUT, step).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::transfer::wire::{Answer, Ask};

    use super::*;

    #[test]
    fn read_timeout_allows_slow_links_but_not_a_byte_a_second() {
        let piece = read_timeout(FRAME_BYTES_MAX).as_secs();
        let most = FRAME_BYTES_MAX as u64;
        assert!(piece * 1024 > most * 2, "{piece} s: a link of 8 kbit/s will do");
        assert!(piece < most / 100);
        assert!(read_timeout(400).as_secs() < 60);
    }

    /// Reads a piece sent at this rate. Returns the result and the seconds taken.
    async fn read_at_rate(bytes_a_second: usize) -> (io::Result<Option<Answer>>, u64) {
        let (mut near, mut far) = tokio::io::duplex(1024);
        let answer = Answer::Piece { blob: Digest([1; 32]), piece: 3, data: vec![7; 20_000] };
        let bytes = answer.encode();
        let length = u32::try_from(bytes.len()).unwrap().to_le_bytes();
        let began = tokio::time::Instant::now();
        let sender = tokio::spawn(async move {
            for part in length.iter().chain(&bytes).copied().collect::<Vec<u8>>().chunks(bytes_a_second) {
                if far.write_all(part).await.is_err() {
                    return;
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
        let read = read_message::<Answer>(&mut near, || {}).await;
        let took = began.elapsed().as_secs();
        sender.abort();
        (read, took)
    }

    #[tokio::test(start_paused = true)]
    async fn a_trickling_peer_times_out_but_a_slow_link_does_not() {
        let (read, took) = read_at_rate(1).await;
        assert_eq!(offence_of(&read.unwrap_err()), Some(Offence::Slow));
        assert!(took < 90, "{took} s");
        let (read, took) = read_at_rate(1_000).await;
        assert_matches!(read, Ok(Some(Answer::Piece { piece: 3, .. })), "after {took} s: {read:?}");
    }

    #[tokio::test]
    async fn read_errors_map_to_their_offences() {
        let refuse = async |bytes: &[u8]| {
            let mut from = bytes;
            let error = read_message::<Answer>(&mut from, || {}).await.unwrap_err();
            offence_of(&error)
        };
        assert_eq!(refuse(&u32::MAX.to_le_bytes()).await, Some(Offence::Length));
        assert_eq!(refuse(&[2, 0, 0, 0, 9, 9]).await, Some(Offence::Malformed));
        assert_eq!(refuse(&[5, 0, 0, 0, 1]).await, None, "cut off: the network may be to blame");
        let mut from = &[0_u8; 0][..];
        assert!(read_message::<Ask>(&mut from, || {}).await.unwrap().is_none());
        let late = io::Error::new(io::ErrorKind::TimedOut, TooSlow);
        assert_eq!(offence_of(&late), Some(Offence::Slow));
    }
}

//! A request and its answer on a connection of their own, which the swarm never sees.
//!
//! Each message is eight bytes for the kind of exchange, its length as four bytes, little-endian, and its content.

use std::future::poll_fn;
use std::io;

use futures::{AsyncReadExt as _, AsyncWriteExt as _};
use groundswell_protocol::bounds::CENSUS_MAX;
use libp2p::core::muxing::{StreamMuxerBox, StreamMuxerExt as _, SubstreamBox};

/// The tag that tells a join request from a check-in.
pub(super) type Kind = [u8; 8];

const ANSWER_BYTES_MAX: usize = 9 << 20;
const _: () =
    assert!(2 * CENSUS_MAX <= ANSWER_BYTES_MAX, "the largest census fits, with as much for policies");

/// Sends the messages of a request, and returns the answer.
pub(super) async fn ask(
    muxer: &mut StreamMuxerBox,
    kind: Kind,
    request: &[&[u8]],
) -> io::Result<(Vec<u8>, SubstreamBox)> {
    let mut stream = poll_fn(|context| muxer.poll_outbound_unpin(context)).await?;
    let asked = async {
        write(&mut stream, kind, request).await?;
        read(&mut stream, &[kind], ANSWER_BYTES_MAX).await
    };
    let (_kind, answer) = drive(muxer, asked).await?;
    Ok((answer, stream))
}

/// Runs `work` while polling the connection, without which its streams make no progress.
pub(super) async fn drive<T>(
    muxer: &mut StreamMuxerBox,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            biased;
            done = &mut work => return done,
            event = poll_fn(|context| muxer.poll_unpin(context)) => drop(event?),
        }
    }
}

/// Writes the messages in one piece, and flushes.
pub(super) async fn write(stream: &mut SubstreamBox, kind: Kind, messages: &[&[u8]]) -> io::Result<()> {
    let mut bytes = Vec::new();
    for message in messages {
        let length = u32::try_from(message.len()).map_err(io::Error::other)?;
        bytes.extend_from_slice(&kind);
        bytes.extend_from_slice(&length.to_le_bytes());
        bytes.extend_from_slice(message);
    }
    stream.write_all(&bytes).await?;
    stream.flush().await
}

/// Reads one message. Fails unless it is of one of the `kinds` and at most `bytes_max` long.
pub(super) async fn read(
    stream: &mut SubstreamBox,
    kinds: &[Kind],
    bytes_max: usize,
) -> io::Result<(Kind, Vec<u8>)> {
    let mut head = [0; 12];
    stream.read_exact(&mut head).await?;
    let [kind @ .., a, b, c, d] = head;
    let length = u32::from_le_bytes([a, b, c, d]) as usize;
    if !kinds.contains(&kind) || length > bytes_max {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    Ok((kind, bytes))
}

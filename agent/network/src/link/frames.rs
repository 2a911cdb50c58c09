//! Direct frames: one long-lived substream per peer and direction, `/groundswell/frames/1`.
//!
//! After the greeting, each frame is a four-byte big-endian length (1 to [`DIRECT_FRAME_BYTES_MAX`]) followed by that
//! many bytes. An invalid length closes the link, because framing is lost. Memory is reserved from a shared budget as
//! bytes arrive.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, StreamExt as _};
use groundswell_config::addresses::node_of;
use groundswell_protocol::identity::NodeId;
use libp2p::{Stream, StreamProtocol};
use libp2p_stream::{Control, IncomingStreams};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use super::outgoing::QueuedFrame;
use super::receive_budget::{ReceiveBudget, Reservation};
use super::settings::{DIRECT_FRAME_BYTES_MAX, INCOMING_BYTES_MAX};
use super::streams;
use super::traffic::TrafficCounters;

pub(super) const PROTOCOL: StreamProtocol = StreamProtocol::new("/groundswell/frames/1");
/// How long a peer may take over each [`PART_BYTES`] of a frame, in either direction.
const PART_TIMEOUT: Duration = Duration::from_secs(20);
/// Frames are read and written in parts, so that memory use follows the bytes actually received.
const PART_BYTES: usize = 64 * 1024;
/// Attempts per frame; a retry uses a new stream.
const DELIVERY_TRIES: u32 = 2;

/// A message from a reader to the swarm task.
#[derive(Debug)]
pub(super) enum Inbound {
    Frame {
        from: NodeId,
        bytes: Vec<u8>,
    },
    /// The peer broke the protocol; its stream is closed.
    Misbehaved {
        node: NodeId,
        why: String,
    },
}

/// Why a stream of frames ended.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error("it sent a frame of {length} bytes, outside 1 to {DIRECT_FRAME_BYTES_MAX}")]
    Length { length: usize },
    #[error(transparent)]
    Stream(#[from] io::Error),
}

async fn write_frame(stream: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> io::Result<()> {
    let length = u32::try_from(frame.len()).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
    with_timeout(stream.write_all(&length.to_be_bytes())).await?;
    for part in frame.chunks(PART_BYTES) {
        with_timeout(stream.write_all(part)).await?;
    }
    with_timeout(stream.flush()).await
}

async fn read_frame(
    stream: &mut (impl AsyncRead + Unpin),
    budget: &Arc<ReceiveBudget>,
) -> Result<(Vec<u8>, Reservation), ReadError> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).await?;
    let size = u32::from_be_bytes(length) as usize;
    if size == 0 || size > DIRECT_FRAME_BYTES_MAX {
        return Err(ReadError::Length { length: size });
    }
    let mut reservation = budget.reserve();
    let mut frame = Vec::with_capacity(size.min(PART_BYTES));
    while frame.len() < size {
        let start = frame.len();
        let end = size.min(start + PART_BYTES);
        let arrival = async {
            frame.resize(end, 0);
            with_timeout(stream.read_exact(&mut frame[start..])).await
        };
        reservation.fill(end - start, arrival).await?;
    }
    reservation.mark_complete();
    Ok((frame, reservation))
}

async fn with_timeout<T>(transfer: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(PART_TIMEOUT, transfer).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

/// Accepts one stream per peer (a newer one replaces the older) and forwards its frames until the link shuts down.
pub(super) async fn accept(
    mut incoming: IncomingStreams,
    inbound: mpsc::Sender<Inbound>,
    counters: Arc<TrafficCounters>,
) {
    let budget = ReceiveBudget::new(INCOMING_BYTES_MAX);
    let mut readers = JoinSet::new();
    let mut by_node: HashMap<NodeId, AbortHandle> = HashMap::new();
    loop {
        tokio::select! {
            Some((peer, stream)) = incoming.next() => {
                let Some(node) = node_of(&peer) else { continue };
                let reader = read_frames(node, stream, Arc::clone(&budget), inbound.clone(), Arc::clone(&counters));
                if let Some(older) = by_node.insert(node, readers.spawn(reader)) {
                    older.abort();
                }
            }
            Some(_) = readers.join_next() => by_node.retain(|_, reader| !reader.is_finished()),
            else => return,
        }
    }
}

/// Forwards one peer's frames to the swarm task, until the stream ends or the peer breaks the framing.
async fn read_frames(
    node: NodeId,
    mut stream: Stream,
    budget: Arc<ReceiveBudget>,
    inbound: mpsc::Sender<Inbound>,
    counters: Arc<TrafficCounters>,
) {
    if streams::greet(&mut stream).await.is_err() {
        return;
    }
    loop {
        match read_frame(&mut stream, &budget).await {
            // The reservation is held until the frame is handed on.
            Ok((bytes, _reservation)) => {
                counters.frames_received.add_one();
                if inbound.send(Inbound::Frame { from: node, bytes }).await.is_err() {
                    return;
                }
            }
            Err(ReadError::Stream(error)) => {
                tracing::debug!(node = %node.short(), %error, "the peer's frame stream ended");
                return;
            }
            Err(error @ ReadError::Length { .. }) => {
                let _ = inbound.send(Inbound::Misbehaved { node, why: error.to_string() }).await;
                return;
            }
        }
    }
}

/// Writes the frames of one peer's queue, until the queue is closed. A frame that cannot be delivered is
/// dropped and counted.
pub(super) async fn write_frames(
    to: NodeId,
    mut control: Control,
    mut queue: mpsc::Receiver<QueuedFrame>,
    counters: Arc<TrafficCounters>,
) {
    let mut stream = None;
    while let Some(queued) = queue.recv().await {
        match deliver(to, &mut control, &mut stream, &queued.frame).await {
            Ok(()) => counters.frames_sent.add_one(),
            Err(error) => {
                counters.frames_dropped.add_one();
                tracing::debug!(node = %to.short(), %error, "a frame was not delivered");
            }
        }
    }
}

/// Writes a frame with retries, and keeps the stream that worked in `cached`.
async fn deliver(
    to: NodeId,
    control: &mut Control,
    cached: &mut Option<Stream>,
    frame: &[u8],
) -> io::Result<()> {
    let mut tries = 1;
    loop {
        match write_on(to, control, cached.take(), frame).await {
            Ok(stream) => {
                *cached = Some(stream);
                return Ok(());
            }
            Err(error) if tries >= DELIVERY_TRIES => return Err(error),
            Err(_) => tries += 1,
        }
    }
}

/// Writes a frame on the cached stream or a new one, and returns that stream.
async fn write_on(
    to: NodeId,
    control: &mut Control,
    cached: Option<Stream>,
    frame: &[u8],
) -> io::Result<Stream> {
    let mut stream = match cached {
        Some(stream) => stream,
        None => streams::open(control, to, PROTOCOL).await?,
    };
    write_frame(&mut stream, frame).await?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use futures::io::Cursor;
    use proptest::prelude::*;

    use super::*;

    fn run<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(future)
    }

    fn read(bytes: &[u8]) -> Result<Vec<u8>, ReadError> {
        let budget = ReceiveBudget::new(INCOMING_BYTES_MAX);
        run(read_frame(&mut Cursor::new(bytes), &budget)).map(|(frame, _)| frame)
    }

    proptest! {
        #[test]
        fn frames_round_trip(size in 1usize..200_000) {
            let frame: Vec<u8> = (0..=250).cycle().take(size).collect();
            let mut wire = Cursor::new(Vec::new());
            run(write_frame(&mut wire, &frame)).unwrap();
            prop_assert_eq!(read(wire.get_ref()).unwrap(), frame);
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = read(&bytes);
        }
    }

    #[test]
    fn lengths_outside_the_range_are_refused_before_anything_is_read() {
        let too_long = u32::try_from(DIRECT_FRAME_BYTES_MAX + 1).unwrap();
        for length in [0, too_long, u32::MAX] {
            assert!(matches!(read(&length.to_be_bytes()), Err(ReadError::Length { .. })));
        }
        let longest = u32::try_from(DIRECT_FRAME_BYTES_MAX).unwrap();
        assert!(matches!(read(&longest.to_be_bytes()), Err(ReadError::Stream(_))), "truncated");
    }
}

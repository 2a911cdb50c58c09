//! Direct frames: one long-lived substream per peer and direction.
//!
//! After the greeting, frames follow in [batches](mod@format). Bytes that break the format close the link,
//! because framing is lost. Memory is reserved from a shared budget as bytes arrive, and before they are decompressed.

mod compression;
mod format;
#[cfg(test)]
mod tests;
mod writing;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use groundswell_config::addresses::node_of;
use groundswell_protocol::identity::NodeId;
use libp2p::{Stream, StreamProtocol};
use libp2p_stream::IncomingStreams;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use self::format::{Format, ReadError};
pub(super) use self::writing::write_frames;
use super::receive_budget::ReceiveBudget;
use super::settings::INCOMING_BYTES_MAX;
use super::streams;
use super::traffic::TrafficCounters;

pub(super) const PROTOCOL: StreamProtocol = StreamProtocol::new("/groundswell/frames/2");
/// How long a peer may take over each [`PART_BYTES`] of a frame, in either direction.
const PART_TIMEOUT: Duration = Duration::from_secs(20);
/// Frames are read and written in parts, so that memory use follows the bytes actually received.
const PART_BYTES: usize = 64 * 1024;
/// Frames that wait for the swarm task. It takes them all at once, so those that it passes on leave in batches too.
pub(super) const INBOUND_MAX: usize = 256;
const QUEUED_FRAME_BYTES_MAX: usize = 20 * 1024;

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
    let forwarding = async {
        streams::greet(&mut stream).await?;
        let mut format = Format::default();
        loop {
            let mut record = format.read(&mut stream, &budget).await?;
            while let Some(bytes) = record.next_frame()? {
                counters.frames_received.add_one();
                // A large frame waits until the queue is empty, which bounds its memory.
                let places = if bytes.len() > QUEUED_FRAME_BYTES_MAX { inbound.max_capacity() } else { 1 };
                let Some(place) = inbound.reserve_many(places).await.ok().and_then(|mut all| all.next())
                else {
                    return Ok::<(), ReadError>(());
                };
                place.send(Inbound::Frame { from: node, bytes });
            }
        }
    };
    match forwarding.await {
        Ok(()) => {}
        Err(ReadError::Stream(error)) => {
            tracing::debug!(node = %node.short(), %error, "the peer's frame stream ended");
        }
        Err(error) => {
            let _ = inbound.send(Inbound::Misbehaved { node, why: error.to_string() }).await;
        }
    }
}

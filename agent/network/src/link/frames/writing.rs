//! Writes a peer's queued frames. Those that wait together go out in one write, and so share packets.

use std::io;
use std::sync::Arc;

use futures::{AsyncWrite, AsyncWriteExt as _};
use groundswell_protocol::identity::NodeId;
use libp2p::Stream;
use libp2p_stream::Control;
use tokio::sync::mpsc;

use super::format::{Encoded, Format};
use super::{PART_BYTES, PROTOCOL, with_timeout};
use crate::link::outgoing::QueuedFrame;
use crate::link::streams;
use crate::link::traffic::TrafficCounters;

/// Writes the frames of one peer's queue, until the queue is closed. Frames that cannot be delivered are dropped and
/// counted.
pub(in crate::link) async fn write_frames(
    to: NodeId,
    control: Control,
    mut queue: mpsc::Receiver<QueuedFrame>,
    counters: Arc<TrafficCounters>,
) {
    let mut writer = Writer { to, control, outlet: None };
    while let Some(first) = queue.recv().await {
        let waiting = take_waiting(first, &mut queue);
        let frames: Vec<&[u8]> = waiting.iter().map(|queued| queued.frame.as_slice()).collect();
        match writer.deliver(&frames).await {
            Ok(()) => counters.frames_sent.add(frames.len()),
            Err(Failure { error, .. }) => {
                counters.frames_dropped.add(frames.len());
                tracing::debug!(node = %to.short(), %error, frames = frames.len(), "frames were not delivered");
            }
        }
    }
}

/// Takes frames until the queue is empty, or they fill a part.
fn take_waiting(first: QueuedFrame, queue: &mut mpsc::Receiver<QueuedFrame>) -> Vec<QueuedFrame> {
    let mut bytes = first.frame.len();
    let mut waiting = vec![first];
    while bytes < PART_BYTES {
        let Ok(next) = queue.try_recv() else { break };
        bytes += next.frame.len();
        waiting.push(next);
    }
    waiting
}

#[derive(Debug)]
pub(super) struct Failure {
    error: io::Error,
    /// The peer may have some of the frames, and must not get them twice.
    pub(super) may_have_arrived: bool,
}

struct Writer {
    to: NodeId,
    control: Control,
    /// The stream that worked last.
    outlet: Option<Outlet<Stream>>,
}

impl Writer {
    /// Tries a second stream if the first fails, as it does when a duplicate connection is closed.
    async fn deliver(&mut self, frames: &[&[u8]]) -> Result<(), Failure> {
        match self.try_once(frames).await {
            Err(Failure { may_have_arrived: false, .. }) => self.try_once(frames).await,
            outcome => outcome,
        }
    }

    async fn try_once(&mut self, frames: &[&[u8]]) -> Result<(), Failure> {
        let mut outlet = match self.outlet.take() {
            Some(outlet) => outlet,
            None => self.open().await.map_err(|error| Failure { error, may_have_arrived: false })?,
        };
        outlet.write(frames).await?;
        self.outlet = Some(outlet);
        Ok(())
    }

    async fn open(&mut self) -> io::Result<Outlet<Stream>> {
        let stream = streams::open(&mut self.control, self.to, PROTOCOL).await?;
        Ok(Outlet { stream, format: Format::default() })
    }
}

/// The sending end of a stream.
pub(super) struct Outlet<S> {
    pub(super) stream: S,
    pub(super) format: Format,
}

impl<S: AsyncWrite + Unpin> Outlet<S> {
    pub(super) async fn write(&mut self, frames: &[&[u8]]) -> Result<(), Failure> {
        let Encoded { head, tail } = self.format.encode(frames);
        let mut has_begun = false;
        for part in head.chunks(PART_BYTES).chain(tail.chunks(PART_BYTES)) {
            if let Err(error) = with_timeout(self.write_part(part, &mut has_begun)).await {
                return Err(Failure { error, may_have_arrived: has_begun && frames.len() > 1 });
            }
        }
        with_timeout(self.stream.flush()).await.map_err(|error| Failure { error, may_have_arrived: true })
    }

    async fn write_part(&mut self, part: &[u8], has_begun: &mut bool) -> io::Result<()> {
        let written = self.stream.write(part).await?;
        *has_begun |= written > 0;
        self.stream.write_all(&part[written..]).await
    }
}

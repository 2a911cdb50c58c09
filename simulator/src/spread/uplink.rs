//! A simulated machine's uplink, shared by its streams through a fair queue (RFC 8290, without dropping).
//!
//! A stream that was empty goes first for one burst and then joins the round-robin. So pieces delay messages on their
//! own stream, but not requests on other streams.

use std::collections::{BTreeMap, VecDeque};

use groundswell_protocol::transfer::groups::GROUPS_MAX;
use groundswell_protocol::transfer::upload::Serve;
use groundswell_protocol::transfer::wire::{Answer, Ask, Message};

/// Bytes a stream sends per turn.
const BURST_BYTES: u64 = 16 << 10;

/// Unsent bytes that a stream accepts: the agent's receive window.
const BUFFER_BYTES: u64 = 1 << 20;

/// The length prefix of each message.
const LENGTH_BYTES: u64 = 4;

/// Overhead of a piece message.
const PIECE_MESSAGE_BYTES: u64 = 49 + LENGTH_BYTES;

/// Overhead of a group message.
const GROUP_MESSAGE_BYTES: u64 = 58 + LENGTH_BYTES;

/// One chaining value. The first group carries those of the whole piece.
const VALUE_BYTES: u64 = 32;

/// A message on a stream. Payload bytes are generated only on arrival.
#[derive(Debug)]
pub(super) enum StreamFrame {
    Ask(Ask),
    Answer(Answer),
    /// A granted piece or one of its groups. The first group carries the chaining values.
    Payload {
        serve: Serve,
        group: Option<u8>,
        is_first: bool,
        is_last: bool,
    },
}

impl StreamFrame {
    /// Size on the wire, excluding payload.
    pub(super) fn overhead_bytes(&self) -> u64 {
        let bytes = match self {
            Self::Ask(ask) => ask.encode().len() as u64,
            Self::Answer(answer) => answer.encode().len() as u64,
            Self::Payload { group: None, .. } => return PIECE_MESSAGE_BYTES,
            Self::Payload { is_first: true, .. } => {
                return GROUP_MESSAGE_BYTES + VALUE_BYTES * u64::from(GROUPS_MAX);
            }
            Self::Payload { .. } => return GROUP_MESSAGE_BYTES,
        };
        bytes + LENGTH_BYTES
    }
}

struct QueuedFrame {
    remaining: u64,
    frame: StreamFrame,
}

/// The peer, and whether this stream carries answers rather than asks.
pub(super) type StreamId = (u32, bool);

struct UplinkStream {
    frames: VecDeque<QueuedFrame>,
    pushed: u64,
    sent: u64,
    /// Pieces not yet reported as sent, with their end offsets.
    unsent: VecDeque<(Serve, u64)>,
    is_scheduled: bool,
    /// No data is delivered before this time.
    opens_at: u64,
    /// The pair's epoch when the stream was opened. It changes whenever either end leaves.
    epoch: u32,
}

/// One turn of a stream, with the frames that it completed.
pub(super) struct Burst {
    pub(super) to: StreamId,
    pub(super) bytes: u64,
    pub(super) opens_at: u64,
    pub(super) epoch: u32,
    pub(super) completed: Vec<StreamFrame>,
}

#[derive(Default)]
pub(super) struct SimUplink {
    streams: BTreeMap<StreamId, UplinkStream>,
    fresh: VecDeque<StreamId>,
    round_robin: VecDeque<StreamId>,
    pub(super) is_busy: bool,
}

impl SimUplink {
    /// `None` if the stream is not open.
    pub(super) fn epoch(&self, to: StreamId) -> Option<u32> {
        self.streams.get(&to).map(|stream| stream.epoch)
    }

    pub(super) fn open(&mut self, to: StreamId, opens_at: u64, epoch: u32) {
        let stream = UplinkStream {
            frames: VecDeque::new(),
            pushed: 0,
            sent: 0,
            unsent: VecDeque::new(),
            is_scheduled: false,
            opens_at,
            epoch,
        };
        self.streams.insert(to, stream);
    }

    pub(super) fn close(&mut self, to: StreamId) {
        if self.streams.remove(&to).is_some_and(|stream| stream.is_scheduled) {
            self.fresh.retain(|name| *name != to);
            self.round_robin.retain(|name| *name != to);
        }
    }

    /// Queues a frame, unless the stream is closed.
    pub(super) fn push(&mut self, to: StreamId, bytes: u64, frame: StreamFrame) {
        let Some(stream) = self.streams.get_mut(&to) else { return };
        stream.pushed += bytes;
        if let StreamFrame::Payload { serve, is_last: true, .. } = &frame {
            stream.unsent.push_back((*serve, stream.pushed));
        }
        stream.frames.push_back(QueuedFrame { remaining: bytes, frame });
        if !std::mem::replace(&mut stream.is_scheduled, true) {
            self.fresh.push_back(to);
        }
    }

    /// Pops the next piece that has fully entered the transport's buffer.
    pub(super) fn take_sent(&mut self, to: StreamId) -> Option<Serve> {
        let stream = self.streams.get_mut(&to)?;
        let sent = stream.unsent.pop_front_if(|(_, end)| *end <= stream.sent + BUFFER_BYTES);
        sent.map(|(serve, _)| serve)
    }

    /// The next burst from a stream that `flows`. Other streams keep their frames but are descheduled.
    pub(super) fn burst(&mut self, flows: impl Fn(u32, u32) -> bool) -> Option<Burst> {
        loop {
            let to = self.fresh.pop_front().or_else(|| self.round_robin.pop_front())?;
            let Some(stream) = self.streams.get_mut(&to) else { continue };
            if !flows(to.0, stream.epoch) {
                stream.is_scheduled = false;
                continue;
            }
            let mut bytes = 0;
            let mut ended = Vec::new();
            while bytes < BURST_BYTES
                && let Some(queued) = stream.frames.front_mut()
            {
                let part = queued.remaining.min(BURST_BYTES - bytes);
                queued.remaining -= part;
                bytes += part;
                if queued.remaining == 0 {
                    ended.extend(stream.frames.pop_front().map(|queued| queued.frame));
                }
            }
            stream.sent += bytes;
            stream.is_scheduled = !stream.frames.is_empty();
            if stream.is_scheduled {
                self.round_robin.push_back(to);
            }
            return Some(Burst {
                to,
                bytes,
                opens_at: stream.opens_at,
                epoch: stream.epoch,
                completed: ended,
            });
        }
    }
}

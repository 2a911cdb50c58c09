//! Per-stream tasks that decode incoming messages for the engine and write its outgoing ones.
//!
//! A reader waits while the engine is busy, so a flood slows only its sender. A writer's queue is bounded: a peer that
//! lets it fill loses the stream, but may reconnect.

use std::io;
use std::sync::Arc;

use groundswell_api::network::Offence;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::transfer::TokenBucket;
use groundswell_protocol::transfer::upload::Serve;
use groundswell_protocol::transfer::wire::{Answer, Ask, Message};
use tokio::io::{BufReader, BufWriter};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Duration, Instant};

use super::clock::TransferClock;
use super::pacing::LinkPacing;
use super::stream::{PieceStream, flush, offence_of, read_message, write_message};

/// Answers that wait to be written on one stream.
pub(super) const WRITE_QUEUE_MAX: usize = 1024;

/// Asks that wait to be written on one stream: several for each of hundreds of small blobs.
pub(super) const ASK_QUEUE_MAX: usize = 4096;

/// How often the engine is notified while an answer is arriving or held back by the cap.
const ALIVE_INTERVAL: Duration = Duration::from_millis(50);

/// Batches small messages. Pieces bypass the buffer.
const READ_BUFFER_BYTES: usize = 16 * 1024;
const WRITE_BUFFER_BYTES: usize = 16 * 1024;

/// Identifies a stream, since a peer may open another before the end of the first is noticed.
pub(super) type SessionId = u64;

/// What a stream's task tells the engine.
pub(super) enum StreamEvent {
    Opened {
        peer: NodeId,
        session: SessionId,
        stream: io::Result<PieceStream>,
    },
    Asked {
        peer: NodeId,
        session: SessionId,
        ask: Ask,
    },
    Answered {
        peer: NodeId,
        session: SessionId,
        answer: Answer,
    },
    /// Part of an answer arrived.
    Alive {
        peer: NodeId,
        session: SessionId,
    },
    /// A grant, which is a piece that the core chose to send, was written and flushed.
    Sent {
        grant: Serve,
        bytes: u64,
        session: SessionId,
    },
    Ended {
        peer: NodeId,
        session: SessionId,
        offence: Option<Offence>,
    },
}

/// One message to write.
pub(super) struct Outgoing {
    bytes: Vec<u8>,
    /// Only payload is subject to the caps.
    is_payload: bool,
    /// On the last message of a grant: the grant and its payload size, to report once sent.
    grant: Option<(Serve, u64)>,
}

/// The download cap, shared by all readers, which take turns to wait for it.
#[derive(Clone)]
pub(super) struct DownloadLimiter {
    bucket: Arc<Mutex<Option<TokenBucket>>>,
    clock: TransferClock,
}

impl DownloadLimiter {
    pub(super) fn new(bytes_per_second: Option<u64>, clock: TransferClock) -> Self {
        let bucket = bytes_per_second.map(|rate| TokenBucket::new(rate, clock.now()));
        Self { bucket: Arc::new(Mutex::new(bucket)), clock }
    }

    /// Changes the cap. It takes effect after the pieces that are already waiting.
    pub(super) fn set(&self, bytes_per_second: Option<u64>) {
        let bucket = self.bucket.clone();
        let clock = self.clock;
        tokio::spawn(async move {
            let mut bucket = bucket.lock().await;
            match (&mut *bucket, bytes_per_second) {
                (Some(bucket), Some(rate)) => bucket.set_rate(clock.now(), rate),
                (bucket, rate) => *bucket = rate.map(|rate| TokenBucket::new(rate, clock.now())),
            }
        });
    }

    /// Waits until the cap allows `bytes`, calling `on_wait` periodically.
    async fn acquire(&self, bytes: u64, mut on_wait: impl FnMut()) {
        let mut bucket = loop {
            match tokio::time::timeout(ALIVE_INTERVAL, self.bucket.lock()).await {
                Ok(bucket) => break bucket,
                Err(_) => on_wait(),
            }
        };
        let Some(bucket) = bucket.as_mut() else { return };
        while !bucket.is_open(self.clock.now()) {
            let opens = self.clock.instant(bucket.opens_at());
            tokio::time::sleep_until(opens.min(Instant::now() + ALIVE_INTERVAL)).await;
            on_wait();
        }
        bucket.spend(self.clock.now(), bytes);
    }
}

/// Runs an outgoing stream: writes asks and reads answers.
pub(super) async fn run_asking(
    peer: NodeId,
    session: SessionId,
    stream: PieceStream,
    asks: mpsc::Receiver<Outgoing>,
    stream_events: mpsc::Sender<StreamEvent>,
    limiter: DownloadLimiter,
) {
    let (reader, writer) = tokio::io::split(stream);
    let mut reader = BufReader::with_capacity(READ_BUFFER_BYTES, reader);
    let reading = async {
        let mut notified_at = Instant::now();
        // A full queue wakes the engine too.
        let mut alive = || {
            if notified_at.elapsed() >= ALIVE_INTERVAL {
                notified_at = Instant::now();
                let _ = stream_events.try_send(StreamEvent::Alive { peer, session });
            }
        };
        while let Some(answer) = read_message::<Answer>(&mut reader, &mut alive).await? {
            let payload_bytes = answer.payload_bytes();
            if payload_bytes > 0 {
                limiter.acquire(payload_bytes, &mut alive).await;
            }
            if stream_events.send(StreamEvent::Answered { peer, session, answer }).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    let ended = tokio::select! {
        ended = reading => ended,
        ended = write_queued(writer, asks, session, &stream_events, None) => ended,
    };
    report_end(peer, session, ended, &stream_events).await;
}

/// Runs an incoming stream: reads asks and writes answers.
pub(super) async fn run_answering(
    peer: NodeId,
    session: SessionId,
    stream: PieceStream,
    answers: mpsc::Receiver<Outgoing>,
    stream_events: mpsc::Sender<StreamEvent>,
    pacing: LinkPacing,
) {
    let (reader, writer) = tokio::io::split(stream);
    let mut reader = BufReader::with_capacity(READ_BUFFER_BYTES, reader);
    let reading = async {
        while let Some(ask) = read_message::<Ask>(&mut reader, || {}).await? {
            if stream_events.send(StreamEvent::Asked { peer, session, ask }).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    let ended = tokio::select! {
        ended = reading => ended,
        ended = write_queued(writer, answers, session, &stream_events, Some(pacing)) => ended,
    };
    report_end(peer, session, ended, &stream_events).await;
}

/// Tells the engine that a stream has ended, and whether the peer is to blame.
async fn report_end(
    peer: NodeId,
    session: SessionId,
    ended: io::Result<()>,
    stream_events: &mpsc::Sender<StreamEvent>,
) {
    let offence = ended.as_ref().err().and_then(offence_of);
    if let Err(why) = ended {
        tracing::debug!(peer = %peer.short(), error = %why, "a piece stream ended");
    }
    // The engine may already have stopped.
    let _ = stream_events.send(StreamEvent::Ended { peer, session, offence }).await;
}

/// Writes queued messages until the queue closes. Whenever it runs empty, flushes and reports the grants sent.
async fn write_queued(
    writer: impl tokio::io::AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<Outgoing>,
    session: SessionId,
    stream_events: &mpsc::Sender<StreamEvent>,
    mut pacing: Option<LinkPacing>,
) -> io::Result<()> {
    let mut writer = BufWriter::with_capacity(WRITE_BUFFER_BYTES, writer);
    let mut sent = Vec::new();
    while let Some(first) = queue.recv().await {
        let mut next = Some(first);
        while let Some(message) = next {
            match &mut pacing {
                Some(pacing) if message.is_payload => pacing.write(&mut writer, &message.bytes).await?,
                _ => write_message(&mut writer, &message.bytes).await?,
            }
            sent.extend(message.grant);
            next = queue.try_recv().ok();
        }
        flush(&mut writer).await?;
        for (grant, bytes) in sent.drain(..) {
            if stream_events.send(StreamEvent::Sent { grant, bytes, session }).await.is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Encodes a control message.
pub(super) fn outgoing(message: &impl Message) -> Outgoing {
    Outgoing { bytes: message.encode(), is_payload: false, grant: None }
}

/// Encodes one message of a grant. Pass `grant` with the last.
pub(super) fn outgoing_payload(answer: &Answer, grant: Option<(Serve, u64)>) -> Outgoing {
    Outgoing { bytes: answer.encode(), is_payload: answer.payload_bytes() > 0, grant }
}

//! What the fetching and the serving side share: the streams to peers, the disk, and the events for the caller.
//!
//! There are at most two streams, or sessions, with a peer. This node asks on the one that it opened, and answers on
//! the one that the peer opened. Each has a task in [`super::sessions`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use groundswell_api::network::Offence;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::transfer::groups::PartialPiece;
use groundswell_protocol::transfer::wire::Ask;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

use super::clock::TransferClock;
use super::disk::TransferDisk;
use super::offences::{BanList, CORRUPTIONS_MAX, UNASKED_MAX};
use super::pacing::Pacing;
use super::sessions::{
    ASK_QUEUE_MAX, DownloadLimiter, Outgoing, SessionId, StreamEvent, WRITE_QUEUE_MAX, outgoing,
    run_answering, run_asking,
};
use super::sources::Sources;
use super::stats::TransferStats;
use super::stream::{PieceStream, Streams};
use super::{TransferEvent, TransferLimits};

/// Above this many unread events, reports of corrupt peers are dropped. Fetch outcomes never are.
const OUTBOX_MAX: usize = 4096;

const OPEN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// An unused outgoing stream is closed after this.
const IDLE_TIMEOUT: Span = Span::seconds(30);

/// The same while nothing is being fetched. A stream keeps its link open, even one that nothing else needs.
const IDLE_TIMEOUT_AT_REST: Span = Span::seconds(4);

/// At the stream limit, an outgoing stream that was unused for this long is closed in favour of a new one.
const EVICTABLE_AFTER: Span = Span::seconds(1);

/// An outgoing stream. Messages are queued until it is open.
struct AskSession {
    id: SessionId,
    queue: mpsc::Sender<Outgoing>,
    /// Taken by the session's task when the stream is open.
    waiting: Option<mpsc::Receiver<Outgoing>>,
    last_used: Time,
    task: AbortHandle,
    /// Pieces received for blobs that are not being fetched.
    unasked: u32,
}

/// A stream that a peer opened.
struct AnswerSession {
    id: SessionId,
    queue: mpsc::Sender<Outgoing>,
    last_used: Time,
    task: AbortHandle,
}

/// Access to peers, disk and caller, shared by the fetching and serving sides.
pub(super) struct EngineContext<S> {
    pub(super) clock: TransferClock,
    pub(super) stats: Arc<TransferStats>,
    pub(super) disk: TransferDisk,
    pub(super) sources: Sources,
    pub(super) outbox: VecDeque<TransferEvent>,
    pub(super) bans: BanList,
    streams: S,
    limits: TransferLimits,
    asking: BTreeMap<NodeId, AskSession>,
    answering: BTreeMap<NodeId, AnswerSession>,
    tasks: JoinSet<()>,
    stream_events: mpsc::Sender<StreamEvent>,
    pub(super) limiter: DownloadLimiter,
    pub(super) pacing: Pacing,
    last_session: SessionId,
    /// Outgoing streams closed in this step. Downloads are notified at its end.
    pub(super) closed_ask_streams: Vec<NodeId>,
    /// Partial pieces that grew in this step, to be advertised.
    pub(super) new_partials: Vec<(Digest, PartialPiece)>,
    /// Incoming streams closed in this step. The serving side is notified at its end.
    pub(super) closed_answer_streams: Vec<NodeId>,
}

impl<S: Streams> EngineContext<S> {
    pub(super) fn new(
        clock: TransferClock,
        stats: Arc<TransferStats>,
        disk: TransferDisk,
        sources: Sources,
        streams: S,
        limits: TransferLimits,
        stream_events: mpsc::Sender<StreamEvent>,
    ) -> Self {
        Self {
            clock,
            stats,
            disk,
            sources,
            outbox: VecDeque::new(),
            bans: BanList::default(),
            streams,
            limits,
            asking: BTreeMap::new(),
            answering: BTreeMap::new(),
            tasks: JoinSet::new(),
            stream_events,
            limiter: DownloadLimiter::new(limits.caps.download_bytes_per_second, clock),
            pacing: Pacing::new(&limits.caps, clock),
            last_session: 0,
            closed_ask_streams: Vec::new(),
            new_partials: Vec::new(),
            closed_answer_streams: Vec::new(),
        }
    }

    /// Sends an ask. If there is no stream it opens one, unless the ask only withdraws or acknowledges something.
    pub(super) fn ask(&mut self, peer: NodeId, ask: &Ask) {
        if self.bans.is_banned(&peer) {
            self.closed_ask_streams.push(peer);
            return;
        }
        if !self.asking.contains_key(&peer) {
            if matches!(ask, Ask::Forget { .. } | Ask::Cancel { .. } | Ask::Received { .. }) {
                return;
            }
            if self.asking.len() >= self.limits.streams.max(1) && !self.evict_asking() {
                self.closed_ask_streams.push(peer);
                return;
            }
            self.open(peer);
        }
        let now = self.clock.now();
        let Some(session) = self.asking.get_mut(&peer) else { return };
        session.last_used = now;
        let id = session.id;
        if session.queue.try_send(outgoing(ask)).is_err() && self.close_asking(peer, id) {
            self.closed_ask_streams.push(peer);
        }
    }

    /// Queues an answer. Returns false if the stream is gone. A peer that lets its answers pile up loses the stream.
    pub(super) fn answer(&mut self, peer: NodeId, session: SessionId, message: Outgoing) -> bool {
        let current = self.answering.get(&peer).filter(|current| current.id == session);
        let Some(current) = current else { return false };
        let sent = current.queue.try_send(message);
        if sent.is_err() && self.close_answering(peer, session) {
            self.stats.count_offence(Offence::NotReading);
            self.closed_answer_streams.push(peer);
        }
        sent.is_ok()
    }

    /// See [`Streams::is_distant`].
    pub(super) fn is_distant(&self, peer: &NodeId) -> bool {
        self.streams.is_distant(peer)
    }

    /// The peer's current incoming stream.
    pub(super) fn session_of(&self, peer: NodeId) -> Option<SessionId> {
        self.answering.get(&peer).map(|session| session.id)
    }

    /// Queues an event for the caller, subject to [`OUTBOX_MAX`].
    pub(super) fn report(&mut self, event: TransferEvent) {
        if self.outbox.len() < OUTBOX_MAX
            || !matches!(event, TransferEvent::Corrupt { .. } | TransferEvent::Denied { .. })
        {
            self.outbox.push_back(event);
        }
    }

    /// Counts corrupt data from a peer, and bans a repeat offender until restart.
    pub(super) fn on_corruption(&mut self, peer: NodeId) {
        self.stats.count_offence(Offence::Corrupt);
        if !self.bans.count_corruption(peer) {
            return;
        }
        tracing::warn!(peer = %peer.short(), "A peer served bad bytes {CORRUPTIONS_MAX} times: it is dropped.");
        if let Some(session) = self.asking.get(&peer).map(|session| session.id) {
            self.close_asking(peer, session);
            self.closed_ask_streams.push(peer);
        }
        if let Some(session) = self.session_of(peer) {
            self.close_answering(peer, session);
            self.closed_answer_streams.push(peer);
        }
    }

    /// Counts a piece that the peer sent without being asked. Returns whether it has now sent too many.
    pub(super) fn count_unasked(&mut self, peer: NodeId) -> bool {
        let Some(session) = self.asking.get_mut(&peer) else { return false };
        session.unasked += 1;
        session.unasked > UNASKED_MAX
    }

    /// Frees the tasks of streams that have ended.
    pub(super) fn reap_tasks(&mut self) {
        while self.tasks.try_join_next().is_some() {}
    }

    pub(super) fn has_outgoing_streams(&self) -> bool {
        !self.asking.is_empty()
    }

    fn next_session(&mut self) -> SessionId {
        self.last_session += 1;
        self.last_session
    }

    /// Starts opening a stream to the peer. The result arrives as [`StreamEvent::Opened`].
    fn open(&mut self, peer: NodeId) {
        let id = self.next_session();
        let (queue, waiting) = mpsc::channel(ASK_QUEUE_MAX);
        let streams = self.streams.clone();
        let stream_events = self.stream_events.clone();
        let task = self.tasks.spawn(async move {
            let opening = tokio::time::timeout(OPEN_TIMEOUT, streams.open(peer));
            let stream = opening.await.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
            // The engine may already have stopped.
            let _ = stream_events.send(StreamEvent::Opened { peer, session: id, stream }).await;
        });
        let now = self.clock.now();
        self.asking
            .insert(peer, AskSession { id, queue, waiting: Some(waiting), last_used: now, task, unasked: 0 });
    }

    /// Starts the task of an outgoing stream that is now open.
    pub(super) fn on_opened(&mut self, peer: NodeId, id: SessionId, stream: PieceStream) {
        let Some(session) = self.asking.get_mut(&peer).filter(|session| session.id == id) else { return };
        let Some(asks) = session.waiting.take() else { return };
        let stream_events = self.stream_events.clone();
        let limiter = self.limiter.clone();
        session.task = self.tasks.spawn(run_asking(peer, id, stream, asks, stream_events, limiter));
    }

    /// Starts the task of a stream that the peer opened.
    pub(super) fn accept(&mut self, peer: NodeId, stream: PieceStream) {
        let id = self.next_session();
        let (queue, answers) = mpsc::channel(WRITE_QUEUE_MAX);
        let task = self.tasks.spawn(run_answering(
            peer,
            id,
            stream,
            answers,
            self.stream_events.clone(),
            self.pacing.link(),
        ));
        self.answering.insert(peer, AnswerSession { id, queue, last_used: self.clock.now(), task });
    }

    /// Closes our stream to a peer if `id` is still current, and returns whether it was.
    pub(super) fn close_asking(&mut self, peer: NodeId, id: SessionId) -> bool {
        let closed = self.is_asking(peer, id);
        if closed && let Some(session) = self.asking.remove(&peer) {
            session.task.abort();
        }
        closed
    }

    /// Closes a peer's stream to us if `id` is still current, and returns whether it was.
    pub(super) fn close_answering(&mut self, peer: NodeId, id: SessionId) -> bool {
        let closed = self.is_answering(peer, id);
        if closed && let Some(session) = self.answering.remove(&peer) {
            session.task.abort();
        }
        closed
    }

    /// Returns whether `id` is the current outgoing stream to the peer.
    pub(super) fn is_asking(&self, peer: NodeId, id: SessionId) -> bool {
        self.asking.get(&peer).is_some_and(|session| session.id == id)
    }

    /// Returns whether `id` is the current incoming stream from the peer.
    pub(super) fn is_answering(&self, peer: NodeId, id: SessionId) -> bool {
        self.answering.get(&peer).is_some_and(|session| session.id == id)
    }

    /// Marks an incoming stream as used now. Returns false if it is no longer current.
    pub(super) fn touch_answering(&mut self, peer: NodeId, id: SessionId) -> bool {
        let now = self.clock.now();
        let session = self.answering.get_mut(&peer).filter(|session| session.id == id);
        let Some(session) = session else { return false };
        session.last_used = now;
        true
    }

    /// At the stream limit, closes the least recently used incoming stream and returns its peer.
    pub(super) fn evict_answering(&mut self) -> Option<NodeId> {
        if self.answering.len() < self.limits.streams.max(1) {
            return None;
        }
        let (&peer, oldest) = self.answering.iter().min_by_key(|(_, session)| session.last_used)?;
        self.close_answering(peer, oldest.id);
        Some(peer)
    }

    /// Closes the least recently used outgoing stream. Returns false if even that one is in use.
    fn evict_asking(&mut self) -> bool {
        let now = self.clock.now();
        let oldest = self.asking.iter().min_by_key(|(_, session)| session.last_used);
        let Some((&peer, session)) = oldest else { return false };
        if now.since(session.last_used) < EVICTABLE_AFTER {
            return false;
        }
        let id = session.id;
        self.closed_ask_streams.push(peer);
        self.close_asking(peer, id)
    }

    /// Closes the outgoing streams that were unused for too long.
    pub(super) fn close_idle(&mut self, now: Time, is_fetching: bool) {
        let timeout = if is_fetching { IDLE_TIMEOUT } else { IDLE_TIMEOUT_AT_REST };
        let idle = self.asking.iter().filter(|(_, session)| now.since(session.last_used) >= timeout);
        let idle: Vec<(NodeId, SessionId)> = idle.map(|(peer, session)| (*peer, session.id)).collect();
        for (peer, id) in idle {
            self.close_asking(peer, id);
            self.closed_ask_streams.push(peer);
        }
    }
}

//! The transfer's event loop. One task owns all state and streams, and dispatches commands, stream events, disk
//! outcomes and deadlines to [`super::fetches`] and [`super::serves`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use groundswell_api::network::{Caps, Offence};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::transfer::groups::PartialPiece;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

use super::clock::TransferClock;
use super::disk::{DiskOutcome, TransferDisk};
use super::fetches::Fetches;
use super::offences::{BanList, CORRUPTIONS_MAX, UNASKED_MAX};
use super::pacing::Pacing;
use super::serves::Serves;
use super::sessions::{
    ASK_QUEUE_MAX, DownloadLimiter, Outgoing, SessionId, StreamEvent, WRITE_QUEUE_MAX, run_answering,
    run_asking,
};
use super::sources::Sources;
use super::stats::TransferStats;
use super::stream::{PieceStream, Streams};
use super::{TransferCommand, TransferEvent, TransferLimits};

/// Queue size for all streams together: at most 4 MiB of pieces.
const STREAM_EVENTS_MAX: usize = 64;

/// Above this many unread events, reports of corrupt peers are dropped. Fetch outcomes never are.
const OUTBOX_MAX: usize = 4096;

const OPEN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// An unused outgoing stream is closed after this.
const IDLE_TIMEOUT: Span = Span::seconds(30);

/// How often to check for idle streams and shortages.
const HOUSEKEEPING_INTERVAL: Span = Span::seconds(2);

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
    bans: BanList,
    streams: S,
    limits: TransferLimits,
    asking: BTreeMap<NodeId, AskSession>,
    answering: BTreeMap<NodeId, AnswerSession>,
    tasks: JoinSet<()>,
    stream_events: mpsc::Sender<StreamEvent>,
    limiter: DownloadLimiter,
    pacing: Pacing,
    last_session: SessionId,
    /// Outgoing streams closed in this step. Downloads are notified at its end.
    closed_ask_streams: Vec<NodeId>,
    /// Partial pieces that grew in this step, to be advertised.
    pub(super) new_partials: Vec<(Digest, PartialPiece)>,
    /// Incoming streams closed in this step. The serving side is notified at its end.
    closed_answer_streams: Vec<NodeId>,
}

pub(super) struct Engine<S> {
    context: EngineContext<S>,
    fetches: Fetches,
    serves: Serves,
    /// Set by the operator.
    caps: Caps,
    /// Upload bandwidth that other programs leave unused, in bytes/s.
    background_limit: Option<u64>,
    stream_events: mpsc::Receiver<StreamEvent>,
    outcomes: mpsc::UnboundedReceiver<DiskOutcome>,
    housekeeping_at: Time,
}

impl<S: Streams> Engine<S> {
    pub(super) fn new(
        me: NodeId,
        sources: Sources,
        streams: S,
        limits: TransferLimits,
        stats: Arc<TransferStats>,
        clock: TransferClock,
    ) -> Self {
        let (stream_events, stream_event_queue) = mpsc::channel(STREAM_EVENTS_MAX);
        let (disk, outcomes) = TransferDisk::new();
        let context = EngineContext {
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
        };
        Self {
            context,
            fetches: Fetches::new(me, &limits),
            serves: Serves::new(limits.caps.upload_bytes_per_second, clock.now()),
            caps: limits.caps,
            background_limit: None,
            stream_events: stream_event_queue,
            outcomes,
            housekeeping_at: clock.now() + HOUSEKEEPING_INTERVAL,
        }
    }

    /// Runs until every handle is dropped. Streams are then aborted, and running disk jobs finish.
    pub(super) async fn run(
        mut self,
        mut commands: mpsc::Receiver<TransferCommand>,
        mut incoming: mpsc::Receiver<(NodeId, PieceStream)>,
        events: mpsc::Sender<TransferEvent>,
    ) {
        let mut taking_streams = true;
        loop {
            let deadline = self.context.clock.instant(self.next_deadline());
            tokio::select! {
                command = commands.recv() => match command {
                    Some(command) => self.on_command(command),
                    None => return,
                },
                Some(done) = self.outcomes.recv() => self.on_disk_outcome(done),
                Some(note) = self.stream_events.recv(), if !self.context.disk.is_full() => self.on_stream_event(note),
                stream = incoming.recv(), if taking_streams => match stream {
                    Some((peer, stream)) => self.on_incoming_stream(peer, stream),
                    None => taking_streams = false,
                },
                Ok(permit) = events.reserve(), if !self.context.outbox.is_empty() => {
                    if let Some(event) = self.context.outbox.pop_front() {
                        permit.send(event);
                    }
                    continue;
                }
                () = tokio::time::sleep_until(deadline) => {}
            }
            self.finish_step();
        }
    }

    /// Handles due deadlines, pending uploads and closed streams.
    fn finish_step(&mut self) {
        self.fetches.wake(&mut self.context);
        self.fetches.hold_back(&mut self.context);
        for (blob, partial_piece) in self.context.new_partials.drain(..) {
            self.serves.queue_partial_news(blob, partial_piece);
        }
        self.serves.pump(&mut self.context, &self.fetches);
        while let Some(peer) = self.context.closed_ask_streams.pop() {
            self.fetches.on_disconnect(peer, &mut self.context);
        }
        while let Some(peer) = self.context.closed_answer_streams.pop() {
            self.serves.on_disconnect(peer);
        }
        while self.context.tasks.try_join_next().is_some() {}
        let now = self.context.clock.now();
        if now >= self.housekeeping_at {
            self.housekeeping_at = now + HOUSEKEEPING_INTERVAL;
            self.context.close_idle(now);
            self.fetches.check_shortages(&mut self.context);
        }
    }

    fn next_deadline(&self) -> Time {
        let deadlines = [self.fetches.next_deadline(), self.serves.next_deadline()];
        let busy = !self.context.asking.is_empty() || self.fetches.is_active();
        let housekeeping = busy.then_some(self.housekeeping_at);
        deadlines.into_iter().flatten().chain(housekeeping).min().unwrap_or(Time(u64::MAX))
    }

    fn on_command(&mut self, command: TransferCommand) {
        match command {
            TransferCommand::Fetch { wants, holders, lane } => {
                self.fetches.want(wants, &holders, lane, &mut self.context);
            }
            TransferCommand::AddHolders { blob, holders } => {
                self.fetches.add_holders(blob, &holders, true, &mut self.context);
            }
            TransferCommand::Cancel { blobs } => self.fetches.cancel(&blobs, &mut self.context),
            TransferCommand::Announce { blobs } => {
                self.fetches.end_stored(&blobs, &mut self.context);
                for blob in blobs {
                    self.serves.announce(blob, &mut self.context, &self.fetches);
                }
            }
            TransferCommand::SetSite { site } => {
                self.serves.set_site(&site);
                self.fetches.set_site(site);
            }
            TransferCommand::SetCaps { caps } => {
                self.caps = caps;
                self.context.limiter.set(caps.download_bytes_per_second);
                self.fetches.set_download_cap(caps.download_bytes_per_second);
                self.pace_uploads();
            }
            TransferCommand::SetBackgroundLimit { upload_bytes_per_second } => {
                self.background_limit = upload_bytes_per_second;
                self.pace_uploads();
            }
            // The caller may have stopped waiting for the answer.
            TransferCommand::SetBudget { budget, answer } => {
                let _ = answer.send(self.serves.set_budget(&budget));
            }
            TransferCommand::RestoreBudgets { records } => self.serves.restore_budgets(&records),
            TransferCommand::GetBudgetRecords { answer } => drop(answer.send(self.serves.budget_records())),
        }
    }

    /// Applies the lower of the operator's cap and the background limit.
    fn pace_uploads(&mut self) {
        let caps = self.caps.with_upload_within(self.background_limit);
        self.context.pacing.set(&caps);
        self.serves.set_rate(self.context.clock.now(), caps.upload_bytes_per_second);
    }

    fn on_disk_outcome(&mut self, done: DiskOutcome) {
        self.context.disk.finish_job();
        match done {
            DiskOutcome::Prepared { blob, fetch, outcome } => {
                self.fetches.on_prepared(blob, fetch, outcome, &mut self.context);
            }
            DiskOutcome::Written { blob, fetch, piece, outcome } => {
                if self.fetches.on_written(blob, fetch, piece, outcome, &mut self.context) {
                    self.serves.queue_piece_news(blob, piece);
                }
            }
            DiskOutcome::Finished { blob, fetch, outcome } => {
                self.fetches.on_finished(blob, fetch, outcome, &mut self.context);
            }
            DiskOutcome::Read { serve, session, answers } => {
                if !self.serves.on_read(serve, session, answers.as_deref(), &mut self.context) {
                    self.fetches.recheck(serve.piece.0, &mut self.context);
                }
            }
            DiskOutcome::HashesRead { peer, blob, page, session, hashes } => {
                self.serves.send_hash_page(blob, page, session, hashes.as_deref(), &mut self.context, peer);
            }
        }
    }

    fn on_stream_event(&mut self, event: StreamEvent) {
        match event {
            StreamEvent::Opened { peer, session, stream } => match stream {
                Ok(stream) => self.context.on_opened(peer, session, stream),
                Err(why) => {
                    tracing::debug!(peer = %peer.short(), error = %why, "no piece stream");
                    if self.context.close_asking(peer, session) {
                        self.fetches.on_disconnect(peer, &mut self.context);
                    }
                }
            },
            StreamEvent::Answered { peer, session, answer } => {
                if self.context.asking.get(&peer).is_some_and(|current| current.id == session) {
                    let unasked = self.fetches.on_answer(peer, answer, &mut self.context);
                    if unasked && self.context.is_flooding(peer) {
                        self.context.stats.count_offence(Offence::Unasked);
                        self.context.close_asking(peer, session);
                        self.fetches.on_disconnect(peer, &mut self.context);
                    }
                }
            }
            StreamEvent::Asked { peer, session, ask } => {
                if self.context.touch_answering(peer, session) {
                    self.serves.on_ask(peer, session, ask, &mut self.context, &mut self.fetches);
                }
            }
            StreamEvent::Alive { peer, session } => {
                if self.context.asking.get(&peer).is_some_and(|current| current.id == session) {
                    self.fetches.on_alive(peer, &mut self.context);
                }
            }
            StreamEvent::Sent { serve, bytes, session } => {
                if self.context.is_answering(serve.peer, session) {
                    self.serves.on_sent(serve, bytes, &self.context);
                }
            }
            StreamEvent::Ended { peer, session, offence } => {
                offence.into_iter().for_each(|offence| self.context.stats.count_offence(offence));
                if self.context.close_asking(peer, session) {
                    self.fetches.on_disconnect(peer, &mut self.context);
                } else if self.context.close_answering(peer, session) {
                    self.serves.on_disconnect(peer);
                }
            }
        }
    }

    /// A peer's new stream replaces its earlier one, whose end may not have been noticed yet.
    fn on_incoming_stream(&mut self, peer: NodeId, stream: PieceStream) {
        if self.context.bans.is_banned(&peer) {
            return;
        }
        if let Some(earlier) = self.context.answering.get(&peer).map(|session| session.id) {
            self.context.close_answering(peer, earlier);
            self.serves.on_disconnect(peer);
        } else if let Some(evicted) = self.context.evict_answering() {
            self.serves.on_disconnect(evicted);
        }
        self.context.accept(peer, stream);
    }
}

impl<S: Streams> EngineContext<S> {
    /// Sends an ask. If there is no stream, opens one only if `may_open`.
    pub(super) fn ask(&mut self, peer: NodeId, message: Outgoing, may_open: bool) {
        if self.bans.is_banned(&peer) {
            self.closed_ask_streams.push(peer);
            return;
        }
        if !self.asking.contains_key(&peer) {
            if !may_open {
                return;
            }
            if self.asking.len() >= self.limits.streams.max(1) && !self.close_one_idle() {
                self.closed_ask_streams.push(peer);
                return;
            }
            self.open(peer);
        }
        let now = self.clock.now();
        let Some(session) = self.asking.get_mut(&peer) else { return };
        session.last_used = now;
        let id = session.id;
        if session.queue.try_send(message).is_err() && self.close_asking(peer, id) {
            self.closed_ask_streams.push(peer);
        }
    }

    /// Returns false if the stream is gone. A peer that lets its answers pile up loses the stream.
    pub(super) fn answer(&mut self, peer: NodeId, session: SessionId, message: Outgoing) -> bool {
        let current = self.answering.get(&peer).filter(|current| current.id == session);
        let Some(sent) = current.map(|current| current.queue.try_send(message)) else { return false };
        if sent.is_err() && self.close_answering(peer, session) {
            self.stats.count_offence(Offence::NotReading);
            self.closed_answer_streams.push(peer);
        }
        sent.is_ok()
    }

    /// The peer's current incoming stream.
    pub(super) fn session_of(&self, peer: NodeId) -> Option<SessionId> {
        self.answering.get(&peer).map(|session| session.id)
    }

    /// Queues an event for the caller, subject to [`OUTBOX_MAX`].
    pub(super) fn report(&mut self, event: TransferEvent) {
        if self.outbox.len() < OUTBOX_MAX || !matches!(event, TransferEvent::Corrupt { .. }) {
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

    /// Counts an unsolicited piece and returns whether the limit is exceeded.
    fn is_flooding(&mut self, peer: NodeId) -> bool {
        self.asking.get_mut(&peer).is_some_and(|session| {
            session.unasked += 1;
            session.unasked > UNASKED_MAX
        })
    }

    fn next_session(&mut self) -> SessionId {
        self.last_session += 1;
        self.last_session
    }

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
        let used = self.clock.now();
        self.asking.insert(
            peer,
            AskSession { id, queue, waiting: Some(waiting), last_used: used, task, unasked: 0 },
        );
    }

    fn on_opened(&mut self, peer: NodeId, id: SessionId, stream: PieceStream) {
        let Some(session) = self.asking.get_mut(&peer).filter(|session| session.id == id) else { return };
        let Some(asks) = session.waiting.take() else { return };
        let stream_events = self.stream_events.clone();
        let limiter = self.limiter.clone();
        session.task = self.tasks.spawn(run_asking(peer, id, stream, asks, stream_events, limiter));
    }

    fn accept(&mut self, peer: NodeId, stream: PieceStream) {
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

    /// Closes our stream to a peer if `id` is still current.
    fn close_asking(&mut self, peer: NodeId, id: SessionId) -> bool {
        let closed = self.asking.get(&peer).is_some_and(|session| session.id == id);
        if closed && let Some(session) = self.asking.remove(&peer) {
            session.task.abort();
        }
        closed
    }

    fn close_answering(&mut self, peer: NodeId, id: SessionId) -> bool {
        let closed = self.is_answering(peer, id);
        if closed && let Some(session) = self.answering.remove(&peer) {
            session.task.abort();
        }
        closed
    }

    fn is_answering(&self, peer: NodeId, id: SessionId) -> bool {
        self.answering.get(&peer).is_some_and(|session| session.id == id)
    }

    fn touch_answering(&mut self, peer: NodeId, id: SessionId) -> bool {
        let now = self.clock.now();
        let session = self.answering.get_mut(&peer).filter(|session| session.id == id);
        session.map(|session| session.last_used = now).is_some()
    }

    /// At the stream limit, closes the least recently used incoming stream and returns its peer.
    fn evict_answering(&mut self) -> Option<NodeId> {
        if self.answering.len() < self.limits.streams.max(1) {
            return None;
        }
        let (peer, id) = self
            .answering
            .iter()
            .min_by_key(|(_, session)| session.last_used)
            .map(|(peer, s)| (*peer, s.id))?;
        self.close_answering(peer, id).then_some(peer)
    }

    fn close_one_idle(&mut self) -> bool {
        let now = self.clock.now();
        let oldest = self.asking.iter().min_by_key(|(_, session)| session.last_used);
        let Some((peer, session)) =
            oldest.filter(|(_, session)| now.since(session.last_used) >= Span::seconds(1))
        else {
            return false;
        };
        let peer = *peer;
        let id = session.id;
        self.closed_ask_streams.push(peer);
        self.close_asking(peer, id)
    }

    fn close_idle(&mut self, now: Time) {
        let idle = self.asking.iter().filter(|(_, session)| now.since(session.last_used) >= IDLE_TIMEOUT);
        let idle: Vec<(NodeId, SessionId)> = idle.map(|(peer, session)| (*peer, session.id)).collect();
        for (peer, id) in idle {
            self.close_asking(peer, id);
            self.closed_ask_streams.push(peer);
        }
    }
}

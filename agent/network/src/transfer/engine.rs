//! The transfer's event loop. One task owns all state and streams, and dispatches commands, stream events, disk
//! outcomes and deadlines to [`super::fetches`] and [`super::server`].

use std::sync::Arc;

use groundswell_api::network::{Caps, Offence};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::time::{Span, Time};
use tokio::sync::mpsc;

use super::clock::TransferClock;
use super::context::EngineContext;
use super::disk::{DiskOutcome, TransferDisk};
use super::fetches::{Fetches, HolderSource};
use super::server::PieceServer;
use super::sessions::StreamEvent;
use super::sources::Sources;
use super::stats::TransferStats;
use super::stream::{PieceStream, Streams};
use super::{TransferCommand, TransferEvent, TransferLimits};

/// Queue size for all streams together: at most 4 MiB of pieces.
const STREAM_EVENTS_MAX: usize = 64;

/// How often to check for idle streams and shortages.
const HOUSEKEEPING_INTERVAL: Span = Span::seconds(2);

/// The state of the transfer's task.
pub(super) struct Engine<S> {
    context: EngineContext<S>,
    fetches: Fetches,
    server: PieceServer,
    /// The bandwidth caps that the operator has set.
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
        let context = EngineContext::new(clock, stats, disk, sources, streams, limits, stream_events);
        Self {
            context,
            fetches: Fetches::new(me, &limits),
            server: PieceServer::new(limits.caps.upload_bytes_per_second, clock.now()),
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
                Some(event) = self.stream_events.recv(), if !self.context.disk.is_full() => self.on_stream_event(event),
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
            self.server.queue_partial_news(blob, partial_piece);
        }
        self.server.pump(&mut self.context, &self.fetches);
        while let Some(peer) = self.context.closed_ask_streams.pop() {
            self.fetches.on_disconnect(peer, &mut self.context);
        }
        while let Some(peer) = self.context.closed_answer_streams.pop() {
            self.server.on_disconnect(peer);
        }
        self.context.reap_tasks();

        let now = self.context.clock.now();
        if now >= self.housekeeping_at {
            self.housekeeping_at = now + HOUSEKEEPING_INTERVAL;
            self.context.close_idle(now, self.fetches.is_active());
            self.fetches.check_shortages(&mut self.context);
        }
    }

    fn next_deadline(&self) -> Time {
        let deadlines = [self.fetches.next_deadline(), self.server.next_deadline()];
        let busy = self.context.has_outgoing_streams() || self.fetches.is_active();
        let housekeeping = busy.then_some(self.housekeeping_at);
        deadlines.into_iter().flatten().chain(housekeeping).min().unwrap_or(Time(u64::MAX))
    }

    fn on_command(&mut self, command: TransferCommand) {
        match command {
            TransferCommand::Fetch { wants, holders, lane, site } => {
                self.fetches.want(wants, &holders, lane, site.as_ref(), &mut self.context);
            }
            TransferCommand::AddHolders { blob, holders } => {
                self.fetches.add_holders(blob, &holders, HolderSource::Caller, &mut self.context);
            }
            TransferCommand::Cancel { blobs } => self.fetches.cancel(&blobs, &mut self.context),
            TransferCommand::Announce { blobs } => {
                self.fetches.end_stored(&blobs, &mut self.context);
                for blob in blobs {
                    self.server.announce(blob, &mut self.context, &self.fetches);
                }
            }
            TransferCommand::SetSite { site } => {
                self.server.set_site(&site);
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
                let _ = answer.send(self.server.set_budget(&budget));
            }
            TransferCommand::RestoreBudgets { records } => self.server.restore_budgets(&records),
            TransferCommand::GetBudgetRecords { answer } => {
                let _ = answer.send(self.server.budget_records());
            }
        }
    }

    /// Applies the lower of the operator's cap and the background limit.
    fn pace_uploads(&mut self) {
        let caps = self.caps.with_upload_within(self.background_limit);
        self.context.pacing.set(&caps);
        self.server.set_rate(self.context.clock.now(), caps.upload_bytes_per_second);
    }

    fn on_disk_outcome(&mut self, done: DiskOutcome) {
        self.context.disk.finish_job();
        match done {
            DiskOutcome::Prepared { blob, fetch, outcome } => {
                self.fetches.on_prepared(blob, fetch, outcome, &mut self.context);
            }
            DiskOutcome::Written { blob, fetch, piece, outcome } => {
                if self.fetches.on_written(blob, fetch, piece, outcome, &mut self.context) {
                    self.server.queue_piece_news(blob, piece);
                }
            }
            DiskOutcome::Finished { blob, fetch, outcome } => {
                self.fetches.on_finished(blob, fetch, outcome, &mut self.context);
            }
            DiskOutcome::Read { grant, session, answers } => {
                if !self.server.on_read(grant, session, answers.as_deref(), &mut self.context) {
                    self.fetches.recheck(grant.piece.0, &mut self.context);
                }
            }
            DiskOutcome::HashesRead { peer, blob, page, session, hashes } => {
                self.server.send_hash_page(peer, session, blob, page, hashes.as_deref(), &mut self.context);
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
                if self.context.is_asking(peer, session) {
                    let unasked = self.fetches.on_answer(peer, answer, &mut self.context);
                    if unasked && self.context.count_unasked(peer) {
                        self.context.stats.count_offence(Offence::Unasked);
                        self.context.close_asking(peer, session);
                        self.fetches.on_disconnect(peer, &mut self.context);
                    }
                }
            }
            StreamEvent::Asked { peer, session, ask } => {
                if self.context.touch_answering(peer, session) {
                    self.server.on_ask(peer, session, ask, &mut self.context, &mut self.fetches);
                }
            }
            StreamEvent::Alive { peer, session } => {
                if self.context.is_asking(peer, session) {
                    self.fetches.on_alive(peer, &mut self.context);
                }
            }
            StreamEvent::Sent { grant, bytes, session } => {
                if self.context.is_answering(grant.peer, session) {
                    self.server.on_sent(grant, bytes, &self.context);
                }
            }
            StreamEvent::Ended { peer, session, offence } => {
                if let Some(offence) = offence {
                    self.context.stats.count_offence(offence);
                }
                if self.context.close_asking(peer, session) {
                    self.fetches.on_disconnect(peer, &mut self.context);
                } else if self.context.close_answering(peer, session) {
                    self.server.on_disconnect(peer);
                }
            }
        }
    }

    /// Accepts a stream unless its peer is banned. A peer's new stream replaces its earlier one, whose end may not have
    /// been noticed yet.
    fn on_incoming_stream(&mut self, peer: NodeId, stream: PieceStream) {
        if self.context.bans.is_banned(&peer) {
            return;
        }
        if let Some(earlier) = self.context.session_of(peer) {
            self.context.close_answering(peer, earlier);
            self.server.on_disconnect(peer);
        } else if let Some(evicted) = self.context.evict_answering() {
            self.server.on_disconnect(evicted);
        }
        self.context.accept(peer, stream);
    }
}

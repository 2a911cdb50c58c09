//! The serving side of the transfer: answers peers' asks, reads pieces from disk for them, and announces new ones.
//!
//! [`PieceServer`] does the I/O. The decisions are made by its scheduler, the core's [`Serving`], which queues requests
//! and hands out *grants* ([`Serve`]): "send this piece to this peer now". A piece goes through
//! [`on_ask`](PieceServer::on_ask), [`pump`](PieceServer::pump), [`on_read`](PieceServer::on_read) and
//! [`on_sent`](PieceServer::on_sent).
//!
//! A *budget* limits how much of a release this node sends while other peers can serve it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::time::Time;
use groundswell_protocol::transfer::egress::{BudgetError, EgressRecord};
use groundswell_protocol::transfer::groups::{GroupSet, PartialPiece, answers, group_values};
use groundswell_protocol::transfer::news::{NEWS_INTERVAL, News};
use groundswell_protocol::transfer::serving::{Holding, Serving};
use groundswell_protocol::transfer::upload::{HolderRole, Serve, Upload};
use groundswell_protocol::transfer::wire::{Answer, Ask, Have};
use groundswell_protocol::transfer::{PIECE_BYTES, PieceHashes, PieceSet, TokenBucket};

use super::UploadBudget;
use super::context::EngineContext;
use super::disk::DiskOutcome;
use super::fetches::{Fetches, HolderSource, empty_piece_set};
use super::sessions::{SessionId, outgoing, outgoing_payload};
use super::stream::Streams;

/// Serves the blobs that this node holds, whole or in part.
pub(super) struct PieceServer {
    scheduler: Serving,
    /// Pieces not yet announced.
    news: BTreeMap<Digest, News>,
    /// Earliest time of the next announcement.
    news_at: Time,
    /// The budgets may have changed since they were last published.
    budgets_dirty: bool,
    /// Releases whose budget overrun was already logged as a warning.
    warned: BTreeSet<Digest>,
}

/// What this node holds of a blob.
struct LocalBlob {
    bytes: u64,
    pieces: PieceSet,
    role: HolderRole,
}

impl PieceServer {
    pub(super) fn new(bytes_per_second: Option<u64>, now: Time) -> Self {
        let bucket = bytes_per_second.map(|rate| TokenBucket::new(rate, now));
        Self {
            scheduler: Serving::new(Upload::new(bucket)),
            news: BTreeMap::new(),
            news_at: now,
            budgets_dirty: false,
            warned: BTreeSet::new(),
        }
    }

    pub(super) fn set_site(&mut self, site: &[NodeId]) {
        self.scheduler.upload.set_site(site);
    }

    pub(super) fn set_rate(&mut self, now: Time, bytes_per_second: Option<u64>) {
        self.scheduler.upload.set_rate(now, bytes_per_second);
    }

    pub(super) fn set_budget(&mut self, budget: &UploadBudget) -> Result<(), BudgetError> {
        self.budgets_dirty = true;
        self.scheduler.upload.egress.set(budget.release, budget.permille, &budget.blobs)
    }

    pub(super) fn restore_budgets(&mut self, records: &[EgressRecord]) {
        self.budgets_dirty = true;
        for record in records {
            if let Err(why) = self.scheduler.upload.egress.restore(record) {
                tracing::warn!(release = record.release.short(), "Cannot restore a saved budget: {why}.");
            }
        }
    }

    pub(super) fn budget_records(&self) -> Vec<EgressRecord> {
        self.scheduler.upload.egress.records()
    }

    /// Updates the budget statistics and logs overruns.
    fn publish_budgets<S: Streams>(&mut self, context: &EngineContext<S>) {
        if !std::mem::take(&mut self.budgets_dirty) || self.scheduler.upload.egress.is_empty() {
            return;
        }
        while let Some((release, (blob, piece))) = self.scheduler.upload.egress.take_stranded() {
            let text = "No other peer can serve a piece; sending it beyond the release's budget.";
            if self.warned.insert(release) {
                tracing::warn!(release = release.short(), blob = blob.short(), piece, "{text}");
            } else {
                tracing::debug!(release = release.short(), blob = blob.short(), piece, "{text}");
            }
        }
        let budgets = self.scheduler.upload.egress.reports();
        self.warned.retain(|release| budgets.iter().any(|budget| budget.release == *release));
        context.stats.set_budgets(budgets);
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        let news = (!self.news.is_empty()).then_some(self.news_at);
        self.scheduler.upload.next_deadline().into_iter().chain(news).min()
    }

    /// Handles one message from a peer. Those about a lease, the right to fetch a piece from outside the site, go to
    /// the blob's download.
    pub(super) fn on_ask<S: Streams>(
        &mut self,
        peer: NodeId,
        session: SessionId,
        ask: Ask,
        context: &mut EngineContext<S>,
        fetches: &mut Fetches,
    ) {
        match ask {
            Ask::Hashes { blob, page } => {
                self.on_hashes_request(peer, session, blob, page, context, fetches);
                return;
            }
            Ask::Subscribe { blob } => {
                // A peer that wants a blob we are fetching may soon have pieces for us.
                fetches.add_holders(blob, &[peer], HolderSource::Peer, context);
                self.pass_to_scheduler(peer, session, blob, ask, context, fetches);
            }
            Ask::Request { blob, piece, .. } if fetches.is_being_written(&blob, piece) => {
                context.answer(peer, session, outgoing(&Answer::NoMore { blob, piece }));
            }
            Ask::Request { blob, .. } | Ask::Received { blob, .. } | Ask::Forget { blob } => {
                self.pass_to_scheduler(peer, session, blob, ask, context, fetches);
            }
            Ask::RequestLease { blob, .. } => {
                if find_local(&blob, context, fetches).is_some_and(|local| local.pieces.is_full()) {
                    fetches.answer_lease_for_complete_blob(peer, &ask, context);
                } else {
                    fetches.on_lease_message(peer, blob, ask, context);
                }
            }
            // `Cancel` may return a lease or withdraw a request.
            Ask::Cancel { blob, .. } | Ask::LeaseQueued { blob, .. } | Ask::LeaseHolder { blob, .. } => {
                fetches.on_lease_message(peer, blob, ask.clone(), context);
                self.pass_to_scheduler(peer, session, blob, ask, context, fetches);
            }
        }
        self.budgets_dirty = true;
    }

    /// Gives the scheduler an ask and what this node holds of its blob, and sends the immediate answer, if any.
    fn pass_to_scheduler<S: Streams>(
        &mut self,
        peer: NodeId,
        session: SessionId,
        blob: Digest,
        ask: Ask,
        context: &mut EngineContext<S>,
        fetches: &Fetches,
    ) {
        let part = match ask {
            Ask::Request { piece, .. } => fetches.held_groups(&blob, piece),
            _ => GroupSet::NONE,
        };
        let local = find_local(&blob, context, fetches);
        let holding = local.as_ref().map(|local| Holding {
            bytes: local.bytes,
            pieces: &local.pieces,
            part,
            role: local.role,
        });
        let Some(answer) = self.scheduler.on_ask(context.clock.now(), peer, ask, holding) else { return };
        context.answer(peer, session, outgoing(&answer));

        // `Have` lists only complete pieces, so the partial ones follow it.
        if let Answer::Have(_) = answer {
            for answer in fetches.rare_partial_pieces(&blob).answers(blob, |_| false) {
                context.answer(peer, session, outgoing(&answer));
            }
        }
    }

    /// Starts the grants that are due, then sends announcements. The engine calls this after each step.
    pub(super) fn pump<S: Streams>(&mut self, context: &mut EngineContext<S>, fetches: &Fetches) {
        while let Some(grant) = self.scheduler.upload.next(context.clock.now()) {
            self.start_grant(grant, context, fetches);
        }
        self.send_news(context, fetches);
        self.publish_budgets(context);
    }

    /// Sends a partial piece from memory, or starts reading a complete one from disk.
    fn start_grant<S: Streams>(&mut self, grant: Serve, context: &mut EngineContext<S>, fetches: &Fetches) {
        let Some(session) = context.session_of(grant.peer) else {
            self.abandon(grant);
            return;
        };
        let (blob, piece) = grant.piece;
        if let Some(answers) = fetches.relay_groups(&grant) {
            self.on_read(grant, session, Some(&answers), context);
            return;
        }
        if fetches.is_not_written(&blob, piece) {
            // It was partial when granted, and has since been completed or evicted.
            self.abandon(grant);
            context.answer(grant.peer, session, outgoing(&Answer::NoMore { blob, piece }));
            return;
        }

        let partial = fetches.unfinished(&blob).and_then(|unfinished| unfinished.partial.cloned());
        let sources = context.sources.clone();
        let fallback = DiskOutcome::Read { grant, session, answers: None };
        context.disk.read(fallback, move || {
            let data = sources.read_piece(&blob, piece, partial.as_deref());
            let offset = u64::from(piece) * u64::from(PIECE_BYTES);
            let answers = data.map(|data| answers(&grant, data, |data| group_values(offset, data)));
            DiskOutcome::Read { grant, session, answers }
        });
    }

    /// Sends the result of a read. Returns false if the read failed.
    pub(super) fn on_read<S: Streams>(
        &mut self,
        grant: Serve,
        session: SessionId,
        answers: Option<&[Answer]>,
        context: &mut EngineContext<S>,
    ) -> bool {
        let Some((last, earlier)) = answers.and_then(<[Answer]>::split_last) else {
            self.abandon(grant);
            context.answer(grant.peer, session, outgoing(&Answer::NotHere { blob: grant.piece.0 }));
            return false;
        };
        let bytes = earlier.iter().chain([last]).map(Answer::payload_bytes).sum();
        let earlier = earlier.iter().map(|answer| outgoing_payload(answer, None));
        let mut messages = earlier.chain([outgoing_payload(last, Some((grant, bytes)))]);
        let is_queued = messages.all(|message| context.answer(grant.peer, session, message));
        if !is_queued && context.session_of(grant.peer) == Some(session) {
            self.abandon(grant);
        }
        true
    }

    /// Records that a granted piece was written to its stream.
    pub(super) fn on_sent<S: Streams>(&mut self, grant: Serve, bytes: u64, context: &EngineContext<S>) {
        context.stats.count_upload(bytes);
        self.scheduler.sent(grant, true);
    }

    /// Tells the scheduler that a granted piece was not sent.
    fn abandon(&mut self, grant: Serve) {
        self.scheduler.sent(grant, false);
    }

    pub(super) fn on_disconnect(&mut self, peer: NodeId) {
        self.budgets_dirty = true;
        self.scheduler.on_disconnect(peer);
    }

    /// Adds a complete piece to the next announcement.
    pub(super) fn queue_piece_news(&mut self, blob: Digest, piece: u32) {
        self.news.entry(blob).or_default().add_complete(piece);
    }

    /// Adds a partial piece to the next announcement.
    pub(super) fn queue_partial_news(&mut self, blob: Digest, partial: PartialPiece) {
        self.news.entry(blob).or_default().add_partial(partial);
    }

    /// When due, announces new pieces to the subscribers that may lack them.
    fn send_news<S: Streams>(&mut self, context: &mut EngineContext<S>, fetches: &Fetches) {
        let now = context.clock.now();
        if self.news.is_empty() || now < self.news_at {
            return;
        }
        self.news_at = now + NEWS_INTERVAL;
        for (blob, news) in std::mem::take(&mut self.news) {
            for peer in self.scheduler.interested(&blob) {
                let Some(session) = context.session_of(peer) else { continue };
                for answer in news.answers(blob, |piece| fetches.peer_has_piece(&blob, &peer, piece)) {
                    context.answer(peer, session, outgoing(&answer));
                }
            }
        }
    }

    /// Sends a blob's current piece set to its subscribers.
    pub(super) fn announce<S: Streams>(
        &mut self,
        blob: Digest,
        context: &mut EngineContext<S>,
        fetches: &Fetches,
    ) {
        let Some(local) = find_local(&blob, context, fetches) else { return };
        let have = Answer::Have(Have::new(blob, local.bytes, &local.pieces, Vec::new()));
        for peer in self.scheduler.interested(&blob) {
            if let Some(session) = context.session_of(peer) {
                context.answer(peer, session, outgoing(&have));
            }
        }
    }

    /// Sends one page of a blob's piece hashes, or `NotHere` if there are none.
    pub(super) fn send_hash_page<S: Streams>(
        &mut self,
        peer: NodeId,
        session: SessionId,
        blob: Digest,
        page: u16,
        hashes: Option<&PieceHashes>,
        context: &mut EngineContext<S>,
    ) {
        let answer = hashes.map_or(Answer::NotHere { blob }, |hashes| Answer::hash_page(hashes, page));
        context.answer(peer, session, outgoing(&answer));
    }

    /// Answers from memory for a blob that is being fetched, and otherwise starts reading the hashes from disk.
    fn on_hashes_request<S: Streams>(
        &mut self,
        peer: NodeId,
        session: SessionId,
        blob: Digest,
        page: u16,
        context: &mut EngineContext<S>,
        fetches: &Fetches,
    ) {
        if let Some(unfinished) = fetches.unfinished(&blob) {
            let hashes = unfinished.hashes.cloned();
            return self.send_hash_page(peer, session, blob, page, hashes.as_deref(), context);
        }
        let sources = context.sources.clone();
        let fallback = DiskOutcome::HashesRead { peer, blob, page, session, hashes: None };
        context.disk.read(fallback, move || {
            let hashes: Option<Arc<PieceHashes>> = sources.piece_hashes(&blob);
            DiskOutcome::HashesRead { peer, blob, page, session, hashes }
        });
    }
}

/// Looks for a blob among the fetches, then in the store, then in the slots.
fn find_local<S: Streams>(blob: &Digest, context: &EngineContext<S>, fetches: &Fetches) -> Option<LocalBlob> {
    if let Some(unfinished) = fetches.unfinished(blob) {
        let pieces = unfinished.written.cloned().unwrap_or_else(|| empty_piece_set(unfinished.bytes));
        return Some(LocalBlob { bytes: unfinished.bytes, pieces, role: HolderRole::Relay });
    }
    let (bytes, pieces) = context.sources.find(blob)?;
    let role = if fetches.has_fetched(blob) { HolderRole::Relay } else { HolderRole::Origin };
    Some(LocalBlob { bytes, pieces, role })
}

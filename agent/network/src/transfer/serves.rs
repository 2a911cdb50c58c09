//! The serving side: answers peers, reads granted pieces from disk and announces new ones.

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
use groundswell_protocol::transfer::{PIECE_BYTES, PieceHashes, PieceSet, TokenBucket, piece_count};

use super::UploadBudget;
use super::disk::DiskOutcome;
use super::engine::EngineContext;
use super::fetches::{Fetches, empty_piece_set};
use super::sessions::{SessionId, outgoing, outgoing_payload};
use super::stream::Streams;

pub(super) struct Serves {
    serving: Serving,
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

impl Serves {
    pub(super) fn new(bytes_per_second: Option<u64>, now: Time) -> Self {
        let bucket = bytes_per_second.map(|rate| TokenBucket::new(rate, now));
        Self {
            serving: Serving::new(Upload::new(bucket)),
            news: BTreeMap::new(),
            news_at: now,
            budgets_dirty: false,
            warned: BTreeSet::new(),
        }
    }

    pub(super) fn set_site(&mut self, site: &[NodeId]) {
        self.serving.upload.set_site(site);
    }

    pub(super) fn set_rate(&mut self, now: Time, bytes_per_second: Option<u64>) {
        self.serving.upload.set_rate(now, bytes_per_second);
    }

    pub(super) fn set_budget(&mut self, budget: &UploadBudget) -> Result<(), BudgetError> {
        self.budgets_dirty = true;
        self.serving.upload.egress.set(budget.release, budget.permille, &budget.blobs)
    }

    pub(super) fn restore_budgets(&mut self, records: &[EgressRecord]) {
        self.budgets_dirty = true;
        for record in records {
            if let Err(why) = self.serving.upload.egress.restore(record) {
                tracing::warn!(release = record.release.short(), "Cannot restore a saved budget: {why}.");
            }
        }
    }

    pub(super) fn budget_records(&self) -> Vec<EgressRecord> {
        self.serving.upload.egress.records()
    }

    /// Updates the budget statistics and logs overruns.
    fn publish_budgets<S: Streams>(&mut self, context: &EngineContext<S>) {
        if !std::mem::take(&mut self.budgets_dirty) || self.serving.upload.egress.is_empty() {
            return;
        }
        while let Some((release, (blob, piece))) = self.serving.upload.egress.take_stranded() {
            let text = "No other peer can serve a piece; sending it beyond the release's budget.";
            if self.warned.insert(release) {
                tracing::warn!(release = release.short(), blob = blob.short(), piece, "{text}");
            } else {
                tracing::debug!(release = release.short(), blob = blob.short(), piece, "{text}");
            }
        }
        let budgets = self.serving.upload.egress.reports();
        self.warned.retain(|release| budgets.iter().any(|budget| budget.release == *release));
        context.stats.set_budgets(budgets);
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        let news = (!self.news.is_empty()).then_some(self.news_at);
        self.serving.upload.next_deadline().into_iter().chain(news).min()
    }

    pub(super) fn on_ask<S: Streams>(
        &mut self,
        peer: NodeId,
        session: SessionId,
        ask: Ask,
        context: &mut EngineContext<S>,
        fetches: &mut Fetches,
    ) {
        let blob = match &ask {
            Ask::Hashes { blob, page } => {
                return self.on_hashes_request(peer, session, *blob, *page, context, fetches);
            }
            Ask::Subscribe { blob }
            | Ask::Request { blob, .. }
            | Ask::Cancel { blob, .. }
            | Ask::Received { blob, .. }
            | Ask::RequestLease { blob, .. }
            | Ask::LeaseQueued { blob, .. }
            | Ask::LeaseHolder { blob, .. }
            | Ask::Forget { blob } => *blob,
        };
        if matches!(ask, Ask::Subscribe { .. }) {
            // A peer that wants a blob we are fetching may soon have pieces for us.
            fetches.add_holders(blob, &[peer], false, context);
        }
        if ask.is_lease_message() && !matches!(ask, Ask::RequestLease { .. }) {
            fetches.on_lease_message(peer, blob, ask.clone(), context);
        }
        self.budgets_dirty = true;
        let mut part = GroupSet::NONE;
        if let Ask::Request { piece, .. } = ask {
            if fetches.is_being_written(&blob, piece) {
                context.answer(peer, session, outgoing(&Answer::NoMore { blob, piece }));
                return;
            }
            part = fetches.held_groups(&blob, piece);
        }
        let here = find_local(&blob, context, fetches);
        if let Ask::RequestLease { .. } = ask {
            let is_complete = here.is_some_and(|here| here.pieces.is_full());
            return fetches.on_lease_request(peer, blob, ask, is_complete, context);
        }
        let holding = here.as_ref().map(|here| Holding {
            bytes: here.bytes,
            pieces: &here.pieces,
            part,
            role: here.role,
        });
        let Some(answer) = self.serving.on_ask(context.clock.now(), peer, ask, holding) else { return };
        context.answer(peer, session, outgoing(&answer));
        if let Answer::Have(_) = answer {
            for answer in fetches.rare_partial_pieces(&blob).answers(blob, |_| false) {
                context.answer(peer, session, outgoing(&answer));
            }
        }
    }

    /// Starts reading the pieces that are due, then sends announcements.
    pub(super) fn pump<S: Streams>(&mut self, context: &mut EngineContext<S>, fetches: &Fetches) {
        while let Some(serve) = self.serving.upload.next(context.clock.now()) {
            let Some(session) = context.session_of(serve.peer) else {
                self.serving.sent(serve, false);
                continue;
            };
            let (blob, piece) = serve.piece;
            if let Some(answers) = fetches.relay_groups(&serve) {
                self.on_read(serve, session, Some(&answers), context);
                continue;
            }
            if fetches.is_not_written(&blob, piece) {
                // It was partial when granted, and has since been completed or evicted.
                self.serving.sent(serve, false);
                context.answer(serve.peer, session, outgoing(&Answer::NoMore { blob, piece }));
                continue;
            }
            let partial = fetches.fetching(&blob).and_then(|fetching| fetching.partial.cloned());
            let sources = context.sources.clone();
            let fallback = DiskOutcome::Read { serve, session, answers: None };
            context.disk.read(fallback, move || {
                let data = sources.read_piece(&blob, piece, partial.as_deref());
                let offset = u64::from(piece) * u64::from(PIECE_BYTES);
                let answers = data.map(|data| answers(&serve, data, |data| group_values(offset, data)));
                DiskOutcome::Read { serve, session, answers }
            });
        }
        self.send_news(context, fetches);
        self.publish_budgets(context);
    }

    /// Sends the result of a read. Returns false if the read failed.
    pub(super) fn on_read<S: Streams>(
        &mut self,
        serve: Serve,
        session: SessionId,
        answers: Option<&[Answer]>,
        context: &mut EngineContext<S>,
    ) -> bool {
        let Some((last, ahead)) = answers.and_then(<[Answer]>::split_last) else {
            self.serving.sent(serve, false);
            context.answer(serve.peer, session, outgoing(&Answer::NotHere { blob: serve.piece.0 }));
            return false;
        };
        let bytes = ahead.iter().chain([last]).map(Answer::payload_bytes).sum();
        let ahead = ahead.iter().map(|answer| outgoing_payload(answer, None));
        let is_sent = ahead
            .chain([outgoing_payload(last, Some((serve, bytes)))])
            .all(|message| context.answer(serve.peer, session, message));
        if !is_sent && context.session_of(serve.peer) == Some(session) {
            self.serving.sent(serve, false);
        }
        true
    }

    pub(super) fn on_sent<S: Streams>(&mut self, serve: Serve, bytes: u64, context: &EngineContext<S>) {
        context.stats.count_upload(bytes);
        self.serving.sent(serve, true);
    }

    pub(super) fn on_disconnect(&mut self, peer: NodeId) {
        self.budgets_dirty = true;
        self.serving.on_disconnect(peer);
    }

    pub(super) fn queue_piece_news(&mut self, blob: Digest, piece: u32) {
        self.news.entry(blob).or_default().add_complete(piece);
    }

    pub(super) fn queue_partial_news(&mut self, blob: Digest, begun: PartialPiece) {
        self.news.entry(blob).or_default().add_partial(begun);
    }

    /// When due, announces new pieces to the subscribers that may lack them.
    fn send_news<S: Streams>(&mut self, context: &mut EngineContext<S>, fetches: &Fetches) {
        let now = context.clock.now();
        if self.news.is_empty() || now < self.news_at {
            return;
        }
        self.news_at = now + NEWS_INTERVAL;
        for (blob, news) in std::mem::take(&mut self.news) {
            for peer in self.serving.interested(&blob) {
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
        if let Some(here) = find_local(&blob, context, fetches) {
            let have = Have::new(blob, here.bytes, &here.pieces, Vec::new());
            let interested = self.serving.interested(&blob).collect();
            self.broadcast(interested, &Answer::Have(have), context);
        }
    }

    pub(super) fn send_hash_page<S: Streams>(
        &mut self,
        blob: Digest,
        page: u16,
        session: SessionId,
        hashes: Option<&PieceHashes>,
        context: &mut EngineContext<S>,
        peer: NodeId,
    ) {
        let answer = hashes.map_or(Answer::NotHere { blob }, |hashes| Answer::hash_page(hashes, page));
        context.answer(peer, session, outgoing(&answer));
    }

    fn on_hashes_request<S: Streams>(
        &mut self,
        peer: NodeId,
        session: SessionId,
        blob: Digest,
        page: u16,
        context: &mut EngineContext<S>,
        fetches: &Fetches,
    ) {
        if let Some(fetching) = fetches.fetching(&blob) {
            let hashes = fetching.hashes.cloned();
            return self.send_hash_page(blob, page, session, hashes.as_deref(), context, peer);
        }
        let sources = context.sources.clone();
        let fallback = DiskOutcome::HashesRead { peer, blob, page, session, hashes: None };
        context.disk.read(fallback, move || {
            let hashes: Option<Arc<PieceHashes>> = sources.piece_hashes(&blob);
            DiskOutcome::HashesRead { peer, blob, page, session, hashes }
        });
    }

    fn broadcast<S: Streams>(&mut self, peers: Vec<NodeId>, answer: &Answer, context: &mut EngineContext<S>) {
        for peer in peers {
            if let Some(session) = context.session_of(peer) {
                context.answer(peer, session, outgoing(answer));
            }
        }
    }
}

/// Looks for a blob among the fetches, then in the store, then in the slots.
fn find_local<S: Streams>(blob: &Digest, context: &EngineContext<S>, fetches: &Fetches) -> Option<LocalBlob> {
    if let Some(fetching) = fetches.fetching(blob) {
        let pieces = fetching.written.cloned().unwrap_or_else(|| empty_piece_set(fetching.bytes));
        return Some(LocalBlob { bytes: fetching.bytes, pieces, role: HolderRole::Relay });
    }
    let stored = context.sources.store.bytes(blob);
    let bytes = stored.or_else(|| context.sources.locate(blob).map(|located| located.bytes))?;
    let role = if fetches.has_fetched(blob) { HolderRole::Relay } else { HolderRole::Origin };
    Some(LocalBlob { bytes, pieces: PieceSet::all(piece_count(bytes)), role })
}

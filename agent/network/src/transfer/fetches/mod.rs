//! The fetching side: queues wanted blobs, drives their downloads and writes the pieces to the store.
//!
//! A fetch waits in the `queue` of its lane (priority), is prepared from what is on disk, and then runs the core's
//! [`Download`], which chooses peers and pieces. [`Fetches::handle`] feeds that events and performs its actions.

mod active;
mod queue;
mod servable;
mod window;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::network::Offence;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::transfer::download::{Action, Download, DownloadEvent};
use groundswell_protocol::transfer::locality::{
    INITIAL_SITE_PEERS_MAX, WHOLE_SITE_BYTES_MIN, site_for_fetch,
};
use groundswell_protocol::transfer::shortage::ShortageWatch;
use groundswell_protocol::transfer::site_tree::SiteTree;
use groundswell_protocol::transfer::upload::SMALL_BYTES_MAX;
use groundswell_protocol::transfer::wire::{Answer, Ask};
use groundswell_protocol::transfer::{BLOB_BYTES_MAX, PIECE_BYTES, PieceHashesError, PieceSet, piece_count};
use groundswell_protocol::trust::lane::Lane;
use groundswell_storage::store::blobs::{PartialBlob, StoreError};

use super::context::EngineContext;
use super::disk::{DiskOutcome, JOBS_MAX, Prepared, TransferDisk};
use super::stats::DownloadProgress;
use super::stream::Streams;
use super::{FetchError, TransferEvent, TransferLimits, WANTS_MAX, Want};
use active::ActiveBlobs;
use queue::{FIRST_BYTES_WAIT, NEXT_BYTES_WAIT, Queue};
use window::Window;

/// Holders remembered for a queued blob.
const HOLDERS_MAX: usize = 64;

/// Under a cap, the data in flight must arrive within this time: half a peer's initial timeout.
const CAPPED_WINDOW: Duration = Duration::from_secs(5);

/// How many blobs are remembered as fetched in this run.
const FETCHED_MAX: usize = 4096;

/// How long a small fetch, or one with feeders, waits before it follows a referral that takes a new link.
const NEIGHBOURS_FIRST: Span = Span::seconds(3);

/// Who named a possible holder of a blob.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HolderSource {
    Caller,
    Peer,
}

/// A wanted blob.
struct Fetch {
    /// Distinguishes this fetch from an earlier one of the same blob.
    number: u64,
    bytes: u64,
    lane: Lane,
    /// The peers to start with, each with the core's `hinted` flag: whether the caller named it.
    holders: Vec<(NodeId, bool)>,
    /// Set for the blobs of a large release in a large fleet.
    tree: Option<Arc<SiteTree>>,
    wanted_at: Time,
    /// Watches for pieces that no peer has. It survives requeueing.
    shortage: ShortageWatch,
    state: FetchState,
}

impl Fetch {
    /// Resets the fetch so that it restarts later with `holders`.
    fn reset(&mut self, mut holders: Vec<(NodeId, bool)>) {
        holders.truncate(HOLDERS_MAX);
        self.holders = holders;
        self.state = FetchState::Waiting;
    }
}

enum FetchState {
    Waiting,
    /// Loading what an earlier run left on disk.
    Preparing,
    Running(Box<Running>),
}

/// A download in progress, and how much of it is on disk.
struct Running {
    download: Download,
    partial: Arc<PartialBlob>,
    written: PieceSet,
    /// How many pieces are being written.
    writing: usize,
    /// Whether the complete blob is being moved into the store.
    finishing: bool,
    /// How many bytes were held at the last check for a stall.
    progress_bytes: u64,
    /// When `progress_bytes` last changed.
    progress_at: Time,
    /// How many peers the last [`TransferEvent::Denied`] has named.
    deniers_reported: usize,
}

impl Running {
    fn has_disk_job(&self) -> bool {
        self.finishing || self.writing > 0
    }

    /// Starts writing a verified piece. The result goes to [`Fetches::on_written`].
    fn write_piece(&mut self, blob: Digest, fetch: u64, piece: u32, data: Vec<u8>, disk: &mut TransferDisk) {
        self.writing += 1;
        let partial = self.partial.clone();
        let write = move || DiskOutcome::Written { blob, fetch, piece, outcome: partial.write(piece, data) };
        if self.partial.is_in_memory() {
            disk.report(write());
        } else {
            disk.run(write);
        }
    }
}

/// All blobs that this node wants, queued or active.
pub(super) struct Fetches {
    me: NodeId,
    at_once_max: usize,
    /// How many downloads a lane may run under the current cap.
    at_once: usize,
    /// How many requests each download may have in flight.
    requests_max: usize,
    window: Window,
    shortage_grace: Span,
    /// The other live members of this node's site, sorted.
    site: Vec<NodeId>,
    /// The latest tree, which also knows the members without a link.
    tree: Option<Arc<SiteTree>>,
    /// When a piece last arrived. It stands still once the patience with feeders has run out, or each piece from
    /// outside would begin the wait anew.
    fed_at: Time,
    fetches: BTreeMap<Digest, Fetch>,
    /// The size of all blobs wanted since there last was none. A large release may come as small chunks, a few at a time.
    wanted_bytes: u64,
    queue: Queue,
    /// The lane that holds back lower ones, as last published in the statistics.
    leading: Lane,
    active: ActiveBlobs,
    last_number: u64,
    entropy: u64,
    /// The blobs most recently fetched in this run. This node serves them as a relay, not as their origin.
    fetched: BTreeSet<Digest>,
    fetched_order: VecDeque<Digest>,
}

impl Fetches {
    pub(super) fn new(me: NodeId, limits: &TransferLimits) -> Self {
        let mut fetches = Self {
            me,
            at_once_max: limits.fetches_at_once.clamp(1, JOBS_MAX / 2),
            at_once: 1,
            requests_max: usize::MAX,
            window: Window::default(),
            shortage_grace: Span(limits.shortage_grace_ms),
            site: Vec::new(),
            tree: None,
            fed_at: Time(0),
            fetches: BTreeMap::new(),
            wanted_bytes: 0,
            queue: Queue::default(),
            leading: Lane::Low,
            active: ActiveBlobs::default(),
            last_number: 0,
            // It only breaks ties, so the node's key will do as a fallback.
            entropy: getrandom::u64().unwrap_or(u64::from_le_bytes(std::array::from_fn(|at| me.0[at]))),
            fetched: BTreeSet::new(),
            fetched_order: VecDeque::new(),
        };
        fetches.set_download_cap(limits.caps.download_bytes_per_second);
        fetches
    }

    /// Sets the other members of this node's site, for downloads started from now on.
    pub(super) fn set_site(&mut self, mut site: Vec<NodeId>) {
        site.sort_unstable();
        self.site = site;
    }

    /// Limits requests to what arrives within [`CAPPED_WINDOW`], for downloads started from now on.
    pub(super) fn set_download_cap(&mut self, bytes_per_second: Option<u64>) {
        let window = bytes_per_second.map_or(usize::MAX, |rate| {
            let pieces = rate.saturating_mul(CAPPED_WINDOW.as_secs()) / u64::from(PIECE_BYTES);
            usize::try_from(pieces).unwrap_or(usize::MAX).max(1)
        });
        self.at_once = self.at_once_max.min(window);
        self.requests_max = window / self.at_once;
    }

    fn running(&self, blob: &Digest) -> Option<&Running> {
        match &self.fetches.get(blob)?.state {
            FetchState::Running(running) => Some(running),
            FetchState::Waiting | FetchState::Preparing => None,
        }
    }

    /// Whether this run fetched the blob.
    pub(super) fn has_fetched(&self, blob: &Digest) -> bool {
        self.fetched.contains(blob)
    }

    /// Queues the blobs that are new, and starts as many as fit. Reports at once those that are stored or cannot be
    /// fetched.
    pub(super) fn want<S: Streams>(
        &mut self,
        wants: Vec<Want>,
        holders: &[NodeId],
        lane: Lane,
        site: Option<&Arc<SiteTree>>,
        context: &mut EngineContext<S>,
    ) {
        if self.fetches.is_empty() {
            self.wanted_bytes = 0;
            self.fed_at = context.clock.now();
        }
        let mut new = Vec::new();
        let mut is_raised = false;
        for want in wants {
            if self.fetches.contains_key(&want.blob) {
                is_raised |= self.raise_lane(want.blob, lane);
                self.drop_former_holders(want.blob, holders, context);
                self.add_holders(want.blob, holders, HolderSource::Caller, context);
            } else if context.sources.store.is_complete(&want.blob) {
                context.report(TransferEvent::Stored { blob: want.blob });
            } else if want.bytes > BLOB_BYTES_MAX {
                let why = StoreError::from(PieceHashesError::TooLarge(want.bytes)).into();
                context.report(TransferEvent::Failed { blob: want.blob, why });
            } else if self.fetches.len() >= WANTS_MAX {
                context.report(TransferEvent::Failed { blob: want.blob, why: FetchError::TooMany });
            } else {
                let holders = holders.iter().take(HOLDERS_MAX).map(|holder| (*holder, true)).collect();
                let number = self.next_number();
                let shortage = ShortageWatch::new(self.shortage_grace);
                let fetch = Fetch {
                    number,
                    bytes: want.bytes,
                    lane,
                    holders,
                    tree: None,
                    wanted_at: context.clock.now(),
                    shortage,
                    state: FetchState::Waiting,
                };
                self.fetches.insert(want.blob, fetch);
                self.wanted_bytes = self.wanted_bytes.saturating_add(want.bytes);
                new.push(want.blob);
            }
        }
        if (is_raised || !new.is_empty()) && !holders.is_empty() {
            self.queue.extend_lead(lane, context.clock.now() + FIRST_BYTES_WAIT);
        }
        match site {
            Some(tree) if self.wanted_bytes >= WHOLE_SITE_BYTES_MIN => {
                self.fetch_along(tree, &mut new, context.clock.now());
            }
            _ => self.shuffle(&mut new),
        }
        self.queue.waiting_in(lane).extend(new);
        self.start_queued(context);
    }

    /// Lets new blobs go by `tree`, in the same order on all machines. A machine then waits for the blobs that its
    /// feeders are fetching.
    fn fetch_along(&mut self, tree: &Arc<SiteTree>, blobs: &mut [Digest], now: Time) {
        if blobs.is_empty() {
            return;
        }
        if self.tree.as_ref().is_none_or(|latest| !Arc::ptr_eq(latest, tree)) {
            self.tree = Some(Arc::clone(tree));
            self.fed_at = now;
        }
        blobs.sort_unstable();
        for blob in &*blobs {
            if let Some(fetch) = self.fetches.get_mut(blob) {
                fetch.tree = Some(Arc::clone(tree));
            }
        }
    }

    /// Neighbours change, and the caller tries one source after another. Those that it names no more are not dialled again.
    fn drop_former_holders<S: Streams>(
        &mut self,
        blob: Digest,
        holders: &[NodeId],
        context: &EngineContext<S>,
    ) {
        let Some(fetch) = self.fetches.get_mut(&blob) else { return };
        let is_former = |peer: &NodeId| !holders.contains(peer) && context.is_distant(peer);
        fetch.holders.retain(|(peer, _)| !is_former(peer));
        if let FetchState::Running(running) = &mut fetch.state {
            running.download.drop_useless_peers(is_former);
        }
    }

    /// Adds possible holders of a wanted blob.
    pub(super) fn add_holders<S: Streams>(
        &mut self,
        blob: Digest,
        holders: &[NodeId],
        source: HolderSource,
        context: &mut EngineContext<S>,
    ) {
        let Some(fetch) = self.fetches.get_mut(&blob) else { return };
        let hinted = source == HolderSource::Caller;
        if let FetchState::Running(_) = fetch.state {
            for peer in holders {
                self.handle(blob, DownloadEvent::PeerFound { peer: *peer, hinted }, context);
            }
            return;
        }
        for holder in holders {
            if fetch.holders.len() < HOLDERS_MAX && !fetch.holders.iter().any(|(known, _)| known == holder) {
                fetch.holders.push((*holder, hinted));
            }
        }
    }

    /// Ends these fetches, and tells their peers to send no more.
    pub(super) fn cancel<S: Streams>(&mut self, blobs: &[Digest], context: &mut EngineContext<S>) {
        self.queue.remove(&blobs.iter().collect());
        for &blob in blobs {
            if let Some(running) = self.running(&blob) {
                for peer in running.download.known_peers() {
                    context.ask(peer, &Ask::Forget { blob });
                }
            }
            self.remove(blob, context);
        }
    }

    /// Ends fetches of blobs that reached the store another way. Peers would be told that they are still missing.
    pub(super) fn end_stored<S: Streams>(&mut self, blobs: &[Digest], context: &mut EngineContext<S>) {
        let is_stored =
            |blob: &Digest| self.fetches.contains_key(blob) && context.sources.store.is_complete(blob);
        let stored: Vec<Digest> = blobs.iter().copied().filter(is_stored).collect();
        self.cancel(&stored, context);
        for blob in stored {
            context.report(TransferEvent::Stored { blob });
        }
        for blob in blobs {
            // Such a file has gained chunks.
            if self.fetches.contains_key(blob) && context.sources.store.assembled_pieces(blob).is_some() {
                self.recheck(*blob, context);
            }
        }
    }

    /// Passes a peer's answer to its download. Returns true for payload of a blob that is not being fetched, which is
    /// normal just after a cancellation.
    pub(super) fn on_answer<S: Streams>(
        &mut self,
        peer: NodeId,
        mut answer: Answer,
        context: &mut EngineContext<S>,
    ) -> bool {
        let blob = answer.blob();
        self.omit_distant_peers(&mut answer, context);
        let payload = answer.payload_bytes();
        if payload > 0 {
            context.stats.count_download(payload, self.is_in_site(&peer));
        }
        if let (Answer::Have(have), Some(fetch)) = (&answer, self.fetches.get(&blob))
            && have.bytes != fetch.bytes
        {
            context.stats.count_offence(Offence::Size);
        }
        if self.running(&blob).is_some() {
            self.handle(blob, DownloadEvent::Answered { peer, answer }, context);
            return false;
        }
        if payload > 0 {
            context.stats.count_wasted(payload);
        }
        payload > 0
    }

    /// Removes the peers from an answer that are not worth a new link.
    fn omit_distant_peers<S: Streams>(&self, answer: &mut Answer, context: &EngineContext<S>) {
        let blob = answer.blob();
        let Some(running) = self.running(&blob) else { return };
        // A tree has named the members that are worth a link.
        let has_tree = self.fetches.get(&blob).is_some_and(|fetch| fetch.tree.is_some());
        let is_near =
            |peer: &NodeId| !has_tree && !running.download.is_outside(peer) || !context.is_distant(peer);
        let keeps_to_links =
            self.wanted_bytes <= SMALL_BYTES_MAX || running.download.relies_on_feeders(context.clock.now());
        match answer {
            // Each neighbour introduces its own neighbours. Outside the site they have no more to give than ours.
            Answer::Have(have) => have.peers.retain(is_near),
            // A handshake costs more than a small release does, and a busy holder soon has room again.
            Answer::Refer { piece, peers, .. } if keeps_to_links => {
                if context.clock.now() >= running.progress_at + NEIGHBOURS_FIRST {
                    return;
                }
                let piece = *piece;
                peers.retain(is_near);
                if peers.is_empty() {
                    *answer = Answer::Busy { blob, piece };
                }
            }
            _ => {}
        }
    }

    /// Passes the download a message about who may fetch a piece from outside the site.
    pub(super) fn on_lease_message<S: Streams>(
        &mut self,
        peer: NodeId,
        blob: Digest,
        ask: Ask,
        context: &mut EngineContext<S>,
    ) {
        self.handle(blob, DownloadEvent::LeaseMessage { peer, ask }, context);
    }

    /// Answers a lease request for a blob that is complete here, since no download is left to do so.
    pub(super) fn answer_lease_for_complete_blob<S: Streams>(
        &self,
        peer: NodeId,
        request: &Ask,
        context: &mut EngineContext<S>,
    ) {
        if self.is_in_site(&peer)
            && let Some(reply) = request.lease_reply_when_complete(self.me)
        {
            context.ask(peer, &reply);
        }
    }

    fn is_in_site(&self, peer: &NodeId) -> bool {
        self.site.binary_search(peer).is_ok() || self.tree.as_ref().is_some_and(|tree| tree.contains(peer))
    }

    /// Tells all downloads that part of an answer arrived from the peer.
    pub(super) fn on_alive<S: Streams>(&mut self, peer: NodeId, context: &mut EngineContext<S>) {
        for blob in self.active.blobs() {
            self.handle(blob, DownloadEvent::Alive { peer }, context);
        }
    }

    /// Tells all downloads that our stream to the peer could not be opened, or ended.
    pub(super) fn on_disconnect<S: Streams>(&mut self, peer: NodeId, context: &mut EngineContext<S>) {
        for blob in self.active.blobs() {
            self.handle(blob, DownloadEvent::Lost { peer }, context);
        }
    }

    /// Wakes the downloads whose deadline has passed.
    pub(super) fn wake<S: Streams>(&mut self, context: &mut EngineContext<S>) {
        for blob in self.active.due(context.clock.now()) {
            self.handle(blob, DownloadEvent::Wake, context);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.active.next_deadline()
    }

    /// Starts the download from what an earlier run left on disk.
    pub(super) fn on_prepared<S: Streams>(
        &mut self,
        blob: Digest,
        number: u64,
        outcome: Result<Box<Prepared>, StoreError>,
        context: &mut EngineContext<S>,
    ) {
        let seed = self.next_number() ^ self.entropy;
        let window = self.window.pieces(context.clock.now());
        let is_link_full = window < self.at_once && self.fetches.len() >= window;
        let Some(fetch) = self.fetches.get_mut(&blob).filter(|fetch| fetch.number == number) else { return };
        let prepared = match outcome {
            Ok(prepared) => *prepared,
            Err(why) => return self.fail(blob, why, context),
        };
        let held = prepared.held;
        let hashes = prepared.hashes;
        // With one request at a time, a download never asks two peers for the same piece.
        let requests_max = if is_link_full && fetch.bytes <= SMALL_BYTES_MAX { 1 } else { self.requests_max };
        let mut download = Download::new(self.me, blob, fetch.bytes, held.clone(), hashes, seed)
            .with_requests_max(requests_max);
        let mut peers = Vec::new();
        if let Some(tree) = &fetch.tree {
            download = download.with_site_tree(context.clock.now(), fetch.wanted_at, tree);
            // Partners come first, so that many holders cannot crowd them out.
            peers.extend(tree.partners().into_iter().map(|peer| (peer, true)));
            peers.extend(std::mem::take(&mut fetch.holders));
        } else {
            let site = site_for_fetch(&self.site, self.wanted_bytes, |member| context.is_distant(member));
            download = download.with_site(context.clock.now(), &site);
            peers.extend(std::mem::take(&mut fetch.holders));
            peers.extend(
                download.initial_site_peers(INITIAL_SITE_PEERS_MAX).into_iter().map(|peer| (peer, true)),
            );
        }
        let progress_bytes = download.held_bytes();
        let running = Running {
            deniers_reported: 0,
            download,
            partial: Arc::new(prepared.partial),
            written: held,
            writing: 0,
            finishing: false,
            progress_bytes,
            progress_at: context.clock.now(),
        };
        fetch.state = FetchState::Running(Box::new(running));
        for (peer, hinted) in peers {
            self.handle(blob, DownloadEvent::PeerFound { peer, hinted }, context);
        }
        self.handle(blob, DownloadEvent::Wake, context);
    }

    /// Handles the result of writing a piece. Returns whether the piece can now be served.
    pub(super) fn on_written<S: Streams>(
        &mut self,
        blob: Digest,
        number: u64,
        piece: u32,
        outcome: Result<(), StoreError>,
        context: &mut EngineContext<S>,
    ) -> bool {
        let fetch = self.fetches.get_mut(&blob).filter(|fetch| fetch.number == number);
        let Some(Fetch { state: FetchState::Running(running), .. }) = fetch else { return false };
        if let Err(why) = outcome {
            self.fail(blob, why, context);
            return false;
        }
        running.writing -= 1;
        running.written.insert(piece);
        self.finish_if_complete(blob, context);
        true
    }

    /// Handles the result of moving a complete blob into the store.
    pub(super) fn on_finished<S: Streams>(
        &mut self,
        blob: Digest,
        number: u64,
        outcome: Result<(), StoreError>,
        context: &mut EngineContext<S>,
    ) {
        if self.fetches.get(&blob).is_none_or(|fetch| fetch.number != number) {
            return;
        }
        if let Err(why) = outcome {
            return self.fail(blob, why, context);
        }
        if !context.sources.store.is_complete(&blob)
            && let Some(hashes) = self.running(&blob).and_then(|running| running.download.piece_hashes())
        {
            context.sources.remember(Arc::clone(hashes));
        }
        self.fetched.insert(blob);
        self.fetched_order.push_back(blob);
        if self.fetched_order.len() > FETCHED_MAX
            && let Some(oldest) = self.fetched_order.pop_front()
        {
            self.fetched.remove(&oldest);
        }
        context.report(TransferEvent::Stored { blob });
        self.remove(blob, context);
    }

    /// Gives an event to the blob's download, if it is running, and performs the resulting actions.
    fn handle<S: Streams>(&mut self, blob: Digest, event: DownloadEvent, context: &mut EngineContext<S>) {
        let Some(Fetch { state: FetchState::Running(running), number, lane, .. }) =
            self.fetches.get_mut(&blob)
        else {
            return;
        };
        let mut actions = Vec::new();
        let held_before = running.download.held().held();
        running.download.set_fed_at(self.fed_at);
        running.download.handle(context.clock.now(), event, &mut actions);
        let number = *number;
        let mut store_error = None;
        for action in actions {
            match action {
                Action::Send { peer, ask } => context.ask(peer, &ask),
                // Written inline because pieces may follow at once. The file is small and not synced.
                Action::StoreHashes(hashes) => {
                    if let Err(error) = running.partial.set_piece_hashes(hashes) {
                        store_error = Some(error);
                    }
                }
                Action::StorePiece { piece, data, .. } => {
                    // Only verified bytes count, so no peer can hold lower lanes back with others.
                    self.queue.extend_lead(*lane, context.clock.now() + NEXT_BYTES_WAIT);
                    self.window.note_arrival(context.clock.now(), data.len() as u64);
                    if let Some(tree) = &self.tree
                        && context.clock.now() < self.fed_at + tree.patience()
                    {
                        self.fed_at = context.clock.now();
                    }
                    running.write_piece(blob, number, piece, data, &mut context.disk);
                }
                Action::AdvertisePartial(partial_piece) => context.new_partials.push((blob, partial_piece)),
                Action::Wasted { bytes, .. } => context.stats.count_wasted(bytes),
                Action::Corrupt { peer } => {
                    tracing::warn!(peer = %peer.short(), blob = %blob.short(), "a peer served corrupt data and is excluded from this download");
                    context.stats.count_corrupt();
                    context.on_corruption(peer);
                    context.report(TransferEvent::Corrupt { peer, blob });
                }
                Action::Complete => {}
            }
        }
        let deniers = running.download.deniers();
        if deniers.len() > running.deniers_reported && !running.download.held().is_full() {
            running.deniers_reported = deniers.len();
            context.report(TransferEvent::Denied { blob, peers: deniers });
        }
        let deadline = running.download.next_deadline();
        self.active.set_deadline(blob, deadline);
        if running.download.held().held() != held_before || deadline.is_none() {
            context.stats.set_progress(DownloadProgress {
                blob,
                bytes: running.download.bytes(),
                done_bytes: running.download.held_bytes(),
                peers: running.download.ready_peers(),
            });
        }
        match store_error {
            Some(why) => self.fail(blob, why, context),
            None => self.finish_if_complete(blob, context),
        }
    }

    /// Starts moving the blob into the store once all its pieces are written.
    fn finish_if_complete<S: Streams>(&mut self, blob: Digest, context: &mut EngineContext<S>) {
        let Some(Fetch { state: FetchState::Running(running), number, .. }) = self.fetches.get_mut(&blob)
        else {
            return;
        };
        if running.has_disk_job() || !running.written.is_full() {
            return;
        }
        running.finishing = true;
        let partial = running.partial.clone();
        let number = *number;
        context.disk.run(move || DiskOutcome::Finished { blob, fetch: number, outcome: partial.finish() });
    }

    fn fail<S: Streams>(&mut self, blob: Digest, why: StoreError, context: &mut EngineContext<S>) {
        self.cancel(&[blob], context);
        context.report(TransferEvent::Failed { blob, why: why.into() });
    }

    fn remove<S: Streams>(&mut self, blob: Digest, context: &mut EngineContext<S>) {
        self.fetches.remove(&blob);
        self.active.remove(&blob);
        context.stats.remove_progress(&blob);
        self.start_queued(context);
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Orders blobs differently on each node, so that peers soon have different ones to share.
    fn shuffle(&mut self, blobs: &mut [Digest]) {
        let entropy = self.entropy.to_le_bytes();
        blobs.sort_by_cached_key(|blob| Digest::of_parts("groundswell fetch order", &[&entropy, &blob.0]));
    }
}

pub(super) fn empty_piece_set(bytes: u64) -> PieceSet {
    PieceSet::none(piece_count(bytes))
}

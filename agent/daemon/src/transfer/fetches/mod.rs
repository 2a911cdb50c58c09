//! The fetching side: queues wanted blobs, drives their downloads and writes the pieces to the store.

mod active;
mod servable;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::transfer::download::{Action, Download, Event};
use groundswell_protocol::transfer::locality::SITE_ASKED_MAX;
use groundswell_protocol::transfer::shortage::ShortageWatch;
use groundswell_protocol::transfer::wire::{Answer, Ask};
use groundswell_protocol::transfer::{BLOB_BYTES_MAX, OutlineError, PIECE_BYTES, PieceSet, piece_count};

use super::board::Progress;
use super::disk::{Done, JOBS_MAX, Prepared};
use super::engine::Ways;
use super::offences::Offence;
use super::sessions::outgoing;
use super::stream::Streams;
use super::{FetchError, TransferEvent, TransferLimits, WANTS_MAX, Want};
use crate::store::blobs::{BlobStore, PartialBlob, StoreError};
use active::ActiveBlobs;

/// Holders remembered for a queued blob.
const HOLDERS_MAX: usize = 64;

/// Attempts to open an unfinished blob that is still in use: 5 s in all, longer than a read takes.
const OPEN_ATTEMPTS: u32 = 500;
const OPEN_PAUSE: Duration = Duration::from_millis(10);

/// Under a cap, the data in flight must arrive within this time: half a peer's initial timeout.
const CAPPED_WINDOW: Duration = Duration::from_secs(5);

/// A download with unavailable pieces yields to a queued one after this long without progress.
const STALLED: Span = Span::seconds(10);

/// How many blobs are remembered as fetched in this run.
const FETCHED_MAX: usize = 4096;

/// A wanted blob.
struct Fetch {
    /// Distinguishes this fetch from an earlier one of the same blob.
    number: u64,
    bytes: u64,
    holders: Vec<(NodeId, bool)>,
    /// Survives requeueing.
    shortage: ShortageWatch,
    stage: Stage,
}

impl Fetch {
    /// Resets the fetch so that it restarts later with `holders`.
    fn wait_again(&mut self, mut holders: Vec<(NodeId, bool)>) {
        holders.truncate(HOLDERS_MAX);
        self.holders = holders;
        self.stage = Stage::Waiting;
    }
}

enum Stage {
    Waiting,
    /// Loading what an earlier run left on disk.
    Preparing,
    Running(Box<Running>),
}

struct Running {
    download: Download,
    partial: Arc<PartialBlob>,
    written: PieceSet,
    writing: usize,
    finishing: bool,
    /// Bytes held, and when that last changed.
    came: (u64, Time),
}

pub(super) struct Fetches {
    me: NodeId,
    at_once_max: usize,
    at_once: usize,
    requests_max: usize,
    fair: Span,
    /// The other live members of this node's site, sorted.
    site: Vec<NodeId>,
    fetches: BTreeMap<Digest, Fetch>,
    waiting: VecDeque<Digest>,
    active: ActiveBlobs,
    numbers: u64,
    entropy: u64,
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
            fair: Span(limits.fair_ms),
            site: Vec::new(),
            fetches: BTreeMap::new(),
            waiting: VecDeque::new(),
            active: ActiveBlobs::default(),
            numbers: 0,
            // It only breaks ties, so the node's key will do as a fallback.
            entropy: getrandom::u64().unwrap_or(u64::from_le_bytes(std::array::from_fn(|at| me.0[at]))),
            fetched: BTreeSet::new(),
            fetched_order: VecDeque::new(),
        };
        fetches.set_download_cap(limits.caps.download_bytes_per_second);
        fetches
    }

    /// Applies to downloads started from now on.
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
        match &self.fetches.get(blob)?.stage {
            Stage::Running(running) => Some(running),
            Stage::Waiting | Stage::Preparing => None,
        }
    }

    /// Whether this run fetched the blob.
    pub(super) fn has_fetched(&self, blob: &Digest) -> bool {
        self.fetched.contains(blob)
    }

    pub(super) fn want<S: Streams>(&mut self, wants: Vec<Want>, holders: &[NodeId], ways: &mut Ways<S>) {
        let mut new = Vec::new();
        for want in wants {
            if self.fetches.contains_key(&want.blob) {
                self.add_holders(want.blob, holders, true, ways);
            } else if ways.sources.store.is_whole(&want.blob) {
                ways.report(TransferEvent::Stored { blob: want.blob });
            } else if want.bytes > BLOB_BYTES_MAX {
                let why = StoreError::from(OutlineError::TooLarge(want.bytes)).into();
                ways.report(TransferEvent::Failed { blob: want.blob, why });
            } else if self.fetches.len() >= WANTS_MAX {
                ways.report(TransferEvent::Failed { blob: want.blob, why: FetchError::TooMany });
            } else {
                let holders = holders.iter().take(HOLDERS_MAX).map(|holder| (*holder, true)).collect();
                let number = self.next_number();
                let shortage = ShortageWatch::new(self.fair);
                let fetch = Fetch { number, bytes: want.bytes, holders, shortage, stage: Stage::Waiting };
                self.fetches.insert(want.blob, fetch);
                new.push(want.blob);
            }
        }
        self.shuffle(&mut new);
        self.waiting.extend(new);
        self.fill(ways);
    }

    /// Adds possible holders of a wanted blob. `hinted` if the caller named them.
    pub(super) fn add_holders<S: Streams>(
        &mut self,
        blob: Digest,
        holders: &[NodeId],
        hinted: bool,
        ways: &mut Ways<S>,
    ) {
        let Some(fetch) = self.fetches.get_mut(&blob) else { return };
        if let Stage::Running(_) = fetch.stage {
            for peer in holders {
                self.handle(blob, Event::Found { peer: *peer, hinted }, ways);
            }
            return;
        }
        for holder in holders {
            if fetch.holders.len() < HOLDERS_MAX && !fetch.holders.iter().any(|(known, _)| known == holder) {
                fetch.holders.push((*holder, hinted));
            }
        }
    }

    pub(super) fn cancel<S: Streams>(&mut self, blobs: &[Digest], ways: &mut Ways<S>) {
        let cancelled: BTreeSet<&Digest> = blobs.iter().collect();
        self.waiting.retain(|waiting| !cancelled.contains(waiting));
        for &blob in blobs {
            for peer in self.running(&blob).iter().flat_map(|running| running.download.known_peers()) {
                ways.ask(peer, outgoing(&Ask::Forget { blob }), false);
            }
            self.remove(blob, ways);
        }
    }

    /// Ends fetches of blobs that reached the store another way. Peers would be told that they are still missing.
    pub(super) fn end_stored<S: Streams>(&mut self, blobs: &[Digest], ways: &mut Ways<S>) {
        let is_stored = |blob: &Digest| self.fetches.contains_key(blob) && ways.sources.store.is_whole(blob);
        let stored: Vec<Digest> = blobs.iter().copied().filter(is_stored).collect();
        self.cancel(&stored, ways);
        for blob in stored {
            ways.report(TransferEvent::Stored { blob });
        }
    }

    /// Returns true for payload of a blob that is not being fetched, which is normal just after a cancellation.
    pub(super) fn answered<S: Streams>(&mut self, peer: NodeId, answer: Answer, ways: &mut Ways<S>) -> bool {
        let (blob, payload) = (answer.blob(), answer.payload_bytes());
        if payload > 0 {
            let near = self.site.binary_search(&peer).is_ok();
            ways.board.downloaded(payload, near);
        }
        if let (Answer::Have(have), Some(fetch)) = (&answer, self.fetches.get(&blob))
            && have.bytes != fetch.bytes
        {
            ways.board.offence(Offence::Size);
        }
        if matches!(self.fetches.get(&blob), Some(Fetch { stage: Stage::Running(_), .. })) {
            self.handle(blob, Event::Answered { peer, answer }, ways);
            return false;
        }
        if payload > 0 {
            ways.board.wasted(payload);
        }
        payload > 0
    }

    pub(super) fn said<S: Streams>(&mut self, peer: NodeId, blob: Digest, ask: Ask, ways: &mut Ways<S>) {
        self.handle(blob, Event::Said { peer, ask }, ways);
    }

    /// Replies directly if the blob is complete, since no download is left to do so.
    pub(super) fn leave_asked<S: Streams>(
        &mut self,
        peer: NodeId,
        blob: Digest,
        ask: Ask,
        is_whole: bool,
        ways: &mut Ways<S>,
    ) {
        if !is_whole {
            return self.said(peer, blob, ask, ways);
        }
        let is_near = self.site.binary_search(&peer).is_ok();
        if let Some(brings) = ask.when_it_is_here(self.me).filter(|_| is_near) {
            ways.ask(peer, outgoing(&brings), true);
        }
    }

    /// Part of an answer arrived.
    pub(super) fn alive<S: Streams>(&mut self, peer: NodeId, ways: &mut Ways<S>) {
        for blob in self.active.all() {
            self.handle(blob, Event::Alive { peer }, ways);
        }
    }

    /// Our stream to a peer could not be opened, or ended.
    pub(super) fn lost<S: Streams>(&mut self, peer: NodeId, ways: &mut Ways<S>) {
        for blob in self.active.all() {
            self.handle(blob, Event::Lost { peer }, ways);
        }
    }

    /// Wakes the downloads whose deadline has passed.
    pub(super) fn wake<S: Streams>(&mut self, ways: &mut Ways<S>) {
        for blob in self.active.due(ways.clock.now()) {
            self.handle(blob, Event::Wake, ways);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.active.next_deadline()
    }

    /// Starts the download from what an earlier run left on disk.
    pub(super) fn prepared<S: Streams>(
        &mut self,
        blob: Digest,
        number: u64,
        outcome: Result<Box<Prepared>, StoreError>,
        ways: &mut Ways<S>,
    ) {
        let seed = self.next_number() ^ self.entropy;
        let Some(fetch) = self.fetches.get_mut(&blob).filter(|fetch| fetch.number == number) else { return };
        let prepared = match outcome {
            Ok(prepared) => *prepared,
            Err(why) => return self.fail(blob, why, ways),
        };
        let (held, outline) = (prepared.held, prepared.outline);
        let download = Download::new(self.me, blob, fetch.bytes, held.clone(), outline, seed)
            .with_requests_max(self.requests_max)
            .with_site(ways.clock.now(), &self.site);
        let near = download.site_to_begin_with(SITE_ASKED_MAX);
        let came = (download.held_bytes(), ways.clock.now());
        let running = Running {
            download,
            partial: Arc::new(prepared.partial),
            written: held,
            writing: 0,
            finishing: false,
            came,
        };
        fetch.stage = Stage::Running(Box::new(running));
        let holders = std::mem::take(&mut fetch.holders);
        for (peer, hinted) in holders.into_iter().chain(near.into_iter().map(|peer| (peer, true))) {
            self.handle(blob, Event::Found { peer, hinted }, ways);
        }
        self.handle(blob, Event::Wake, ways);
    }

    /// Returns whether the piece can now be served.
    pub(super) fn written<S: Streams>(
        &mut self,
        blob: Digest,
        number: u64,
        piece: u32,
        outcome: Result<(), StoreError>,
        ways: &mut Ways<S>,
    ) -> bool {
        let fetch = self.fetches.get_mut(&blob).filter(|fetch| fetch.number == number);
        let Some(Fetch { stage: Stage::Running(running), .. }) = fetch else { return false };
        if let Err(why) = outcome {
            self.fail(blob, why, ways);
            return false;
        }
        running.writing -= 1;
        running.written.insert(piece);
        self.finish_if_complete(blob, ways);
        true
    }

    /// Handles the result of moving a complete blob into the store.
    pub(super) fn finished<S: Streams>(
        &mut self,
        blob: Digest,
        number: u64,
        outcome: Result<(), StoreError>,
        ways: &mut Ways<S>,
    ) {
        if self.fetches.get(&blob).is_none_or(|fetch| fetch.number != number) {
            return;
        }
        if let Err(why) = outcome {
            return self.fail(blob, why, ways);
        }
        self.fetched.insert(blob);
        self.fetched_order.push_back(blob);
        if self.fetched_order.len() > FETCHED_MAX
            && let Some(oldest) = self.fetched_order.pop_front()
        {
            self.fetched.remove(&oldest);
        }
        ways.report(TransferEvent::Stored { blob });
        self.remove(blob, ways);
    }

    /// Publishes shortages, and requeues stuck downloads so that others can run.
    pub(super) fn look_for_shortages<S: Streams>(&mut self, ways: &mut Ways<S>) {
        let now = ways.clock.now();
        for blob in self.active.all() {
            let Some(fetch) = self.fetches.get_mut(&blob) else { continue };
            let Stage::Running(running) = &mut fetch.stage else { continue };
            let shortage = fetch.shortage.look(now, &running.download);
            let is_short = shortage.is_some();
            ways.board.set_shortage(blob, shortage);
            let held = running.download.held_bytes();
            if running.came.0 != held {
                running.came = (held, now);
            }
            // A peer that advertises a blob but cannot serve it must not keep the download active for ever.
            let is_stalled =
                now.since(running.came.1) >= STALLED && running.download.out_of_reach().next().is_some();
            let gives_way = is_short || is_stalled;
            if gives_way && running.writing == 0 && !running.finishing && !self.waiting.is_empty() {
                let holders = running.download.named_peers();
                fetch.wait_again(holders);
                self.active.remove(&blob);
                self.waiting.push_back(blob);
            }
        }
        self.fill(ways);
    }

    pub(super) fn is_active(&self) -> bool {
        !self.active.is_empty()
    }

    /// Restarts a fetch from what is on disk, after one of its pieces could not be read back.
    pub(super) fn recheck<S: Streams>(&mut self, blob: Digest, ways: &mut Ways<S>) {
        let Some(fetch) = self.fetches.get_mut(&blob) else { return };
        let Stage::Running(running) = &mut fetch.stage else { return };
        if running.finishing || running.writing > 0 {
            return;
        }
        let holders = running.download.known_peers().into_iter().map(|peer| (peer, true)).collect();
        fetch.wait_again(holders);
        self.active.remove(&blob);
        self.waiting.push_front(blob);
        self.fill(ways);
    }

    /// Starts queued fetches up to the concurrency limit.
    fn fill<S: Streams>(&mut self, ways: &mut Ways<S>) {
        while self.active.is_below(self.at_once)
            && let Some(blob) = self.waiting.pop_front()
        {
            let Some(fetch) = self.fetches.get_mut(&blob) else { continue };
            fetch.stage = Stage::Preparing;
            self.active.insert(blob, fetch.bytes);
            let (number, bytes, store) = (fetch.number, fetch.bytes, ways.sources.store.clone());
            ways.board.set_progress(Progress { blob, bytes, done_bytes: 0, peers: 0 });
            let prepared = move |opened: Result<PartialBlob, StoreError>| {
                let outcome = opened.map(|partial| {
                    let (held, outline) = (partial.held(), partial.outline());
                    Box::new(Prepared { partial, held, outline })
                });
                Done::Prepared { blob, fetch: number, outcome }
            };
            match PartialBlob::stays_in_memory(bytes).then(|| store.partial(blob, bytes)) {
                Some(opened @ Ok(_)) => ways.disk.report(prepared(opened)),
                _ => ways.disk.run(move || prepared(open_partial(&store, blob, bytes))),
            }
        }
    }

    fn handle<S: Streams>(&mut self, blob: Digest, event: Event, ways: &mut Ways<S>) {
        let Some(Fetch { stage: Stage::Running(running), number, .. }) = self.fetches.get_mut(&blob) else {
            return;
        };
        let mut actions = Vec::new();
        let held_before = running.download.held().held();
        running.download.handle(ways.clock.now(), event, &mut actions);
        let number = *number;
        let mut refused = None;
        for action in actions {
            match action {
                Action::Send { peer, ask } => {
                    let eager = !matches!(ask, Ask::Forget { .. } | Ask::Cancel { .. } | Ask::Came { .. });
                    ways.ask(peer, outgoing(&ask), eager);
                }
                // Written inline because pieces may follow at once. The file is small and not synced.
                Action::Outlined(outline) => refused = running.partial.set_outline(outline).err().or(refused),
                Action::Keep { piece, data, .. } => {
                    running.writing += 1;
                    let partial = running.partial.clone();
                    let write = move || Done::Written {
                        blob,
                        fetch: number,
                        piece,
                        outcome: partial.write(piece, data),
                    };
                    if PartialBlob::stays_in_memory(running.partial.bytes()) {
                        ways.disk.report(write());
                    } else {
                        ways.disk.run(write);
                    }
                }
                Action::Begun(begun) => ways.begun.push((blob, begun)),
                Action::Wasted { bytes, .. } => ways.board.wasted(bytes),
                Action::Corrupt { peer } => {
                    tracing::warn!(peer = %peer.short(), blob = %blob.short(), "a peer served corrupt data and is excluded from this download");
                    ways.board.corrupt();
                    ways.corrupted(peer);
                    ways.report(TransferEvent::Corrupt { peer, blob });
                }
                Action::Complete => {}
            }
        }
        let deadline = running.download.next_deadline();
        self.active.set_deadline(blob, deadline);
        if running.download.held().held() != held_before || deadline.is_none() {
            ways.board.set_progress(Progress {
                blob,
                bytes: running.download.bytes(),
                done_bytes: running.download.held_bytes(),
                peers: running.download.ready_peers(),
            });
        }
        match refused {
            Some(why) => self.fail(blob, why, ways),
            None => self.finish_if_complete(blob, ways),
        }
    }

    fn finish_if_complete<S: Streams>(&mut self, blob: Digest, ways: &mut Ways<S>) {
        let Some(Fetch { stage: Stage::Running(running), number, .. }) = self.fetches.get_mut(&blob) else {
            return;
        };
        if running.finishing || running.writing > 0 || !running.written.is_full() {
            return;
        }
        running.finishing = true;
        let (partial, number) = (running.partial.clone(), *number);
        ways.disk.run(move || Done::Finished { blob, fetch: number, outcome: partial.finish() });
    }

    fn fail<S: Streams>(&mut self, blob: Digest, why: StoreError, ways: &mut Ways<S>) {
        self.cancel(&[blob], ways);
        ways.report(TransferEvent::Failed { blob, why: why.into() });
    }

    fn remove<S: Streams>(&mut self, blob: Digest, ways: &mut Ways<S>) {
        self.fetches.remove(&blob);
        self.active.remove(&blob);
        ways.board.remove_progress(&blob);
        self.fill(ways);
    }

    fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Orders blobs differently on each node, so that peers soon have different ones to share.
    fn shuffle(&mut self, blobs: &mut [Digest]) {
        let entropy = self.entropy.to_le_bytes();
        blobs.sort_by_cached_key(|blob| Digest::of_parts("groundswell fetch order", &[&entropy, &blob.0]));
    }
}

/// Opens an unfinished blob. Blocks while a just-cancelled one is still being read for a peer.
fn open_partial(store: &BlobStore, blob: Digest, bytes: u64) -> Result<PartialBlob, StoreError> {
    let mut attempts = OPEN_ATTEMPTS;
    loop {
        attempts -= 1;
        match store.partial(blob, bytes) {
            Err(StoreError::InUse { .. }) if attempts > 0 => std::thread::sleep(OPEN_PAUSE),
            outcome => return outcome,
        }
    }
}

pub(super) fn nothing_of(bytes: u64) -> PieceSet {
    PieceSet::none(piece_count(bytes))
}

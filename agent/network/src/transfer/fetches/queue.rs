//! Decides which of the wanted blobs are downloaded now.
//!
//! A *lane* is a priority. While bytes of a lane arrive it *leads*, and all lower lanes are held back: their downloads
//! go back into the queue, and their peers are told to send no more. Each lane has its own limit on downloads, so one
//! that is stuck takes no other's place.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::transfer::wire::Ask;
use groundswell_protocol::trust::lane::Lane;
use groundswell_storage::store::blobs::{BlobStore, PartialBlob, StoreError};

use super::{FetchState, Fetches};
use crate::transfer::context::EngineContext;
use crate::transfer::disk::{DiskOutcome, Prepared};
use crate::transfer::stats::DownloadProgress;
use crate::transfer::stream::Streams;

/// Attempts to open an unfinished blob that is still in use: 5 s in all, longer than a read takes.
const OPEN_ATTEMPTS: u32 = 500;
const OPEN_PAUSE: Duration = Duration::from_millis(10);

/// A download with unavailable pieces yields to a queued one after this long without progress.
const STALL_TIMEOUT: Span = Span::seconds(10);

/// How long lower lanes wait for a lane's first bytes.
pub(super) const FIRST_BYTES_WAIT: Span = Span::seconds(3);
/// How long lower lanes wait for a lane's next bytes. Under a low cap a piece takes seconds.
pub(super) const NEXT_BYTES_WAIT: Span = Span::seconds(8);

/// The blobs that wait for their turn.
#[derive(Default)]
pub(super) struct Queue {
    lanes: BTreeMap<Lane, LaneQueue>,
}

#[derive(Default)]
struct LaneQueue {
    waiting: VecDeque<Digest>,
    /// Lower lanes are held back until then, if this one still wants something.
    leads_until: Option<Time>,
}

impl Queue {
    pub(super) fn waiting_in(&mut self, lane: Lane) -> &mut VecDeque<Digest> {
        &mut self.lanes.entry(lane).or_default().waiting
    }

    pub(super) fn remove(&mut self, blobs: &BTreeSet<&Digest>) {
        for lane in self.lanes.values_mut() {
            lane.waiting.retain(|blob| !blobs.contains(blob));
        }
    }

    /// Lets `lane` hold back the lower ones at least until `until`.
    pub(super) fn extend_lead(&mut self, lane: Lane, until: Time) {
        let leads_until = &mut self.lanes.entry(lane).or_default().leads_until;
        *leads_until = (*leads_until).max(Some(until));
    }
}

impl Fetches {
    /// The lane below which nothing is downloaded now.
    fn leading_lane(&self, now: Time) -> Lane {
        let leads = |(lane, queue): &(&Lane, &LaneQueue)| {
            queue.leads_until.is_some_and(|until| now < until)
                && (self.active.has_any_in(**lane) || !queue.waiting.is_empty())
        };
        self.queue.lanes.iter().rfind(leads).map_or(Lane::Low, |(lane, _)| *lane)
    }

    /// Moves a fetch to `lane` if that is higher, and returns whether it did. A blob that two releases share goes with
    /// the more urgent.
    pub(super) fn raise_lane(&mut self, blob: Digest, lane: Lane) -> bool {
        let Some(fetch) = self.fetches.get_mut(&blob).filter(|fetch| fetch.lane < lane) else { return false };
        let before = std::mem::replace(&mut fetch.lane, lane);
        match fetch.state {
            FetchState::Waiting => {
                self.queue.waiting_in(before).retain(|waiting| *waiting != blob);
                self.queue.waiting_in(lane).push_back(blob);
            }
            FetchState::Preparing | FetchState::Running(_) => self.active.set_lane(&blob, lane),
        }
        true
    }

    /// Requeues the downloads of lower lanes, each as soon as its pieces are written.
    pub(in crate::transfer) fn hold_back<S: Streams>(&mut self, context: &mut EngineContext<S>) {
        let leading = self.leading_lane(context.clock.now());
        if self.leading != leading {
            self.leading = leading;
            context.stats.set_leading_lane(leading);
            self.start_queued(context);
        }
        for blob in self.active.in_lanes_below(leading) {
            let Some(fetch) = self.fetches.get_mut(&blob) else { continue };
            let FetchState::Running(running) = &fetch.state else { continue };
            if running.has_disk_job() {
                continue;
            }
            for peer in running.download.known_peers() {
                context.ask(peer, &Ask::Forget { blob });
            }
            let holders = running.download.all_peers();
            fetch.reset(holders);
            self.active.remove(&blob);
            self.queue.waiting_in(fetch.lane).push_front(blob);
        }
    }

    /// Publishes shortages, and requeues stuck downloads so that others can run.
    pub(in crate::transfer) fn check_shortages<S: Streams>(&mut self, context: &mut EngineContext<S>) {
        let now = context.clock.now();
        self.window.denied = 0;
        for blob in self.active.blobs() {
            let Some(fetch) = self.fetches.get_mut(&blob) else { continue };
            let FetchState::Running(running) = &mut fetch.state else { continue };
            self.window.denied += u64::from(!running.download.deniers().is_empty());
            let shortage = fetch.shortage.check(now, &running.download);
            let is_short = shortage.is_some();
            context.stats.set_shortage(blob, shortage);
            let held = running.download.held_bytes();
            if running.progress_bytes != held {
                running.progress_bytes = held;
                running.progress_at = now;
            }
            // A peer that advertises a blob but cannot serve it must not keep the download active for ever.
            let is_stalled = now.since(running.progress_at) >= STALL_TIMEOUT
                && !running.download.relies_on_feeders(now)
                && running.download.unavailable_pieces().next().is_some();
            let should_yield = is_short || is_stalled;
            let waiting = self.queue.waiting_in(fetch.lane);
            if should_yield && !running.has_disk_job() && !waiting.is_empty() {
                let holders = running.download.all_peers();
                fetch.reset(holders);
                self.active.remove(&blob);
                waiting.push_back(blob);
            }
        }
        self.start_queued(context);
    }

    pub(in crate::transfer) fn is_active(&self) -> bool {
        !self.active.is_empty()
    }

    /// Restarts a fetch from what is on disk, after one of its pieces could not be read back, or others have come as chunks.
    pub(in crate::transfer) fn recheck<S: Streams>(&mut self, blob: Digest, context: &mut EngineContext<S>) {
        let Some(fetch) = self.fetches.get_mut(&blob) else { return };
        let FetchState::Running(running) = &mut fetch.state else { return };
        if running.has_disk_job() {
            return;
        }
        let holders = running.download.known_peers().into_iter().map(|peer| (peer, true)).collect();
        fetch.reset(holders);
        self.active.remove(&blob);
        self.queue.waiting_in(fetch.lane).push_front(blob);
        self.start_queued(context);
    }

    /// Starts queued fetches up to the concurrency limit.
    pub(super) fn start_queued<S: Streams>(&mut self, context: &mut EngineContext<S>) {
        let leading = self.leading_lane(context.clock.now());
        for lane in Lane::ALL.into_iter().filter(|lane| *lane >= leading) {
            self.start_lane(lane, context);
        }
    }

    /// Opens the partial blobs of as many queued fetches as the lane can take. [`Self::on_prepared`] goes on from
    /// there.
    fn start_lane<S: Streams>(&mut self, lane: Lane, context: &mut EngineContext<S>) {
        let window_bytes = self.window.bytes(context.clock.now());
        while self.active.has_capacity(lane, self.at_once)
            && self.active.piece_bytes(lane) < window_bytes
            && let Some(blob) = self.queue.waiting_in(lane).pop_front()
        {
            let Some(fetch) = self.fetches.get_mut(&blob) else { continue };
            fetch.state = FetchState::Preparing;
            self.active.insert(blob, fetch.bytes, lane);
            let number = fetch.number;
            let bytes = fetch.bytes;
            let store = context.sources.store.clone();
            context.stats.set_progress(DownloadProgress { blob, bytes, done_bytes: 0, peers: 0 });
            let prepared = move |opened: Result<PartialBlob, StoreError>| {
                let outcome = opened.map(|partial| {
                    let held = partial.held();
                    let hashes = partial.piece_hashes();
                    Box::new(Prepared { partial, held, hashes })
                });
                DiskOutcome::Prepared { blob, fetch: number, outcome }
            };
            if store.stays_in_memory(&blob, bytes)
                && let Ok(partial) = store.partial(blob, bytes)
            {
                context.disk.report(prepared(Ok(partial)));
            } else {
                context.disk.run(move || prepared(open_partial(&store, blob, bytes)));
            }
        }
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

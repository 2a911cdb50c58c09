//! The receiver's side: finds a member that lists packs, fetches them, and puts their chunks into the store.
//!
//! The event loop hears of those chunks as it does of an upload, and of the end by an empty one.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use groundswell_api::calls::Caller;
use groundswell_api::calls::packs::{Pack, PackList, PackRequest};
use groundswell_network::transfer::{Transfer, Want};
use groundswell_protocol::backoff::Backoff;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::transfer::site_tree::SiteTree;
use groundswell_protocol::trust::lane::Lane;
use groundswell_storage::blocking;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::Packs;
use super::format::{self, Group};
use super::listings::{KEPT_FOR, ListWriter};
use crate::mailbox::Request;

/// How long to look for a source. A fetch without holders gets some from the core after 5 s.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(7);
/// The pause between two questions to a member doubles from the first of these to the second.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// A source is given up after so many failed calls in a row.
const FAILURES_MAX: u32 = 3;
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How many packs are fetched at once. A restart may lose what has arrived of them.
const WINDOW: usize = 4;

/// The chunks to fetch in packs.
pub(crate) struct PackJob {
    pub(crate) rollout: RolloutId,
    pub(crate) tree: Digest,
    pub(crate) chunks: BTreeSet<Digest>,
    pub(crate) lane: Lane,
    pub(crate) site: Option<Arc<SiteTree>>,
    /// The holder is still being given the chunks.
    pub(crate) is_early: bool,
}

/// What the task and the event loop tell each other.
#[derive(Default)]
struct Shared {
    holders: Vec<NodeId>,
    requested: Vec<Digest>,
    saved_bytes: u64,
    is_early: bool,
    is_over: bool,
}

/// A fetch in the background. Dropping it cancels it.
pub(crate) struct PackFetch {
    shared: Arc<Mutex<Shared>>,
    task: JoinHandle<()>,
}

impl PackFetch {
    pub(crate) fn start(packs: Packs, job: PackJob, holders: Vec<NodeId>) -> Self {
        let shared = Arc::new(Mutex::new(Shared { holders, is_early: job.is_early, ..Shared::default() }));
        let task = Task { packs, job, shared: Arc::clone(&shared) };
        Self { shared, task: tokio::spawn(task.run()) }
    }

    /// Only a published release has other holders than its publisher's agent.
    pub(crate) fn set_holders(&self, holders: &[NodeId]) {
        let mut shared = self.shared.lock();
        shared.holders = holders.to_vec();
        shared.is_early = false;
    }

    pub(crate) fn is_requested(&self, blob: &Digest) -> bool {
        self.shared.lock().requested.contains(blob)
    }

    /// Returns by how much the packs so far were smaller than their chunks.
    pub(crate) fn saved_bytes(&self) -> u64 {
        self.shared.lock().saved_bytes
    }

    pub(crate) fn is_over(&self) -> bool {
        self.shared.lock().is_over || self.task.is_finished()
    }
}

impl Drop for PackFetch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Task {
    packs: Packs,
    job: PackJob,
    shared: Arc<Mutex<Shared>>,
}

impl Task {
    async fn run(mut self) {
        let chunks = std::mem::take(&mut self.job.chunks);
        if let Err(error) = self.fetch(chunks).await {
            tracing::info!(rollout = self.job.rollout.0.short(), "Fetching the files uncompressed: {error}.");
        }
        self.shared.lock().is_over = true;
        self.packs.mailbox.tell(Request::Arrived(Vec::new())).await;
    }

    async fn fetch(&self, chunks: BTreeSet<Digest>) -> io::Result<()> {
        let packs = self.packs.clone();
        let tree = self.job.tree;
        let planning = blocking(move || {
            let index = packs.read_tree(&tree)?;
            let selection = format::select(&index, &chunks)?;
            Ok((format::groups(&index, &selection)?, selection))
        });
        let (groups, selection) = planning.await?;
        let request = PackRequest { rollout: self.job.rollout, tree, selection, known: None };

        let Some(writer) = self.packs.listings.begin(&request, None) else {
            return Err(io::Error::other("other packs are under way"));
        };
        let Ok(source) = timeout(SEARCH_TIMEOUT, self.find_source(&request)).await else {
            return Err(io::Error::other("no holder offers to compress them"));
        };

        let count = groups.len();
        let (sender, lists) = mpsc::unbounded_channel();
        tokio::select! {
            error = self.follow(source, request, count, sender) => Err(error),
            outcome = self.download(source, groups.into(), lists, writer) => outcome,
        }
    }

    fn holders(&self) -> Vec<NodeId> {
        self.shared.lock().holders.clone()
    }

    /// Returns the first holder to say that it can help, which is likely to be near.
    async fn find_source(&self, request: &PackRequest) -> NodeId {
        let mut asked = BTreeSet::new();
        let mut offers = FuturesUnordered::new();
        loop {
            for holder in self.holders() {
                if asked.insert(holder) {
                    offers.push(self.until_offered(holder, request));
                }
            }
            tokio::select! {
                Some(source) = offers.next() => return source,
                () = sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Keeps asking, since a neighbour can help as soon as it has found a source itself.
    async fn until_offered(&self, holder: NodeId, request: &PackRequest) -> NodeId {
        loop {
            if let Ok(Some(_)) = self.packs.peers.ask(holder, request).await {
                return holder;
            }
            sleep(PAUSE_MAX).await;
        }
    }

    /// Passes on the source's list as it grows to `count` entries. Returns only if it never will.
    async fn follow(
        &self,
        source: NodeId,
        mut request: PackRequest,
        count: usize,
        lists: mpsc::UnboundedSender<PackList>,
    ) -> io::Error {
        let mut known = 0;
        let mut failures = 0;
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        while known < count {
            request.known = Some(known);
            match self.packs.peers.ask(source, &request).await {
                Ok(Some(list)) => {
                    failures = 0;
                    known += list.len();
                    // The receiver lives as long as this future.
                    let _ = lists.send(list);
                }
                Ok(None) => return io::Error::other("the holder has stopped compressing them"),
                Err(error) if failures + 1 == FAILURES_MAX => return error.into(),
                Err(_) => failures += 1,
            }
            sleep(backoff.next_pause()).await;
        }

        // The source keeps its packs for as long as it is asked. If it is gone, others may have them.
        request.known = Some(known);
        loop {
            sleep(KEPT_FOR / 5).await;
            let _ = self.packs.peers.ask(source, &request).await;
        }
    }

    /// Fetches and unpacks the packs in the order in which they are listed.
    async fn download(
        &self,
        source: NodeId,
        mut unlisted: VecDeque<Group>,
        mut lists: mpsc::UnboundedReceiver<PackList>,
        mut writer: ListWriter,
    ) -> io::Result<()> {
        let content = &self.packs.content;
        let mut waiting: Vec<(Pack, Group)> = Vec::new();
        let mut told_holders = Vec::new();
        let mut last_progress = (0, 0, 0);
        let mut last_progress_at = Instant::now();

        loop {
            while let Ok(list) = lists.try_recv() {
                waiting.extend(pair_up(&list, &mut unlisted)?);
                writer.extend(&list);
            }
            let arrived = waiting.iter().position(|(pack, _)| content.store.is_complete(&pack.blob));
            let mut chunks = Vec::new();
            if let Some(position) = arrived {
                let (pack, group) = waiting.remove(position);
                chunks = self.unpack(pack, group).await?;
            }

            // The last chunks end the job, and this task with it, so the list is kept before they are reported.
            let is_done = unlisted.is_empty() && waiting.is_empty();
            if is_done {
                writer.keep();
            }
            if chunks.is_empty() {
                sleep(POLL_INTERVAL).await;
            } else {
                self.packs.mailbox.tell(Request::Arrived(chunks)).await;
            }
            if is_done {
                return Ok(());
            }

            self.request(source, &waiting, &mut told_holders);
            let progress = (unlisted.len(), waiting.len(), self.partial_bytes());
            let must_wait = self.shared.lock().is_early || content.transfer.holds_back(self.job.lane);
            if progress != last_progress || must_wait {
                last_progress = progress;
                last_progress_at = Instant::now();
            } else if last_progress_at.elapsed() >= STALL_TIMEOUT {
                return Err(io::Error::other("nothing of their packs arrives"));
            }
        }
    }

    fn transfer(&self) -> &Transfer {
        &self.packs.content.transfer
    }

    /// Tells the transfer if the next packs or their holders have changed.
    fn request(&self, source: NodeId, waiting: &[(Pack, Group)], told_holders: &mut Vec<NodeId>) {
        let wants: Vec<Want> = waiting
            .iter()
            .take(WINDOW)
            .map(|(pack, _)| Want { blob: pack.blob, bytes: pack.bytes })
            .collect();
        let blobs: Vec<Digest> = wants.iter().map(|want| want.blob).collect();
        let mut holders = self.holders();
        holders.retain(|holder| *holder != source);
        holders.insert(0, source);

        let mut shared = self.shared.lock();
        if wants.is_empty() || (shared.requested == blobs && *told_holders == holders) {
            return;
        }
        // If its queue is full, the next poll tries again.
        if self
            .transfer()
            .fetch_with_site(wants, holders.clone(), self.job.lane, self.job.site.clone())
            .is_ok()
        {
            shared.requested = blobs;
            *told_holders = holders;
        }
    }

    fn partial_bytes(&self) -> u64 {
        let downloads = self.transfer().progress();
        let shared = self.shared.lock();
        let own = downloads.iter().filter(|download| shared.requested.contains(&download.blob));
        own.map(|download| download.done_bytes).sum()
    }

    /// Puts a pack's chunks into the store, and returns their names.
    async fn unpack(&self, pack: Pack, group: Group) -> io::Result<Vec<Digest>> {
        self.shared.lock().saved_bytes += group.bytes - pack.bytes;
        let store = self.packs.content.store.clone();
        blocking(move || {
            let bytes = store.read(&pack.blob).map_err(io::Error::other)?.ok_or(io::ErrorKind::NotFound)?;
            group.unpack(&bytes, |chunk, content| {
                store.import_unsynced(chunk, content).map_err(io::Error::other)
            })?;
            Ok(group.chunks.iter().map(|(chunk, _)| *chunk).collect())
        })
        .await
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        let requested = std::mem::take(&mut self.shared.lock().requested);
        // The transfer has ended if this fails.
        let _ = self.transfer().cancel(requested);
    }
}

/// Takes a group for each entry of the list, and returns those that have a pack.
fn pair_up(list: &[Option<Pack>], unlisted: &mut VecDeque<Group>) -> io::Result<Vec<(Pack, Group)>> {
    let mut pairs = Vec::new();
    for entry in list {
        let group =
            unlisted.pop_front().ok_or_else(|| io::Error::other("the holder lists too many packs"))?;
        let Some(pack) = *entry else { continue };
        if pack.bytes >= group.bytes {
            return Err(io::Error::other("the holder lists a pack that saves nothing"));
        }
        pairs.push((pack, group));
    }
    Ok(pairs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_cannot_make_a_machine_fetch_more_than_the_chunks() {
        let groups = || VecDeque::from(vec![Group { chunks: Vec::new(), bytes: 10 }; 2]);
        let pack = |bytes| Some(Pack { blob: Digest([1; 32]), bytes });
        assert_eq!(pair_up(&[None, pack(9)], &mut groups()).unwrap().len(), 1);
        assert!(pair_up(&[pack(10)], &mut groups()).is_err());
        assert!(pair_up(&[pack(1); 3], &mut groups()).is_err());
    }
}

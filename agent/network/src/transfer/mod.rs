//! Transfers blobs: fetches from several peers at once and serves what this node has.
//!
//! [`Transfer`] is a handle to the one task that does both. `groundswell_protocol::transfer` makes the decisions and
//! this module does the I/O. It opens streams through [`Streams`], writes to a [`BlobStore`], and serves from the
//! store, from unfinished blobs and from any [`ContentLocator`]. Pieces are verified when received and again when served.
//!
//! The caller decides what to fetch and when to cancel: a fetch never times out. The network layer rejects unknown
//! peers before they get a stream.
//!
//! Start reading at `engine`, the task's loop. It drives `fetches` (downloads) and `server` (uploads), which reach
//! peers and the disk through `context`. A *lane* is a download's priority, and a *site* is a zone of the census.

mod clock;
mod context;
mod disk;
mod engine;
mod fetches;
mod offences;
mod pacing;
mod server;
mod sessions;
mod sources;
mod stats;
mod stream;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use groundswell_api::network::Caps;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::transfer::egress::{BudgetError, EgressRecord, EgressReport};
use groundswell_protocol::transfer::shortage::{SHORTAGE_GRACE, Shortage};
use groundswell_protocol::transfer::site_tree::SiteTree;
use groundswell_protocol::trust::lane::Lane;
use groundswell_storage::store::ContentLocator;
use groundswell_storage::store::blobs::{BlobStore, StoreError};
use tokio::sync::{mpsc, oneshot};

pub use offences::{CORRUPTIONS_MAX, Offences};
pub use stats::{DownloadProgress, TransferCounters};
pub use stream::{Duplex, PieceStream, Streams};

pub use clock::TransferClock;
pub use pacing::Pacing;

use engine::Engine;
use stats::TransferStats;

/// Size of the command queue. [`Transfer::fetch_many`] is one command, however many blobs it lists.
const COMMANDS_MAX: usize = 1024;

/// Size of the event channel. The engine buffers any overflow.
const EVENTS_MAX: usize = 256;

/// Limit on active and queued blobs together.
pub const WANTS_MAX: usize = 262_144;

/// A blob to fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Want {
    pub blob: Digest,
    /// The blob's size. It must come from a source as trusted as the digest.
    pub bytes: u64,
}

/// The limits that a transfer starts with.
#[derive(Clone, Copy, Debug)]
pub struct TransferLimits {
    /// The caps at the start.
    pub caps: Caps,
    /// Concurrent downloads: 1 to 64, and fewer under a low cap. Up to eight small blobs count as one.
    pub fetches_at_once: usize,
    /// Limit on streams in each direction. At least 1.
    pub streams: usize,
    /// How long pieces must be unavailable before a shortage is reported.
    pub shortage_grace_ms: u64,
}

impl Default for TransferLimits {
    /// No caps; 32 fetches, which keeps small chunks flowing over round trips of 50 ms; 128 streams each
    /// way, twice the peers of one download.
    fn default() -> Self {
        Self { caps: Caps::default(), fetches_at_once: 32, streams: 128, shortage_grace_ms: SHORTAGE_GRACE.0 }
    }
}

/// What the transfer reports to its caller.
#[derive(Debug)]
pub enum TransferEvent {
    /// The blob is complete, verified and in the store. A file is in its assembly there.
    Stored { blob: Digest },
    /// The fetch failed locally, never for lack of peers. Received pieces are kept for a retry.
    Failed { blob: Digest, why: FetchError },
    /// A peer served bytes that do not verify. The fetch goes on without it.
    Corrupt { peer: NodeId, blob: Digest },
    /// All peers that answer have nothing of the blob. The fetch goes on, and reports again if they become more.
    Denied { blob: Digest, peers: Vec<NodeId> },
}

/// Why a fetch ended without its blob.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Caused by a bug or a very large release.
    #[error("{WANTS_MAX} blobs are wanted already")]
    TooMany,
}

/// The transfer has stopped or its command queue is full. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the transfer has stopped or its queue is full")]
pub struct TransferUnavailable;

/// A request to the engine. The methods of [`Transfer`] say what each does.
pub(super) enum TransferCommand {
    Fetch { wants: Vec<Want>, holders: Vec<NodeId>, lane: Lane, site: Option<Arc<SiteTree>> },
    AddHolders { blob: Digest, holders: Vec<NodeId> },
    Cancel { blobs: Vec<Digest> },
    Announce { blobs: Vec<Digest> },
    SetCaps { caps: Caps },
    SetBackgroundLimit { upload_bytes_per_second: Option<u64> },
    SetSite { site: Vec<NodeId> },
    SetBudget { budget: UploadBudget, answer: oneshot::Sender<Result<(), BudgetError>> },
    RestoreBudgets { records: Vec<EgressRecord> },
    GetBudgetRecords { answer: oneshot::Sender<Vec<EgressRecord>> },
}

/// How much may be sent of a release while others can serve it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadBudget {
    /// The digest of the release's rollout.
    pub release: Digest,
    /// The multiple of the payload, in thousandths.
    pub permille: u32,
    /// The release's blobs, with their sizes.
    pub blobs: Vec<(Digest, u64)>,
}

/// A handle on the running transfer. It ends when the last clone is dropped.
#[derive(Clone)]
pub struct Transfer {
    commands: mpsc::Sender<TransferCommand>,
    stats: Arc<TransferStats>,
}

impl Transfer {
    /// Starts the transfer on the current tokio runtime. `incoming` yields the streams that peers open, with their
    /// authenticated identities.
    pub fn start(
        me: NodeId,
        store: BlobStore,
        contents: Vec<Arc<dyn ContentLocator>>,
        streams: impl Streams,
        incoming: mpsc::Receiver<(NodeId, PieceStream)>,
        limits: TransferLimits,
    ) -> (Self, mpsc::Receiver<TransferEvent>) {
        let (commands, command_queue) = mpsc::channel(COMMANDS_MAX);
        let (events, event_queue) = mpsc::channel(EVENTS_MAX);
        let stats = Arc::new(TransferStats::default());
        let clock = TransferClock::start();
        let sources = sources::Sources::new(store, contents);
        let engine = Engine::new(me, sources, streams, limits, stats.clone(), clock);
        tokio::spawn(engine.run(command_queue, incoming, events));
        (Self { commands, stats }, event_queue)
    }

    /// Fetches a blob from `holders` and the peers they introduce, until it is stored, fails locally or is cancelled. A
    /// repeated call adds holders.
    pub fn fetch(&self, want: Want, holders: Vec<NodeId>) -> Result<(), TransferUnavailable> {
        self.fetch_many(vec![want], holders)
    }

    /// Fetches many blobs, some at a time, over the same streams, in an order that differs from node to
    /// node so that peers soon have different ones to share.
    pub fn fetch_many(&self, wants: Vec<Want>, holders: Vec<NodeId>) -> Result<(), TransferUnavailable> {
        self.fetch_in_lane(wants, holders, Lane::Normal)
    }

    /// Like [`Self::fetch_many`]. While these bytes arrive, lower lanes wait.
    pub fn fetch_in_lane(
        &self,
        wants: Vec<Want>,
        holders: Vec<NodeId>,
        lane: Lane,
    ) -> Result<(), TransferUnavailable> {
        self.fetch_with_site(wants, holders, lane, None)
    }

    /// Like [`Self::fetch_in_lane`]. If the fetch is large, it goes by `site` and not by [`Self::set_site`].
    pub fn fetch_with_site(
        &self,
        wants: Vec<Want>,
        holders: Vec<NodeId>,
        lane: Lane,
        site: Option<Arc<SiteTree>>,
    ) -> Result<(), TransferUnavailable> {
        self.call(TransferCommand::Fetch { wants, holders, lane, site })
    }

    /// Whether fetches in this lane wait for a higher one.
    pub fn holds_back(&self, lane: Lane) -> bool {
        self.stats.holds_back(lane)
    }

    /// Names more peers that may have a blob. Has no effect if the blob is not wanted.
    pub fn add_holders(&self, blob: Digest, holders: Vec<NodeId>) -> Result<(), TransferUnavailable> {
        self.call(TransferCommand::AddHolders { blob, holders })
    }

    /// Stops fetching `blobs`. Received pieces stay in the store until it is cleaned.
    pub fn cancel(&self, blobs: Vec<Digest>) -> Result<(), TransferUnavailable> {
        self.call(TransferCommand::Cancel { blobs })
    }

    /// Notifies subscribers of blobs that reached this node other than by a fetch.
    pub fn announce(&self, blobs: Vec<Digest>) -> Result<(), TransferUnavailable> {
        self.call(TransferCommand::Announce { blobs })
    }

    pub fn set_caps(&self, caps: Caps) -> Result<(), TransferUnavailable> {
        self.call(TransferCommand::SetCaps { caps })
    }

    /// Limits uploads to the bandwidth that other programs leave unused, on top of the caps. `None` lifts the limit.
    pub fn set_background_limit(
        &self,
        upload_bytes_per_second: Option<u64>,
    ) -> Result<(), TransferUnavailable> {
        self.call(TransferCommand::SetBackgroundLimit { upload_bytes_per_second })
    }

    /// Sets the other live members of this node's site, so that each piece enters it once. Applies to downloads started
    /// from now on.
    pub fn set_site(&self, site: Vec<NodeId>) -> Result<(), TransferUnavailable> {
        self.call(TransferCommand::SetSite { site })
    }

    /// Sets or changes a release's budget. On either error nothing is changed.
    pub async fn set_budget(
        &self,
        budget: UploadBudget,
    ) -> Result<Result<(), BudgetError>, TransferUnavailable> {
        let (answer, answered) = oneshot::channel();
        self.call(TransferCommand::SetBudget { budget, answer })?;
        answered.await.map_err(|_| TransferUnavailable)
    }

    /// Restores the budgets of an earlier run.
    pub fn restore_budgets(&self, records: Vec<EgressRecord>) -> Result<(), TransferUnavailable> {
        self.call(TransferCommand::RestoreBudgets { records })
    }

    /// The budgets and their accounts, for persisting across restarts.
    pub async fn budget_records(&self) -> Result<Vec<EgressRecord>, TransferUnavailable> {
        let (answer, answered) = oneshot::channel();
        self.call(TransferCommand::GetBudgetRecords { answer })?;
        answered.await.map_err(|_| TransferUnavailable)
    }

    /// Returns when the transfer's task has ended, for whatever reason.
    pub async fn until_ended(&self) {
        self.commands.closed().await;
    }

    /// Downloads with pieces that have been unavailable for the grace period.
    pub fn shortages(&self) -> Vec<(Digest, Shortage)> {
        self.stats.shortages()
    }

    pub fn budgets(&self) -> Vec<EgressReport> {
        self.stats.budgets()
    }

    pub fn progress(&self) -> Vec<DownloadProgress> {
        self.stats.progress()
    }

    /// Totals since the start.
    pub fn counters(&self) -> TransferCounters {
        self.stats.counters()
    }

    /// Protocol violations by peers since the start.
    pub fn offences(&self) -> Offences {
        self.stats.offences()
    }

    fn call(&self, command: TransferCommand) -> Result<(), TransferUnavailable> {
        self.commands.try_send(command).map_err(|_| TransferUnavailable)
    }
}

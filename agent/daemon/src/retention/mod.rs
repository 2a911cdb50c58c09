//! Garbage collection of blobs and slots, which spares data of which this node may have the last copy.
//!
//! A publisher uploads a release's chunks to one agent, before the manifest. They are retained until enough other
//! members have the complete release. Uploads that no manifest refers to are retained for an hour.
//!
//! | module | job |
//! |---|---|
//! | `schedule` | when to clean up, and how much |
//! | `releases` | which trees and blobs the known releases still need |
//! | `arrivals`, `publications` | uploads whose manifest has not come yet |
//! | `collector`, `versions` | one clean-up: of blobs, and of slots |
//! | `sources` | the slots from which other versions are yet to be built |
//! | `slot_watcher` | warns of programs that write into their slots |

mod arrivals;
mod collector;
mod publications;
mod releases;
mod schedule;
mod slot_watcher;
mod sources;
mod versions;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use groundswell_api::messages::WrittenView;
use groundswell_api::versions::{CleanReport, CleanRequest};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::{Record, Work};
use groundswell_protocol::recording::{Effect, Effects};
use groundswell_storage::slots::Slots;
use groundswell_storage::store::blobs::BlobStore;

pub(crate) use self::arrivals::Arrivals;
use self::collector::GarbageCollector;
pub(crate) use self::collector::chunks_of;
use self::releases::Releases;
pub(crate) use self::schedule::{Schedule, Shortage};
use self::slot_watcher::SlotWatcher;
use self::sources::Sources;
use crate::mailbox::{Responder, respond};
use crate::node::LocalNode;

pub(crate) struct Retention {
    pub(crate) schedule: Schedule,
    pub(crate) arrivals: Arrivals,
    releases: Releases,
    slot_watcher: SlotWatcher,
    sources: Sources,
    store: BlobStore,
    slots: Arc<Slots>,
    data: PathBuf,
}

/// What other parts need beyond what the core names.
pub(crate) struct InUse {
    /// What is being fetched, built or repaired.
    pub(crate) in_progress: Vec<Work>,
    /// The packs that peers may ask for.
    pub(crate) packs: Vec<Digest>,
    /// The releases whose fetch will go on later.
    pub(crate) paused: Vec<RolloutId>,
    /// The trees that a hub keeps for devices.
    pub(crate) for_devices: Vec<Digest>,
    /// Machines that have missed releases come here for earlier deltas. They do not come to a device or a guest.
    pub(crate) serves_others: bool,
}

impl Retention {
    /// `restored` are the records with which the core has started.
    pub(crate) fn new(store: BlobStore, slots: Arc<Slots>, data: PathBuf, restored: &[Record]) -> Self {
        // In this order, existing blobs predate the manifests, and are removed with obsolete releases.
        let arrivals = Arrivals::new(store.digests().into_iter());
        let mut releases = Releases::default();
        for record in restored {
            releases.learn(record);
        }
        Self {
            schedule: Schedule::at_start(),
            arrivals,
            releases,
            slot_watcher: SlotWatcher::default(),
            sources: Sources::default(),
            store,
            slots,
            data,
        }
    }

    /// Learns of new releases from the manifests that the core persists.
    pub(crate) fn observe(&mut self, effects: &Effects) {
        for effect in &effects.list {
            if let Effect::Persist { record, .. } = effect
                && let Some(tree) = self.releases.learn(record)
            {
                self.arrivals.published(&tree);
                // Blobs that the publisher relied on are now either in the manifest or unneeded.
                self.schedule.clean_soon();
            }
        }
    }

    /// Lists what must stay, and removes the rest on a blocking thread. Answers afterwards, if anybody has asked.
    pub(crate) fn clean(
        &mut self,
        node: &LocalNode,
        in_use: InUse,
        request: CleanRequest,
        responder: Option<Responder<CleanReport>>,
    ) {
        let gives_way = !request.dry_run && self.schedule.take_shortage() || request.versions == Some(0);
        let mut plan =
            self.releases.retention_plan(&node.current_status(), in_use.serves_others && !gives_way);
        self.releases.forget_untracked(|rollout| node.standing(rollout).is_some());
        let mut referenced = node.named_blobs();
        let mut scarce = node.scarce_trees();
        referenced.extend(in_use.packs);
        for work in &in_use.in_progress {
            plan.spare(work);
        }
        for rollout in in_use.paused {
            scarce.extend(self.releases.trees_of(rollout));
        }
        for tree in in_use.for_devices {
            plan.obsolete_trees.remove(&tree);
            plan.obsolete_blobs.remove(&tree);
            referenced.insert(tree);
            scarce.insert(tree);
        }

        let collector = GarbageCollector {
            slots: Arc::clone(&self.slots),
            store: self.store.clone(),
            arrivals: self.arrivals.clone(),
            sources: self.sources.clone(),
            data: self.data.clone(),
            request,
        };
        let listed_at = Instant::now();
        tokio::task::spawn_blocking(move || {
            let report = collector.clean(&plan, referenced, scarce, listed_at);
            if let Some(responder) = responder {
                respond(responder, report);
            }
        });
    }

    /// Looks for changed files in the slots, on a blocking thread.
    pub(crate) fn scan_slots_if_due(&self) {
        if self.slot_watcher.try_begin_scan() {
            let watcher = self.slot_watcher.clone();
            let slots = Arc::clone(&self.slots);
            tokio::task::spawn_blocking(move || watcher.scan(&slots));
        }
    }

    /// Returns what the last scan has found.
    pub(crate) fn changed_slots(&self) -> Vec<WrittenView> {
        self.slot_watcher.views(&self.slots)
    }
}

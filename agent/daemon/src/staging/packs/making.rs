//! The holder's side: answers the call for packs, and compresses chunks from the store and the slots.

use std::io;
use std::time::Duration;

use groundswell_api::calls::packs::{Pack, PackList, PackRequest};
use groundswell_network::transfer::UploadBudget;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_release::compression::Effort;
use groundswell_storage::blocking;
use tokio::sync::Semaphore;

use super::Packs;
use super::format::{self, Group};
use super::listings::ListWriter;

/// The machine's services need its processors, so all lists take turns on one.
static COMPRESSING: Semaphore = Semaphore::const_new(1);
/// A whole wave asks at the same moment, and an index may have megabytes.
static READING_INDEX: Semaphore = Semaphore::const_new(1);

const UPLOAD_POLL_INTERVAL: Duration = Duration::from_millis(25);

impl Packs {
    /// Answers with the packs that are ready, and begins to make them if nobody has asked before.
    pub(crate) async fn answer(&self, request: PackRequest) -> Option<PackList> {
        if self.peers.is_device {
            return None;
        }
        let _turn = READING_INDEX.acquire().await;
        if self.listings.has(&request) {
            return self.listings.answer(&request);
        }

        let packs = self.clone();
        let asked = request.clone();
        let groups = blocking(move || packs.held_groups(&asked)).await.ok()?;
        if request.known.is_some() {
            let writer = self.listings.begin(&request, Some(Vec::new()))?;
            tokio::spawn(self.clone().make_all(request.rollout, groups, writer));
        }
        Some(Vec::new())
    }

    /// Fails unless all of the chunks are here, or on their way from a publisher.
    fn held_groups(&self, request: &PackRequest) -> io::Result<Vec<Group>> {
        let groups = format::groups(&self.read_tree(&request.tree)?, &request.selection)?;
        let mut chunks = groups.iter().flat_map(|group| &group.chunks);
        if !self.is_being_uploaded(request.rollout) && !chunks.all(|(chunk, _)| self.has_chunk(chunk)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(groups)
    }

    fn has_chunk(&self, chunk: &Digest) -> bool {
        self.content.store.is_complete(chunk) || self.content.slots.locate_chunk(chunk).is_some()
    }

    /// Returns whether the group's chunks have arrived, or else the publisher has left.
    async fn wait_for_upload(&self, rollout: RolloutId, group: &Group) -> bool {
        for (chunk, _) in &group.chunks {
            while !self.has_chunk(chunk) {
                if !self.is_being_uploaded(rollout) {
                    return false;
                }
                tokio::time::sleep(UPLOAD_POLL_INTERVAL).await;
            }
        }
        true
    }

    async fn make_all(self, rollout: RolloutId, groups: Vec<Group>, mut writer: ListWriter) {
        let total: u64 = groups.iter().map(|group| group.bytes).sum();
        let is_early = self.is_being_uploaded(rollout);
        for group in groups {
            if is_early && !self.wait_for_upload(rollout, &group).await {
                return;
            }
            let _turn = COMPRESSING.acquire().await;
            if writer.is_unwanted() {
                return;
            }
            let packs = self.clone();
            let pack = blocking(move || packs.make(&group, total)).await.unwrap_or_else(|error| {
                tracing::debug!(rollout = rollout.0.short(), "Some chunks are sent uncompressed: {error}.");
                None
            });
            if let Some(pack) = pack {
                self.add_to_budget(rollout, pack).await;
            }
            writer.extend(&[pack]);
        }
        writer.keep();
    }

    /// Stores the pack of one group. All groups together have `total` bytes.
    fn make(&self, group: &Group, total: u64) -> io::Result<Option<Pack>> {
        let store = &self.content.store;
        // This machine may still have to build its own slot of these chunks.
        store.check_space(total + group.bytes).map_err(io::Error::other)?;
        let Some(pack) = group.pack(Effort::for_total(total), |chunk| self.read_chunk(chunk))? else {
            return Ok(None);
        };
        let blob = store.insert(&pack).map_err(io::Error::other)?;
        Ok(Some(Pack { blob, bytes: pack.len() as u64 }))
    }

    fn read_chunk(&self, chunk: &Digest) -> io::Result<Vec<u8>> {
        if let Ok(Some(content)) = self.content.store.read(chunk) {
            return Ok(content);
        }
        self.content.slots.read_chunk(chunk).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Lets `--egress` cover a pack, which the publisher could not name.
    async fn add_to_budget(&self, rollout: RolloutId, pack: Pack) {
        let transfer = &self.content.transfer;
        let Some(set) = transfer.budgets().into_iter().find(|budget| budget.release == rollout.0) else {
            return;
        };
        let budget = UploadBudget {
            release: set.release,
            permille: set.permille,
            blobs: vec![(pack.blob, pack.bytes)],
        };
        if !matches!(transfer.set_budget(budget).await, Ok(Ok(()))) {
            tracing::warn!(rollout = rollout.0.short(), "A pack is sent outside the release's budget.");
        }
    }
}

//! A release whose files are here already: whatever its program has changed since is made right before it runs again.
//!
//! What no slot has any more is fetched first. The core asked for a tree that is here and knows of no fetch, so that this is
//! one step for it, however long it takes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{Recipe, Trouble, Work};
use tokio::time::sleep;

use super::super::Agent;
use super::super::bytes::missing_chunks;
use super::super::feedback::Feedback;
use super::super::wanted::WINDOW;
use super::{build, offer_index};
use crate::slots::Slots;
use crate::store::blobs::BlobStore;
use crate::transfer::{Transfer, Want};

/// How long peers are waited for while nothing comes. The core tries again later.
const PATIENCE: Duration = Duration::from_secs(60);
/// Pause between two looks at what has come.
const LOOK_EVERY: Duration = Duration::from_millis(200);

impl Agent {
    /// Sees to it that a tree that is here is as it was released, and reports back.
    pub(super) fn stage_present(&self, work: Work) {
        let restoring = Restoring {
            slots: self.slots.clone(),
            store: self.store.clone(),
            transfer: self.transfer.clone(),
            holders: self.link.connected(),
        };
        let feedback = self.feedback.clone();
        tokio::spawn(async move {
            let rollout = work.rollout;
            let outcome = restoring.restore(work).await;
            if let Err(trouble) = &outcome {
                tracing::warn!(
                    rollout = rollout.0.short(),
                    "The tree is here, and not as it was released: {}.",
                    trouble.words()
                );
            }
            // The loop has ended if this fails.
            let _ = feedback.send(Feedback::Staged { rollout, outcome }).await;
        });
    }
}

#[derive(Clone)]
struct Restoring {
    slots: Arc<Slots>,
    store: BlobStore,
    transfer: Transfer,
    holders: Vec<NodeId>,
}

impl Restoring {
    async fn restore(self, work: Work) -> Result<(), Trouble> {
        let work = match self.on_disk(&work, Restoring::is_here).await? {
            true => work,
            // Somebody removed the slot.
            false => {
                self.fetch(vec![(work.tree, work.index_bytes)]).await?;
                Work { recipe: Recipe::Chunks, ..work }
            }
        };
        let lost = self.on_disk(&work, Restoring::lost).await?;
        for some in lost.chunks(16 * WINDOW) {
            self.fetch(some.to_vec()).await?;
        }
        self.on_disk(&work, |here, work| {
            build(&here.slots, &here.store, work)?;
            offer_index(&here.slots, &here.store, work)
        })
        .await
    }

    fn is_here(&self, work: &Work) -> Result<bool, Trouble> {
        let component = self.slots.component(work.component.as_str()).map_err(|error| error.trouble())?;
        Ok(component.has(&work.tree))
    }

    /// The chunks that neither a slot nor the store has.
    fn lost(&self, work: &Work) -> Result<Vec<(Digest, u64)>, Trouble> {
        if work.recipe == Recipe::Chunks {
            return missing_chunks(&self.store, &self.slots, work).map_err(Trouble::BadBytes);
        }
        let component = self.slots.component(work.component.as_str()).map_err(|error| error.trouble())?;
        let lost = component.lost_chunks(&work.tree).map_err(|error| error.trouble())?;
        Ok(lost.iter().map(|chunk| (Digest(*chunk.digest.as_bytes()), u64::from(chunk.bytes))).collect())
    }

    async fn fetch(&self, blobs: Vec<(Digest, u64)>) -> Result<(), Trouble> {
        let missing = |blobs: &[(Digest, u64)]| -> Vec<(Digest, u64)> {
            blobs.iter().filter(|(blob, _)| !self.store.is_whole(blob)).copied().collect()
        };
        let mut left = missing(&blobs);
        if left.is_empty() {
            return Ok(());
        }
        let wants = left.iter().map(|(blob, bytes)| Want { blob: *blob, bytes: *bytes }).collect();
        if self.transfer.fetch_many(wants, self.holders.clone()).is_err() {
            return Err(Trouble::Local("the transfer takes no calls just now".to_owned()));
        }
        let (mut came, mut came_at) = (0, Instant::now());
        while !left.is_empty() && came_at.elapsed() < PATIENCE {
            sleep(LOOK_EVERY).await;
            left = missing(&left);
            let under_way = self.transfer.progress().iter().map(|one| one.done_bytes).sum::<u64>();
            let now = under_way + blobs.len() as u64 - left.len() as u64;
            if now != came {
                (came, came_at) = (now, Instant::now());
            }
        }
        // The transfer has ended if this fails.
        let _ = self.transfer.cancel(left.iter().map(|(blob, _)| *blob).collect());
        if left.is_empty() {
            return Ok(());
        }
        Err(Trouble::Unreachable(format!(
            "its program has changed files of it, and no peer has {} pieces of how they were: publish the release again",
            left.len()
        )))
    }

    /// Does work where blocking is allowed.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: &Work,
        act: impl FnOnce(&Self, &Work) -> Result<T, Trouble> + Send + 'static,
    ) -> Result<T, Trouble> {
        let (here, work) = (self.clone(), work.clone());
        let done = tokio::task::spawn_blocking(move || act(&here, &work)).await;
        done.unwrap_or_else(|panic| Err(Trouble::Local(format!("BUG: work on a slot ended early: {panic}"))))
    }
}

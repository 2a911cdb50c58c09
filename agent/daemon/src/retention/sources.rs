//! Holds the slots whose chunks are needed for a version that is not built yet.
//!
//! A publisher does not upload a chunk that any slot has, so such a slot may have the fleet's only copy.

use std::collections::BTreeSet;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_storage::slots::Component;
use parking_lot::Mutex;

/// A slot that may have some of the needed chunks.
pub(super) struct Candidate {
    pub(super) slots: Component,
    pub(super) tree: Digest,
    /// It is kept for another reason.
    pub(super) stays: bool,
}

/// The holds last until the next clean-up, since a component also removes old slots itself when a rollout is done.
/// Clones share them.
#[derive(Clone, Default)]
pub(super) struct Sources(Arc<Mutex<Vec<Arc<Digest>>>>);

impl Sources {
    pub(super) fn release(&self) {
        self.0.lock().clear();
    }

    /// Holds one slot for each of the chunks. It prefers those that stay anyway, in whichever component.
    pub(super) fn hold(&self, mut candidates: Vec<Candidate>, mut needed: BTreeSet<Digest>) {
        candidates.sort_by_key(|candidate| !candidate.stays);
        for Candidate { slots, tree, .. } in candidates {
            let supplied = slots.chunks_in_slot(&tree, &needed);
            if !supplied.is_empty() {
                self.0.lock().push(slots.hold(tree));
            }
            for chunk in &supplied {
                needed.remove(chunk);
            }
        }
    }
}

//! The blobs being fetched now, with their total weight and ordered deadlines.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::time::Time;
use groundswell_protocol::transfer::upload::{PIECE_WEIGHT, weight};

#[derive(Default)]
pub(super) struct ActiveBlobs {
    blobs: BTreeMap<Digest, FetchEntry>,
    deadlines: BTreeSet<(Time, Digest)>,
    weight: usize,
}

struct FetchEntry {
    weight: usize,
    deadline: Option<Time>,
}

impl ActiveBlobs {
    pub(super) fn insert(&mut self, blob: Digest, bytes: u64) {
        self.remove(&blob);
        self.weight += weight(bytes);
        self.blobs.insert(blob, FetchEntry { weight: weight(bytes), deadline: None });
    }

    pub(super) fn remove(&mut self, blob: &Digest) {
        self.set_deadline(*blob, None);
        self.weight -= self.blobs.remove(blob).map_or(0, |entry| entry.weight);
    }

    pub(super) fn set_deadline(&mut self, blob: Digest, deadline: Option<Time>) {
        let Some(entry) = self.blobs.get_mut(&blob) else { return };
        if let Some(old) = std::mem::replace(&mut entry.deadline, deadline) {
            self.deadlines.remove(&(old, blob));
        }
        self.deadlines.extend(deadline.map(|deadline| (deadline, blob)));
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    pub(super) fn due(&self, now: Time) -> Vec<Digest> {
        self.deadlines.iter().take_while(|(deadline, _)| *deadline <= now).map(|(_, blob)| *blob).collect()
    }

    pub(super) fn all(&self) -> Vec<Digest> {
        self.blobs.keys().copied().collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.blobs.is_empty()
    }

    /// Whether they weigh less than `limit` large blobs.
    pub(super) fn is_below(&self, limit: usize) -> bool {
        self.weight < limit * PIECE_WEIGHT
    }
}

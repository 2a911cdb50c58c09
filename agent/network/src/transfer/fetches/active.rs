//! An index of the blobs that are being downloaded now: their deadlines in order, and the load of each lane (priority).
//!
//! Load is measured by weight, so that several small blobs count as one large one.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::time::Time;
use groundswell_protocol::transfer::PIECE_BYTES;
use groundswell_protocol::transfer::upload::{PIECE_WEIGHT, weight};
use groundswell_protocol::trust::lane::Lane;

#[derive(Default)]
pub(super) struct ActiveBlobs {
    blobs: BTreeMap<Digest, FetchEntry>,
    deadlines: BTreeSet<(Time, Digest)>,
    weights: BTreeMap<Lane, usize>,
}

struct FetchEntry {
    lane: Lane,
    weight: usize,
    /// The size of its first piece.
    piece_bytes: u64,
    deadline: Option<Time>,
}

impl ActiveBlobs {
    pub(super) fn insert(&mut self, blob: Digest, bytes: u64, lane: Lane) {
        self.remove(&blob);
        *self.weights.entry(lane).or_default() += weight(bytes);
        let piece_bytes = bytes.min(PIECE_BYTES.into());
        self.blobs.insert(blob, FetchEntry { lane, weight: weight(bytes), piece_bytes, deadline: None });
    }

    pub(super) fn remove(&mut self, blob: &Digest) {
        self.set_deadline(*blob, None);
        if let Some(entry) = self.blobs.remove(blob) {
            *self.weights.entry(entry.lane).or_default() -= entry.weight;
        }
    }

    pub(super) fn set_lane(&mut self, blob: &Digest, lane: Lane) {
        let Some(entry) = self.blobs.get_mut(blob) else { return };
        *self.weights.entry(entry.lane).or_default() -= entry.weight;
        *self.weights.entry(lane).or_default() += entry.weight;
        entry.lane = lane;
    }

    pub(super) fn has_any_in(&self, lane: Lane) -> bool {
        self.weights.get(&lane).is_some_and(|weight| *weight > 0)
    }

    /// The blobs of lower lanes.
    pub(super) fn in_lanes_below(&self, lane: Lane) -> Vec<Digest> {
        if self.weights.range(..lane).all(|(_, weight)| *weight == 0) {
            return Vec::new();
        }
        self.blobs.iter().filter(|(_, entry)| entry.lane < lane).map(|(blob, _)| *blob).collect()
    }

    pub(super) fn set_deadline(&mut self, blob: Digest, deadline: Option<Time>) {
        let Some(entry) = self.blobs.get_mut(&blob) else { return };
        if let Some(old) = std::mem::replace(&mut entry.deadline, deadline) {
            self.deadlines.remove(&(old, blob));
        }
        if let Some(deadline) = deadline {
            self.deadlines.insert((deadline, blob));
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Returns the blobs whose deadline has passed.
    pub(super) fn due(&self, now: Time) -> Vec<Digest> {
        self.deadlines.iter().take_while(|(deadline, _)| *deadline <= now).map(|(_, blob)| *blob).collect()
    }

    pub(super) fn blobs(&self) -> Vec<Digest> {
        self.blobs.keys().copied().collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.blobs.is_empty()
    }

    /// Returns the size of one piece from each of a lane's downloads.
    pub(super) fn piece_bytes(&self, lane: Lane) -> u64 {
        self.blobs.values().filter(|entry| entry.lane == lane).map(|entry| entry.piece_bytes).sum()
    }

    /// Returns whether a lane's downloads weigh less than `limit` large blobs.
    pub(super) fn has_capacity(&self, lane: Lane, limit: usize) -> bool {
        self.weights.get(&lane).copied().unwrap_or(0) < limit * PIECE_WEIGHT
    }
}

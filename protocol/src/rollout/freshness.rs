//! Tracks when each node's beacon last rose. Nodes share no other sense of time.

use crate::bounds::FRESH_PERIODS;
use crate::identity::NodeId;
use crate::search::id_prefix;
use crate::sorted::SortedMultimap;
use crate::time::{Span, Time};

#[derive(Clone, Copy, Debug)]
struct LastBeacon {
    node: NodeId,
    /// The rank of its newest beacon.
    rank: u64,
    at: Time,
}

/// When each member's beacon last rose. Replayed beacons do not rise, so they prove nothing.
/// Bounded by the census: entries of others are pruned with it.
#[derive(Debug, Default)]
pub struct Freshness {
    /// Keyed by id prefix, which is cheap to compare.
    heard: SortedMultimap<u64, LastBeacon>,
    count: usize,
}

impl Freshness {
    pub fn record(&mut self, node: NodeId, rank: u64, now: Time) {
        let heard = LastBeacon { node, rank, at: now };
        let before = self.heard.put(id_prefix(&node), heard, |held| held.node.cmp(&node));
        self.count += usize::from(before.is_none());
    }

    fn of(&self, node: &NodeId) -> Option<&LastBeacon> {
        self.heard.of(id_prefix(node)).find(|held| held.node == *node)
    }

    /// When the node's beacon last rose.
    pub fn last(&self, node: &NodeId) -> Option<Time> {
        self.of(node).map(|heard| heard.at)
    }

    pub fn heard(&self) -> impl Iterator<Item = (&NodeId, Time)> {
        self.heard.iter().map(|(_, heard)| (&heard.node, heard.at))
    }

    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.heard().map(|(node, _)| node)
    }

    /// The rank of the node's newest beacon; 0 if there is none.
    pub fn rank(&self, node: &NodeId) -> u64 {
        self.of(node).map_or(0, |heard| heard.rank)
    }

    /// Whether the node's beacon rose within `FRESH_PERIODS` periods.
    pub fn is_fresh(&self, node: &NodeId, now: Time, period: Span) -> bool {
        self.last(node).is_some_and(|at| now < at + period.times(FRESH_PERIODS))
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.heard.is_empty()
    }

    pub fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.heard.retain(|_, heard| keep(&heard.node));
        self.count = self.heard.iter().count();
    }
}

/// When each beacon last rose, by seat or rank. A juror may keep 100,000, so times are stored plus one, with 0 for
/// never.
#[derive(Debug, Default)]
pub struct LastHeard(Vec<u64>);

impl LastHeard {
    pub fn record(&mut self, index: usize, at: Time) {
        if self.0.len() <= index {
            self.0.resize(index + 1, 0);
        }
        self.0[index] = at.0.saturating_add(1);
    }

    pub fn last(&self, index: usize) -> Option<Time> {
        self.0.get(index).copied().and_then(time)
    }

    pub fn all(&self) -> impl Iterator<Item = Option<Time>> {
        self.0.iter().copied().map(time)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn retain(&mut self, keep: impl Fn(usize) -> bool) {
        for (_, at) in self.0.iter_mut().enumerate().filter(|(index, _)| !keep(*index)) {
            *at = 0;
        }
    }

    /// How many rose within `FRESH_PERIODS` periods. This node's own seat always counts.
    pub fn fresh(&self, now: Time, period: Span, own_seat: Option<usize>) -> u32 {
        let span = period.times(FRESH_PERIODS);
        let is_fresh = |at: Time| now < at + span;
        let fresh = self.all().flatten().filter(|at| is_fresh(*at)).count();
        let me = own_seat.is_some_and(|seat| !self.last(seat).is_some_and(is_fresh));
        u32::try_from(fresh + usize::from(me)).unwrap_or(u32::MAX)
    }
}

fn time(one_more: u64) -> Option<Time> {
    one_more.checked_sub(1).map(Time)
}

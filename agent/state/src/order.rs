//! Puts snapshots and copies into the order in which they were made.

use std::collections::BTreeMap;

use groundswell_protocol::state::{DatasetId, Position};

/// What a snapshot or a copy says of its place in history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Made {
    pub unix_ms: u64,
    /// Those in the plain format have none.
    pub stamp: Option<(DatasetId, Position)>,
}

impl Made {
    /// Whether its data has grown out of `earlier` by the service's own writes, with no restore or move in between.
    pub fn continues(self, earlier: Self) -> bool {
        let Some((dataset, position)) = self.stamp else { return false };
        let Some((earlier_dataset, earlier_position)) = earlier.stamp else { return false };
        dataset == earlier_dataset
            && position.tenure == earlier_position.tenure
            && position.generation == earlier_position.generation
            && position.counter >= earlier_position.counter
    }
}

impl From<&groundswell_api::snapshots::Snapshot> for Made {
    fn from(snapshot: &groundswell_api::snapshots::Snapshot) -> Self {
        Self { unix_ms: snapshot.unix_ms, stamp: snapshot.dataset.zip(snapshot.position) }
    }
}

/// Sorts `items`, the oldest first. Those of one dataset are ordered by their positions, whatever their times say. The
/// clock decides only where there is nothing else to go by. Equal ones keep their order.
pub fn sort_oldest_first<T>(items: &mut Vec<T>, made: impl Fn(&T) -> Made) {
    let mut by_dataset: BTreeMap<DatasetId, Vec<(Position, usize)>> = BTreeMap::new();
    let mut keys = Vec::new();
    for (index, item) in items.iter().enumerate() {
        let Made { unix_ms, stamp } = made(item);
        keys.push((unix_ms, stamp.map(|(_, position)| position)));
        if let Some((dataset, position)) = stamp {
            by_dataset.entry(dataset).or_default().push((position, index));
        }
    }
    // Nothing was made later than what follows it, so a time from a clock that was ahead is taken back to that.
    for line in by_dataset.values_mut() {
        line.sort_unstable();
        let mut latest_ms = u64::MAX;
        for (_, index) in line.iter().rev() {
            latest_ms = latest_ms.min(keys[*index].0);
            keys[*index].0 = latest_ms;
        }
    }

    let mut keyed: Vec<_> = keys.into_iter().zip(items.drain(..)).collect();
    keyed.sort_by_key(|(key, _)| *key);
    items.extend(keyed.into_iter().map(|(_, item)| item));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_was_ahead_does_not_make_a_snapshot_the_newest() {
        let stamped = |unix_ms, counter| Made {
            unix_ms,
            stamp: Some((DatasetId(1), Position { tenure: 1, generation: 1, counter })),
        };
        let wanted = [Made { unix_ms: 5, stamp: None }, stamped(10, 1), stamped(9_000, 2), stamped(30, 3)];
        let mut items: Vec<Made> = wanted.iter().rev().copied().collect();
        sort_oldest_first(&mut items, |item| *item);
        assert_eq!(items, wanted);
    }
}

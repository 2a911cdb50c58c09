//! A sorted multimap stored in short segments: compact, with cheap insertion and removal. Thousands of simulated nodes
//! hold hundreds of facts each, and a B-tree would leave half of that memory unused.

use std::cmp::Ordering;

use crate::identity::NodeId;
use crate::search::{id_prefix, partition_point_near};

const SEGMENT_MAX: usize = 64;
/// The first galloping step: about the error of a guess.
const STEP: usize = 3;
/// Entries by which a full segment grows.
const GROWTH: usize = 16;

/// A key with an order-preserving, near uniform number, for interpolation search.
pub(crate) trait NumericKey: Ord + Copy {
    fn number(&self) -> u64;
}

impl NumericKey for u64 {
    fn number(&self) -> u64 {
        *self
    }
}

impl NumericKey for NodeId {
    fn number(&self) -> u64 {
        id_prefix(self)
    }
}

/// Never empty. Caches its first and last key, so that a search need not touch the entries.
#[derive(Clone, Debug)]
struct Segment<K, V> {
    first: K,
    last: K,
    entries: Vec<(K, V)>,
}

impl<K: Copy, V> Segment<K, V> {
    fn of(entries: Vec<(K, V)>) -> Option<Self> {
        let first = entries.first()?.0;
        let last = entries.last()?.0;
        Some(Self { first, last, entries })
    }

    /// Returns false if the segment is empty.
    fn update_ends(&mut self) -> bool {
        let ends = self.entries.first().zip(self.entries.last()).map(|(first, last)| (first.0, last.0));
        (self.first, self.last) = ends.unwrap_or((self.first, self.last));
        ends.is_some()
    }
}

/// Values that share a key are ordered by the caller's comparison.
#[derive(Clone, Debug)]
pub(crate) struct SortedMultimap<K, V> {
    segments: Vec<Segment<K, V>>,
}

impl<K, V> Default for SortedMultimap<K, V> {
    fn default() -> Self {
        Self { segments: Vec::new() }
    }
}

/// A segment's index, and an index within it.
type EntryPosition = (usize, usize);

impl<K: NumericKey, V> SortedMultimap<K, V> {
    pub(crate) fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// The first position with at least this key; may be the end of a segment.
    fn lower_bound(&self, key: K) -> EntryPosition {
        let guess = (u128::from(key.number()) * self.segments.len() as u128) >> 64;
        let guess = usize::try_from(guess).unwrap_or(0);
        let later =
            partition_point_near(self.segments.len(), guess, STEP, |piece| self.segments[piece].first < key);
        let piece = later.saturating_sub(1);
        let Some(Segment { first, last, entries }) = self.segments.get(piece) else { return (piece, 0) };
        let span = last.number().saturating_sub(first.number());
        let ahead = key.number().saturating_sub(first.number());
        // Drop the low bits so that the product fits.
        let guess = (ahead >> 8) * entries.len() as u64 / ((span >> 8) + 1);
        let guess = usize::try_from(guess).unwrap_or(entries.len());
        (piece, partition_point_near(entries.len(), guess, STEP, |index| entries[index].0 < key))
    }

    /// The end of a segment resolves to the start of the next.
    fn at(&self, (piece, place): EntryPosition) -> Option<(EntryPosition, &(K, V))> {
        match self.segments.get(piece)?.entries.get(place) {
            Some(entry) => Some(((piece, place), entry)),
            None => Some(((piece + 1, 0), self.segments.get(piece + 1)?.entries.first()?)),
        }
    }

    /// Like `binary_search_by`. `order` compares a stored value of this key with the wanted one.
    fn search(&self, key: K, order: impl Fn(&V) -> Ordering) -> Result<EntryPosition, EntryPosition> {
        let mut end = self.lower_bound(key);
        while let Some((position, (held, value))) = self.at(end) {
            if *held != key {
                break;
            }
            match order(value) {
                Ordering::Less => end = (position.0, position.1 + 1),
                Ordering::Equal => return Ok(position),
                Ordering::Greater => return Err(position),
            }
        }
        Err(end)
    }

    /// Inserts a value, replacing the one of this key that `order` finds equal.
    pub(crate) fn put(&mut self, key: K, value: V, order: impl Fn(&V) -> Ordering) -> Option<V> {
        match self.search(key, order) {
            Ok((piece, index)) => Some(std::mem::replace(&mut self.segments[piece].entries[index].1, value)),
            Err(position) => {
                self.insert(position, key, value);
                None
            }
        }
    }

    fn insert(&mut self, (piece, place): EntryPosition, key: K, value: V) {
        let Some(Segment { entries, .. }) = self.segments.get_mut(piece) else {
            return self.segments.extend(Segment::of(vec![(key, value)]));
        };
        if entries.len() == entries.capacity() {
            entries.reserve_exact(GROWTH);
        }
        entries.insert(place, (key, value));
        let later = (entries.len() >= SEGMENT_MAX).then(|| {
            let later = entries.split_off(SEGMENT_MAX / 2);
            entries.shrink_to_fit();
            later
        });
        self.segments[piece].update_ends();
        if let Some(later) = later.and_then(Segment::of) {
            self.segments.insert(piece + 1, later);
        }
    }

    /// The first value of this key that matches. The caller must not change its order.
    pub(crate) fn get_mut(&mut self, key: K, is: impl Fn(&V) -> bool) -> Option<&mut V> {
        let (piece, index) = self.first_of(key, is)?;
        Some(&mut self.segments[piece].entries[index].1)
    }

    /// Takes out the first value of this key for which `is` is true.
    pub(crate) fn take(&mut self, key: K, is: impl Fn(&V) -> bool) -> Option<V> {
        let (piece, index) = self.first_of(key, is)?;
        Some(self.take_at(piece, index))
    }

    fn first_of(&self, key: K, is: impl Fn(&V) -> bool) -> Option<EntryPosition> {
        let mut from = self.lower_bound(key);
        loop {
            let ((piece, index), (held, value)) = self.at(from)?;
            if *held != key {
                return None;
            }
            if is(value) {
                return Some((piece, index));
            }
            from = (piece, index + 1);
        }
    }

    fn take_at(&mut self, piece: usize, index: usize) -> V {
        let all = &mut self.segments[piece];
        let (_, value) = all.entries.remove(index);
        if !all.update_ends() {
            self.segments.remove(piece);
        }
        value
    }

    /// The values of this key, in their order.
    pub(crate) fn of(&self, key: K) -> impl Iterator<Item = &V> {
        self.range(key, key)
    }

    /// The values of keys from `first` to `last`.
    pub(crate) fn range(&self, first: K, last: K) -> impl Iterator<Item = &V> {
        let (piece, index) = self.lower_bound(first);
        let here = self.segments.get(piece).map_or(&[][..], |here| &here.entries[index..]);
        let later =
            self.segments.get(piece + 1..).unwrap_or_default().iter().flat_map(|later| &later.entries);
        here.iter().chain(later).take_while(move |(key, _)| *key <= last).map(|(_, value)| value)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.segments.iter().flat_map(|piece| &piece.entries)
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&K, &V) -> bool) {
        self.segments.retain_mut(|piece| {
            piece.entries.retain(|(key, value)| keep(key, value));
            piece.update_ends()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::Digest;
    use std::collections::BTreeMap;

    #[test]
    fn behaves_like_a_btree_map() {
        for keys in [7, 300, 100_000] {
            let mut list = SortedMultimap::default();
            let mut tree: BTreeMap<(u64, u64), u64> = BTreeMap::new();
            for turn in 0..4_000_u64 {
                let lot = Digest::of(&turn.to_be_bytes()).0;
                let number = |at: usize| {
                    u64::from_be_bytes([0, 0, 0, 0, lot[at], lot[at + 1], lot[at + 2], lot[at + 3]])
                };
                let key = number(0) % keys;
                let kind = number(4) % 3;
                if lot[9].is_multiple_of(4) {
                    let taken = list.take(key, |(held, _)| *held == kind);
                    assert_eq!(taken, tree.remove(&(key, kind)).map(|turn| (kind, turn)));
                } else if lot[9].is_multiple_of(3) {
                    let held = list.get_mut(key, |(held, _)| *held == kind);
                    assert_eq!(held.as_deref().copied(), tree.get(&(key, kind)).map(|turn| (kind, *turn)));
                    if let (Some(held), Some(there)) = (held, tree.get_mut(&(key, kind))) {
                        held.1 = turn;
                        *there = turn;
                    }
                } else {
                    let before = list.put(key, (kind, turn), |(held, _)| held.cmp(&kind));
                    assert_eq!(before, tree.insert((key, kind), turn).map(|turn| (kind, turn)));
                }
                assert_eq!(list.is_empty(), tree.is_empty());
                let low = number(4) % keys;
                let high = number(0) % keys;
                if turn.is_multiple_of(50) && low <= high {
                    let found: Vec<(u64, u64)> = list.range(low, high).copied().collect();
                    let there = tree.range((low, 0)..=(high, 9)).map(|((_, kind), turn)| (*kind, *turn));
                    assert_eq!(found, there.collect::<Vec<_>>());
                    assert_eq!(list.of(low).count(), tree.range((low, 0)..=(low, 9)).count());
                }
            }
            list.retain(|key, _| key % 2 == 0);
            tree.retain(|(key, _), _| key % 2 == 0);
            let all: Vec<_> = list.iter().map(|(key, (kind, turn))| ((*key, *kind), *turn)).collect();
            assert_eq!(all, tree.iter().map(|(key, turn)| (*key, *turn)).collect::<Vec<_>>());
            for Segment { first, last, entries } in &list.segments {
                assert!((1..SEGMENT_MAX).contains(&entries.len()));
                assert_eq!((*first, *last), (entries[0].0, entries[entries.len() - 1].0));
            }
        }
    }
}

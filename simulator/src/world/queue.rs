//! The deterministic event queue: a two-level timing wheel with an overflow heap.
//!
//! Entries are ordered by time, then source machine, then that source's counter. This total order does not depend on
//! which source pushed first, so the queue could be sharded by machine.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

use crate::time::Moment;

/// The origin of an entry: a machine index, or [`WORLD`].
pub type Source = u32;

/// The source of events that no machine causes, such as scenario steps and heartbeats.
pub const WORLD: Source = u32::MAX;

/// Unique within a run.
type SortKey = (Moment, Source, u64);

struct QueueEntry<T> {
    at: Moment,
    counter: u64,
    source: Source,
    event: T,
}

impl<T> QueueEntry<T> {
    fn sort_key(&self) -> SortKey {
        (self.at, self.source, self.counter)
    }
}

impl<T> PartialEq for QueueEntry<T> {
    fn eq(&self, other: &Self) -> bool {
        self.sort_key() == other.sort_key()
    }
}
impl<T> Eq for QueueEntry<T> {}
impl<T> PartialOrd for QueueEntry<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl<T> Ord for QueueEntry<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.sort_key().cmp(&other.sort_key())
    }
}

/// A fine bucket spans 2^8 µs. At two million events per second of real time it holds a few dozen.
const BUCKET_BITS: u32 = 8;
pub const BUCKET_MICROS: u64 = 1 << BUCKET_BITS;
/// A wheel has 2^12 buckets. The fine wheel spans one coarse bucket (about a second), and the coarse wheel one epoch
/// (about 71 minutes).
const WHEEL_BITS: u32 = 12;
const BUCKETS: usize = 1 << WHEEL_BITS;

/// A larger buffer for the current bucket is freed instead of reused.
const CURRENT_CAPACITY_MAX: usize = 1 << 14;

/// Ends a list of cells.
const NONE: u32 = u32::MAX;

/// A slab shared by all buckets. It grows to the peak number of pending entries.
struct Cells<T> {
    /// Allocated in blocks, so that growth neither moves entries nor doubles capacity.
    entries: Vec<Vec<Option<QueueEntry<T>>>>,
    /// Links the cells of a bucket. Kept apart from the entries, so that walking a list touches little memory and the
    /// entries load in parallel.
    next: Vec<u32>,
    /// Head of the free list.
    free: u32,
}

const BLOCK_CELLS: usize = 1 << 12;

impl<T> Cells<T> {
    fn entry(&mut self, cell: u32) -> &mut Option<QueueEntry<T>> {
        &mut self.entries[cell as usize / BLOCK_CELLS][cell as usize % BLOCK_CELLS]
    }

    /// Stores an entry and returns its cell.
    fn put(&mut self, entry: QueueEntry<T>) -> u32 {
        if self.free == NONE {
            let cell = self.next.len();
            if cell.is_multiple_of(BLOCK_CELLS) {
                self.entries.push(Vec::with_capacity(BLOCK_CELLS));
            }
            self.entries[cell / BLOCK_CELLS].push(Some(entry));
            self.next.push(NONE);
            return u32::try_from(cell).expect("BUG: the queue exceeds 2^32 entries");
        }
        let cell = self.free;
        self.free = self.next[cell as usize];
        *self.entry(cell) = Some(entry);
        cell
    }

    /// Moves the entries linked from `first` into `list` and frees their cells.
    fn take_all(&mut self, first: u32, list: &mut Vec<QueueEntry<T>>) {
        let mut cell = first;
        while cell != NONE {
            list.extend(self.entry(cell).take());
            let next = std::mem::replace(&mut self.next[cell as usize], self.free);
            self.free = cell;
            cell = next;
        }
    }
}

/// `BUCKETS` linked lists, with a bitmap of the non-empty ones.
struct Wheel {
    /// The first cell of each bucket.
    heads: Vec<u32>,
    occupied: Vec<u64>,
}

impl Wheel {
    fn new() -> Self {
        Self { heads: vec![NONE; BUCKETS], occupied: vec![0; BUCKETS / 64] }
    }

    /// Makes `cell` the head of a bucket and returns the previous head.
    fn put(&mut self, bucket: usize, cell: u32) -> u32 {
        self.occupied[bucket / 64] |= 1 << (bucket % 64);
        std::mem::replace(&mut self.heads[bucket], cell)
    }

    /// The first non-empty bucket at or after `from`, without wrapping around.
    fn next_occupied(&self, from: usize) -> Option<usize> {
        let mut word = from / 64;
        let mut bits = self.occupied.get(word)? & (u64::MAX << (from % 64));
        while bits == 0 {
            word += 1;
            bits = *self.occupied.get(word)?;
        }
        Some(word * 64 + bits.trailing_zeros() as usize)
    }

    /// Empties a bucket and returns its head.
    fn take(&mut self, bucket: usize) -> u32 {
        self.occupied[bucket / 64] &= !(1 << (bucket % 64));
        std::mem::replace(&mut self.heads[bucket], NONE)
    }
}

pub struct Queue<T> {
    /// The current bucket's entries, in reverse order.
    current: Vec<QueueEntry<T>>,
    /// Entries pushed for the current bucket, or the past, after it was sorted.
    late: BinaryHeap<Reverse<QueueEntry<T>>>,
    /// Subdivides the current coarse bucket.
    fine: Wheel,
    /// Subdivides the current epoch.
    coarse: Wheel,
    /// Storage for both wheels.
    cells: Cells<T>,
    /// Entries beyond the current epoch.
    overflow: BinaryHeap<Reverse<QueueEntry<T>>>,
    /// The current fine bucket, counted from the start of the run.
    bucket: u64,
    length: usize,
    counters: Vec<u64>,
    world_counter: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self {
            current: Vec::new(),
            late: BinaryHeap::new(),
            fine: Wheel::new(),
            coarse: Wheel::new(),
            cells: Cells { entries: Vec::new(), next: Vec::new(), free: NONE },
            overflow: BinaryHeap::new(),
            bucket: 0,
            length: 0,
            counters: Vec::new(),
            world_counter: 0,
        }
    }
}

fn put<T>(cells: &mut Cells<T>, wheel: &mut Wheel, bucket: usize, entry: QueueEntry<T>) {
    let cell = cells.put(entry);
    cells.next[cell as usize] = wheel.put(bucket, cell);
}

fn wheel_index(bucket: u64) -> usize {
    usize::try_from(bucket % BUCKETS as u64).expect("BUG: a wheel index fits into usize")
}

impl<T> Queue<T> {
    pub fn push(&mut self, at: Moment, source: Source, event: T) {
        let counter = self.next_counter(source);
        self.length += 1;
        self.insert(QueueEntry { at, counter, source, event });
    }

    pub fn pop(&mut self) -> Option<(Moment, T)> {
        if self.current.is_empty() && self.late.is_empty() {
            self.advance()?;
        }
        let late = match (self.current.last(), self.late.peek()) {
            (Some(next), Some(Reverse(late))) => late < next,
            (next, _) => next.is_none(),
        };
        let entry = if late { self.late.pop().map(|Reverse(entry)| entry) } else { self.current.pop() }?;
        self.length -= 1;
        Some((entry.at, entry.event))
    }

    pub fn len(&self) -> usize {
        self.length
    }

    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    fn next_counter(&mut self, source: Source) -> u64 {
        let counter = if source == WORLD {
            &mut self.world_counter
        } else {
            let index = source as usize;
            if self.counters.len() <= index {
                self.counters.resize(index + 1, 0);
            }
            &mut self.counters[index]
        };
        *counter += 1;
        *counter
    }

    fn insert(&mut self, entry: QueueEntry<T>) {
        let bucket = entry.at.0 >> BUCKET_BITS;
        let coarse = bucket >> WHEEL_BITS;
        let present = self.bucket >> WHEEL_BITS;
        if bucket <= self.bucket {
            self.late.push(Reverse(entry));
        } else if coarse == present {
            put(&mut self.cells, &mut self.fine, wheel_index(bucket), entry);
        } else if coarse >> WHEEL_BITS == present >> WHEEL_BITS {
            put(&mut self.cells, &mut self.coarse, wheel_index(coarse), entry);
        } else {
            self.overflow.push(Reverse(entry));
        }
    }

    /// Advances to the next non-empty bucket; `None` if the queue is empty.
    fn advance(&mut self) -> Option<()> {
        loop {
            if let Some(index) = self.fine.next_occupied(wheel_index(self.bucket)) {
                self.bucket = (self.bucket >> WHEEL_BITS << WHEEL_BITS) + index as u64;
                if self.current.capacity() > CURRENT_CAPACITY_MAX {
                    self.current = Vec::new();
                }
                let first = self.fine.take(index);
                self.cells.take_all(first, &mut self.current);
                self.current.sort_unstable_by(|one, other| other.cmp(one));
                return Some(());
            }
            let present = self.bucket >> WHEEL_BITS;
            if let Some(index) = self.coarse.next_occupied(wheel_index(present)) {
                let coarse = (present >> WHEEL_BITS << WHEEL_BITS) + index as u64;
                self.cascade(coarse, index);
            } else {
                self.begin_epoch()?;
            }
        }
    }

    /// Distributes a coarse bucket's entries over the fine wheel.
    fn cascade(&mut self, coarse: u64, index: usize) {
        self.bucket = coarse << WHEEL_BITS;
        let mut cell = self.coarse.take(index);
        while cell != NONE {
            let at = self.cells.entry(cell).as_ref().map_or(0, |entry| entry.at.0);
            let next = &mut self.cells.next[cell as usize];
            let here = std::mem::replace(&mut cell, *next);
            *next = self.fine.put(wheel_index(at >> BUCKET_BITS), here);
        }
    }

    /// Advances to the epoch of the earliest overflow entry.
    fn begin_epoch(&mut self) -> Option<()> {
        let epoch = |entry: &QueueEntry<T>| entry.at.0 >> (BUCKET_BITS + 2 * WHEEL_BITS);
        let next = epoch(&self.overflow.peek()?.0);
        self.bucket = next << (2 * WHEEL_BITS);
        while self.overflow.peek().is_some_and(|Reverse(entry)| epoch(entry) == next) {
            if let Some(Reverse(entry)) = self.overflow.pop() {
                let bucket = wheel_index(entry.at.0 >> (BUCKET_BITS + WHEEL_BITS));
                put(&mut self.cells, &mut self.coarse, bucket, entry);
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::generator::Generator;

    #[test]
    fn order_is_time_then_source_then_counter_and_never_insertion() {
        let mut one = Queue::default();
        one.push(Moment(5), 2, "c");
        one.push(Moment(5), 1, "a");
        one.push(Moment(1), WORLD, "first");
        one.push(Moment(5), 1, "b");
        let order: Vec<_> = std::iter::from_fn(|| one.pop()).map(|(_, event)| event).collect();
        assert_eq!(order, ["first", "a", "b", "c"]);
    }

    /// The reference model: a sorted map.
    struct ReferenceQueue {
        list: BTreeMap<SortKey, u32>,
        counters: BTreeMap<Source, u64>,
    }

    impl ReferenceQueue {
        fn push(&mut self, at: Moment, source: Source, event: u32) {
            let counter = self.counters.entry(source).or_default();
            *counter += 1;
            self.list.insert((at, source, *counter), event);
        }
    }

    #[test]
    fn the_queue_matches_a_sorted_map() {
        for seed in 0..40 {
            let mut rng = Generator::new(seed).split("queue", 0);
            let mut queue = Queue::default();
            let mut plain = ReferenceQueue { list: BTreeMap::new(), counters: BTreeMap::new() };
            let mut now = Moment::default();
            for event in 0..3_000 {
                if rng.chance(550) {
                    // Cover the present, both wheels, the overflow heap and the past.
                    let ahead = match rng.below(40) {
                        0 => u64::MAX - now.0,
                        1 => rng.below(1 << 45),
                        2 => rng.below(1 << 33),
                        3..8 => rng.below(1 << 27),
                        8..16 => rng.below(BUCKET_MICROS * 3),
                        16 => 0,
                        _ => rng.below(1 << 18),
                    };
                    let at = if rng.chance(10) { Moment(now.0 / 2) } else { now.after_micros(ahead) };
                    let source =
                        if rng.chance(50) { WORLD } else { u32::try_from(rng.below(9)).unwrap_or(0) };
                    queue.push(at, source, event);
                    plain.push(at, source, event);
                } else {
                    let wanted = plain.list.pop_first().map(|((at, _, _), event)| (at, event));
                    assert_eq!(queue.pop(), wanted, "seed {seed}");
                    now = wanted.map_or(now, |(at, _)| at.min(Moment(1 << 46)));
                }
                assert_eq!(queue.len(), plain.list.len());
            }
            while let Some(((at, _, _), event)) = plain.list.pop_first() {
                assert_eq!(queue.pop(), Some((at, event)), "seed {seed}");
            }
            assert!(queue.is_empty() && queue.pop().is_none());
        }
    }
}

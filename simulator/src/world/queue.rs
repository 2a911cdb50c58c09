//! Virtual time and the deterministic event queue: a two-level timing wheel with an overflow heap.
//!
//! Entries are ordered by time, then source machine, then that source's counter. This total order does not depend on
//! which source pushed first, so the queue could be sharded by machine.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

/// A moment of virtual time, in microseconds since the run began.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Moment(pub u64);

impl Moment {
    pub const fn milliseconds(milliseconds: u64) -> Self {
        Self(milliseconds.saturating_mul(1000))
    }

    pub const fn seconds(seconds: u64) -> Self {
        Self(seconds.saturating_mul(1_000_000))
    }

    pub const fn as_milliseconds(self) -> u64 {
        self.0 / 1000
    }

    pub const fn after_milliseconds(self, milliseconds: u64) -> Self {
        Self(self.0.saturating_add(milliseconds.saturating_mul(1000)))
    }

    pub const fn after_micros(self, micros: u64) -> Self {
        Self(self.0.saturating_add(micros))
    }

    /// Milliseconds from `earlier` to this moment; zero if it is later.
    pub const fn milliseconds_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0) / 1000
    }
}

impl std::fmt::Display for Moment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:>5}.{:03}", self.0 / 1_000_000, self.0 / 1000 % 1000)
    }
}

/// The origin of an entry: a machine index, or [`WORLD`].
pub type Source = u32;

/// The source of events that no machine causes, such as scenario steps and heartbeats.
pub const WORLD: Source = u32::MAX;

/// Unique within a run.
type Place = (Moment, Source, u64);

struct Entry<T> {
    at: Moment,
    counter: u64,
    source: Source,
    what: T,
}

impl<T> Entry<T> {
    fn place(&self) -> Place {
        (self.at, self.source, self.counter)
    }
}

impl<T> PartialEq for Entry<T> {
    fn eq(&self, other: &Self) -> bool {
        self.place() == other.place()
    }
}
impl<T> Eq for Entry<T> {}
impl<T> PartialOrd for Entry<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl<T> Ord for Entry<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.place().cmp(&other.place())
    }
}

/// A fine bucket spans 2^8 µs. At two million events per second of real time it holds a few dozen.
const DAY_BITS: u32 = 8;
pub const DAY_MICROS: u64 = 1 << DAY_BITS;
/// A wheel has 2^12 buckets. The fine wheel spans one coarse bucket (about a second), and the coarse wheel one epoch
/// (about 71 minutes).
const LEAF_BITS: u32 = 12;
const DAYS: usize = 1 << LEAF_BITS;

/// A larger buffer for the current bucket is freed instead of reused.
const TODAY_KEPT: usize = 1 << 14;

/// Ends a list of cells.
const NONE: u32 = u32::MAX;

/// A slab shared by all buckets. It grows to the peak number of pending entries.
struct Cells<T> {
    /// Allocated in blocks, so that growth neither moves entries nor doubles capacity.
    entries: Vec<Vec<Option<Entry<T>>>>,
    /// Links the cells of a bucket. Kept apart from the entries, so that walking a list touches little memory and the
    /// entries load in parallel.
    next: Vec<u32>,
    /// Head of the free list.
    free: u32,
}

const PIECE: usize = 1 << 12;

impl<T> Cells<T> {
    fn entry(&mut self, cell: u32) -> &mut Option<Entry<T>> {
        &mut self.entries[cell as usize / PIECE][cell as usize % PIECE]
    }

    /// Stores an entry and returns its cell.
    fn put(&mut self, entry: Entry<T>) -> u32 {
        if self.free == NONE {
            let cell = self.next.len();
            if cell.is_multiple_of(PIECE) {
                self.entries.push(Vec::with_capacity(PIECE));
            }
            self.entries[cell / PIECE].push(Some(entry));
            self.next.push(NONE);
            return u32::try_from(cell).expect("BUG: the queue exceeds 2^32 entries");
        }
        let cell = self.free;
        self.free = self.next[cell as usize];
        *self.entry(cell) = Some(entry);
        cell
    }

    /// Moves the entries linked from `first` into `list` and frees their cells.
    fn take_all(&mut self, first: u32, list: &mut Vec<Entry<T>>) {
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
struct Leaf {
    /// The first cell of each bucket.
    days: Vec<u32>,
    marks: Vec<u64>,
}

impl Leaf {
    fn new() -> Self {
        Self { days: vec![NONE; DAYS], marks: vec![0; DAYS / 64] }
    }

    /// Makes `cell` the head of a bucket and returns the previous head.
    fn put(&mut self, day: usize, cell: u32) -> u32 {
        self.marks[day / 64] |= 1 << (day % 64);
        std::mem::replace(&mut self.days[day], cell)
    }

    /// The first non-empty bucket at or after `from`, without wrapping around.
    fn next_marked(&self, from: usize) -> Option<usize> {
        let mut word = from / 64;
        let mut bits = self.marks.get(word)? & (u64::MAX << (from % 64));
        while bits == 0 {
            word += 1;
            bits = *self.marks.get(word)?;
        }
        Some(word * 64 + bits.trailing_zeros() as usize)
    }

    /// Empties a bucket and returns its head.
    fn take(&mut self, day: usize) -> u32 {
        self.marks[day / 64] &= !(1 << (day % 64));
        std::mem::replace(&mut self.days[day], NONE)
    }
}

pub struct Queue<T> {
    /// The current bucket's entries, in reverse order.
    today: Vec<Entry<T>>,
    /// Entries pushed for the current bucket, or the past, after it was sorted.
    late: BinaryHeap<Reverse<Entry<T>>>,
    /// Subdivides the current coarse bucket.
    short: Leaf,
    /// Subdivides the current epoch.
    long: Leaf,
    /// Storage for both wheels.
    cells: Cells<T>,
    /// Entries beyond the current epoch.
    far: BinaryHeap<Reverse<Entry<T>>>,
    /// The current fine bucket, counted from the start of the run.
    day: u64,
    length: usize,
    counters: Vec<u64>,
    world_counter: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self {
            today: Vec::new(),
            late: BinaryHeap::new(),
            short: Leaf::new(),
            long: Leaf::new(),
            cells: Cells { entries: Vec::new(), next: Vec::new(), free: NONE },
            far: BinaryHeap::new(),
            day: 0,
            length: 0,
            counters: Vec::new(),
            world_counter: 0,
        }
    }
}

fn put<T>(cells: &mut Cells<T>, leaf: &mut Leaf, day: usize, entry: Entry<T>) {
    let cell = cells.put(entry);
    cells.next[cell as usize] = leaf.put(day, cell);
}

fn on_leaf(day: u64) -> usize {
    usize::try_from(day % DAYS as u64).expect("BUG: a wheel index fits into usize")
}

impl<T> Queue<T> {
    pub fn push(&mut self, at: Moment, source: Source, what: T) {
        let counter = self.count(source);
        self.length += 1;
        self.file(Entry { at, counter, source, what });
    }

    pub fn pop(&mut self) -> Option<(Moment, T)> {
        if self.today.is_empty() && self.late.is_empty() {
            self.next_day()?;
        }
        let late = match (self.today.last(), self.late.peek()) {
            (Some(next), Some(Reverse(late))) => late < next,
            (next, _) => next.is_none(),
        };
        let entry = if late { self.late.pop().map(|Reverse(entry)| entry) } else { self.today.pop() }?;
        self.length -= 1;
        Some((entry.at, entry.what))
    }

    pub fn len(&self) -> usize {
        self.length
    }

    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    fn count(&mut self, source: Source) -> u64 {
        let counter = if source == WORLD {
            &mut self.world_counter
        } else {
            let place = source as usize;
            if self.counters.len() <= place {
                self.counters.resize(place + 1, 0);
            }
            &mut self.counters[place]
        };
        *counter += 1;
        *counter
    }

    fn file(&mut self, entry: Entry<T>) {
        let day = entry.at.0 >> DAY_BITS;
        let (long, present) = (day >> LEAF_BITS, self.day >> LEAF_BITS);
        if day <= self.day {
            self.late.push(Reverse(entry));
        } else if long == present {
            put(&mut self.cells, &mut self.short, on_leaf(day), entry);
        } else if long >> LEAF_BITS == present >> LEAF_BITS {
            put(&mut self.cells, &mut self.long, on_leaf(long), entry);
        } else {
            self.far.push(Reverse(entry));
        }
    }

    /// Advances to the next non-empty bucket; `None` if the queue is empty.
    fn next_day(&mut self) -> Option<()> {
        loop {
            if let Some(place) = self.short.next_marked(on_leaf(self.day)) {
                self.day = (self.day >> LEAF_BITS << LEAF_BITS) + place as u64;
                if self.today.capacity() > TODAY_KEPT {
                    self.today = Vec::new();
                }
                let first = self.short.take(place);
                self.cells.take_all(first, &mut self.today);
                self.today.sort_unstable_by(|one, other| other.cmp(one));
                return Some(());
            }
            let present = self.day >> LEAF_BITS;
            if let Some(place) = self.long.next_marked(on_leaf(present)) {
                let long = (present >> LEAF_BITS << LEAF_BITS) + place as u64;
                self.begin_long_day(long, place);
            } else {
                self.begin_age()?;
            }
        }
    }

    /// Distributes a coarse bucket's entries over the fine wheel.
    fn begin_long_day(&mut self, long: u64, place: usize) {
        self.day = long << LEAF_BITS;
        let mut cell = self.long.take(place);
        while cell != NONE {
            let at = self.cells.entry(cell).as_ref().map_or(0, |entry| entry.at.0);
            let next = &mut self.cells.next[cell as usize];
            let here = std::mem::replace(&mut cell, *next);
            *next = self.short.put(on_leaf(at >> DAY_BITS), here);
        }
    }

    /// Advances to the epoch of the earliest overflow entry.
    fn begin_age(&mut self) -> Option<()> {
        let age = |entry: &Entry<T>| entry.at.0 >> (DAY_BITS + 2 * LEAF_BITS);
        let next = age(&self.far.peek()?.0);
        self.day = next << (2 * LEAF_BITS);
        while self.far.peek().is_some_and(|Reverse(entry)| age(entry) == next) {
            if let Some(Reverse(entry)) = self.far.pop() {
                let day = on_leaf(entry.at.0 >> (DAY_BITS + LEAF_BITS));
                put(&mut self.cells, &mut self.long, day, entry);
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
        let order: Vec<_> = std::iter::from_fn(|| one.pop()).map(|(_, what)| what).collect();
        assert_eq!(order, ["first", "a", "b", "c"]);
    }

    /// The reference model: a sorted map.
    struct Plain {
        list: BTreeMap<Place, u32>,
        counters: BTreeMap<Source, u64>,
    }

    impl Plain {
        fn push(&mut self, at: Moment, source: Source, what: u32) {
            let counter = self.counters.entry(source).or_default();
            *counter += 1;
            self.list.insert((at, source, *counter), what);
        }
    }

    #[test]
    fn whatever_is_put_in_comes_out_as_from_an_ordered_list() {
        for seed in 0..40 {
            let mut luck = Generator::new(seed).split("queue", 0);
            let mut queue = Queue::default();
            let mut plain = Plain { list: BTreeMap::new(), counters: BTreeMap::new() };
            let mut now = Moment::default();
            for what in 0..3_000 {
                if luck.chance(550) {
                    // Cover the present, both wheels, the overflow heap and the past.
                    let ahead = match luck.below(40) {
                        0 => u64::MAX - now.0,
                        1 => luck.below(1 << 45),
                        2 => luck.below(1 << 33),
                        3..8 => luck.below(1 << 27),
                        8..16 => luck.below(DAY_MICROS * 3),
                        16 => 0,
                        _ => luck.below(1 << 18),
                    };
                    let at = if luck.chance(10) { Moment(now.0 / 2) } else { now.after_micros(ahead) };
                    let source =
                        if luck.chance(50) { WORLD } else { u32::try_from(luck.below(9)).unwrap_or(0) };
                    queue.push(at, source, what);
                    plain.push(at, source, what);
                } else {
                    let wanted = plain.list.pop_first().map(|((at, _, _), what)| (at, what));
                    assert_eq!(queue.pop(), wanted, "seed {seed}");
                    now = wanted.map_or(now, |(at, _)| at.min(Moment(1 << 46)));
                }
                assert_eq!(queue.len(), plain.list.len());
            }
            while let Some(((at, _, _), what)) = plain.list.pop_first() {
                assert_eq!(queue.pop(), Some((at, what)), "seed {seed}");
            }
            assert!(queue.is_empty() && queue.pop().is_none());
        }
    }
}

//! A binary-heap event queue: the baseline for benchmarking the calendar queue.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::time::Moment;
use crate::world::queue::Source;

/// Time, source, per-source counter and payload.
type Entry = (Moment, Source, u64, [u64; 3]);

#[derive(Default)]
pub(super) struct Heap {
    heap: BinaryHeap<Reverse<Entry>>,
    counters: Vec<u64>,
}

impl Heap {
    pub(super) fn push(&mut self, at: Moment, source: Source, what: [u64; 3]) {
        let index = source as usize;
        if self.counters.len() <= index {
            self.counters.resize(index + 1, 0);
        }
        self.counters[index] += 1;
        self.heap.push(Reverse((at, source, self.counters[index], what)));
    }

    pub(super) fn pop(&mut self) -> Option<(Moment, [u64; 3])> {
        self.heap.pop().map(|Reverse((at, _, _, what))| (at, what))
    }
}

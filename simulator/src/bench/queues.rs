//! Benchmarks the calendar queue against a heap with 800,000 pending entries; each pop is followed by a push.

use std::time::Instant;

use super::heap::Heap;
use super::{BenchRow, hundredths};
use crate::generator::{Generator, mix};
use crate::report::kinds::EventCounts;
use crate::time::Moment;
use crate::world::queue::{Queue, Source};

const PENDING: u64 = 800_000;
const ITERATIONS: u64 = 8_000_000;
const SOURCES: u64 = 100_000;

trait EventQueue {
    fn put(&mut self, at: Moment, source: Source, what: [u64; 3]);
    fn take(&mut self) -> Option<(Moment, [u64; 3])>;
}

impl EventQueue for Heap {
    fn put(&mut self, at: Moment, source: Source, what: [u64; 3]) {
        self.push(at, source, what);
    }
    fn take(&mut self) -> Option<(Moment, [u64; 3])> {
        self.pop()
    }
}

impl EventQueue for Queue<[u64; 3]> {
    fn put(&mut self, at: Moment, source: Source, what: [u64; 3]) {
        self.push(at, source, what);
    }
    fn take(&mut self) -> Option<(Moment, [u64; 3])> {
        self.pop()
    }
}

/// Microseconds until the next event: usually a frame's latency, sometimes a timer.
fn random_delay(rng: &mut Generator) -> u64 {
    match rng.below(8) {
        0 => rng.below(60_000_000),
        1 => rng.below(2_000_000),
        _ => rng.between(1_000, 45_000),
    }
}

/// Fills the queue, then pops and pushes. Returns events per second and a digest of their order.
fn measure_queue(queue: &mut impl EventQueue) -> (u64, u64) {
    let mut rng = Generator::new(1);
    let source = |rng: &mut Generator| u32::try_from(rng.below(SOURCES)).unwrap_or(0);
    for number in 0..PENDING {
        let at = Moment(rng.below(60_000_000));
        let source = source(&mut rng);
        queue.put(at, source, [number, 0, 0]);
    }
    let mut order = 0;
    let started = Instant::now();
    for number in 0..ITERATIONS {
        let Some((now, what)) = queue.take() else { break };
        order = mix(order ^ now.0 ^ what[0].rotate_left(32));
        let at = now.after_micros(random_delay(&mut rng));
        let source = source(&mut rng);
        queue.put(at, source, [PENDING + number, 0, 0]);
    }
    (ITERATIONS * 100 / hundredths(started), order)
}

pub(super) fn row() -> BenchRow {
    let (slow, one) = measure_queue(&mut Heap::default());
    let (fast, other) = measure_queue(&mut Queue::default());
    BenchRow {
        name: "queue",
        run: format!("{PENDING} entries pending, one push for each pop"),
        goal: "a calendar faster than a heap, in the same order",
        reached: format!("{fast} entries a second; a heap {slow}"),
        ok: fast > slow && one == other,
        beside: format!("{ITERATIONS} turns, order {}", if one == other { "the same" } else { "DIFFERS" }),
        kinds: EventCounts::default(),
    }
}

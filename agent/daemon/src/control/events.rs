//! The ring buffer behind the live event stream.
//!
//! All readers share one ring and hold only a position in it. A slow reader never blocks the writer, and learns exactly
//! how many events it missed.

use std::collections::VecDeque;
use std::sync::Arc;

use groundswell_api::messages::{EventLine, StreamLine};
use groundswell_protocol::node::{Event, SignedBy};
use groundswell_units::clock::unix_ms;
use parking_lot::Mutex;
use tokio::sync::watch;

/// How many events are kept for late and slow readers.
pub const RING_MAX: usize = 1_024;
/// How many lines a reader gets at once.
pub const BATCH_MAX: usize = 64;

/// The ring. Clones share it.
#[derive(Clone)]
pub struct EventLog {
    shared: Arc<SharedEvents>,
}

struct SharedEvents {
    ring: Mutex<VecDeque<EventLine>>,
    newest: watch::Sender<u64>,
}

impl Default for EventLog {
    fn default() -> Self {
        Self::new()
    }
}

impl EventLog {
    /// Makes an empty ring; the first event will have the number 1.
    pub fn new() -> Self {
        let shared = SharedEvents {
            ring: Mutex::new(VecDeque::with_capacity(RING_MAX)),
            newest: watch::Sender::new(0),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Appends an event with the current time and returns its number. Evicts the oldest when full.
    pub fn push(&self, event: Event) -> u64 {
        self.push_signed(event, Vec::new())
    }

    /// Like [`Self::push`], with the signers of the document that the event is about.
    pub fn push_signed(&self, event: Event, signed_by: Vec<SignedBy>) -> u64 {
        let mut ring = self.shared.ring.lock();
        let number = *self.shared.newest.borrow() + 1;
        if ring.len() == RING_MAX {
            ring.pop_front();
        }
        ring.push_back(EventLine { number, unix_ms: unix_ms(), event, signed_by });
        // Update under the ring's lock, so that readers see consistent numbers and positions.
        self.shared.newest.send_replace(number);
        number
    }

    /// Streams events numbered above `after`. Starts at the oldest buffered event if `after` is 0, or was never issued
    /// and so comes from an earlier boot.
    pub fn subscribe(&self, after: u64) -> EventStream {
        let newest = self.shared.newest.subscribe();
        let known = *newest.borrow();
        let after = if after == 0 || after > known {
            self.shared.ring.lock().front().map_or(known, |oldest| oldest.number - 1)
        } else {
            after
        };
        EventStream { log: self.clone(), newest, after }
    }

    /// Returns a batch of the events numbered above `after`, and the reader's new position.
    fn read_after(&self, after: u64) -> (Vec<StreamLine>, u64) {
        let ring = self.shared.ring.lock();
        let oldest = ring.front().map_or(after + 1, |line| line.number);
        let missed = oldest.saturating_sub(after + 1);
        let mut lines = Vec::new();
        if missed > 0 {
            lines.push(StreamLine::Missed { missed });
        }

        let mut position = after + missed;
        let already_read = usize::try_from((position + 1).saturating_sub(oldest)).unwrap_or(usize::MAX);
        for line in ring.iter().skip(already_read).take(BATCH_MAX) {
            position = line.number;
            lines.push(StreamLine::Event(Box::new(line.clone())));
        }
        (lines, position)
    }
}

/// One reader's position in the ring.
pub struct EventStream {
    log: EventLog,
    newest: watch::Receiver<u64>,
    after: u64,
}

impl EventStream {
    /// Waits for up to `BATCH_MAX` events, preceded by a `Missed` line if any were lost. Cancel-safe.
    pub async fn next(&mut self) -> Vec<StreamLine> {
        loop {
            self.newest.borrow_and_update();
            let (lines, after) = self.log.read_after(self.after);
            if !lines.is_empty() {
                self.after = after;
                return lines;
            }
            self.newest.changed().await.expect("BUG: the stream itself keeps the sender alive");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn event(version: u32) -> Event {
        Event::Policy { version }
    }

    fn numbers(lines: &[StreamLine]) -> Vec<u64> {
        lines
            .iter()
            .filter_map(|line| match line {
                StreamLine::Event(line) => Some(line.number),
                StreamLine::Missed { .. } => None,
            })
            .collect()
    }

    #[tokio::test]
    async fn reader_gets_the_backlog_then_live_events() {
        let log = EventLog::new();
        assert_eq!(log.push(event(1)), 1);
        assert_eq!(log.push(event(2)), 2);
        let mut stream = log.subscribe(1);
        assert_eq!(numbers(&stream.next().await), [2]);
        let waiting = tokio::spawn(async move { stream.next().await });
        tokio::task::yield_now().await;
        log.push(event(3));
        assert_eq!(numbers(&waiting.await.unwrap()), [3]);
    }

    #[tokio::test]
    async fn a_slow_reader_is_told_exactly_how_many_it_missed() {
        let log = EventLog::new();
        log.push(event(1));
        let mut stream = log.subscribe(0);
        let extra = 10;
        for version in 0..u32::try_from(RING_MAX).unwrap() + extra {
            log.push(event(version));
        }
        let lines = stream.next().await;
        assert_eq!(lines[0], StreamLine::Missed { missed: u64::from(extra) + 1 });
        assert_eq!(lines.len(), BATCH_MAX + 1);
        let mut seen = numbers(&lines);
        while seen.len() < RING_MAX {
            seen.extend(numbers(&stream.next().await));
        }
        let first = u64::from(extra) + 2;
        assert!(seen.iter().copied().eq(first..first + RING_MAX as u64), "no gap and nothing twice");
    }

    #[tokio::test]
    async fn number_from_an_earlier_boot_replays_all_buffered_events() {
        let log = EventLog::new();
        log.push(event(1));
        log.push(event(2));
        assert_eq!(numbers(&log.subscribe(900).next().await), [1, 2]);
        for version in 0..2_000 {
            log.push(event(version));
        }
        let first = log.subscribe(0).next().await;
        assert_matches!(first[0], StreamLine::Event(_), "a new reader was promised nothing older");
    }
}

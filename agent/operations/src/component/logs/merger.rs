//! Puts the lines of several machines in the order of their times.

use std::time::{Duration, Instant};

use groundswell_api::logs::LogLine;

use super::source::SourceId;

/// How long a new line waits for earlier ones from slower machines.
const HELD_FOR: Duration = Duration::from_millis(400);

/// The lines that have arrived and are not printed yet.
#[derive(Default)]
pub(super) struct Merger {
    pending: Vec<PendingLine>,
}

struct PendingLine {
    id: SourceId,
    line: LogLine,
    arrived: Instant,
}

impl Merger {
    pub(super) fn add(&mut self, id: SourceId, lines: Vec<LogLine>, now: Instant) {
        self.pending.extend(lines.into_iter().map(|line| PendingLine { id, line, arrived: now }));
    }

    /// Drops all past lines but the last `limit`. Lines from the time `new_from_ms` on are not past, and all stay.
    pub(super) fn trim(&mut self, limit: usize, new_from_ms: Option<u64>) {
        self.sort();
        let past = match new_from_ms {
            Some(time) => self.pending.partition_point(|pending| pending.line.unix_ms < Some(time)),
            None => self.pending.len(),
        };
        self.pending.drain(..past.saturating_sub(limit));
    }

    /// Trims only if there are many more lines than `limit`, so that it is cheap to call often.
    pub(super) fn trim_if_large(&mut self, limit: usize, new_from_ms: Option<u64>) {
        if self.pending.len() > 2 * limit + 10_000 {
            self.trim(limit, new_from_ms);
        }
    }

    /// Takes the lines that have waited long enough, and all before them.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<(SourceId, LogLine)> {
        self.sort();
        match self.pending.iter().rposition(|pending| now >= pending.arrived + HELD_FOR) {
            Some(last_due) => self.take_first(last_due + 1),
            None => Vec::new(),
        }
    }

    pub(super) fn take_all(&mut self) -> Vec<(SourceId, LogLine)> {
        self.sort();
        self.take_first(self.pending.len())
    }

    fn take_first(&mut self, count: usize) -> Vec<(SourceId, LogLine)> {
        self.pending.drain(..count).map(|pending| (pending.id, pending.line)).collect()
    }

    /// Sorts by time. Lines without a time come first, in the order of their arrival.
    fn sort(&mut self) {
        self.pending.sort_by_key(|pending| pending.line.unix_ms);
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;

    use super::*;

    #[test]
    fn a_late_line_overtakes_one_that_still_waits() {
        let lines = |times: &[u64]| {
            times
                .iter()
                .map(|time| LogLine { source: String::new(), unix_ms: Some(*time), text: String::new() })
                .collect()
        };
        let times = |taken: Vec<(SourceId, LogLine)>| {
            taken.iter().filter_map(|(_, line)| line.unix_ms).collect::<Vec<_>>()
        };
        let mut merger = Merger::default();
        let now = Instant::now();
        let [fast, slow] = [1, 2].map(|byte| SourceId { node: PublicKey([byte; 32]), process: 0 });
        merger.add(fast, lines(&[1, 3, 20]), now);
        assert_eq!(times(merger.take_due(now)), [0; 0]);
        merger.add(slow, lines(&[2, 10, 30]), now + HELD_FOR / 2);
        merger.trim(2, Some(10));
        assert_eq!(times(merger.take_due(now + HELD_FOR)), [2, 3, 10, 20]);
        assert_eq!(times(merger.take_all()), [30]);
    }
}

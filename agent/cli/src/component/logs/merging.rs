//! Puts the lines of several machines in the order of their times.

use std::time::{Duration, Instant};

use groundswell_api::logs::{LogLine, LogRequest, pattern};
use groundswell_protocol::identity::NodeId;

/// A new line waits so long for earlier ones from slower machines.
const HELD_FOR: Duration = Duration::from_millis(400);

/// For an agent before 0.3.0, which does not search itself.
pub(super) fn filter(request: &LogRequest, is_old: bool) -> impl Fn(&LogLine) -> bool + use<> {
    let pattern = pattern(&request.grep).ok().filter(|_| is_old);
    move |line| pattern.as_ref().is_none_or(|pattern| line.matches(pattern))
}

#[derive(Default)]
pub(super) struct Merger(Vec<(NodeId, LogLine, Instant)>);

impl Merger {
    pub(super) fn add(&mut self, node: NodeId, lines: Vec<LogLine>, now: Instant) {
        self.0.extend(lines.into_iter().map(|line| (node, line, now)));
    }

    /// Lines without a time come first, as they came.
    fn sort(&mut self) {
        self.0.sort_by_key(|(_, line, _)| line.unix_ms);
    }

    /// Keeps the last `most`, and those from `began_unix_ms` on. Cheap unless there are many more.
    pub(super) fn limit(&mut self, most: usize, began_unix_ms: Option<u64>, is_final: bool) {
        if is_final || self.0.len() > 2 * most + 10_000 {
            self.sort();
            let past = self
                .0
                .partition_point(|(_, line, _)| began_unix_ms.is_none() || line.unix_ms < began_unix_ms);
            self.0.drain(..past.saturating_sub(most));
        }
    }

    /// Those that have waited long enough, and all before them. `None` takes all.
    pub(super) fn take(&mut self, now: Option<Instant>) -> Vec<(NodeId, LogLine)> {
        self.sort();
        let last = self.0.iter().rposition(|(.., came)| now.is_none_or(|now| now >= *came + HELD_FOR));
        self.0.drain(..last.map_or(0, |last| last + 1)).map(|(node, line, _)| (node, line)).collect()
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
        let times = |taken: Vec<(NodeId, LogLine)>| {
            taken.iter().filter_map(|(_, line)| line.unix_ms).collect::<Vec<_>>()
        };
        let mut merger = Merger::default();
        let now = Instant::now();
        let [one, other] = [1, 2].map(|byte| PublicKey([byte; 32]));
        merger.add(one, lines(&[1, 3, 20]), now);
        assert_eq!(times(merger.take(Some(now))), [0; 0]);
        merger.add(other, lines(&[2, 10, 30]), now + HELD_FOR / 2);
        merger.limit(2, Some(10), true);
        assert_eq!(times(merger.take(Some(now + HELD_FOR))), [2, 3, 10, 20]);
        assert_eq!(times(merger.take(None)), [30]);
    }
}

//! Keeps track of one machine's lines, so that each is shown once and with the right time.

use std::cmp::Ordering;

use futures::future::AbortHandle;
use groundswell_api::logs::LogLine;
use groundswell_api::messages::AgentStatus;
use groundswell_protocol::identity::NodeId;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_units::clock::unix_ms;

use crate::members::Machine;

/// One process on one machine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SourceId {
    pub(super) node: NodeId,
    /// The index among the components that are read.
    pub(super) process: usize,
}

/// How far one machine has been read. Times are on the clock of the machine that runs this command.
pub(super) struct Source {
    pub(super) machine: Machine,
    pub(super) clock_ahead_ms: i64,
    /// The task that reads the machine, while one does.
    pub(super) task: Option<AbortHandle>,
    pub(super) has_caught_up: bool,
    newest: Option<Position>,
    /// After a break, the lines up to here are repetitions.
    repeated: Option<Position>,
    pub(super) error: Option<Problem>,
}

/// A place in a machine's output. A break may fall between two lines of the same millisecond.
#[derive(Clone, Copy)]
struct Position {
    unix_ms: u64,
    lines: usize,
}

impl Source {
    /// Works out how far the machine's clock is off.
    pub(super) fn new(machine: Machine, agent: &AgentStatus) -> Self {
        let ahead_of_agent_ms =
            agent.health.report_of(&machine.node).map_or(0, |report| report.clock_ahead_ms);
        let clock_ahead_ms = ahead_of_agent_ms.saturating_add(agent_clock_ahead_ms(agent));
        Self {
            machine,
            clock_ahead_ms,
            task: None,
            has_caught_up: false,
            newest: None,
            repeated: None,
            error: None,
        }
    }

    pub(super) fn has_refused(&self) -> bool {
        self.error.as_ref().is_some_and(|error| error.kind == ProblemKind::Refused)
    }

    /// Corrects the times of the lines, and returns those that are no repetitions.
    pub(super) fn accept(&mut self, lines: Vec<LogLine>) -> Vec<LogLine> {
        let mut accepted = Vec::new();
        for mut line in lines {
            if let Some(time) = &mut line.unix_ms {
                *time = time.saturating_add_signed(self.clock_ahead_ms.saturating_neg());
            }
            if self.skip_repetition(&line) {
                continue;
            }
            if let Some(unix_ms) = line.unix_ms {
                self.advance_to(unix_ms);
            }
            accepted.push(line);
        }
        accepted
    }

    /// Expects lines that overlap with the earlier ones. Returns the time from which they are needed.
    pub(super) fn resume(&mut self, began_unix_ms: u64) -> u64 {
        let position = self.newest.unwrap_or(Position { unix_ms: began_unix_ms, lines: 0 });
        self.repeated = Some(position);
        position.unix_ms
    }

    fn skip_repetition(&mut self, line: &LogLine) -> bool {
        let Some(repeated) = &mut self.repeated else { return false };
        // A line without a time counts as earlier, or it would come again in every turn.
        match line.unix_ms.cmp(&Some(repeated.unix_ms)) {
            Ordering::Less => true,
            Ordering::Equal if repeated.lines > 0 => {
                repeated.lines -= 1;
                true
            }
            _ => false,
        }
    }

    fn advance_to(&mut self, unix_ms: u64) {
        match &mut self.newest {
            Some(newest) if newest.unix_ms == unix_ms => newest.lines += 1,
            Some(newest) if newest.unix_ms > unix_ms => {}
            _ => self.newest = Some(Position { unix_ms, lines: 1 }),
        }
    }

    pub(super) fn mark_caught_up(&mut self) {
        self.has_caught_up = true;
        self.repeated = None;
        self.error = None;
    }
}

/// Returns how far the agent's clock is ahead of this machine's, or 0 if a slow answer may explain the difference.
fn agent_clock_ahead_ms(agent: &AgentStatus) -> i64 {
    match i64::try_from(i128::from(agent.now_unix_ms) - i128::from(unix_ms())) {
        Ok(ahead_ms) if ahead_ms.unsigned_abs() > 60_000 => ahead_ms,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use groundswell_explain::health::sample;

    use super::*;

    #[test]
    fn overlapping_turns_show_each_line_once() {
        let agent = AgentStatus { now_unix_ms: unix_ms(), ..sample::fleet() };
        let mut source = Source::new(Machine { node: agent.node.node, name: None }, &agent);
        let mut turn = |times: &[u64]| {
            let line =
                |time: &u64| LogLine { source: String::new(), unix_ms: Some(*time), text: String::new() };
            source.resume(10);
            let accepted = source.accept(times.iter().map(line).collect());
            source.mark_caught_up();
            Vec::from_iter(accepted.iter().filter_map(|line| line.unix_ms))
        };
        assert_eq!(turn(&[9, 11, 12, 12]), [11, 12, 12]);
        assert_eq!(turn(&[11, 12, 12, 12]), [12]);
        assert!(turn(&[]).is_empty());
        assert_eq!(turn(&[12, 12, 12, 13]), [13]);
    }
}

//! Which output goes with a trouble, and which of its lines are worth showing. Only a reader with a key can fetch it.

use std::collections::BTreeMap;

use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::TroubleKind;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;

use super::attention::Item;
use super::operation::Verb;

/// How many sources one view reads.
pub const SOURCES_MAX: usize = 20;
const LINES_KEPT: usize = 10;
/// Of a long line, so many letters are kept at each end.
const END_LETTERS: usize = 100;

/// The output of one component on one machine.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source {
    pub component: ComponentName,
    pub node: NodeId,
    pub writer: Writer,
}

/// Which of a component's programs has written the lines.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Writer {
    Any,
    FailedVersion,
    FailedTask(String),
}

/// The lines of those sources that have answered with any, the latest last.
pub type LastLines = BTreeMap<Source, Vec<String>>;

impl Source {
    /// Returns `None` for a trouble that no program's output explains.
    pub fn of(item: &Item, agent: &AgentStatus) -> Option<Self> {
        if item.kind == TroubleKind::Task {
            return Self::of_failed_run(item, agent);
        }
        let writer = match item.kind {
            TroubleKind::Unhealthy | TroubleKind::Warning => Writer::Any,
            TroubleKind::Behind | TroubleKind::RolloutHeld => Writer::FailedVersion,
            _ => return None,
        };
        if !item.remedies.iter().any(|remedy| remedy.verb == Verb::Logs) {
            return None;
        }
        let nearest = agent.node.node;
        let node = if item.machines.contains(&nearest) { nearest } else { *item.machines.first()? };
        Some(Self { component: item.component.clone()?, node, writer })
    }

    /// The machine that reports a run need not be the one that had it.
    fn of_failed_run(item: &Item, agent: &AgentStatus) -> Option<Self> {
        let component = item.component.clone()?;
        let reporter = item.machines.first()?;
        let machine = agent.health.reports.iter().find(|machine| machine.node == *reporter)?;
        let failed = machine
            .schedules
            .iter()
            .find(|report| report.task.component == component && report.failed_on.is_some())?;
        Some(Self {
            component,
            node: failed.failed_on?,
            writer: Writer::FailedTask(failed.task.name.clone()),
        })
    }
}

/// Keeps the last lines that differ, since a program in a crash loop prints the same ones over and over.
pub fn condense(lines: &[String]) -> Vec<String> {
    let mut kept = Vec::new();
    for line in lines.iter().rev() {
        let line = shorten(line.trim_end());
        if kept.len() < LINES_KEPT && !line.is_empty() && !kept.contains(&line) {
            kept.push(line);
        }
    }
    kept.reverse();
    kept
}

/// Cuts out the middle, since the reason of an error often comes last.
fn shorten(line: &str) -> String {
    let letters = line.chars().count();
    if letters <= 2 * END_LETTERS {
        return line.to_owned();
    }
    let end = line.chars().skip(letters - END_LETTERS);
    line.chars().take(END_LETTERS).chain(['…']).chain(end).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_loop_is_told_once_and_a_long_line_keeps_its_end() {
        let lines = ["starting", "no db", " ", "starting", "no db"].map(str::to_owned);
        assert_eq!(condense(&lines), ["starting", "no db"]);

        let kept = condense(&["é".repeat(9_000) + ": not found"]);
        assert!(kept[0].ends_with(": not found") && kept[0].chars().count() == 2 * END_LETTERS + 1);
    }
}

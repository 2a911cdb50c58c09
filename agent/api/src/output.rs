//! A program's output in what the agent says about it. It may contain secrets, so it is only for those who may read the
//! program's logs.
//!
//! Where a failure is seen, its output is a field of its own, in [`WithOutput`]. Events, a component's stored history and
//! the status have one string for both, which older agents write and read too. Only this module knows its format:
//!
//! ```text
//! WHY; its last output: LINE | LINE
//! ```
//!
//! Words may stand before it. All that follows the marker counts as output, so a program gains nothing by printing one.

use std::fmt;

use crate::messages::AgentStatus;
use crate::snapshots::CopyView;

const MARKER: &str = "; its last output: ";
/// Stands in the place of the output in a vote.
pub const OUTPUT_ELSEWHERE: &str = "; its output is on the machine where it ran";

/// A failure, and the last that the program printed. It is displayed with the output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WithOutput {
    /// The reason, which is safe to share with the fleet.
    pub why: String,
    pub output: Option<String>,
}

impl WithOutput {
    /// Makes a failure whose output is at most `most` of the last `lines`.
    pub fn new(why: String, lines: &[String], most: usize) -> Self {
        let lines = &lines[lines.len().saturating_sub(most)..];
        let output = if lines.is_empty() { None } else { Some(lines.join(" | ")) };
        Self { why, output }
    }
}

impl From<String> for WithOutput {
    fn from(why: String) -> Self {
        Self { why, output: None }
    }
}

impl fmt::Display for WithOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)?;
        if let Some(output) = &self.output {
            write!(f, "{MARKER}{output}")?;
        }
        Ok(())
    }
}

/// Takes the output off a text that leaves the machine, or is kept for good.
pub fn without_output(text: &str) -> String {
    match text.split_once(MARKER) {
        Some((why, _)) => format!("{why}; see its logs."),
        None => text.to_owned(),
    }
}

/// Rewords the note of a vote for a text that names its machine. A vote is signed, and has no field for
/// [`OUTPUT_ELSEWHERE`].
pub fn pointing_to_logs(note: &str) -> String {
    note.replace(OUTPUT_ELSEWHERE, "; see its logs")
}

impl CopyView {
    /// Takes out the output of a backup hook that has failed.
    pub fn remove_output(&mut self) {
        self.problem = self.problem.as_deref().map(without_output);
    }
}

impl AgentStatus {
    /// Takes all programs' output out of the status, for readers who may not read logs.
    pub fn remove_output(&mut self) {
        for note in self.components.iter_mut().filter_map(|component| component.note.as_mut()) {
            *note = without_output(note);
        }
        for sentence in self.components.iter_mut().flat_map(|component| &mut component.measuring) {
            *sentence = without_output(sentence);
        }
        for run in self.maintenance.jobs.iter_mut().flat_map(|job| &mut job.runs) {
            run.what = without_output(&run.what);
        }
        for copy in &mut self.membership.copies {
            copy.remove_output();
        }
        for why in self.services.iter_mut().filter_map(|service| service.waits.as_mut()) {
            *why = without_output(why);
        }
        for report in self.node.components.iter_mut().filter_map(|component| component.health.as_mut()) {
            report.note = without_output(&report.note);
        }
        for error in self.node.rollouts.iter_mut().filter_map(|rollout| rollout.local_error.as_mut()) {
            error.what = without_output(&error.what);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_joined_as_older_agents_do_and_comes_off_whole() {
        let lines = ["one", "two; its last output: secret", "three"].map(str::to_owned);
        let text = |most| WithOutput::new("it failed".to_owned(), &lines, most).to_string();
        assert_eq!([text(0), text(1)], ["it failed", "it failed; its last output: three"]);
        assert_eq!(text(2), "it failed; its last output: two; its last output: secret | three");
        assert_eq!(without_output(&format!("web: {}.", text(9))), "web: it failed; see its logs.");
        assert_eq!(without_output(&text(0)), "it failed");
    }
}

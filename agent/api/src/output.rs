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

const MARKER: &str = "; its last output: ";
/// Stands in the place of the output in a vote.
pub const OUTPUT_ELSEWHERE: &str = "; its output is on the machine where it ran";

/// A failure, and the last that the program printed. It is displayed with the output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WithOutput {
    /// Safe to share with the fleet.
    pub why: String,
    pub output: Option<String>,
}

impl WithOutput {
    /// With at most `most` of the last `lines`.
    pub fn new(why: String, lines: &[String], most: usize) -> Self {
        let lines = &lines[lines.len().saturating_sub(most)..];
        Self { why, output: (!lines.is_empty()).then(|| lines.join(" | ")) }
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
        self.output.as_ref().map_or(Ok(()), |output| write!(f, "{MARKER}{output}"))
    }
}

/// For a text that leaves the machine, or is kept for good.
pub fn without_output(text: &str) -> String {
    text.split_once(MARKER).map_or_else(|| text.to_owned(), |(why, _)| format!("{why}; see its logs."))
}

/// Rewords the note of a vote for a text that names its machine. A vote is signed, and has no field for
/// [`OUTPUT_ELSEWHERE`].
pub fn pointing_to_logs(note: &str) -> String {
    note.replace(OUTPUT_ELSEWHERE, "; see its logs")
}

impl AgentStatus {
    /// For readers of the status who may not read logs.
    pub fn remove_output(&mut self) {
        let notes = self.components.iter_mut().filter_map(|one| one.note.as_mut());
        let waits = self.services.iter_mut().filter_map(|one| one.waits.as_mut());
        let reports = self.node.components.iter_mut().filter_map(|one| Some(&mut one.health.as_mut()?.note));
        let errors =
            self.node.rollouts.iter_mut().filter_map(|one| Some(&mut one.local_error.as_mut()?.what));
        notes.chain(waits).chain(reports).chain(errors).for_each(|text| *text = without_output(text));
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

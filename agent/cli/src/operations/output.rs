//! Decodes what a child `swell` prints into types.
//!
//! Results arrive as JSON. Standard error is the same as for any user or script, and marks notes and errors only by how
//! a line begins. Nothing but [`Diagnostic`] looks into that text.

use groundswell_api::logs::LogLine;
use groundswell_api::messages::ErrorAnswer;
use groundswell_explain::health::effects::Effects;
use groundswell_release::problem::Problem;
use serde::Deserialize;

/// A line of standard error.
pub(super) struct Diagnostic {
    pub(super) kind: DiagnosticKind,
    /// The line as it was printed.
    pub(super) text: String,
}

pub(super) enum DiagnosticKind {
    /// The command has failed, and was run with `--json`.
    Problem(Problem),
    /// The first line of an error in text.
    ErrorStart,
    /// A blank line, or the pointer to `--help` that clap prints after a mistake in the command line.
    Filler,
    Note,
}

impl Diagnostic {
    pub(super) fn decode(text: String) -> Self {
        let kind = if let Ok(ErrorAnswer { error }) = serde_json::from_str(&text) {
            DiagnosticKind::Problem(Problem::refused(error.what, error.why, error.todo))
        } else if text.starts_with("error") {
            DiagnosticKind::ErrorStart
        } else if text.is_empty() || text.starts_with("For more information") {
            DiagnosticKind::Filler
        } else {
            DiagnosticKind::Note
        };
        Self { kind, text }
    }

    /// Returns the words for a view that shows notes in a way of its own, or `None` if the line says nothing there.
    pub(super) fn message(&self) -> Option<String> {
        match &self.kind {
            DiagnosticKind::Problem(problem) => {
                Some(format!("{}: {}; {}", problem.what, problem.why, problem.todo))
            }
            DiagnosticKind::ErrorStart | DiagnosticKind::Note => {
                Some(self.text.trim_start_matches("note: ").to_owned())
            }
            DiagnosticKind::Filler => None,
        }
    }
}

/// A line of `swell logs --json`.
#[derive(Deserialize)]
pub(super) struct MachineLogLine {
    pub(super) machine: String,
    #[serde(flatten)]
    pub(super) line: LogLine,
}

/// The answer of `swell rollback --dry-run --json`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RollbackDryRun {
    pub(super) version: String,
    /// The id of the earlier rollout.
    pub(super) target: String,
    /// The review of what would be signed.
    pub(super) text: String,
    effects: Option<Vec<String>>,
    /// The positions in `effects` of those that warn of downtime.
    downtime_effects: Vec<usize>,
    warnings: Vec<String>,
}

impl RollbackDryRun {
    /// Returns its effects and the review's warnings, or `None` if there is nothing to roll back.
    pub(super) fn effects(&self) -> Option<Effects> {
        let mut effects = Effects::default();
        for (index, line) in self.effects.clone()?.into_iter().enumerate() {
            if self.downtime_effects.contains(&index) {
                effects.push_downtime(line);
            } else {
                effects.lines.push(line);
            }
        }
        for warning in &self.warnings {
            let first_line = warning.lines().next().unwrap_or_default();
            effects.lines.push(format!("warning: {first_line}"));
        }
        Some(effects)
    }
}

//! Decodes what a child `swell` prints into types.
//!
//! Results arrive as JSON. So do notes and errors, each as a [`TaggedLine`] among the plain lines of standard error.

use groundswell_api::logs::LogLine;
use groundswell_api::messages::ErrorAnswer;
use groundswell_explain::health::effects::Effects;
use groundswell_release::problem::Problem;
use groundswell_terminal::diagnostics::{LineKind, TaggedLine};
use serde::Deserialize;

/// A line of standard error.
pub(super) struct Diagnostic {
    pub(super) kind: DiagnosticKind,
    /// The line as a terminal would show it.
    pub(super) text: String,
}

pub(super) enum DiagnosticKind {
    /// The command has failed, and was run with `--json`.
    Problem(Problem),
    /// The first line of an error in text.
    ErrorStart,
    /// A blank line, or the pointer to `--help` that clap prints after a mistake in the command line.
    Filler,
    /// Any other line, without its label.
    Note(String),
}

impl Diagnostic {
    pub(super) fn decode(text: String) -> Self {
        if let Ok(line) = serde_json::from_str::<TaggedLine>(&text) {
            let text = line.render();
            let kind = match line.kind {
                LineKind::Error => DiagnosticKind::ErrorStart,
                LineKind::Note => DiagnosticKind::Note(line.text),
                LineKind::HelpPointer => DiagnosticKind::Filler,
            };
            return Self { kind, text };
        }

        let kind = if let Ok(ErrorAnswer { error }) = serde_json::from_str(&text) {
            DiagnosticKind::Problem(Problem::refused(error.what, error.why, error.todo))
        } else if text.is_empty() {
            DiagnosticKind::Filler
        } else {
            DiagnosticKind::Note(text.clone())
        };
        Self { kind, text }
    }

    /// Returns the words for a view that shows notes in a way of its own, or `None` if the line says nothing there.
    pub(super) fn message(&self) -> Option<String> {
        match &self.kind {
            DiagnosticKind::Problem(problem) => {
                Some(format!("{}: {}; {}", problem.what, problem.why, problem.todo))
            }
            DiagnosticKind::ErrorStart => Some(self.text.clone()),
            DiagnosticKind::Note(words) => Some(words.clone()),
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

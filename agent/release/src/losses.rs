//! Detects that a release lacks the service, definition, encryption or confinement of the release before it.
//!
//! The cause may be a forgotten file or option, so whoever builds the release must ask for such a loss. It is then noted in
//! the release directory, for those who sign and publish.

use std::collections::BTreeSet;

use crate::definition::{Definition, Installs};
use crate::directory::{ReleaseDirectory, ReleasePaths};
use crate::disk::{read_bounded, write_atomic};
use crate::problem::Problem;

const NOTE_BYTES_MAX: usize = 1_024;
const RESTORE_DEFINITION: &str = "put component.toml back into the tree or name it with --definition";

/// Something that the release before had, and this one lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// It runs no program.
    Service,
    /// It has no definition, so nothing fills in its settings, installs its packages or boots it.
    Definition,
    Encryption,
    /// It is for more machines, since its audience lacks a limit.
    Confinement,
}

impl Loss {
    const ALL: [Self; 4] = [Self::Service, Self::Definition, Self::Encryption, Self::Confinement];

    /// Compares the texts of two definitions. An unreadable one, as of a newer program, loses nothing.
    pub fn between(before: Option<&str>, after: Option<&str>) -> Option<Self> {
        let before = Definition::parse(before?).ok()?;
        let after = after.map(Definition::parse).transpose().ok()?;
        if before.has_process() && !after.as_ref().is_some_and(Definition::has_process) {
            return Some(Self::Service);
        }

        let did_more_than_copy = before.installs != Installs::Files || !before.hooks.commands.is_empty();
        if did_more_than_copy && after.is_none() {
            return Some(Self::Definition);
        }
        None
    }

    /// Returns the word that stands for the loss in the release directory.
    fn word(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Definition => "definition",
            Self::Encryption => "encryption",
            Self::Confinement => "confinement",
        }
    }

    /// Describes the consequence, for signers.
    pub fn effect(self) -> &'static str {
        match self {
            Self::Service => {
                "it runs no program, so it STOPS the service on each machine whose agent.toml has no `run`"
            }
            Self::Definition => "it has no definition any more, so machines only copy its files",
            Self::Encryption => "it is not encrypted any more, so every member can read its files",
            Self::Confinement => {
                "it goes to all its targets, even if the release before is for fewer machines"
            }
        }
    }

    /// Returns the error for a loss that nobody asked for. `before` names the earlier release, and `to_end_service` says
    /// how the running command ends a service on purpose.
    pub fn refusal(self, what: &str, before: &str, has_definition: bool, to_end_service: &str) -> Problem {
        let (why, todo) = match self {
            Self::Service if has_definition => (
                format!(
                    "{before} runs a program, and this definition has no `run`, `unit` or `image`: the service would stop"
                ),
                format!("put that line back, or {to_end_service}"),
            ),
            Self::Service => (
                format!(
                    "{before} runs a program, and this release has no definition: the service would stop"
                ),
                format!("{RESTORE_DEFINITION}, or {to_end_service}"),
            ),
            Self::Definition => (
                format!(
                    "{before} has a definition, and this release has none: machines would only copy its files"
                ),
                format!("{RESTORE_DEFINITION}, or build with --no-definition"),
            ),
            Self::Encryption => (
                format!("{before} is encrypted, and this release is not"),
                "build it again and add --encrypt, or --accept unencrypted".to_owned(),
            ),
            Self::Confinement => (
                format!("{before}, and this release would also go to other machines"),
                "build it with the same --environment, --zone, --class and --label, or add --everywhere"
                    .to_owned(),
            ),
        };
        Problem::refused(what, why, todo)
    }
}

/// Reads the losses that the release's builder asked for. Nobody signs this note: it guards against mistakes, not
/// against a builder.
pub fn asked_for(release: &ReleaseDirectory) -> BTreeSet<Loss> {
    let note = read_bounded(&ReleasePaths(release.path()).losses(), NOTE_BYTES_MAX).unwrap_or_default();
    let note = String::from_utf8_lossy(&note);
    Loss::ALL.into_iter().filter(|loss| note.split_whitespace().any(|word| word == loss.word())).collect()
}

/// Records in the release directory that its builder asked for these losses.
pub fn note(release: &ReleaseDirectory, losses: &BTreeSet<Loss>) -> Result<(), Problem> {
    if losses.is_empty() {
        return Ok(());
    }
    let text: String = losses.iter().map(|loss| format!("{}\n", loss.word())).collect();
    write_atomic(&ReleasePaths(release.path()).losses(), text.as_bytes(), 0o644)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_worked_before_can_be_lost() {
        let runs = Some("run = 'x'");
        let files = Some("kind = 'application'");
        let settings = Some("kind = 'config'");
        for (before, after, lost) in [
            (runs, None, Some(Loss::Service)),
            (runs, files, Some(Loss::Service)),
            (Some("unit = 'a.service'"), Some("packages = ['a.deb']"), Some(Loss::Service)),
            (runs, Some("unit = 'a.service'"), None),
            (settings, None, Some(Loss::Definition)),
            (files, None, None),
            (None, None, None),
        ] {
            assert_eq!(Loss::between(before, after), lost, "{before:?} to {after:?}");
        }
    }
}

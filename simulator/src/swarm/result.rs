//! The possible results of a run, and their exit codes.

use serde::Serialize;

use super::SeedRun;
use crate::checkers::{Property, Violation};
use crate::report::{EXIT_CRASHED, EXIT_DIFFERS, EXIT_OK, EXIT_STUCK, EXIT_UNSAFE, Outcome};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum RunResult {
    /// Every property held.
    Held,
    /// The most severe violation: safety before liveness, then the earliest.
    Breached {
        property: Property,
        /// Virtual time.
        at_ms: u64,
        what: String,
    },
    /// The core panicked.
    Crashed { what: String },
    /// Two runs of one seed gave these different fingerprints.
    Differs { one: String, other: String },
}

const WORST_FIRST: [u8; 4] = [EXIT_UNSAFE, EXIT_CRASHED, EXIT_DIFFERS, EXIT_STUCK];

impl RunResult {
    /// The result of a run that did not panic.
    pub fn of(outcome: &Outcome) -> Self {
        Self::of_violations(&outcome.violations)
    }

    pub(super) fn of_violations(violations: &[Violation]) -> Self {
        let worst = violations.iter().min_by_key(|v| (!v.property.is_safety(), v.at_ms));
        worst.map_or(Self::Held, |Violation { property, at_ms, what, .. }| Self::Breached {
            property: *property,
            at_ms: *at_ms,
            what: what.clone(),
        })
    }

    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Held => EXIT_OK,
            Self::Breached { property, .. } if property.is_safety() => EXIT_UNSAFE,
            Self::Breached { .. } => EXIT_STUCK,
            Self::Crashed { .. } => EXIT_CRASHED,
            Self::Differs { .. } => EXIT_DIFFERS,
        }
    }

    /// Whether both are the same kind of result and, for violations, the same property.
    pub fn is_same_kind(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Breached { property: one, .. }, Self::Breached { property: other, .. }) => one == other,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }
}

impl std::fmt::Display for RunResult {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Held => write!(f, "every property held"),
            Self::Breached { property, at_ms, what } => {
                write!(f, "{property:?} violated at {}.{:03} s: {what}", at_ms / 1000, at_ms % 1000)
            }
            Self::Crashed { what } => write!(f, "the core panicked: {what}"),
            Self::Differs { one, other } => write!(f, "two runs differ: {one} and {other}"),
        }
    }
}

pub fn worst_exit_code(runs: &[SeedRun]) -> u8 {
    let codes: Vec<u8> = runs.iter().map(|run| run.end.exit_code()).collect();
    WORST_FIRST.into_iter().find(|code| codes.contains(code)).unwrap_or(EXIT_OK)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violation(property: Property) -> RunResult {
        RunResult::Breached { property, at_ms: 0, what: String::new() }
    }

    #[test]
    fn most_severe_result_sets_the_exit_code() {
        let run = |end| SeedRun { seed: 1, nodes: 4, end, impossible: None, events: 0, virtual_ms: 0 };
        let crash = || RunResult::Crashed { what: String::new() };
        assert_eq!(worst_exit_code(&[run(RunResult::Held)]), 0);
        assert_eq!(worst_exit_code(&[run(violation(Property::L1)), run(crash())]), 4);
        assert_eq!(worst_exit_code(&[run(crash()), run(violation(Property::S5))]), 1);
        assert_eq!(worst_exit_code(&[run(RunResult::Held), run(violation(Property::L3))]), 3);
    }

    #[test]
    fn violations_match_only_for_the_same_property() {
        assert!(violation(Property::S1).is_same_kind(&violation(Property::S1)));
        assert!(!violation(Property::S1).is_same_kind(&violation(Property::S2)));
        assert!(!RunResult::Held.is_same_kind(&violation(Property::S2)));
    }
}

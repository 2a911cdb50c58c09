//! How a [`Problem`] ends a command: its exit code, and its text or JSON.

use groundswell_release::problem::{Problem, ProblemKind};
use serde::Serialize;

/// Returns the exit code, as `swell help` documents it.
pub fn exit_code(kind: ProblemKind) -> u8 {
    match kind {
        ProblemKind::Failed => 1,
        ProblemKind::Usage => 2,
        ProblemKind::BadInput => 3,
        ProblemKind::NotFound => 4,
        ProblemKind::Unreachable => 5,
        ProblemKind::Refused => 6,
        ProblemKind::Local => 7,
        ProblemKind::Waiting => 8,
    }
}

/// An error as `--json` prints it.
#[derive(Serialize)]
struct ErrorLine {
    error: ErrorFields,
}

#[derive(Serialize)]
struct ErrorFields {
    what: String,
    why: String,
    todo: String,
    code: u8,
}

pub(crate) fn to_json(problem: &Problem) -> String {
    let Problem { what, why, todo, kind, .. } = problem.clone();
    let error = ErrorFields { what, why, todo, code: exit_code(kind) };
    serde_json::to_string(&ErrorLine { error }).expect("BUG: text must serialise to JSON")
}

pub fn to_text(problem: &Problem) -> String {
    format!("error: {}: {}\n  hint: {}", problem.what, problem.why, problem.todo)
}

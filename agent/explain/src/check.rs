//! Describes the check of an environment or of the canary.

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::rings::{Check, CheckResult};
use groundswell_units::formatting::seconds;

use crate::Wording;

/// A check that nobody awaits any more may have been asked for, and never have run.
pub(crate) fn describe_check(
    check: &Check,
    checked_by: Option<NodeId>,
    result: Option<&CheckResult>,
    is_awaited: bool,
    wording: &Wording,
) -> String {
    let command = format!("`{}`", check.command.join(" "));
    let on = checked_by.map(|node| format!(" on {}", wording.machine(&node))).unwrap_or_default();
    match result {
        Some(result) => {
            let note = result.note.trim_end_matches('.');
            let note = if note.is_empty() { String::new() } else { format!(" ({note})") };
            format!("check {command} {}{on}{note}", if result.passed { "passed" } else { "failed" })
        }
        None if checked_by.is_some() && is_awaited => {
            format!("check {command} runs{on}, for at most {}", seconds(check.timeout_s))
        }
        None => format!("check {command} has not run"),
    }
}

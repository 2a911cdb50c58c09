//! Says what has become of restored data. Every command that restores ends with this.

use groundswell_operations::saving::{Gap, Saved};
use groundswell_terminal::screen::{CommandOutput, Screen};
use serde_json::Value;

/// Returns the lines that follow a command's own.
pub(crate) fn describe(saved: &Saved, screen: Screen) -> String {
    let mut text = String::new();
    for note in &saved.notes {
        text += &format!("note: {note}\n");
    }
    for Gap { machine, component, left, why } in &saved.gaps {
        let left = left.map_or_else(|| "is not known to be saved".to_owned(), |left| left.to_string());
        text +=
            &screen.bad(&format!("unsaved: the restored data of {component} on {machine} {left}: {why}\n"));
    }
    if !saved.is_complete() {
        text += "hint: do not repeat the restore; the agent goes on by itself once the cause has gone, and \
                 `swell status` shows when. Until then, the loss of that machine may undo the restore\n";
    }
    text
}

/// Adds the gaps to a command's JSON.
pub(crate) fn add_to(saved: &Saved, report: &mut Value) {
    if !saved.is_complete() {
        report["unsaved"] = serde_json::json!(saved.gaps);
    }
}

/// Completes a command's output, which is a failure if there are gaps.
pub(crate) fn output(saved: &Saved, text: &str, mut report: Value, screen: Screen) -> CommandOutput {
    add_to(saved, &mut report);
    CommandOutput::new(format!("{text}{}", describe(saved, screen)), &report)
        .with_success(saved.is_complete())
}

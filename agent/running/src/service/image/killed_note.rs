//! A file by which a container's wrapper tells the agent that the container ignored its stop signal and was killed.
//! The agent shows it as a warning.

use std::path::Path;

use super::setup::Setup;

const FILE: &str = "container-killed";

/// Writes the note into the service's folder, if it can.
pub(super) fn leave_killed_note(setup: &Setup, note: &str) {
    let _ = std::fs::write(setup.service_folder().join(FILE), note);
}

/// Removes the note from a service's folder, and returns it.
pub fn take_killed_note(service_folder: &Path) -> Option<String> {
    let file = service_folder.join(FILE);
    let note = std::fs::read_to_string(&file).ok()?;
    if note.is_empty() {
        return None;
    }
    std::fs::remove_file(&file).ok()?;
    Some(note)
}

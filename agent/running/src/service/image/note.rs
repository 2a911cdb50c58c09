//! A file by which a container's wrapper gives the agent a warning to show, such as that the container had to be killed.

use std::path::Path;

use super::setup::Setup;
use crate::service::print_error;

/// Wrappers of released agents write to this name too.
const FILE: &str = "container-killed";

/// Writes the note into the service's log and, if it can, into its folder.
pub(super) fn leave_note(setup: &Setup, note: &str) {
    print_error(&note);
    let _ = std::fs::write(setup.service_folder().join(FILE), note);
}

/// Removes the note from a service's folder, and returns it.
pub fn take_note(service_folder: &Path) -> Option<String> {
    let file = service_folder.join(FILE);
    let note = std::fs::read_to_string(&file).ok()?;
    if note.is_empty() {
        return None;
    }
    std::fs::remove_file(&file).ok()?;
    Some(note)
}

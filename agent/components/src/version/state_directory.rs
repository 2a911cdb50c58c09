//! Keeps a version that declares no state from writing data that no backup would have.

use std::path::{Path, PathBuf};

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, StateTable};
use groundswell_storage::listing::has_files;

/// Returns the path that its programs get in place of `state`, or `None` if they may write there.
///
/// Nothing can be created below `/dev/null`: not by root, under any runner, or in a container. The program's own error
/// then shows the line to add. Files that are there already stay in use, and backups report them.
pub(super) fn stand_in(definition: &Definition, component: &ComponentName, state: &Path) -> Option<PathBuf> {
    if !definition.closes_state_directory || has_files(state) {
        return None;
    }
    let heading = StateTable::of(component, definition.application.as_ref()).heading();
    Some(format!("/dev/null/add-{heading}-to-component.toml").into())
}

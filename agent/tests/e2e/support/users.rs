//! Keeps the tests' services with the user who runs the tests.
//!
//! By default a service gets a user of its own. An agent that is root would add that to this host, and the service could
//! not write to its test's folder.

use std::path::Path;

use groundswell_config::own_user;
use groundswell_release::definition::Definition;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_release::users::lacks_user;

/// Adds the tests' user to a definition that runs something and names none. Other files stay as they are.
pub(super) fn with_tests_user(path: &Path, content: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(content);
    if !path.ends_with(DEFINITION_FILE) || !Definition::parse(&text).is_ok_and(|parsed| lacks_user(&parsed)) {
        return content.to_vec();
    }
    format!("user = '{}'\n{text}", own_user()).into_bytes()
}

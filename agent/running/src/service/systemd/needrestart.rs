//! Tells needrestart which units to leave alone. On Ubuntu it restarts units unasked after each automatic update.

use std::fs;
use std::path::Path;

use groundswell_api::inspection::MachineFault;
use groundswell_release::disk::{parent, write_atomic};

const PATH: &str = "/etc/needrestart/conf.d/groundswell.conf";
const EXCEPTIONS: &str = include_str!("needrestart.conf");

/// Writes the exceptions, if needrestart is installed and lacks them.
pub fn add_exceptions() -> Result<(), MachineFault> {
    let path = Path::new(PATH);
    if !parent(path).is_dir() || fs::read_to_string(path).is_ok_and(|text| text == EXCEPTIONS) {
        return Ok(());
    }
    write_atomic(path, EXCEPTIONS.as_bytes(), 0o644).map_err(|problem| {
        MachineFault::warning(
            format!("needrestart may end tasks half-way, since {PATH} cannot be written: {}", problem.why),
            "add its directory to ReadWritePaths= in the agent's unit",
        )
    })
}

pub(super) fn remove_exceptions() {
    // A file that stays does no harm, since no unit has such a name any more.
    let _ = fs::remove_file(PATH);
}

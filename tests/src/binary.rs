//! The `swell` binary under test.
//!
//! `cargo test --workspace` builds it, because the agent's package has integration tests of its own. A test of
//! this package alone does not, so a binary that is missing or older than its sources is built here.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::SystemTime;

use crate::source_tree::{workspace, workspace_members};

/// The binary's path. Builds it on the first call if needed, and panics if that fails.
pub fn swell() -> &'static Path {
    static SWELL: OnceLock<PathBuf> = OnceLock::new();
    SWELL.get_or_init(|| {
        let path = binary_path();
        if is_older_than_its_sources(&path) {
            build();
        }
        assert!(path.is_file(), "cargo built no {}", path.display());
        path
    })
}

/// Test executables are in `PROFILE/deps`, binaries in `PROFILE`.
fn binary_path() -> PathBuf {
    let test = std::env::current_exe().expect("the test executable's path");
    let profile = test.ancestors().nth(2).expect("test executables lie in target/PROFILE/deps");
    profile.join("swell")
}

fn is_older_than_its_sources(binary: &Path) -> bool {
    let Ok(built) = binary.metadata().and_then(|meta| meta.modified()) else { return true };
    let crates = workspace_members().into_iter().filter(|member| member != "tests");
    let mut pending: Vec<PathBuf> = crates.map(|member| workspace().join(member).join("src")).collect();
    while let Some(directory) = pending.pop() {
        for entry in std::fs::read_dir(directory).expect("a readable source directory").flatten() {
            let meta = entry.metadata().expect("an entry that was just listed");
            if meta.is_dir() {
                pending.push(entry.path());
            } else if meta.modified().unwrap_or(SystemTime::UNIX_EPOCH) > built {
                return true;
            }
        }
    }
    false
}

fn build() {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.current_dir(workspace()).args([
        "build",
        "--quiet",
        "--package",
        "groundswell-agent",
        "--bin",
        "swell",
    ]);
    if !cfg!(debug_assertions) {
        command.arg("--release");
    }
    assert!(command.status().expect("cargo starts").success(), "cargo could not build swell");
}

//! Test release contents: a version file, an incompressible payload, and a plan that takes seconds.

use std::path::{Path, PathBuf};

use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::probe::{Probe, ProbeAction};

/// Contains the tree's version string.
pub(crate) const VERSION_FILE: &str = "version.txt";
pub(crate) const PAYLOAD_FILE: &str = "bin/payload";
/// The health probe fails if this file exists.
pub(crate) const BAD_FILE: &str = "bad";

/// Writes the tree of `version` with a payload of `bytes` bytes.
pub(crate) fn write(tree: &Path, version: &str, bytes: usize) {
    std::fs::create_dir_all(tree.join("bin")).expect("a directory for the tree");
    std::fs::write(tree.join(VERSION_FILE), version).expect("the version's file");
    std::fs::write(tree.join(PAYLOAD_FILE), payload(version, bytes)).expect("the payload");
}

/// The first quarter is specific to `version`; the rest is the same in all versions.
pub(crate) fn payload(version: &str, bytes: usize) -> Vec<u8> {
    let mut payload = noise(version.bytes().fold(7, |sum, byte| sum * 31 + u64::from(byte)), bytes / 4);
    payload.extend(noise(1, bytes - bytes / 4));
    payload
}

/// Bytes drawn from a seed (xorshift64*).
pub(crate) fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let mut state = seed | 1;
    let mut noise = Vec::with_capacity(bytes + 8);
    while noise.len() < bytes {
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        noise.extend_from_slice(&state.wrapping_mul(0x2545_f491_4f6c_dd1d).to_le_bytes());
    }
    noise.truncate(bytes);
    noise
}

/// All files under a folder, with their sizes. Skips files that vanish during the walk.
pub(crate) fn files(folder: &Path) -> Vec<(PathBuf, u64)> {
    let mut found = Vec::new();
    let mut pending = vec![folder.to_owned()];
    while let Some(folder) = pending.pop() {
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(meta) if meta.is_dir() => pending.push(entry.path()),
                Ok(meta) => found.push((entry.path(), meta.len())),
                Err(_) => {}
            }
        }
    }
    found
}

/// One canary, then all nodes, with a one-second trial. A tree is healthy unless it contains [`BAD_FILE`].
pub(crate) fn plan() -> Plan {
    let command = ["/bin/sh", "-c", "test ! -e bad"].map(str::to_owned).to_vec();
    let probe = Probe {
        period_ms: 500,
        timeout_ms: 5_000,
        failure_threshold: 2,
        ..Probe::new(ProbeAction::Exec { command })
    };
    Plan {
        ladder: vec![Rung::Nodes(1), Rung::Permille(1_000)],
        bake_s: 0,
        stage_s: 4,
        trial_s: 1,
        hold_s: 60,
        revert_spread_s: 1,
        beacon_ms: 500,
        probes: vec![probe],
        ..Plan::default()
    }
}

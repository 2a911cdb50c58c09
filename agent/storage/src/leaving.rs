//! The data folder of a machine that leaves its fleet: the mark that says so, and which entries are the agent's.
//!
//! `data` may name a folder that also holds other files, so only entries with known names are ever moved.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use groundswell_release::disk::sync_directory;

use crate::access::{OWN_COPY, create_private};
use crate::failures::optional;
use crate::listing::sorted_names;

/// While this file exists, no agent starts on the folder.
pub const MARK: &str = "left";
/// This folder has a numbered folder for each membership that has ended.
const EARLIER: &str = "earlier";
/// The entries that hold services' data, which outlasts a membership.
const OF_SERVICES: [&str; 5] = ["state", "cache", "logs", "snapshots", "datasets"];
/// The entries that belong to one membership of a fleet.
const OF_MEMBERSHIP: [&str; 45] = [
    "agent.json",
    "agent.sock",
    "agent.sock.switching",
    "audit.jsonl",
    "backup",
    "backup-expected.json",
    "backup-sent.json",
    "blobs",
    "certificates",
    "claims",
    "components",
    "copies",
    "disks.json",
    "egress.json",
    "engine",
    "environment.json",
    "failover",
    "firewall.json",
    "firewall.nft",
    "fleet",
    "former-members.json",
    "history.jsonl",
    "hubs.json",
    "identity.key",
    "imported.json",
    "incoming-copy",
    "join.json",
    "journal",
    "keys",
    "machine.json",
    "maintenance",
    "memory",
    "migrations.json",
    "neighbours",
    "notifications.json",
    "releases",
    "reserve",
    "retired.json",
    "schedules",
    "services",
    "sightings",
    "stock.json",
    "takeovers",
    "usage.json",
    "web.token",
];
/// The entries of a membership that also occur with a further extension, such as `journal.new`.
const WITH_VARIANTS: [&str; 4] = ["audit.jsonl", "journal", "memory", "neighbours"];
/// Keys that were set aside, and files that were being written in a crash.
const PREFIXES: [&str; 4] = ["identity-", ".groundswell-", ".swell-", OWN_COPY];

pub fn has_left(data: &Path) -> bool {
    data.join(MARK).exists()
}

/// Durably creates the [`MARK`]. The mark is empty, so that it also fits on a full disk.
pub fn mark_as_left(data: &Path) -> io::Result<()> {
    fs::File::create(data.join(MARK))?;
    sync_directory(data)
}

fn is_of_membership(name: &str) -> bool {
    let is_variant = |own: &&str| name.strip_prefix(own).is_some_and(|rest| rest.starts_with('.'));
    OF_MEMBERSHIP.contains(&name)
        || WITH_VARIANTS.iter().any(is_variant)
        || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Whether an agent makes an entry of this name in its data folder.
pub fn is_own(name: &str) -> bool {
    is_of_membership(name) || OF_SERVICES.contains(&name) || name == MARK || name == EARLIER
}

/// The names in a folder, in order. A folder that is missing has none.
pub fn names_in(folder: &Path) -> io::Result<Vec<OsString>> {
    Ok(optional(sorted_names(folder))?.unwrap_or_default())
}

/// Makes the folder that of a new machine which has the services' data. Returns where the rest is now.
pub fn set_membership_aside(data: &Path) -> io::Result<PathBuf> {
    // The mark is moved last, so a folder without it is that of an interrupted attempt.
    let mut number = 1;
    while has_left(&data.join(EARLIER).join(number.to_string())) {
        number += 1;
    }
    let aside = data.join(EARLIER).join(number.to_string());
    create_private(&aside)?;
    for name in names_in(data)? {
        if is_of_membership(&name.to_string_lossy()) {
            fs::rename(data.join(&name), aside.join(&name))?;
        }
    }
    fs::rename(data.join(MARK), aside.join(MARK))?;
    sync_directory(data)?;
    Ok(aside)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_membership_keeps_only_the_services_data_and_the_files_of_others() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let data = folder.path();
        for round in ["1", "2"] {
            fs::create_dir_all(data.join("state/web")).expect("made");
            for name in ["identity.key", "journal", "agent.toml", "fleet.bundle"] {
                fs::write(data.join(name), round).expect("written");
            }
            mark_as_left(data).expect("marked");
            let aside = set_membership_aside(data).expect("moved");
            assert_eq!(aside, data.join(EARLIER).join(round));
            assert_eq!(names_in(&aside).expect("listed"), ["identity.key", "journal", MARK]);
            assert_eq!(names_in(data).expect("listed"), ["agent.toml", EARLIER, "fleet.bundle", "state"]);
        }
    }
}

//! Data directories across releases: failed versions are removed, and a service's state is preserved.

use std::path::PathBuf;

use groundswell_protocol::node::event::Stage;

use super::drafts::{COMPONENT, offline_with};
use super::trees::{self, BAD_FILE};
use crate::support::{Fleet, until};

const BAD: [&str; 5] = ["2.0", "3.0", "4.0", "5.0", "6.0"];
/// Size of each version; a quarter of it is unique to that version.
const BYTES: usize = 4 << 20;
/// Allowed growth after five failures: enough for journal, history and logs, but less than one version's unique bytes.
const GROWTH_MAX: u64 = 512 << 10;

#[test]
#[ignore = "long"]
fn failed_releases_are_cleaned_up_and_service_state_is_kept() {
    let mut fleet = with_service(3, NOTE_VERSION);
    fleet.start_all();
    let first = fleet.signed(&fleet.draft_with_size("1.0", 1, BYTES));
    fleet.publish_to(&first, 0);
    fleet.until_installed("1.0", &fleet.all());
    let before: Vec<u64> = fleet.all().into_iter().map(|index| data_bytes(&fleet, index)).collect();

    for (sequence, version) in (2..).zip(BAD) {
        let draft = fleet.draft_with_size(version, sequence, BYTES);
        std::fs::write(draft.tree.join(BAD_FILE), "").expect("a bad tree");
        let bad = fleet.signed(&draft);
        fleet.publish_to(&bad, 0);
        fleet.until_taken_back(&bad, "1.0");
    }
    until("the data folders are hardly larger than before", || {
        fleet.all().into_iter().all(|index| data_bytes(&fleet, index) < before[index] + GROWTH_MAX)
    });

    let good = fleet.signed(&fleet.draft_with_size("7.0", 7, BYTES));
    fleet.publish_to(&good, 0);
    fleet.until_installed("7.0", &fleet.all());
    for index in fleet.all() {
        let stored = std::fs::read_to_string(state_file(&fleet, index)).expect("what the program stored");
        let versions: Vec<&str> = stored.lines().collect();
        assert_eq!((versions.first(), versions.last()), (Some(&"1.0"), Some(&"7.0")), "{versions:?}");
    }
}

/// A service must not keep running on files that were replaced underneath it.
#[test]
fn republishing_a_tree_restarts_the_service_on_clean_files_if_it_modified_them() {
    let mut fleet = with_service(2, "echo >> beside; wc -l < beside >> $STATE_DIRECTORY/versions");
    fleet.start_all();
    for sequence in [1, 2] {
        let release = fleet.signed(&fleet.draft("1.0", sequence));
        fleet.publish_to(&release, 0);
        until("it is confirmed", || {
            fleet.all_see(&fleet.all(), release.rollout(), |known| known.my_stage == Stage::Confirmed)
        });
    }
    for index in fleet.all() {
        let begun = std::fs::read_to_string(state_file(&fleet, index)).expect("what the program stored");
        assert_eq!(begun.split_whitespace().collect::<Vec<_>>(), ["1", "1"]);
    }
}

/// Appends the version to a file in the persistent state directory.
const NOTE_VERSION: &str = "cat version.txt >> $STATE_DIRECTORY/versions; echo >> $STATE_DIRECTORY/versions";

/// A fleet whose service runs `commands` and then sleeps.
fn with_service(nodes: usize, commands: &str) -> Fleet {
    offline_with(nodes, |_| format!("run = ['/bin/sh', '-c', '{commands}; exec sleep 100000']"))
}

fn state_file(fleet: &Fleet, index: usize) -> PathBuf {
    fleet.machine(index).data("state").join(COMPONENT).join("versions")
}

fn data_bytes(fleet: &Fleet, index: usize) -> u64 {
    trees::files(&fleet.machine(index).data("")).iter().map(|(_, bytes)| bytes).sum()
}

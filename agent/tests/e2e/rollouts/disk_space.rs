//! Neither failed releases nor identical files may use up the disk space that the next release needs.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use groundswell_lab::demo::publisher::publish_to_agent;
use groundswell_protocol::node::event::Stage;
use groundswell_release::directory::ReleaseDirectory;

use super::drafts::{begin, offline};
use super::trees::{self, BAD_FILE};
use crate::support::{Fleet, SLEEPS, block_on, component, until};

const STORE_BYTES_MAX: usize = 3 << 20;
const OVERSIZED_BYTES: usize = 8 << 20;
const FITTING_BYTES: usize = STORE_BYTES_MAX - (512 << 10);

#[test]
fn an_oversized_release_does_not_block_the_next() {
    let mut fleet = offline(1);
    fleet.machine(0).prepend(&format!("store_bytes_max = {STORE_BYTES_MAX}"));
    fleet.start_all();

    let release = fleet.signed(&fleet.draft_with_size("1.0", 1, OVERSIZED_BYTES));
    let publish = format!("release publish {} @{}", release.path().display(), fleet.machine(0).name());
    fleet.says(&publish, 7, &["there is no room", "store_bytes_max"]);
    let refused = block_on(publish_to_agent(&release, &fleet.client(0))).expect_err("the store is too small");
    assert!(refused.to_string().contains("room") || refused.to_string().contains("full"), "{refused}");
    let release = fleet.signed(&fleet.draft_with_size("1.1", 1, FITTING_BYTES));
    fleet.publish_to(&release, 0);
    fleet.until_installed("1.1", &[0]);
}

#[test]
fn a_failed_release_is_cleaned_up_even_after_a_restart() {
    let mut fleet = begin(1);
    fleet.publish_tree("1.0", 1, &[], trees::plan());
    fleet.until_installed("1.0", &[0]);
    let draft = fleet.draft("2.0", 2);
    std::fs::write(draft.tree.join(BAD_FILE), "").expect("a bad tree");
    let bad = fleet.signed(&draft);
    let failed = fleet.watch_stage(bad.rollout(), Stage::Failed);
    fleet.publish_to(&bad, 0);
    // Kill the agent before its cleanup, which runs a second after the failure.
    failed.next();
    fleet.kill(0);
    let data = fleet.machine(0).data("");
    assert!(has_index_of(&bad, &data), "nothing was cleaned up yet");
    fleet.start(0);
    until("its bytes are gone", || !has_index_of(&bad, &data));
    assert_eq!(fleet.active_version(0).as_deref(), Some("1.0"));
}

#[test]
#[ignore = "needs root"]
fn each_machine_stores_the_same_weights_once() {
    let fleet = Fleet::running(2, &component("web"));
    let weights = trees::noise(1, 32 << 20);
    for version in ["1", "2"] {
        fleet.write(&format!("web-{version}/weights"), &weights);
        fleet.release("web", version, &format!("{SLEEPS}{version}"), "user = 'nobody'");
    }
    for machine in fleet.machines() {
        let inode =
            |link: &str| machine.data(&format!("components/web/{link}/weights")).metadata().unwrap().ino();
        assert_eq!(inode("active"), inode("previous"));
        let stored = || trees::files(&machine.data("blobs")).iter().map(|(_, bytes)| bytes).sum::<u64>();
        until("the store has no second copy", || stored() < 1 << 20);
    }
}

/// Whether the index of the release's files is in the store or beside a slot.
fn has_index_of(release: &ReleaseDirectory, data: &Path) -> bool {
    let name = release.manifest().tree.to_string();
    let is_index =
        |path: &Path| path.file_name().is_some_and(|file| file.to_string_lossy().starts_with(&name[..16]));
    trees::files(data).iter().any(|(path, _)| is_index(path))
}

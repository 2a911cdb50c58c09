//! Failed releases must not use up the disk space that the next one needs.

use std::path::Path;

use groundswell_lab::demo::publisher::hand_over;
use groundswell_protocol::node::event::Stage;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_tests::field::Field;
use groundswell_tests::trees::{self, BAD_FILE};

const ROOM: usize = 3 << 20;
const TOO_MUCH: usize = 8 << 20;
const FITS: usize = ROOM - (512 << 10);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_without_room_keeps_no_other_out() {
    let mut field = Field::found(1);
    let config = field.fleet.machines()[0].directory().join("agent.toml");
    let written = std::fs::read_to_string(&config).expect("a configuration");
    std::fs::write(&config, format!("store_bytes_max = {ROOM}\n{written}")).expect("written");
    field.fleet.start_all().expect("an agent");
    field.ready().await;

    let release = field.build(field.draft_of("1.0", 1, TOO_MUCH)).await;
    let refused = hand_over(&release, &field.client(0)).await.expect_err("the store is too small");
    assert!(refused.to_string().contains("room") || refused.to_string().contains("full"), "{refused}");
    let release = field.build(field.draft_of("1.1", 1, FITS)).await;
    field.publish(&release, 0).await;
    field.confirmed("1.1", &[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_failed_release_left_goes_after_a_restart_too() {
    let mut field = Field::start(1).await;
    field.release("1.0", 1, &[], trees::plan()).await;
    field.confirmed("1.0", &[0]).await;
    let draft = field.draft("2.0", 2);
    std::fs::write(draft.tree.join(BAD_FILE), "").expect("a bad tree");
    let bad = field.build(draft).await;
    let mut failed = field.first_to_reach(bad.rollout(), Stage::Failed);
    field.publish(&bad, 0).await;
    // Kill the agent before its cleanup, which runs a second after the failure.
    failed.recv().await.expect("it fails");
    field.fleet.machine(0).kill();
    let data = field.fleet.machines()[0].data();
    assert!(has_index_of(&bad, &data), "nothing was cleaned up yet");
    field.fleet.start(0).expect("started again");
    field.until("its bytes are gone", async || !has_index_of(&bad, &data)).await;
    assert_eq!(field.active(0).as_deref(), Some("1.0"));
}

/// Whether the index of the release's files is in the store or beside a slot.
fn has_index_of(release: &ReleaseDirectory, data: &Path) -> bool {
    let name = release.manifest().tree.to_string();
    let is_index =
        |path: &Path| path.file_name().is_some_and(|file| file.to_string_lossy().starts_with(&name[..16]));
    trees::files(data).iter().any(|(path, _)| is_index(path))
}

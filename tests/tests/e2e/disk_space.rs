//! Failed releases must not use up the disk space that the next one needs.

use std::path::Path;

use groundswell_lab::demo::publisher::publish_to_agent;
use groundswell_protocol::node::event::Stage;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_tests::cluster::Cluster;
use groundswell_tests::trees::{self, BAD_FILE};

const STORE_BYTES_MAX: usize = 3 << 20;
const OVERSIZED_BYTES: usize = 8 << 20;
const FITTING_BYTES: usize = STORE_BYTES_MAX - (512 << 10);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_release_does_not_block_the_next() {
    let mut cluster = Cluster::create(1);
    let config = cluster.fleet.machines()[0].directory().join("agent.toml");
    let written = std::fs::read_to_string(&config).expect("a configuration");
    std::fs::write(&config, format!("store_bytes_max = {STORE_BYTES_MAX}\n{written}")).expect("written");
    cluster.fleet.start_all().expect("an agent");
    cluster.wait_ready().await;

    let release = cluster.build(cluster.draft_with_size("1.0", 1, OVERSIZED_BYTES)).await;
    let refused = publish_to_agent(&release, &cluster.client(0)).await.expect_err("the store is too small");
    assert!(refused.to_string().contains("room") || refused.to_string().contains("full"), "{refused}");
    let release = cluster.build(cluster.draft_with_size("1.1", 1, FITTING_BYTES)).await;
    cluster.publish(&release, 0).await;
    cluster.wait_confirmed("1.1", &[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_release_is_cleaned_up_even_after_a_restart() {
    let mut cluster = Cluster::start(1).await;
    cluster.release("1.0", 1, &[], trees::plan()).await;
    cluster.wait_confirmed("1.0", &[0]).await;
    let draft = cluster.draft("2.0", 2);
    std::fs::write(draft.tree.join(BAD_FILE), "").expect("a bad tree");
    let bad = cluster.build(draft).await;
    let mut failed = cluster.watch_stage(bad.rollout(), Stage::Failed);
    cluster.publish(&bad, 0).await;
    // Kill the agent before its cleanup, which runs a second after the failure.
    failed.recv().await.expect("it fails");
    cluster.fleet.machine(0).kill();
    let data = cluster.fleet.machines()[0].data();
    assert!(has_index_of(&bad, &data), "nothing was cleaned up yet");
    cluster.fleet.start(0).expect("started again");
    cluster.wait_until("its bytes are gone", async || !has_index_of(&bad, &data)).await;
    assert_eq!(cluster.active_version(0).as_deref(), Some("1.0"));
}

/// Whether the index of the release's files is in the store or beside a slot.
fn has_index_of(release: &ReleaseDirectory, data: &Path) -> bool {
    let name = release.manifest().tree.to_string();
    let is_index =
        |path: &Path| path.file_name().is_some_and(|file| file.to_string_lossy().starts_with(&name[..16]));
    trees::files(data).iter().any(|(path, _)| is_index(path))
}

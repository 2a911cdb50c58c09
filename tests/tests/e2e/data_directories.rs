//! Data directories across releases: failed versions are removed, and a service's state is preserved.

use std::path::PathBuf;

use groundswell_lab::demo::machine::ComponentSection;
use groundswell_protocol::node::event::Stage;
use groundswell_tests::cluster::{Cluster, component};
use groundswell_tests::trees::{self, BAD_FILE};

const BAD: [&str; 5] = ["2.0", "3.0", "4.0", "5.0", "6.0"];
/// Size of each version; a quarter of it is unique to that version.
const BYTES: usize = 4 << 20;
/// Allowed growth after five failures: enough for journal, history and logs, but less than one version's unique bytes.
const GROWTH_MAX: u64 = 512 << 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_releases_are_cleaned_up_and_service_state_is_kept() {
    let mut cluster = cluster_with_service(3, NOTE_VERSION);
    cluster.fleet.start_all().expect("agents");
    cluster.wait_ready().await;
    let first = cluster.build(cluster.draft_with_size("1.0", 1, BYTES)).await;
    cluster.publish(&first, 0).await;
    cluster.wait_confirmed("1.0", &cluster.all_nodes()).await;
    let before: Vec<u64> = cluster.all_nodes().into_iter().map(|index| data_bytes(&cluster, index)).collect();

    for (sequence, version) in (2..).zip(BAD) {
        let draft = cluster.draft_with_size(version, sequence, BYTES);
        std::fs::write(draft.tree.join(BAD_FILE), "").expect("a bad tree");
        let bad = cluster.build(draft).await;
        cluster.publish(&bad, 0).await;
        cluster.wait_stopped(&bad, "1.0").await;
    }
    cluster
        .wait_until("the data folders are hardly larger than before", async || {
            cluster
                .all_nodes()
                .into_iter()
                .all(|index| data_bytes(&cluster, index) < before[index] + GROWTH_MAX)
        })
        .await;

    let good = cluster.build(cluster.draft_with_size("7.0", 7, BYTES)).await;
    cluster.publish(&good, 0).await;
    cluster.wait_confirmed("7.0", &cluster.all_nodes()).await;
    for index in cluster.all_nodes() {
        let stored = std::fs::read_to_string(state_file(&cluster, index)).expect("what the program stored");
        let versions: Vec<&str> = stored.lines().collect();
        assert_eq!((versions.first(), versions.last()), (Some(&"1.0"), Some(&"7.0")), "{versions:?}");
    }
}

/// A service must not keep running on files that were replaced underneath it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn republishing_a_tree_restarts_the_service_on_clean_files_if_it_modified_them() {
    let mut cluster = cluster_with_service(2, "echo >> beside; wc -l < beside >> $STATE_DIRECTORY/versions");
    cluster.fleet.start_all().expect("agents");
    cluster.wait_ready().await;
    for sequence in [1, 2] {
        let release = cluster.build(cluster.draft("1.0", sequence)).await;
        cluster.publish(&release, 0).await;
        cluster
            .wait_until("it is confirmed", async || {
                for index in cluster.all_nodes() {
                    let known = cluster.rollout(index, release.rollout()).await;
                    if known.is_none_or(|known| known.my_stage != Stage::Confirmed) {
                        return false;
                    }
                }
                true
            })
            .await;
    }
    for index in cluster.all_nodes() {
        let begun = std::fs::read_to_string(state_file(&cluster, index)).expect("what the program stored");
        assert_eq!(begun.split_whitespace().collect::<Vec<_>>(), ["1", "1"]);
    }
}

/// Appends the version to a file in the persistent state directory.
const NOTE_VERSION: &str = "cat version.txt >> $STATE_DIRECTORY/versions; echo >> $STATE_DIRECTORY/versions";

/// A cluster whose service runs `commands` and then sleeps.
fn cluster_with_service(nodes: usize, commands: &str) -> Cluster {
    let cluster = Cluster::create(nodes);
    let script = format!("{commands}; exec sleep 100000");
    let run = ["/bin/sh", "-c", &script].map(str::to_owned).to_vec();
    for machine in cluster.fleet.machines() {
        let program = ComponentSection { run: run.clone(), ..component() };
        let bundle = cluster.fleet.directory().bundle_path();
        let file = machine.agent_file(&bundle, cluster.fleet.bootstrap(), vec![program]);
        machine.configure(&file).expect("a configuration");
    }
    cluster
}

fn state_file(cluster: &Cluster, index: usize) -> PathBuf {
    cluster.fleet.machines()[index].data().join("state").join(component().name).join("versions")
}

fn data_bytes(cluster: &Cluster, index: usize) -> u64 {
    trees::files(&cluster.fleet.machines()[index].data()).iter().map(|(_, bytes)| bytes).sum()
}

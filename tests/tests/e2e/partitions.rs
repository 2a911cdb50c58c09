//! A fleet is partitioned into two halves and then healed.
//!
//! Cutting loopback traffic needs root, so each half is given only its own nodes as bootstrap peers. Giving one node a
//! peer in the other half heals the partition.

use std::time::Duration;

use groundswell_lab::demo::machine::Machine;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::status::Signing;
use groundswell_tests::cluster::{Cluster, component};
use groundswell_tests::trees;

const HALVES: [[usize; 3]; 2] = [[0, 1, 2], [3, 4, 5]];
/// How long to watch for something that must not happen.
const OBSERVATION_TIME: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_rollout_holds_and_completes_after_healing() {
    let mut cluster = partitioned_cluster().await;
    let release = cluster.release("1.0", 1, &[], trees::plan()).await;
    cluster
        .wait_until("the first half knows that it is too small", async || {
            for index in HALVES[0] {
                let known = cluster.rollout(index, release.rollout()).await;
                if known.is_none_or(|known| known.hold != Hold::TooFewJurors) {
                    return false;
                }
            }
            true
        })
        .await;
    cluster
        .assert_holds_for(OBSERVATION_TIME, "half a fleet opens nothing", async || {
            for index in HALVES[0] {
                if cluster.rollout(index, release.rollout()).await.is_none_or(|known| known.open > 0) {
                    return false;
                }
            }
            true
        })
        .await;
    heal(&mut cluster);
    cluster.wait_confirmed("1.0", &cluster.all_nodes()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn duplicate_sequences_are_both_stopped_when_the_partition_heals() {
    let mut cluster = partitioned_cluster().await;
    let one = cluster.build(cluster.draft("1.0", 1)).await;
    let other = cluster.build(cluster.draft("1.0-again", 1)).await;
    cluster.publish(&one, 0).await;
    cluster.publish(&other, 3).await;
    heal(&mut cluster);
    cluster
        .wait_until("everybody knows both, and both are stopped", async || {
            for index in cluster.all_nodes() {
                for rollout in [one.rollout(), other.rollout()] {
                    let known = cluster.rollout(index, rollout).await;
                    if known.is_none_or(|known| known.stopped_why.is_none()) {
                        return false;
                    }
                }
            }
            true
        })
        .await;
    for index in cluster.all_nodes() {
        assert_eq!(cluster.active_version(index), None);
    }
    cluster.release("2.0", 2, &[], trees::plan()).await;
    cluster.wait_confirmed("2.0", &cluster.all_nodes()).await;
}

/// A fleet of six, each half of which knows only of itself.
async fn partitioned_cluster() -> Cluster {
    let mut cluster = Cluster::create(6);
    for half in HALVES {
        let known: Vec<String> =
            half.iter().map(|index| cluster.fleet.machines()[*index].peer_address()).collect();
        for index in half {
            configure(&cluster, index, known.clone());
        }
    }
    cluster.fleet.start_all().expect("agents");
    cluster
        .wait_until("each half knows itself, and only itself", async || {
            for index in cluster.all_nodes() {
                let status = cluster.status(index).await;
                if status
                    .is_none_or(|status| status.node.signing != Signing::Yes || status.counters.links != 2)
                {
                    return false;
                }
            }
            true
        })
        .await;
    cluster
}

/// Restarts node 3 with a bootstrap peer in the first half.
fn heal(cluster: &mut Cluster) {
    let known: Vec<String> = [0, 4, 5].map(|index: usize| address(&cluster.fleet.machines()[index])).to_vec();
    configure(cluster, 3, known);
    cluster.fleet.machine(3).kill();
    cluster.fleet.start(3).expect("started again");
}

fn address(machine: &Machine) -> String {
    machine.peer_address()
}

fn configure(cluster: &Cluster, index: usize, bootstrap: Vec<String>) {
    let machine = &cluster.fleet.machines()[index];
    let bundle = cluster.fleet.directory().bundle_path();
    machine.configure(&machine.agent_file(&bundle, bootstrap, vec![component()])).expect("a configuration");
}

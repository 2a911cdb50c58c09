//! A fleet member that serves corrupt pieces.

use groundswell_lab::demo::machine::Machine;
use groundswell_protocol::identity::NodeId;
use groundswell_tests::cluster::{Cluster, component};
use groundswell_tests::corrupt_peer::CorruptPeer;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_pieces_are_detected_and_fetched_elsewhere() {
    let mut cluster = Cluster::create(4);
    // Throttle the only honest holder so that nodes try the corrupt peer first.
    let publisher = &cluster.fleet.machines()[0];
    let bundle = cluster.fleet.directory().bundle_path();
    let mut file = publisher.agent_file(&bundle, cluster.fleet.bootstrap(), vec![component()]);
    file.transfer.upload = Some("200 kB/s".to_owned());
    publisher.configure(&file).expect("a configuration");
    for index in 0..3 {
        cluster.fleet.start(index).expect("an agent");
    }
    let members: Vec<NodeId> = cluster.fleet.machines().iter().map(Machine::node).collect();
    cluster
        .wait_until("the honest agents may sign", async || {
            for index in 0..3 {
                let status = cluster.status(index).await;
                if status.is_none_or(|status| {
                    status.node.signing != groundswell_protocol::node::status::Signing::Yes
                }) {
                    return false;
                }
            }
            true
        })
        .await;

    let release = cluster.build(cluster.draft("1.0", 1)).await;
    let bootstrap = cluster.fleet.bootstrap();
    let corrupt_peer = CorruptPeer::start(cluster.fleet.machine(3), &members, &bootstrap, &release).await;
    cluster
        .wait_until("all agents are linked to the corrupt peer", async || {
            for index in 0..3 {
                if cluster.status(index).await.is_none_or(|status| status.counters.links < 3) {
                    return false;
                }
            }
            true
        })
        .await;
    cluster.publish(&release, 0).await;
    corrupt_peer.claim(&cluster.fleet.machines()[3], &cluster.client(0), &release).await;
    cluster.wait_confirmed("1.0", &[0, 1, 2]).await;

    assert!(corrupt_peer.served() > 0, "the corrupt peer received no request");
    let mut noticed = 0;
    for index in 0..3 {
        noticed += cluster.status(index).await.expect("an agent").counters.corrupt_pieces;
    }
    assert!(noticed > 0, "the corruption was not detected");
}

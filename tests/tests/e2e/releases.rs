//! Good releases, a bad release, and a node that joins later.

use std::ffi::OsStr;
use std::process::Command;

use groundswell_lab::demo::publisher::Draft;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::version::AgentVersion;
use groundswell_tests::binary::swell;
use groundswell_tests::cluster::Cluster;
use groundswell_tests::trees::{self, BAD_FILE};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_published_to_any_agent_reaches_every_node() {
    let cluster = Cluster::start(4).await;
    let first = cluster.release("1.0", 1, &[], trees::plan()).await;
    cluster.wait_confirmed("1.0", &cluster.all_nodes()).await;

    let needs_agent = AgentVersion::EXTENSIBLE;
    let draft = Draft { from: vec![first.path().to_owned()], needs_agent, ..cluster.draft("2.0", 2) };
    let second = cluster.build(draft).await;
    let delta = second.manifest().deltas.first().expect("a delta").bytes;
    assert!(delta < second.manifest().bytes / 2, "{delta} of {}", second.manifest().bytes);
    let before = total_uploaded(&cluster).await;
    cluster.publish(&second, 3).await;
    cluster.wait_confirmed("2.0", &cluster.all_nodes()).await;
    let moved: u64 = total_uploaded(&cluster).await - before;
    assert!(moved <= 4 * delta, "each of the others fetched the delta of {delta} once, {moved} bytes moved");
    assert_duplicate_sequence_is_refused(&cluster).await;
}

/// Releases with the same sequence stop each other, so `publish` refuses a duplicate up front.
async fn assert_duplicate_sequence_is_refused(cluster: &Cluster) {
    let duplicate = cluster.build(cluster.draft("2.0.1", 2)).await;
    let socket = cluster.fleet.machines()[1].socket();
    let publish = [OsStr::new("release"), "publish".as_ref(), duplicate.path().as_ref(), "--socket".as_ref()];
    let output = Command::new(swell()).args(publish).arg(socket).output().expect("swell runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(6), "{stderr}");
    assert!(
        stderr.contains("another release of files with sequence 2") && stderr.contains("--from"),
        "{stderr}"
    );
    assert!(cluster.rollout(1, duplicate.rollout()).await.is_none());
}

async fn total_uploaded(cluster: &Cluster) -> u64 {
    let mut sent = 0;
    for index in cluster.all_nodes() {
        sent += cluster.status(index).await.expect("an agent").counters.uploaded_bytes;
    }
    sent
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_release_is_reverted_and_a_fix_can_follow_at_once() {
    let cluster = Cluster::start(4).await;
    let first = cluster.release("1.0", 1, &[], trees::plan()).await;
    cluster.wait_confirmed("1.0", &cluster.all_nodes()).await;

    let draft = Draft { from: vec![first.path().to_owned()], ..cluster.draft("2.0", 2) };
    std::fs::write(draft.tree.join(BAD_FILE), "").expect("a bad tree");
    let bad = cluster.build(draft).await;
    cluster.publish(&bad, 1).await;
    cluster.wait_stopped(&bad, "1.0").await;
    let rollout = cluster.rollout(0, bad.rollout()).await.expect("kept");
    assert!(rollout.open <= 2, "one canary and one replacement, not {}", rollout.open);
    assert!(failures(&rollout) >= 1 && failures(&rollout) <= 2, "{:?}", rollout.votes);

    cluster.release("3.0", 3, &[&first], trees::plan()).await;
    cluster.wait_confirmed("3.0", &cluster.all_nodes()).await;
}

fn failures(rollout: &RolloutStatus) -> usize {
    use groundswell_protocol::facts::VoteState;
    rollout.votes.iter().filter(|vote| matches!(vote.state, Some(VoteState::Failed(_)))).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_enrolled_later_installs_the_done_release() {
    let mut cluster = Cluster::start(3).await;
    cluster.release("1.0", 1, &[], trees::plan()).await;
    cluster.wait_confirmed("1.0", &[0, 1, 2]).await;
    let late = cluster.join("n04").await;
    cluster.wait_confirmed("1.0", &[late]).await;
    cluster.release("2.0", 2, &[], trees::plan()).await;
    cluster.wait_confirmed("2.0", &cluster.all_nodes()).await;
    let rollout = cluster.status(0).await.expect("an agent").node.rollouts;
    let members = rollout.iter().find(|rollout| rollout.version == "2.0").map(|rollout| rollout.members);
    assert_eq!(members, Some(4), "the next release counts it");
}

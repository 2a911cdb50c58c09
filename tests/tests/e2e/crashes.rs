//! Agents are killed with SIGKILL at critical moments. Every node must end on a good slot.

use std::path::Path;

use groundswell_lab::demo::publisher::Draft;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::trust::plan::Plan;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_tests::cluster::{Cluster, PAYLOAD_BYTES, component};
use groundswell_tests::trees;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_completes_the_rollout_after_the_leader_is_killed() {
    let mut cluster = Cluster::start(4).await;
    let release = cluster.release("1.0", 1, &[], trees::plan()).await;
    let mut opened = cluster.watch_stage(release.rollout(), Stage::Trial);
    let canary = opened.recv().await.expect("a canary");
    let rollout = cluster.rollout(canary, release.rollout()).await.expect("known");
    let leader = cluster.fleet.index_of(&rollout.leader).expect("a member leads");
    cluster.fleet.machine(leader).kill();
    let others: Vec<usize> = cluster.all_nodes().into_iter().filter(|index| *index != leader).collect();
    if leader != canary {
        // The leader had not begun its trial, so it is replaced and the rollout completes without it.
        cluster.wait_confirmed("1.0", &others).await;
        let after = cluster.rollout(others[0], release.rollout()).await.expect("kept");
        assert!(after.term > rollout.term, "another term");
    }
    cluster.fleet.start(leader).expect("started again");
    cluster.wait_confirmed("1.0", &cluster.all_nodes()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_publisher_may_die_after_the_first_copies() {
    let mut cluster = Cluster::create(4);
    let release = cluster.build(cluster.draft("1.0", 1)).await;
    // The publisher is ranked last, so the fleet does not wait for its trial.
    let ranked = cluster.rank_order(&release);
    let (slow, first, publisher) = (&ranked[..2], ranked[2], ranked[3]);
    for index in slow {
        slow_download(&cluster, *index, 60_000);
    }
    cluster.fleet.start_all().expect("agents");
    cluster.wait_ready().await;
    let mut staged = cluster.watch_stage(release.rollout(), Stage::Staged);
    cluster.publish(&release, publisher).await;
    while staged.recv().await.expect("somebody") != first {}
    for index in slow {
        let rollout = cluster.rollout(*index, release.rollout()).await.expect("known");
        assert_eq!(rollout.my_stage, Stage::Fetching, "the slow nodes are still fetching");
    }
    cluster.fleet.machine(publisher).kill();
    cluster.wait_confirmed("1.0", &ranked[..3]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_killed_during_a_fetch_resumes_it() {
    const BYTES: usize = 8 * PAYLOAD_BYTES;
    let mut cluster = Cluster::create(4);
    slow_download(&cluster, 2, 600_000);
    cluster.fleet.start_all().expect("agents");
    cluster.wait_ready().await;
    let release = cluster.build(cluster.draft_with_size("1.0", 1, BYTES)).await;
    cluster.publish(&release, 0).await;
    cluster
        .wait_until("half of the bytes are there", async || {
            let status = cluster.status(2).await;
            let bytes = u64::try_from(BYTES).expect("fits");
            status.is_some_and(|status| {
                // The index comes first; the chunks are most of it.
                let mut transfers = status.transfers.iter().filter(|transfer| transfer.bytes >= bytes);
                transfers.any(|transfer| transfer.done_bytes > bytes / 2)
            })
        })
        .await;
    cluster.fleet.machine(2).kill();
    assert_eq!(cluster.active_version(2), None, "a partial download is not activated");
    cluster.fleet.start(2).expect("started again");
    cluster.wait_confirmed("1.0", &cluster.all_nodes()).await;
    let fetched = cluster.status(2).await.expect("an agent").counters.downloaded_bytes;
    let all = u64::try_from(BYTES).expect("fits");
    assert!(fetched < all * 3 / 4, "{fetched} of {all} bytes were fetched again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_killed_during_staging_activation_or_trial_ends_on_a_good_slot() {
    let mut cluster = Cluster::start(4).await;
    let mut before = cluster.release("1.0", 1, &[], trees::plan()).await;
    cluster.wait_confirmed("1.0", &cluster.all_nodes()).await;
    let moments = [Stage::Staging, Stage::Activating, Stage::Trial];
    for (sequence, moment) in (2..).zip(moments) {
        let version = format!("{sequence}.0");
        let release = cluster.build(draft_with_delta(&cluster, &version, sequence, before.path())).await;
        let killed = kill_at(&mut cluster, &release, moment).await;
        let held = cluster.active_version(killed).expect("a version");
        let good = [before.manifest().version.clone(), version.clone()];
        assert!(good.contains(&held), "killed at {moment:?}, it holds {held}");
        cluster.fleet.start(killed).expect("started again");
        cluster.wait_confirmed(&version, &cluster.all_nodes()).await;
        before = release;
    }
}

fn draft_with_delta(cluster: &Cluster, version: &str, sequence: u64, earlier: &Path) -> Draft {
    let plan = Plan { trial_s: 2, ..trees::plan() };
    Draft { from: vec![earlier.to_owned()], plan, ..cluster.draft(version, sequence) }
}

/// Publishes a release and kills the first agent that reaches `moment` with it.
async fn kill_at(cluster: &mut Cluster, release: &ReleaseDirectory, moment: Stage) -> usize {
    let mut reached = cluster.watch_stage(release.rollout(), moment);
    cluster.publish(release, 0).await;
    let first = reached.recv().await.expect("an agent reaches the stage");
    cluster.fleet.machine(first).kill();
    first
}

/// Limits an agent's download rate. Call before starting it.
fn slow_download(cluster: &Cluster, index: usize, bytes_per_second: u64) {
    let machine = &cluster.fleet.machines()[index];
    let bundle = cluster.fleet.directory().bundle_path();
    let mut file = machine.agent_file(&bundle, cluster.fleet.bootstrap(), vec![component()]);
    file.transfer.download = Some(format!("{bytes_per_second} B/s"));
    machine.configure(&file).expect("a configuration");
}

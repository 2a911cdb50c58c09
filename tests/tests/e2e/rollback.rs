//! `swell rollback` without a build folder, and the commands for stored snapshots.

use std::fs;
use std::process::Command;

use groundswell_protocol::trust::plan::Plan;
use groundswell_storage::snapshots::{Reason, Snapshots};
use groundswell_tests::binary::swell;
use groundswell_tests::cluster::{COMPONENT, Cluster};
use groundswell_tests::trees;
use serde_json::{Value, json};

/// Runs `swell` in the fleet directory against agent 0, asserts its exit code, and returns all its output.
fn run(cluster: &Cluster, line: &str, code: i32) -> String {
    let output = Command::new(swell())
        .args(line.split(' '))
        .current_dir(cluster.fleet.directory().path())
        .env("SWELL_SOCKET", cluster.fleet.machines()[0].socket())
        .output()
        .expect("swell runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    text
}

fn report(cluster: &Cluster, line: &str, code: i32) -> Value {
    serde_json::from_str(&run(cluster, &format!("{line} --json"), code)).expect("JSON")
}

async fn release(cluster: &Cluster, version: &str, sequence: u64) {
    let release = cluster.release(version, sequence, &[], trees::plan()).await;
    cluster.wait_confirmed(version, &cluster.all_nodes()).await;
    fs::remove_dir_all(release.path()).expect("the build folder is removed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retired_release_comes_back_at_once_even_to_a_machine_that_never_had_it() {
    let mut cluster = Cluster::start(3).await;
    release(&cluster, "1.0", 1).await;
    release(&cluster, "2.0", 2).await;
    cluster.fleet.machine(0).kill();
    cluster.fleet.start(0).expect("started again");
    cluster.wait_ready().await;
    cluster.join("late").await;
    cluster.wait_ready().await;
    cluster.wait_confirmed("2.0", &cluster.all_nodes()).await;

    for (arguments, code, expected) in [
        ("files 1.1", 4, "knows 2.0, 1.0"),
        ("flies 1.0", 4, "did you mean `files`"),
        ("files 2.0", 0, "already"),
        ("files", 2, "--yes"),
        ("files 1.0 --key keys/operator.key", 3, "role operator"),
    ] {
        let text = run(&cluster, &format!("rollback {arguments} --key keys/release.key"), code);
        assert!(text.contains(expected), "{arguments}: {text}");
    }
    let back = report(&cluster, "rollback files --key keys/release.key --yes", 0);
    assert_eq!((&back["outcome"], &back["review"]["targets"]), (&json!("published"), &json!([4])));
    cluster.wait_confirmed("1.0", &cluster.all_nodes()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_rotation_two_people_sign_a_rollback_that_overtakes_a_rollout() {
    let cluster = Cluster::start(3).await;
    release(&cluster, "1.0", 1).await;
    cluster.release("2.0", 2, &[], Plan { bake_s: 600, hold_s: 900, ..trees::plan() }).await;
    let runs_it = |index| cluster.active_version(index).as_deref() == Some("2.0");
    cluster.wait_until("the canary runs 2.0", async || (0..3).any(runs_it)).await;
    fs::write(cluster.fleet.directory().path().join("limits.toml"), "ladder = [{ nodes = 2 }]")
        .expect("written");
    let rotate = "fleet rotate --dir . --new release --threshold release=2 --limits limits.toml --socket";
    run(&cluster, &format!("{rotate} {}", cluster.fleet.machines()[0].socket().display()), 0);

    let saved = report(&cluster, "rollback files 1.0 --key keys/release.key", 1);
    assert_eq!(saved["review"]["targets"], json!([2, 3]));
    let directory = saved["directory"].as_str().expect("it is saved");
    run(&cluster, &format!("release publish {directory}"), 6);
    run(&cluster, &format!("release sign {directory} --dir . --key keys/release-2.key"), 0);
    run(&cluster, &format!("release publish {directory}"), 0);
    let rollout = serde_json::from_value(saved["rollout"].clone()).expect("an id");
    let is_done = async || cluster.rollout(0, rollout).await.is_some_and(|back| back.open > back.members);
    cluster.wait_until("the rollback is done", is_done).await;
    cluster.wait_confirmed("1.0", &cluster.all_nodes()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_are_listed_verified_and_removed_unless_pinned() {
    let cluster = Cluster::start(1).await;
    let (data, state) = (cluster.fleet.machines()[0].data(), cluster.draft("1.0", 1).tree);
    Snapshots::new(&data, COMPONENT).create(&[state], "1.0", Reason::Switch).expect("a snapshot");
    let record = json!({ "versions": [{
        "tree": "00".repeat(32), "version": "1.0", "bytes": 1, "confirmed": true, "ran_unix_ms": 1, "snapshot": 1
    }] });
    fs::create_dir_all(data.join("services/files")).expect("a folder");
    fs::write(data.join("services/files/component.json"), record.to_string()).expect("written");

    assert!(run(&cluster, "snapshot list", 0).contains("switch, pinned"));
    assert!(run(&cluster, "snapshot list flies", 4).contains("did you mean `files`"));
    assert!(run(&cluster, "snapshot restore files 1", 2).contains("--yes"));
    run(&cluster, "snapshot verify files", 0);
    run(&cluster, "snapshot verify files 2", 4);
    fs::write(data.join("snapshots/files/1/index"), "").expect("damaged");
    assert!(run(&cluster, "snapshot verify files 1", 1).contains("damaged"));
    run(&cluster, "snapshot remove files 1", 6);
    run(&cluster, "snapshot remove files 1 --force", 0);
    assert_eq!(report(&cluster, "snapshot list files", 0), json!({ "snapshots": [] }));
}

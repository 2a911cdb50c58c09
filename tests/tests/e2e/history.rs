//! An agent's history of retired rollouts, and its metrics, after a restart.

use std::process::{Command, Output};

use groundswell_tests::binary::swell;
use groundswell_tests::cluster::Cluster;
use groundswell_tests::trees::{self, BAD_FILE};

fn run_swell(cluster: &Cluster, index: usize, args: &[&str]) -> Output {
    let socket = cluster.fleet.machines()[index].socket();
    Command::new(swell()).args(args).arg("--socket").arg(socket).output().expect("swell runs")
}

/// Runs `swell`, asserts its exit code, and returns stdout followed by stderr.
fn swell_output(cluster: &Cluster, index: usize, args: &[&str], code: i32) -> String {
    let output = run_swell(cluster, index, args);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{args:?}: {text}");
    text
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollout_history_and_stop_reasons_survive_a_restart() {
    let mut cluster = Cluster::start(3).await;
    cluster.release("1.0", 1, &[], trees::plan()).await;
    cluster.wait_confirmed("1.0", &cluster.all_nodes()).await;
    let draft = cluster.draft("2.0", 2);
    std::fs::write(draft.tree.join(BAD_FILE), "").expect("a bad tree");
    let bad = cluster.build(draft).await;
    cluster.publish(&bad, 1).await;
    cluster
        .wait_until("2.0 is stopped", async || {
            cluster.rollout(1, bad.rollout()).await.is_some_and(|bad| bad.stopped_why.is_some())
        })
        .await;
    cluster.release("3.0", 3, &[], trees::plan()).await;
    cluster.wait_confirmed("3.0", &cluster.all_nodes()).await;
    cluster
        .wait_until("the fleet no longer keeps 2.0", async || {
            cluster.rollout(1, bad.rollout()).await.is_none()
        })
        .await;

    cluster.fleet.machine(1).kill();
    cluster.fleet.start(1).expect("started again");
    cluster.wait_ready().await;
    let list = swell_output(&cluster, 1, &["rollout", "list", "--all"], 0);
    let lines: Vec<&str> = list.lines().skip(1).collect();
    for (line, expected) in
        lines.iter().zip([["files 3.0", "done"], ["files 2.0", "stopped"], ["files 1.0", "done"]])
    {
        assert!(expected.iter().all(|word| line.contains(word)), "{expected:?} in {list}");
    }
    assert_eq!(lines.len(), 3, "{list}");
    let shown = swell_output(&cluster, 1, &["rollout", "show", "2.0"], 1);
    assert!(shown.contains("enough nodes failed (juror ") && shown.contains("1 failed"), "{shown}");
    let explained = swell_output(&cluster, 1, &["rollout", "explain", "2.0", "--json"], 1);
    assert!(
        explained.contains("\"ending\": \"stopped\"") && explained.contains("\"explanation\""),
        "{explained}"
    );

    let metrics = cluster.client(1).metrics().await.expect("metrics");
    for line in [
        "groundswell_policy_version 1",
        "groundswell_census_members 3",
        "groundswell_component_info{component=\"files\",version=\"3.0\"} 1",
    ] {
        assert!(metrics.lines().any(|it| it == line), "no line {line:?} in\n{metrics}");
    }
}

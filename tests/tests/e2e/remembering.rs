//! An agent's history of retired rollouts, and its metrics, after a restart.

use std::process::{Command, Output};

use groundswell_tests::binary::swell;
use groundswell_tests::field::Field;
use groundswell_tests::trees::{self, BAD_FILE};

fn ask(field: &Field, place: usize, words: &[&str]) -> Output {
    let socket = field.fleet.machines()[place].socket();
    Command::new(swell()).args(words).arg("--socket").arg(socket).output().expect("swell runs")
}

/// Runs `swell`, asserts its exit code, and returns stdout followed by stderr.
fn said(field: &Field, place: usize, words: &[&str], code: i32) -> String {
    let output = ask(field, place, words);
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{words:?}: {said}");
    said
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn earlier_rollouts_are_found_with_their_reasons_after_a_restart() {
    let mut field = Field::start(3).await;
    field.release("1.0", 1, &[], trees::plan()).await;
    field.confirmed("1.0", &field.everybody()).await;
    let draft = field.draft("2.0", 2);
    std::fs::write(draft.tree.join(BAD_FILE), "").expect("a bad tree");
    let bad = field.build(draft).await;
    field.publish(&bad, 1).await;
    field
        .until("2.0 is stopped", async || {
            field.rollout(1, bad.rollout()).await.is_some_and(|bad| bad.stopped_why.is_some())
        })
        .await;
    field.release("3.0", 3, &[], trees::plan()).await;
    field.confirmed("3.0", &field.everybody()).await;
    field
        .until("the fleet no longer keeps 2.0", async || field.rollout(1, bad.rollout()).await.is_none())
        .await;

    field.fleet.machine(1).kill();
    field.fleet.start(1).expect("started again");
    field.ready().await;
    let list = said(&field, 1, &["rollout", "list", "--all"], 0);
    let lines: Vec<&str> = list.lines().skip(1).collect();
    for (line, words) in
        lines.iter().zip([["files 3.0", "done"], ["files 2.0", "stopped"], ["files 1.0", "done"]])
    {
        assert!(words.iter().all(|word| line.contains(word)), "{words:?} in {list}");
    }
    assert_eq!(lines.len(), 3, "{list}");
    let shown = said(&field, 1, &["rollout", "show", "2.0"], 1);
    assert!(shown.contains("enough nodes failed (juror ") && shown.contains("1 failed"), "{shown}");
    let explained = said(&field, 1, &["rollout", "explain", "2.0", "--json"], 1);
    assert!(
        explained.contains("\"ending\": \"stopped\"") && explained.contains("\"explanation\""),
        "{explained}"
    );

    let metrics = field.client(1).metrics().await.expect("metrics");
    for line in [
        "groundswell_policy_version 1",
        "groundswell_census_members 3",
        "groundswell_component_info{component=\"files\",version=\"3.0\"} 1",
    ] {
        assert!(metrics.lines().any(|it| it == line), "no line {line:?} in\n{metrics}");
    }
}

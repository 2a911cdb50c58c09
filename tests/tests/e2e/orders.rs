//! Operator commands rely on a release's signatures rather than on what an agent claims.

use std::path::Path;
use std::process::{Command, Output};

use groundswell_agent::control::api::StreamLine;
use groundswell_protocol::node::Event;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys;
use groundswell_tests::binary::swell;
use groundswell_tests::field::Field;
use groundswell_tests::trees;
use serde_json::Value;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_order_names_who_vouches_for_the_release() {
    let field = Field::start(1).await;
    // The long bake keeps the rollout in progress throughout the test.
    let release = field.release("1.0", 1, &[], Plan { bake_s: 600, hold_s: 3_600, ..trees::plan() }).await;
    field.until("the release is known", async || field.rollout(0, release.rollout()).await.is_some()).await;
    let fleet = field.fleet.directory();
    let socket = field.fleet.machines()[0].socket();
    let order = |place: &Path, verb: &str, words: &[&str]| -> Output {
        let mut command = Command::new(swell());
        command.args(["rollout", verb, "--json", "--socket"]).arg(&socket).args(words);
        command.current_dir(place).output().expect("swell runs")
    };
    let signer = keys::read(&fleet.key_path(RoleName::Release, 1)).expect("a key").public();

    let key = fleet.key_path(RoleName::Operator, 1);
    let paused = order(field.path(), "pause", &["--key", &key.display().to_string()]);
    let said = String::from_utf8_lossy(&paused.stderr);
    assert!(paused.status.success() && said.is_empty(), "{said}");
    let answer: Value = serde_json::from_slice(&paused.stdout).expect("JSON");
    assert_eq!((&answer["version"], &answer["members"]), (&"1.0".into(), &1.into()));
    assert_eq!(answer["signed_by"], serde_json::json!([signer]));

    let operator = keys::read(&key).expect("a key").public();
    let mut events = field.client(0).events(0).await.expect("events");
    let mut named = Vec::new();
    while named.len() < 2 {
        let Some(StreamLine::Event(line)) = events.next().await.expect("a line") else {
            panic!("events are missing")
        };
        if matches!(line.event, Event::Rollout { .. } | Event::Commanded { .. }) {
            named.push(line.signed_by.iter().map(|signer| signer.key).collect::<Vec<_>>());
        }
    }
    assert_eq!(named, [[signer], [operator]]);

    let colleague = tempfile::tempdir().expect("a directory");
    let copy = colleague.path().join("fleet.bundle");
    std::fs::copy(fleet.bundle_path(), &copy).expect("copied");

    // After a rotation the new key is found automatically.
    let rotate =
        ["fleet", "rotate", "--new", "operator", "--remove", &format!("operator={operator}"), "--socket"];
    let rotated = Command::new(swell()).args(rotate).arg(&socket).current_dir(field.path()).output();
    assert!(rotated.expect("swell runs").status.success());
    assert!(order(field.path(), "pause", &[]).status.success());
    let key = fleet.key_path(RoleName::Operator, 2);

    let synced = Command::new(swell())
        .args(["fleet", "sync", "--dir", ".", "--socket"])
        .arg(&socket)
        .current_dir(&colleague)
        .output();
    assert!(synced.expect("swell runs").status.success());
    assert_eq!(std::fs::read(copy).ok(), std::fs::read(fleet.bundle_path()).ok());

    // A key without a bundle, as a script might have.
    let elsewhere = tempfile::tempdir().expect("a directory");
    std::fs::copy(&key, elsewhere.path().join("operator.key")).expect("copied");
    let resumed = order(elsewhere.path(), "resume", &["--key", "operator.key"]);
    let said = String::from_utf8_lossy(&resumed.stderr);
    assert!(resumed.status.success() && said.lines().count() == 1 && said.contains("--bundle"), "{said}");

    let other = Command::new(swell())
        .args(["fleet", "init", "--name", "other"])
        .current_dir(elsewhere.path())
        .output()
        .expect("swell runs");
    assert!(other.status.success());
    let refused = order(elsewhere.path(), "pause", &["--key", "operator.key", "--bundle", "fleet"]);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(3) && said.contains("belongs to fleet"), "{said}");
}

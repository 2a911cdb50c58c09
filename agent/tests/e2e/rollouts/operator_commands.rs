//! Operator commands rely on a release's signatures rather than on what an agent claims.

use std::path::Path;
use std::process::{Command, Output};

use groundswell_api::messages::StreamLine;
use groundswell_protocol::node::Event;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys;
use serde_json::Value;

use super::drafts::begin;
use super::trees;
use crate::support::{SWELL, block_on, until};

#[test]
fn a_command_reports_who_signed_the_release() {
    let fleet = begin(1);
    // The long bake keeps the rollout in progress throughout the test.
    let release = fleet.publish_tree("1.0", 1, &[], Plan { bake_s: 600, hold_s: 3_600, ..trees::plan() });
    until("the release is known", || fleet.rollout(0, release.rollout()).is_some());
    let directory = fleet.directory();
    let socket = fleet.machine(0).socket();
    let run_command = |folder: &Path, verb: &str, args: &[&str]| -> Output {
        let mut command = Command::new(SWELL);
        command.args(["rollout", verb, "--json", "--socket"]).arg(&socket).args(args);
        command.current_dir(folder).output().expect("swell runs")
    };
    let signer = keys::read(&directory.key_path(RoleName::Release, 1)).expect("a key").public();

    let key = directory.key_path(RoleName::Operator, 1);
    let paused = run_command(&fleet.path(""), "pause", &["--key", &key.display().to_string()]);
    let stderr = String::from_utf8_lossy(&paused.stderr);
    assert!(paused.status.success() && stderr.is_empty(), "{stderr}");
    let answer: Value = serde_json::from_slice(&paused.stdout).expect("JSON");
    assert_eq!((&answer["version"], &answer["members"]), (&"1.0".into(), &1.into()));
    assert_eq!(answer["signed_by"], serde_json::json!([signer]));

    let operator = keys::read(&key).expect("a key").public();
    let mut events = block_on(fleet.client(0).events(0)).expect("events");
    let mut named = Vec::new();
    while named.len() < 2 {
        let Some(StreamLine::Event(line)) = block_on(events.next()).expect("a line") else {
            panic!("events are missing")
        };
        if matches!(line.event, Event::Rollout { .. } | Event::Commanded { .. }) {
            named.push(line.signed_by.iter().map(|signer| signer.key).collect::<Vec<_>>());
        }
    }
    assert_eq!(named, [[signer], [operator]]);

    let colleague = tempfile::tempdir().expect("a directory");
    let copy = colleague.path().join("fleet.bundle");
    std::fs::copy(directory.bundle_path(), &copy).expect("copied");

    // After a rotation the new key is found automatically.
    let rotate =
        ["fleet", "rotate", "--new", "operator", "--remove", &format!("operator={operator}"), "--socket"];
    let rotated = Command::new(SWELL).args(rotate).arg(&socket).current_dir(fleet.path("")).output();
    assert!(rotated.expect("swell runs").status.success());
    assert!(run_command(&fleet.path(""), "pause", &[]).status.success());
    let key = directory.key_path(RoleName::Operator, 2);

    let synced = Command::new(SWELL)
        .args(["fleet", "sync", "--dir", ".", "--socket"])
        .arg(&socket)
        .current_dir(&colleague)
        .output();
    assert!(synced.expect("swell runs").status.success());
    assert_eq!(std::fs::read(copy).ok(), std::fs::read(directory.bundle_path()).ok());

    // A key without a bundle, as a script might have.
    let elsewhere = tempfile::tempdir().expect("a directory");
    std::fs::copy(&key, elsewhere.path().join("operator.key")).expect("copied");
    let resumed = run_command(elsewhere.path(), "resume", &["--key", "operator.key"]);
    let stderr = String::from_utf8_lossy(&resumed.stderr);
    assert!(resumed.status.success() && stderr.lines().count() == 1 && stderr.contains("--dir"), "{stderr}");

    let other = Command::new(SWELL)
        .args(["fleet", "init", "--name", "other"])
        .current_dir(elsewhere.path())
        .output()
        .expect("swell runs");
    assert!(other.status.success());
    let refused = run_command(elsewhere.path(), "pause", &["--key", "operator.key", "--dir", "fleet"]);
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(3) && stderr.contains("belongs to fleet"), "{stderr}");
}

//! `swell rollback` without a build folder, and the commands for stored snapshots.

use std::fs;

use groundswell_protocol::trust::plan::Plan;
use groundswell_state::snapshots::{Reason, Snapshots};
use serde_json::{Value, json};

use super::drafts::{COMPONENT, begin};
use super::trees;
use crate::support::{Fleet, until};

/// Runs `swell` in the fleet directory itself, checks its exit code, and returns all its output.
fn run(fleet: &Fleet, line: &str, code: i32) -> String {
    let output = fleet.command(line).current_dir(fleet.path("fleet")).output().expect("swell runs");
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    text
}

fn report(fleet: &Fleet, line: &str, code: i32) -> Value {
    serde_json::from_str(&run(fleet, &format!("{line} --json"), code)).expect("JSON")
}

fn release(fleet: &Fleet, version: &str, sequence: u64) {
    let release = fleet.publish_tree(version, sequence, &[], trees::plan());
    fleet.until_installed(version, &fleet.all());
    fs::remove_dir_all(release.path()).expect("the build folder is removed");
}

#[test]
fn a_retired_release_comes_back_at_once_even_to_a_machine_that_never_had_it() {
    let mut fleet = begin(3);
    release(&fleet, "1.0", 1);
    release(&fleet, "2.0", 2);
    fleet.kill(0);
    fleet.start(0);
    fleet.until_ready();
    fleet.add_member("late");
    fleet.until_ready();
    fleet.until_installed("2.0", &fleet.all());

    for (arguments, code, expected) in [
        ("files 1.1", 4, "knows 2.0, 1.0"),
        ("flies 1.0", 4, "did you mean `files`"),
        ("swell.os", 6, "cannot be undone"),
        ("files 2.0", 0, "already"),
        ("files", 2, "--yes"),
    ] {
        let text = run(&fleet, &format!("rollback {arguments} --key keys/release.key"), code);
        assert!(text.contains(expected), "{arguments}: {text}");
    }
    assert!(run(&fleet, "rollback files 1.0 --key keys/operator.key", 3).contains("role operator"));
    let shown = report(&fleet, "rollback files --key keys/release.key --dry-run", 0);
    let back = report(&fleet, "rollback files --key keys/release.key --yes", 0);
    assert_eq!((&shown["rollout"], &shown["outline"]), (&back["rollout"], &back["outline"]));
    assert_eq!((&back["outcome"], &back["review"]["targets"]), (&json!("published"), &json!([4])));
    fleet.until_installed("1.0", &fleet.all());
}

#[test]
fn after_a_rotation_two_people_sign_a_rollback_that_overtakes_a_rollout() {
    let fleet = begin(3);
    release(&fleet, "1.0", 1);
    fleet.publish_tree("2.0", 2, &[], Plan { bake_s: 600, hold_s: 900, ..trees::plan() });
    let runs_it = |index| fleet.active_version(index).as_deref() == Some("2.0");
    until("the canary runs 2.0", || (0..3).any(runs_it));
    fs::write(fleet.directory().path().join("limits.toml"), "ladder = [{ nodes = 2 }]").expect("written");
    let rotate = "fleet rotate --dir . --new release --threshold release=2 --limits limits.toml --socket";
    run(&fleet, &format!("{rotate} {}", fleet.machine(0).socket().display()), 0);

    let saved = report(&fleet, "rollback files 1.0 --key keys/release.key", 1);
    assert_eq!(saved["review"]["targets"], json!([2, 3]));
    let directory = saved["directory"].as_str().expect("it is saved");
    run(&fleet, &format!("release publish {directory}"), 6);
    run(&fleet, &format!("release sign {directory} --dir . --key keys/release-2.key"), 0);
    run(&fleet, &format!("release publish {directory}"), 0);
    let rollout = serde_json::from_value(saved["rollout"].clone()).expect("an id");
    let is_done = || fleet.rollout(0, rollout).is_some_and(|back| back.open > back.members);
    until("the rollback is done", is_done);
    fleet.until_installed("1.0", &fleet.all());
}

#[test]
fn snapshots_are_listed_verified_and_removed_unless_pinned() {
    let fleet = begin(1);
    let data = fleet.machine(0).data("");
    let state = fleet.draft("1.0", 1).tree;
    Snapshots::new(&data, COMPONENT).create(&[state], "1.0", Reason::Switch).expect("a snapshot");
    let record = json!({ "versions": [{
        "tree": "00".repeat(32), "version": "1.0", "bytes": 1, "confirmed": true, "ran_unix_ms": 1, "snapshot": 1
    }] });
    fs::create_dir_all(data.join("services/files")).expect("a folder");
    fs::write(data.join("services/files/component.json"), record.to_string()).expect("written");

    assert!(run(&fleet, "snapshot list", 0).contains("switch, pinned"));
    assert!(run(&fleet, "snapshot list flies", 4).contains("did you mean `files`"));
    assert!(run(&fleet, "snapshot restore files 1", 2).contains("--yes"));
    run(&fleet, "snapshot verify files", 0);
    run(&fleet, "snapshot verify files 2", 4);
    fs::write(data.join("snapshots/files/1/pieces"), "").expect("damaged");
    assert!(run(&fleet, "snapshot verify files 1", 1).contains("damaged"));
    run(&fleet, "snapshot remove files 1", 6);
    run(&fleet, "snapshot remove files 1 --force", 0);
    assert_eq!(report(&fleet, "snapshot list files", 0), json!({ "snapshots": [] }));
}

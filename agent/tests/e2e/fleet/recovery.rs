//! Replacing a machine, and bringing a fleet back.

use std::fs;

use super::release_web;
use crate::support::{Fleet, until};

/// Prints the state that it finds at its start.
const SERVER: &str = "echo \"found [$(cat $STATE_DIRECTORY/orders)]\"";
const STATE: &str = "[state]\nevery = '2s'\n[hooks]\nbackup = ['true']";

/// Three machines whose state is their name, and has been copied.
fn fleet_with_state() -> Fleet {
    let fleet = Fleet::joined(&["a", "b", "c"]);
    release_web(&fleet, "1", SERVER, STATE);
    for name in ["a", "b", "c"] {
        fleet.write(&format!("{name}/data/state/web/orders"), name);
    }
    let now = Some(fleet.status("a").now_unix_ms);
    for name in ["a", "b", "c"] {
        fleet.until_status(name, "two copies", |status| {
            status.membership.copies.iter().any(|copy| copy.unix_ms > now && copy.holders.len() == 2)
        });
    }
    fleet
}

#[track_caller]
fn assert_started_with(fleet: &Fleet, name: &str, state: &str) {
    fleet.until_confirmed("web", "1");
    let output = fleet.ok(&format!("logs web @{name}"));
    assert!(output.contains(&format!("found [{state}]")) && !output.contains("found []"), "{output}");
}

#[test]
#[ignore = "long"]
fn a_replacement_starts_with_the_state_even_after_a_failed_attempt() {
    let mut fleet = fleet_with_state();
    fleet.ok("fleet enrol c --labels zone=rack-7 @a");
    fleet.prepare("d", "");
    fleet.machine("d").edit("'web'", "'wbe'");
    fleet.start("d");
    fleet.until_waiting(1);
    fleet.says("fleet replace c --yes @a", 6, &["still answers"]);
    fleet.destroy("c");

    fleet.says("fleet replace c --yes @a", 4, &["--component web"]);
    fleet.stop("d", rustix::process::Signal::TERM);
    fleet.join("d", "");
    fleet.until_prints("fleet admit --json @a", "\"web\"");
    fleet.ok("fleet key --new other.key");
    fleet.says("fleet replace c --yes --recovery-key other.key @a", 3, &["not encrypted for"]);
    fleet.write("d/data/incoming-copy", "in the way");
    fleet.says("fleet replace c --yes @a", 7, &["starts nothing"]);
    fleet.until_prints("status @d", "waits for the state");
    fs::remove_file(fleet.path("d/data/incoming-copy")).unwrap();
    fleet.ok("fleet replace c --yes @a");
    assert_started_with(&fleet, "d", "c");
    let status = fleet.status("d").node;
    assert_eq!(status.members.len(), 3);
    assert!(
        status
            .members
            .iter()
            .any(|member| member.enrolment.node == status.node && member.enrolment.zone == "rack-7")
    );

    let id = &fleet.json("snapshot fetch web --machine c @b")["snapshot"];
    assert_eq!(fleet.read("b/data/state/web/orders"), "b");
    fleet.ok(&format!("snapshot restore web {id} --yes @b"));
    assert_eq!(fleet.read("b/data/state/web/orders"), "c");
}

#[test]
fn a_fleet_comes_back_from_one_machine() {
    let mut fleet = fleet_with_state();
    for (old, new) in [("b", "b"), ("c", "d")] {
        fleet.destroy(old);
        fleet.join(new, "");
    }
    fleet.until_waiting(2);
    fleet.says("fleet restore --yes @a", 2, &["would start empty"]);
    fleet.ok("fleet restore --pair c=d --yes @a");
    assert_started_with(&fleet, "b", "b");
    assert_started_with(&fleet, "d", "c");
    release_web(&fleet, "2", SERVER, STATE);
}

#[test]
fn a_restore_that_is_only_shown_or_not_confirmed_leaves_the_directory_alone() {
    let mut fleet = Fleet::joined(&["a", "b"]);
    let bundle = fleet.path("fleet/fleet.bundle");
    let earlier = fs::read(&bundle).unwrap();
    fleet.ok("fleet enrol b --labels zone=later @a");
    fleet.ok("fleet backup backup @a");
    fs::write(&bundle, &earlier).unwrap();
    fleet.destroy("b");

    fleet.says("fleet restore backup --dry-run @a", 0, &["retire  b", "nothing was changed"]);
    assert_eq!(fs::read(&bundle).unwrap(), earlier);
    fleet.says("fleet restore backup @a", 2, &["nothing was restored"]);
    assert_eq!(fs::read(&bundle).unwrap(), earlier);

    fleet.ok("fleet restore backup --yes @a");
    assert_eq!(fleet.json("fleet show")["census"], 3);
}

#[test]
#[ignore = "long"]
fn a_fleet_comes_back_from_a_backup_and_its_keys() {
    let mut fleet = fleet_with_state();
    fleet.says("fleet backup fleet @a", 2, &["something else"]);
    fleet.ok("fleet backup backup @a");
    for blob in fs::read_dir(fleet.path("backup/blobs")).unwrap().map(|entry| entry.unwrap().path()) {
        let text = fs::read_to_string(&blob).unwrap_or_default();
        if text.starts_with("#!") {
            fs::write(blob, text.to_uppercase()).unwrap();
        }
    }
    fs::create_dir(fleet.path("tmp")).unwrap();
    fleet.says("fleet drill backup --scratch tmp", 3, &["damaged"]);
    fleet.ok("fleet backup backup @b");
    assert_eq!(fleet.json("fleet drill backup --scratch tmp")["passed"], true);
    assert_eq!(fs::read_dir(fleet.path("tmp")).unwrap().count(), 0);
    assert_eq!(fleet.json("fleet sync @a")["census"], 1);
    release_web(&fleet, "unsaved", SERVER, STATE);
    fleet.ok("fleet enrol c --labels zone=unsaved @a");

    for name in ["a", "b", "c"] {
        fleet.destroy(name);
    }
    fs::rename(fleet.path("fleet"), fleet.path("safe")).unwrap();
    fleet.ok("fleet restore backup");
    fs::rename(fleet.path("safe/keys"), fleet.path("fleet/keys")).unwrap();
    fleet.new_token("");
    for name in ["a", "b", "c"] {
        fleet.join(name, "");
    }
    fleet.until_waiting(3);
    fleet.ok("fleet restore backup --yes @a");
    for name in ["a", "b", "c"] {
        assert_started_with(&fleet, name, name);
    }
    let ended = |file| {
        serde_json::from_str::<serde_json::Value>(
            fleet.read(file).lines().find(|line| line.contains("\"done\"")).unwrap(),
        )
        .unwrap()["ended_unix_ms"]
            .as_u64()
            .unwrap()
    };
    assert_eq!(ended("a/data/history.jsonl"), ended("b.lost/data/history.jsonl"));
    release_web(&fleet, "2", SERVER, STATE);

    // A lost machine turns up, with a release and a census that the backup lacks.
    fs::rename(fleet.path("c.lost"), fleet.path("old")).unwrap();
    fleet.add("old");
    fleet.machine_mut("old").command = "join --run".to_owned();
    fleet.start("old");
    fleet.ok(&format!("fleet enrol {} @a", fleet.status("old").node.node));
    fleet.until_prints("status @old", "has taken its data over");
    fleet.ok("component start web --as-is --yes @old");
    fleet.until_confirmed("web", "2");
    assert!(!fleet.status("a").node.conflict);
}

#[test]
#[ignore = "long"]
fn a_machine_without_copies_is_restored_from_its_predecessor_or_refused() {
    let mut fleet = fleet_with_state();
    fs::rename(fleet.path("fleet/keys/recovery.key"), fleet.path("apart.key")).unwrap();
    fleet.new_token("");
    for (old, new) in [("c", "d"), ("d", "e")] {
        fleet.destroy(old);
        fleet.join(new, "");
        fleet.until_waiting(1);
        fleet.ok(&format!("fleet replace {old} --yes --recovery-key apart.key @a"));
        assert_started_with(&fleet, new, "c");
    }
    // With the tenure of `d`, their keys would decide which of the two owns the data.
    assert!(fleet.read("e/data/datasets/web.json").contains("\"tenure\":3"));
    fleet.until_prints("status @e", "recovery_key");
    fleet.says("fleet backup backup @a", 1, &["copies of web on e"]);
    for name in ["a", "b", "e"] {
        fleet.destroy(name);
    }
    fleet.join("a", "");
    fleet.says("fleet restore backup --pair e=a --dry-run @a", 2, &["lacks the state of web"]);
}

#[test]
fn an_earlier_point_comes_back_from_a_peer() {
    let fleet = Fleet::joined(&["a", "b"]);
    release_web(&fleet, "1", SERVER, "[state]\nevery = '0s'\n[hooks]\nbackup = ['true']");
    let points = || fleet.json("snapshot list web --all @b")["points"].as_array().unwrap().clone();
    let save = |orders: &str| {
        fleet.write("a/data/state/web/orders", orders);
        let id = fleet.json("snapshot create web @a")["snapshot"].clone();
        let is_copied = |point: &serde_json::Value| {
            point["machine"]["name"] == "a"
                && point["snapshots"][0]["id"] == id
                && point["holders"][0].is_string()
        };
        until("a copy", || points().iter().any(is_copied));
        let unix_ms = points().into_iter().find(is_copied).unwrap()["unix_ms"].as_i64().unwrap();
        (id, jiff::Timestamp::from_millisecond(unix_ms).unwrap())
    };
    let (id, then) = save("three hats");
    save("none");
    fleet.ok(&format!("snapshot remove web {id} --force @a"));

    let restore = format!("snapshot restore web --machine a --at {then}");
    fleet.says("snapshot restore web --machine a --at 2020-01-31T12:00Z @b", 4, &["oldest restore point"]);
    fleet.says(&format!("{restore} --to then @b"), 0, &["copy on"]);
    assert_eq!(fleet.read("then/orders"), "three hats");
    assert_eq!(fleet.read("a/data/state/web/orders"), "none");
    fleet.says(&format!("{restore} @b"), 2, &["set the state of web on a aside", "must be confirmed"]);
    fleet.says(&format!("{restore} --yes @b"), 0, &["copy on"]);
    assert_eq!(fleet.read("a/data/state/web/orders"), "three hats");
}

#[test]
fn restore_points_name_their_environment_if_there_are_several() {
    let fleet = Fleet::joined(&["a", "b"]);
    release_web(&fleet, "1", SERVER, "[state]\nevery = '0s'\n[hooks]\nbackup = ['true']");
    fleet.write("a/data/state/web/orders", "one");
    fleet.ok("snapshot create web @a");
    let list = "snapshot list web --all @a";
    assert!(!fleet.ok(list).contains("ENVIRONMENT"));

    fleet.ok("fleet enrol b --labels ring=staging @a");
    fleet.until_prints(list, "ENVIRONMENT");
    let points = fleet.json(list)["points"].as_array().unwrap().clone();
    let of_a = points.iter().find(|point| point["machine"]["name"] == "a").unwrap();
    assert!(of_a["environment"].as_str().is_some_and(|name| name != "staging"), "{of_a}");
}

#[test]
fn the_keys_must_include_that_of_each_current_copy() {
    let mut fleet = Fleet::joined(&["a", "b"]);
    release_web(&fleet, "1", SERVER, "[state]\nevery = '0s'\n[hooks]\nbackup = ['true']");
    for name in ["a", "b"] {
        fleet.write(&format!("{name}/data/state/web/orders"), name);
        fleet.ok(&format!("snapshot create web @{name}"));
    }
    until("a backup", || fleet.run("fleet backup backup @a").status.success());

    let old = fleet.ok("fleet key fleet/keys/recovery.key");
    fs::rename(fleet.path("fleet/keys/recovery.key"), fleet.path("old.key")).unwrap();
    // Whoever has no recovery key at all can still make backups.
    fleet.ok("fleet backup backup @a");
    let new = fleet.ok("fleet key --new fleet/keys/recovery.key");
    let missing = |name: &str| format!("the key {}, for which the state of web on {name}", &old[..8]);
    fleet.says("doctor @a", 1, &[&missing("a"), &missing("b")]);
    fleet.says("fleet backup backup @a", 1, &[&missing("a"), &missing("b")]);

    // One machine gets the new key, and the other is forgotten.
    fleet.stop("a", rustix::process::Signal::TERM);
    fleet.machine("a").prepend(&format!("recovery_key = '{}'", new.trim()));
    fleet.start("a");
    until("a snapshot", || fleet.run("snapshot create web @a").status.success());
    until("a copy for the new key", || {
        let text = String::from_utf8_lossy_owned(fleet.run("fleet backup backup @a").stdout);
        text.contains(&missing("b")) && text.matches("missing:").count() == 1
    });
    assert!(!fleet.says("doctor @a", 1, &[&missing("b")]).contains(&missing("a")));

    fs::rename(fleet.path("old.key"), fleet.path("fleet/keys/recovery-1.key")).unwrap();
    assert!(!String::from_utf8_lossy_owned(fleet.run("doctor @a").stdout).contains(&missing("b")));
    fleet.ok("fleet backup backup @a");
    fs::create_dir(fleet.path("tmp")).unwrap();
    assert_eq!(fleet.json("fleet drill backup --scratch tmp")["passed"], true);
}

#[test]
fn a_drill_passes_with_fewer_replicas_than_machines() {
    let fleet = Fleet::joined(&["a", "b", "c"]);
    fleet.write("job/component.toml", "name = 'web'\nreplicas = 1\nrun = ['sleep', '600']");
    fleet.write_plan();
    fleet.ok("deploy job --yes --plan plan.toml");
    fleet.ok("fleet backup backup @a");
    fs::create_dir(fleet.path("tmp")).unwrap();
    assert_eq!(fleet.json("fleet drill backup --scratch tmp")["passed"], true);
}

//! Data that lacks a part, or its log, does not take the place of a service's state by accident.

use std::fs;
use std::os::unix::fs::symlink;

use crate::support::{Fleet, until};

const PLAN: &str =
    "ladder = [{ permille = 1000 }]\nwhole_waves = true\nbeacon_ms = 500\nbake_s = 0\ntrial_s = 1";
const DEFINITION: &str = "name = 'web'
replicas = 1
run = ['sh', '-c', 'mkdir -p $STATE_DIRECTORY/db/log; exec sleep 600']
hooks.replay = ['true']
[state]
every = '0s'
log = 'db/log'
exclude = ['cache']";

/// Deploys `web` to one of two machines. Returns that one, and the other.
fn deploy(fleet: &Fleet) -> [&'static str; 2] {
    fleet.write("plan.toml", PLAN);
    fleet.write("web/component.toml", DEFINITION);
    fleet.ok("deploy web --yes --plan plan.toml @a");
    let has_log = |name: &str| fleet.path(&format!("{name}/data/state/web/db/log")).exists();
    until("its log", || has_log("a") || has_log("b"));
    if has_log("a") { ["a", "b"] } else { ["b", "a"] }
}

fn json_of(text: &str) -> serde_json::Value {
    serde_json::from_str(text).unwrap()
}

#[test]
fn an_incomplete_snapshot_is_used_only_with_consent() {
    let fleet = Fleet::joined(&["a", "b"]);
    let [home, other] = deploy(&fleet);
    let state = |file: &str| format!("{home}/data/state/web/{file}");
    fleet.write(&state("cache/page"), "excluded");
    fleet.ok(&format!("snapshot create web @{home}"));
    fleet.ok(&format!("snapshot export web whole.tar @{home}"));

    fleet.write("elsewhere/rows", "one");
    fleet.write(&state("db/orders"), "one");
    symlink(fleet.path("elsewhere"), fleet.path(&state("db/tablespace"))).unwrap();
    let now = jiff::Timestamp::now();
    fleet.says(&format!("snapshot restore web --at {now} --yes @{home}"), 7, &["incomplete", "tablespace"]);
    fleet.says(&format!("snapshot create web @{home}"), 1, &["incomplete", "tablespace"]);
    let created = json_of(&fleet.ok(&format!("snapshot create web --accept lost-data --json @{home}")));
    let id = &created["snapshot"];
    fleet.write(&state("db/orders"), "two");

    let now = jiff::Timestamp::now();
    for command in [
        format!("snapshot restore web {id} --yes"),
        format!("snapshot restore web --at {now} --yes"),
        format!("snapshot restore web --at {now} --to then"),
        "snapshot export web part.tar".to_owned(),
        format!("component move web --to {other} --yes"),
    ] {
        fleet.says(&format!("{command} @{home}"), 6, &["is incomplete", "--accept lost-data"]);
    }
    assert_eq!(fleet.read(&state("db/orders")), "two");
    assert!(!fleet.path("then").exists() && !fleet.path("part.tar").exists());

    fleet.ok(&format!("snapshot export web part.tar --accept lost-data @{home}"));
    fleet.ok(&format!("snapshot restore web {id} --yes --accept lost-data @{home}"));
    assert_eq!(fleet.read(&state("db/orders")), "one");

    // The last copy is still incomplete when the cause has gone.
    fs::remove_file(fleet.path(&state("db/tablespace"))).unwrap();
    fleet.ok(&format!("component move web --to {other} --yes @{home}"));
    assert_eq!(fleet.read(&format!("{other}/data/state/web/db/orders")), "one");
}

#[test]
fn data_without_its_log_replaces_nothing() {
    let fleet = Fleet::joined(&["a", "b"]);
    let [home, _] = deploy(&fleet);
    let state = |file: &str| format!("{home}/data/state/web/{file}");
    let import = |rest: &str| format!("snapshot import web {rest} --yes @{home}");
    fleet.write(&state("db/orders"), "old");
    fleet.write("base/orders", "new");
    fleet.write("base/log/1", "");
    fleet.write("photos/ada", "");

    fleet.says(&import("base"), 7, &["no directory db/log", "`--folder db`"]);
    fleet.says(&import("photos --folder db"), 7, &["no directory db/log"]);
    assert_eq!(fleet.read(&state("db/orders")), "old");

    fleet.ok(&import("photos --folder photos"));
    fleet.ok(&import("base --folder db"));
    assert_eq!(fleet.read(&state("db/orders")), "new");
}

//! A snapshot precedes a migration: of its own state, and of the databases that it can reach.

use crate::support::{Fleet, free_address, read};

const DEPLOY: &str = "--yes --plan plan.toml @a";

fn write_web(fleet: &Fleet, migrate: &str, lines: &str) {
    fleet.write_plan();
    let hook = format!("hooks.migrate = ['sh', '-c', '{migrate}']");
    fleet.write("web/component.toml", format!("name = 'web'\nrun = ['sleep', '600']\n{hook}\n{lines}"));
}

/// Returns the ids of the pinned snapshots from before a migration.
fn pinned(fleet: &Fleet, component: &str, machine: &str) -> Vec<u64> {
    let listed = fleet.json(&format!("snapshot list {component} @{machine}"));
    let all = listed["snapshots"].as_array().expect("a list").iter();
    let pinned = all.filter(|one| one["pinned"] == true && one["before_migration"].is_object());
    pinned.map(|one| one["id"].as_u64().expect("an id")).collect()
}

#[test]
fn a_rollback_restores_the_state_from_before_the_migration() {
    let fleet = Fleet::joined(&["a"]);
    let state = "[state]\nevery = '0s'\nrestore_on_rollback = true";
    let rows = "a/data/state/web/rows";
    write_web(&fleet, "true", state);
    fleet.ok(&format!("deploy web {DEPLOY} --release-version 1"));
    fleet.write(rows, "orders");

    write_web(&fleet, ": > $STATE_DIRECTORY/rows", state);
    fleet.write("a/data/snapshots", "not a directory");
    fleet.says(&format!("deploy web {DEPLOY} --release-version 2"), 1, &["no snapshot could be made"]);
    assert_eq!(fleet.read(rows), "orders");

    std::fs::remove_file(fleet.data("snapshots")).unwrap();
    fleet.ok(&format!("deploy web {DEPLOY} --release-version 3"));
    assert_eq!(fleet.read(rows), "");
    assert_eq!(pinned(&fleet, "web", "a"), [1]);

    fleet.says("rollback web 1 --yes @a", 0, &["as it was before the migration"]);
    fleet.until_confirmed("web", "1");
    assert_eq!(fleet.read(rows), "orders");
}

#[test]
fn a_database_on_another_machine_is_saved_first_or_nothing_migrates() {
    let mut fleet = Fleet::founded();
    fleet.join("a", "");
    fleet.join("b", "--component db --labels class=db");
    fleet.join("c", "");
    fleet.admit(&["a", "b", "c"]);
    let rows = fleet.path("b/data/state/db/rows");
    write_web(&fleet, "true", "environment.URL = 'redis://db.swell.internal'");
    let port = format!("ports.sql = {{ address = '{}', opened_by = 'program' }}", free_address());
    fleet.write(
        "db/component.toml",
        format!("name = 'db'\nrun = ['sleep', '600']\n{port}\nstate.every = '0s'"),
    );
    fleet.ok(&format!("deploy db {DEPLOY} --class db"));
    let deploy = |version| format!("deploy web {DEPLOY} --class default --release-version {version}");
    fleet.ok(&deploy(1));

    std::fs::write(&rows, "orders").unwrap();
    let migrate = format!("echo $SWELL_VERSION > {}", rows.display());
    write_web(&fleet, &migrate, "environment.URL = 'redis://db.swell.internal'");
    fleet.ok(&deploy(2));
    assert_eq!(read(&rows), "2\n");
    fleet.says("rollback web 1 --yes @a", 0, &["`swell snapshot list db`"]);
    fleet.ok("rollout wait web @a");
    let [id] = pinned(&fleet, "db", "b")[..] else { panic!("one snapshot is pinned") };
    fleet.ok(&format!("snapshot restore db {id} --yes @b"));
    assert_eq!(read(&rows), "orders");

    std::fs::remove_dir_all(fleet.path("b/data/snapshots")).unwrap();
    fleet.write("b/data/snapshots", "not a directory");
    fleet.says(&deploy(3), 1, &["db on b got no snapshot"]);
    assert_eq!(read(&rows), "orders");
}

#[test]
fn state_on_several_machines_is_not_migrated_on_one() {
    let fleet = Fleet::joined(&["a", "b"]);
    write_web(&fleet, "true", "replicas = 'all'\nstate.project_files = ['db.sqlite3']");
    fleet.says(&format!("deploy web {DEPLOY}"), 6, &["`migrate` runs on only one", "`before_switch`"]);
}

//! Snapshots and hooks, forward and back.

use super::begin;
use crate::support::{Fleet, SLEEPS, read, until, write};

/// Its migration appends to the file `rows` in the state. Every hook notes itself in the logs.
fn migrating(restores: bool, after_migration: &str) -> String {
    let mut text = format!("[state]\nrestore_on_rollback = {restores}\n[hooks]\ntimeout = '8s'\n");
    let migration = format!("echo $SWELL_VERSION >> $STATE_DIRECTORY/rows; {after_migration}");
    for (hook, more) in [
        ("before_switch", &*migration),
        ("after_switch", ""),
        ("before_rollback", ""),
        ("after_rollback", ""),
    ] {
        text += &format!(
            "{hook} = ['sh', '-c', 'echo {hook} $SWELL_FROM_VERSION-${{SWELL_TO_VERSION}} >> $LOGS_DIRECTORY/hooks; {more}']\n"
        );
    }
    text
}

fn rows(fleet: &Fleet) -> String {
    read(fleet.data("state/web/rows")).replace('\n', " ")
}

#[test]
fn state_comes_back_only_where_the_definition_says_so() {
    let fleet = begin(1, "");
    fleet.release("web", "1", SLEEPS, &migrating(true, ""));
    for (version, restores, ending, why, left) in [
        ("2", true, "exit 3", "exit status: 3", "1 "),
        ("3", true, "sleep 600", "did not finish within 8s", "1 "),
        ("4", false, "exit 4", "exit status: 4", "1 4 "),
    ] {
        fleet.publish("web", version, SLEEPS, &migrating(restores, ending));
        fleet.until_history(why);
        fleet.until_history(&format!("rolled back from {version} to version 1"));
        fleet.until_web_runs("1");
        assert_eq!(rows(&fleet), left);
    }
}

#[test]
fn a_rollback_runs_the_hooks_for_going_back_and_keeps_what_it_replaces() {
    let fleet = begin(1, "");
    for version in ["1", "2"] {
        fleet.release("web", version, SLEEPS, &migrating(true, ""));
    }
    fleet.ok("rollback web 1 --key fleet/keys/release.key --yes");
    fleet.until_confirmed("web", "1");
    assert_eq!(rows(&fleet), "1 ");
    let hooks = read(fleet.data("logs/web/hooks"));
    assert_eq!(
        hooks.lines().skip(2).collect::<Vec<_>>(),
        ["before_switch 1-2", "after_switch 1-2", "before_rollback 2-1", "after_rollback 2-1"]
    );
    fleet.ok("snapshot restore web 2 --yes");
    assert_eq!(rows(&fleet), "1 2 ");
    fleet.until_web_runs("1");
}

#[test]
fn an_agent_killed_in_a_migration_keeps_the_snapshot_of_before() {
    let mut fleet = begin(1, "");
    fleet.release("web", "1", SLEEPS, &migrating(true, ""));
    fleet.publish("web", "2", SLEEPS, &migrating(true, "mkdir $CACHE_DIRECTORY/once && sleep 600"));
    until("the migration", || fleet.data("cache/web/once").exists());
    fleet.crash_and_restart(0);
    fleet.until_history("rolled back from 2 to version 1");
    assert_eq!(rows(&fleet), "1 ");
}

#[test]
fn a_snapshot_that_cannot_be_made_stops_the_switch_and_not_the_service() {
    let fleet = begin(1, "");
    fleet.release("web", "1", SLEEPS, &migrating(true, ""));
    write(fleet.data("snapshots"), "not a directory");
    fleet.publish("web", "2", SLEEPS, &migrating(true, ""));
    fleet.until_history("no snapshot could be made");
    fleet.until_web_runs("1");
    assert_eq!(rows(&fleet), "1 ");
}

#[test]
fn a_version_that_is_aborted_in_its_migration_never_starts() {
    let fleet = begin(1, "");
    fleet.release("web", "1", SLEEPS, &migrating(true, ""));
    let waits = migrating(true, "until test -e $CACHE_DIRECTORY/go; do sleep 0.1; done").replace("8s", "90s");
    fleet.publish("web", "2", "touch $CACHE_DIRECTORY/started; exec sleep 600", &waits);
    fleet.until_prints("status", "`before_switch` of version 2 runs");
    fleet.ok("rollout abort web --key fleet/keys/operator.key --yes");
    write(fleet.data("cache/web/go"), "");
    fleet.until_history("rolled back from 2 to version 1");
    assert!(!fleet.data("cache/web/started").exists());
    assert_eq!(rows(&fleet), "1 ");
}

#[test]
fn a_machine_without_the_snapshot_refuses_the_rollback() {
    let fleet = begin(1, "");
    for version in ["1", "2"] {
        fleet.release("web", version, SLEEPS, &migrating(true, ""));
    }
    let pid = fleet.until_web_runs("2");
    fleet.ok("snapshot remove web 1 --force");
    let refusal = "it would restore the state of version 1";
    fleet.says("rollback web 1 --key fleet/keys/release.key --yes", 8, &[refusal]);
    fleet.until_prints("status", refusal);
    assert_eq!(fleet.until_web_runs("2"), pid);
}

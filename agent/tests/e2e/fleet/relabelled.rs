//! A machine that moves to another environment takes no variables, data or logs along.

use groundswell_storage::leaving;

use crate::support::{Fleet, read, until};

const PLAN: &str =
    "ladder = [{ permille = 1000 }]\nwhole_waves = true\nbeacon_ms = 500\nbake_s = 0\ntrial_s = 1";
const RUN: &str = "run = ['sh', '-c', 'echo printed in $MARK; echo \"[$MARK$(cat $STATE_DIRECTORY/mark)]\" >> $CACHE_DIRECTORY/starts; exec sleep 600']";
const DISPOSABLE: &str = "disposable_state = true";

fn move_to(fleet: &Fleet, machine: &str, environment: &str) {
    fleet.ok(&format!("fleet enrol {machine} --labels ring={environment} --applications leave @a"));
}

fn begin(lines: &str) -> Fleet {
    let mut fleet = Fleet::founded();
    for name in ["a", "b"] {
        fleet.join(name, "--component web.variables");
    }
    fleet.admit(&["a", "b"]);
    move_to(&fleet, "a", "production");
    move_to(&fleet, "b", "staging");
    fleet.write("plan.toml", PLAN);
    fleet.write("web/component.toml", format!("name = 'web'\n{RUN}\n{lines}"));
    fleet
}

#[track_caller]
fn until_started_with(fleet: &Fleet, marks: &[&str]) {
    until("the start", || read(fleet.path("b/data/cache/web/starts")).lines().eq(marks.iter().copied()));
}

#[test]
fn a_release_for_all_starts_again_only_with_the_new_environments_variables() {
    let fleet = begin(DISPOSABLE);
    for ring in ["production", "staging"] {
        fleet.ok(&format!("env set web MARK={ring} --ring {ring} --plan plan.toml @a"));
    }
    fleet.ok("deploy web --yes --plan plan.toml --everywhere @a");
    until_started_with(&fleet, &["[staging]"]);
    fleet.write("b/data/state/web/mark", " and its file");
    fleet.write("b/data/logs/web/own.log", "of staging");
    let logs = "logs web --machine b @a";
    fleet.until_prints(logs, "printed in staging");

    // The list of starts is in the cache, so it begins anew.
    move_to(&fleet, "b", "production");
    until_started_with(&fleet, &["[production]"]);
    fleet.until_prints(logs, "printed in production");
    assert!(!fleet.ok(logs).contains("printed in staging"));
    assert!(!fleet.path("b/data/logs/web/own.log").exists());
    assert_eq!(fleet.read("b/data/logs/.former/staging/web/own.log"), "of staging");

    move_to(&fleet, "b", "staging");
    until_started_with(&fleet, &["[staging and its file]"]);
}

#[test]
fn data_outlasts_the_other_environments_purge_and_is_used_again_after_moving_back() {
    let fleet = begin("[state]");
    fleet.ok("deploy web --yes --plan plan.toml --ring production @a");
    fleet.ok("deploy web --yes --plan plan.toml --ring staging @a");
    fleet.write("b/data/state/web/mark", "staging");

    move_to(&fleet, "b", "production");
    fleet.until_prints("status @b", "its data is from another environment");
    fleet.ok("component remove web --purge --yes --plan plan.toml --ring production @a");
    until("the refusal", || {
        fleet.read("b/data/services/web/component.json").contains("its state was not deleted")
    });

    move_to(&fleet, "b", "staging");
    until_started_with(&fleet, &["[staging]"]);
}

#[test]
fn healing_does_not_return_to_the_former_environments_version() {
    let fleet = begin(DISPOSABLE);
    fleet.ok("deploy web --yes --plan plan.toml --ring staging @a");
    let frail = "run = ['sh', '-c', 'until test -e $CACHE_DIRECTORY/broken; do sleep 0.1; done; exit 7']";
    let heal = "heal = { restarts = 1, then = ['previous', 'stop'] }";
    fleet.write("web/component.toml", format!("name = 'web'\n{frail}\n{heal}"));
    fleet.ok("deploy web --yes --plan plan.toml --everywhere @a");

    move_to(&fleet, "b", "production");
    until("the move", || read(fleet.path("b/data/environment.json")).contains("production"));
    fleet.write("b/data/cache/web/broken", "");
    let has_stopped = || fleet.read("b/data/services/web/component.json").contains("is left stopped");
    let starts = || fleet.read("b/data/cache/web/starts").lines().count();
    until("the healing", || has_stopped() || starts() > 1);
    assert_eq!(starts(), 1, "staging's version has started in production");

    for name in leaving::names_in(&fleet.path("b/data")).unwrap() {
        let name = name.to_string_lossy();
        assert!(leaving::is_own(&name), "`swell leave --purge` would not know {name}");
    }
}

#[test]
fn a_renaming_is_refused_while_a_service_may_not_start_on_its_data() {
    let fleet = begin("replicas = 'all'\n[state]");
    fleet.ok("deploy web --yes --plan plan.toml --ring production @a");
    fleet.ok("deploy web --yes --plan plan.toml --ring staging @a");
    fleet.write("b/data/state/web/mark", "staging");
    move_to(&fleet, "b", "production");
    fleet.until_prints("status @a", "its data is from another environment");

    let rename = "fleet enrol a b --labels ring=live --applications keep @a";
    fleet.says(rename, 6, &["web is down on b", "--as-is"]);
    assert!(fleet.status("a").node.rollouts.iter().all(|rollout| rollout.select.rings.len() == 1));
}

#[test]
#[ignore = "long"]
fn a_version_without_state_does_not_start_on_the_former_environments_data() {
    let fleet = begin(DISPOSABLE);
    fleet.ok("deploy web --yes --plan plan.toml --ring production @a");
    fleet.write("web/component.toml", format!("name = 'web'\n{RUN}\n[state]"));
    fleet.ok("deploy web --yes --plan plan.toml --ring staging @a");
    fleet.write("b/data/state/web/mark", "staging");

    move_to(&fleet, "b", "production");
    until("the refusal", || {
        fleet.read("b/data/services/web/component.json").contains("its data is from another environment")
    });
    assert_eq!(read(fleet.path("b/data/cache/web/starts")), "");
}

#[test]
#[ignore = "long"]
fn an_agent_of_another_environment_finds_the_files_of_an_older_version() {
    let fleet = begin(DISPOSABLE);
    for version in ["1", "2", "3"] {
        fleet.write("web/version", version);
        fleet.ok(&format!("deploy web --yes --plan plan.toml --ring staging --release-version {version} @b"));
    }
    fleet.ok("rollback web 1 --ring staging --yes @a");
    until("the first version", || fleet.read("b/data/components/web/active/version") == "1");
}

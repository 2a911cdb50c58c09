//! State that was deployed to one machine stays on one, and comes back on another when that is lost.

use rustix::process::Signal;

use super::release_web;
use crate::support::{Fleet, until};

const DEPLOY: &str = "deploy web --yes --plan plan.toml";
const RUN: &str = "run = ['sh', '-c', 'cd $STATE_DIRECTORY; echo -n [$(cat orders)] >found; exec sleep 600']";

fn write_web(fleet: &Fleet, more_keys: &str) {
    fleet.write_plan();
    fleet.write("web/component.toml", format!("name = 'web'\n{more_keys}\n{RUN}\n[state]\nevery = '2s'"));
}

/// Returns what the service has found at its last start there, or nothing if it has never started.
fn found_on(fleet: &Fleet, machine: &str) -> String {
    std::fs::read_to_string(fleet.path(&format!("{machine}/data/state/web/found"))).unwrap_or_default()
}

fn until_held_as_retired(fleet: &Fleet, machine: &str) {
    fleet.until_status(machine, "its stop", |status| {
        let mut notes = status.components.iter().filter_map(|view| view.note.as_ref());
        notes.any(|note| note.contains("this machine was retired"))
    });
}

/// Deploys to `b` through its own agent, so that `a` has no reason of its own to have the files.
fn fleet_with_copied_state() -> Fleet {
    let fleet = Fleet::joined(&["a", "b"]);
    write_web(&fleet, "");
    fleet.says(&format!("{DEPLOY} @b"), 6, &["replicas = 1"]);
    fleet.ok("fleet enrol b --labels class=db @b");
    fleet.says(&format!("{DEPLOY} --class db @b"), 0, &["copied to up to"]);
    fleet.says(&format!("{DEPLOY} --class default @b"), 6, &["a second time"]);

    until("that the files are kept", || fleet.path("a/data/stock.json").exists());
    fleet.write("b/data/state/web/orders", "one");
    let now = Some(fleet.status("b").now_unix_ms);
    fleet.until_status("b", "a copy", |status| {
        status.membership.copies.iter().any(|copy| copy.unix_ms > now && !copy.holders.is_empty())
    });
    fleet
}

#[test]
fn a_member_that_could_not_run_it_gets_no_state() {
    let mut fleet = Fleet::joined(&["a", "b"]);
    let program = fleet.path("server");
    std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
    write_web(&fleet, &format!("needs_programs = [{program:?}]"));
    fleet.ok("fleet enrol b --labels class=db @b");
    fleet.ok(&format!("{DEPLOY} --class db @b"));
    until("that the files are kept", || fleet.path("a/data/stock.json").exists());
    fleet.until_status("b", "a copy", |status| {
        status.membership.copies.iter().any(|copy| !copy.holders.is_empty())
    });
    fleet.says("fleet backup backup @a", 0, &["with the writes until"]);

    fleet.stop("b", Signal::TERM);
    std::fs::remove_file(&program).unwrap();
    fleet.says("fleet replace b a --yes @a", 6, &["would not run web", "which this machine lacks"]);
    assert!(!fleet.path("a/data/state/web/found").exists());
    std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
    fleet.ok("fleet replace b a --yes @a");
}

#[test]
fn a_member_that_does_not_answer_gets_no_state() {
    let mut fleet = Fleet::joined(&["a", "b", "c"]);
    write_web(&fleet, "");
    fleet.ok("fleet enrol b --labels class=db @b");
    fleet.ok(&format!("{DEPLOY} --class db @b"));
    until("that the files are kept", || fleet.path("a/data/stock.json").exists());
    fleet.until_status("b", "two copies", |status| {
        status.membership.copies.iter().any(|copy| copy.holders.len() == 2)
    });

    fleet.stop("b", Signal::TERM);
    fleet.stop("c", Signal::TERM);
    fleet.says("fleet replace b c --yes @a", 5, &["did not say whether it would run web"]);
}

#[test]
fn a_drained_machine_takes_state_and_is_bound_once_that_is_lifted() {
    let fleet = Fleet::joined(&["a"]);
    fleet.ok("fleet drain a --yes @a");
    write_web(&fleet, "");
    fleet.says(&format!("{DEPLOY} @a"), 0, &["no other machine is there"]);
    fleet.ok("fleet drain a --lift @a");
    fleet.says(&format!("{DEPLOY} @a"), 0, &["no other machine starts it"]);
}

#[test]
fn a_new_worker_is_refused_while_the_machine_with_the_state_is_drained() {
    let mut fleet = Fleet::founded();
    fleet.join("a", "--component web-jobs");
    fleet.admit(&["a"]);
    write_web(&fleet, "");
    fleet.ok(&format!("{DEPLOY} @a"));
    fleet.join("b", "--component web-jobs");
    fleet.admit(&["b"]);
    fleet.ok("fleet drain a --yes @a");
    fleet.ok(&format!("{DEPLOY} --force @a"));

    write_web(&fleet, "processes.jobs.run = ['sleep', '600']");
    let lift = format!("fleet drain {} --lift", fleet.status("a").node.node.short());
    fleet.says(&format!("{DEPLOY} @a"), 6, &["which is drained", &lift]);
    fleet.ok(&format!("{lift} @a"));
    fleet.ok(&format!("{DEPLOY} @a"));
    assert!(fleet.status("b").node.components.iter().all(|local| local.installed.active.is_none()));
}

#[test]
fn an_exported_file_updates_the_machine_with_the_state_and_no_other() {
    let mut fleet = Fleet::joined(&["a"]);
    write_web(&fleet, "");
    fleet.ok(&format!("{DEPLOY} --release-version 1 @a"));
    fleet.join("b", "");
    fleet.admit(&["b"]);
    fleet.says("release export web --out 1.swell @a", 0, &["stays with its data"]);
    fleet.says("release import 1.swell @a", 0, &["runs here already"]);

    fleet.write("web/news", "2");
    fleet.ok(
        "release build --component web --release-version 2 --tree web --plan plan.toml --out 2.release @a",
    );
    fleet.ok("release sign 2.release --key fleet/keys/release.key");
    fleet.ok("release export 2.release --approve --out 2.swell @a");
    for file in ["1.swell", "2.swell"] {
        fleet.says(&format!("release import {file} @b"), 6, &["on another machine"]);
    }

    fleet.stop("b", Signal::TERM);
    fleet.write("a/data/state/web/orders", "one");
    fleet.ok("release import 2.swell @a");
    fleet.until_confirmed("web", "2");
    until("its state", || found_on(&fleet, "a") == "[one]");
}

#[test]
fn a_machine_that_is_cut_off_gets_its_first_state_from_a_file() {
    let mut fleet = Fleet::joined(&["a", "b", "c"]);
    fleet.ok("fleet enrol b --labels class=db @a");
    // After a restart, the others have not heard of `b` lately.
    for machine in ["b", "c", "a"] {
        fleet.stop(machine, Signal::TERM);
    }
    fleet.start("a");
    fleet.start("c");
    fleet.until_status("a", "two known agents", |status| {
        status.node.members.iter().filter(|member| member.agent.is_some()).count() >= 2
    });
    write_web(&fleet, "");
    fleet.ok(&format!("{DEPLOY} --class db --release-version 1 --detach @a"));
    fleet.ok("release export web --approve --out 1.swell @a");

    fleet.stop("a", Signal::TERM);
    fleet.stop("c", Signal::TERM);
    fleet.start("b");
    fleet.ok("release import 1.swell @b");
    fleet.until_confirmed("web", "1");
}

#[test]
fn a_release_that_was_built_without_an_agent_goes_to_the_only_machine() {
    let fleet = Fleet::joined(&["a"]);
    write_web(&fleet, "");
    fleet.ok(&format!("{DEPLOY} @a"));
    fleet.ok("release build --component web --release-version 9 --sequence 9 --tree web --plan plan.toml --out 9.release");
    fleet.ok("release sign 9.release --key fleet/keys/release.key");
    fleet.ok("release publish 9.release @a");
    fleet.until_confirmed("web", "9");
}

#[test]
fn a_machine_that_joins_gets_state_only_when_somebody_says_so() {
    let mut fleet = Fleet::joined(&["a"]);
    release_web(&fleet, "1", "", "[state]");
    fleet.join("b", "");
    fleet.until_waiting(1);
    fleet.says("fleet admit --all @a", 6, &["--separate-state"]);

    write_web(&fleet, "");
    fleet.says(&format!("{DEPLOY} @a"), 0, &["no other machine starts it"]);
    fleet.admit(&["b"]);
    fleet.says(&format!("{DEPLOY} @a"), 0, &["nothing has changed"]);
    fleet.ok("rollback web 1 --yes @a");
    fleet.ok("rollout wait web @a");
    assert!(fleet.status("b").node.components.iter().all(|web| web.installed.active.is_none()));

    write_web(&fleet, "replicas = 'all'");
    fleet.ok(&format!("{DEPLOY} @a"));
    until("a second one", || found_on(&fleet, "b") == "[]");
}

#[test]
#[ignore = "long"]
fn a_member_takes_over_and_the_old_machine_stops_when_it_returns() {
    let mut fleet = fleet_with_copied_state();
    fleet.stop("b", Signal::TERM);
    fleet.ok("fleet replace b a --yes @a");
    until("its state", || found_on(&fleet, "a") == "[one]");

    fleet.start("b");
    until_held_as_retired(&fleet, "b");
    assert_eq!(fleet.read("b/data/state/web/orders"), "one");
}

#[test]
#[ignore = "long"]
fn a_new_machine_takes_over_and_keeps_the_state_when_labels_change() {
    let mut fleet = fleet_with_copied_state();
    fleet.destroy("b");
    fleet.join("c", "");
    fleet.until_waiting(1);
    fleet.ok("fleet replace b --yes @a");
    until("its state", || found_on(&fleet, "c") == "[one]");

    fleet.ok("fleet enrol a --labels class=db @a");
    fleet.ok(&format!("{DEPLOY} --force @a"));
    fleet.ok("fleet enrol c --labels class=other @a");
    fleet.says(&format!("{DEPLOY} --force @a"), 6, &["swell component move", "--as-is"]);
    assert_eq!(found_on(&fleet, "a"), "");

    fleet.ok("component remove web --yes --plan plan.toml @a");
    fleet.says(&format!("{DEPLOY} --class db @a"), 6, &["without its data on", "--as-is"]);
    fleet.says("component start web --as-is --machine a @a", 2, &["--yes"]);
    fleet.ok("component start web --as-is --machine a --yes @a");
    fleet.ok(&format!("{DEPLOY} --class db @a"));
    until("an empty start", || found_on(&fleet, "a") == "[]");
}

#[test]
#[ignore = "long"]
fn a_retired_machine_starts_its_state_again_when_it_is_enrolled_even_after_a_restart() {
    let mut fleet = fleet_with_copied_state();
    let node = fleet.machine("b").node();
    fleet.stop("b", Signal::TERM);
    fleet.says("fleet retire b @a", 6, &["swell fleet replace b"]);
    fleet.ok("fleet retire b --accept lost-data @a");
    fleet.start("b");
    until_held_as_retired(&fleet, "b");

    fleet.kill("b");
    fleet.start("b");
    fleet.write("b/data/state/web/orders", "two");
    fleet.ok(&format!("fleet enrol {node} --labels class=db @a"));
    until("its start", || found_on(&fleet, "b") == "[two]");
}

#[test]
#[ignore = "long"]
fn a_worker_stays_beside_the_state_also_after_a_move_or_a_removal() {
    let mut fleet = Fleet::founded();
    fleet.join("a", "--component web-jobs");
    fleet.admit(&["a"]);
    write_web(&fleet, "processes.jobs.run = ['sleep', '600']");
    fleet.ok(&format!("{DEPLOY} --release-version 1 @a"));
    fleet.join("b", "--component web-jobs");
    fleet.admit(&["b"]);

    let home = Some(vec![fleet.status("a").node.node]);
    let until_bound = |count: usize| {
        fleet.until_status("a", "the bindings", |status| {
            let groups = &status.node.placement.groups;
            groups.len() == count && groups.iter().all(|group| group.is_done && group.fixed == home)
        });
    };
    until_bound(2);
    for way_back in ["rollback web 1 --yes", DEPLOY] {
        fleet.ok("component remove web --yes --plan plan.toml @a");
        until_bound(0);
        fleet.ok(&format!("{way_back} @a"));
        until_bound(2);
    }
    assert_eq!(found_on(&fleet, "b"), "");

    fleet.write("a/data/state/web/orders", "one");
    fleet.says("component move web --to b --yes @a", 0, &["web runs on b", "web-jobs runs on b"]);
    fleet.says("component move web-jobs --to b --yes @a", 0, &["is on b already"]);
    until("its state", || found_on(&fleet, "b") == "[one]");

    // Both machines have files now, and only the claim says whose are current.
    fleet.ok("component remove web --yes --plan plan.toml @a");
    until_bound(0);
    fleet.ok("rollback web 1 --yes @a");
    let home = Some(vec![fleet.status("b").node.node]);
    fleet.until_status("a", "the new bindings", |status| {
        let groups = &status.node.placement.groups;
        groups.len() == 2 && groups.iter().all(|group| group.is_done && group.fixed == home)
    });
}

#[test]
fn the_list_of_copies_names_the_member_and_says_why_a_snapshot_was_skipped() {
    let fleet = Fleet::joined(&["a"]);
    fleet.says("snapshot list @a", 0, &["on its schedule"]);
    let state = "[state]\nevery = '2s'\n[hooks]\nbackup = ['sh', '-c', 'test ! -e $STATE_DIRECTORY/fails']";
    release_web(&fleet, "1", "", state);
    fleet.ok("fleet enrol a --name till @a");
    fleet.until_prints("snapshot copies @a", "\ntill ");
    fleet.write("a/data/state/web/fails", "");
    fleet.until_prints("snapshot copies @a", "web on till: the scheduled snapshot was skipped");
}

#[test]
#[ignore = "long"]
fn a_drill_ignores_the_age_of_what_a_move_or_a_removal_has_left() {
    let fleet = fleet_with_copied_state();
    let back_up_until = |note: &str| {
        until(note, || {
            let output = fleet.command("fleet backup saved @a").output().unwrap();
            output.status.success() && String::from_utf8_lossy(&output.stdout).contains(note)
        });
    };
    fleet.ok("fleet enrol a --labels class=db @a");
    fleet.ok("component move web --to a --yes @a");
    back_up_until("b no longer copies web");
    let drill = fleet.ok("fleet drill saved --scratch .");
    assert!(drill.contains("decrypted 2 snapshots") && !drill.contains("web on b"), "{drill}");

    fleet.ok("component remove web --yes --plan plan.toml @a");
    back_up_until("a no longer copies web");
    fleet.says("fleet drill saved --scratch .", 0, &["the age of the backup"]);
}

#[test]
fn a_machine_is_not_retired_with_the_data_that_a_removal_has_kept() {
    let fleet = fleet_with_copied_state();
    fleet.ok("component remove web --yes --plan plan.toml @a");
    fleet.says("fleet retire b @a", 6, &["removal of web", "swell rollback web", "--from b"]);

    fleet.ok("rollback web --yes @a");
    fleet.ok("rollout wait web @a");
    fleet.ok("fleet enrol a --labels class=db @a");
    fleet.ok("component move web --from b --to a --yes @a");
    until("its state", || found_on(&fleet, "a") == "[one]");
    fleet.ok("fleet retire b @a");
}

#[test]
fn a_move_takes_along_the_last_write_of_a_replica_that_shares_the_state() {
    let mut fleet = Fleet::founded();
    fleet.join("a", "--component web-jobs");
    fleet.admit(&["a"]);
    fleet.write_plan();
    fleet.write("web/jobs.sh", "trap 'echo last > media/job; exit' TERM; while true; do sleep 0.1; done");
    fleet.write(
        "web/component.toml",
        "name = 'web'\nrun = ['sleep', '600']\nstate.project_folders = ['media']\n\
         processes.jobs = { run = ['sh', 'jobs.sh'], replicas = 1 }",
    );
    fleet.ok(&format!("{DEPLOY} @a"));
    fleet.join("b", "--component web-jobs");
    fleet.admit(&["b"]);
    fleet.write("a/data/state/web/media/job", "first");

    fleet.ok("component move web --to b --yes @a");
    until("the state", || fleet.path("b/data/state/web/media/job").exists());
    assert_eq!(fleet.read("b/data/state/web/media/job"), "last\n");
}

#[test]
fn a_machine_is_retired_only_after_its_data_has_moved() {
    let fleet = fleet_with_copied_state();
    fleet.says("fleet retire b --force @a", 6, &["b has the data of web", "component move web --from b"]);

    // Nor does a retirement that was signed without an agent get through.
    let bundle = std::fs::read(fleet.path("fleet/fleet.bundle")).unwrap();
    fleet.ok("fleet retire b --agent none");
    for command in
        ["fleet sync --force", "fleet enrol a --labels rack=1", "fleet admit --all", "fleet rotate"]
    {
        fleet.says(&format!("{command} @a"), 6, &["b has the data of web"]);
    }
    assert_eq!(fleet.status("a").node.members.len(), 2);

    fleet.write("fleet/fleet.bundle", bundle);
    fleet.ok("fleet enrol a --labels class=db @a");
    fleet.ok("component move web --from b --to a --yes @a");
    fleet.ok("fleet retire b @a");
}

//! A standby takes a service over when its machine is lost, or for a rehearsal.

use std::time::Duration;

use groundswell_protocol::failover::Record;
use rustix::process::Signal;

use crate::support::{Fleet, SWELL, assert_holds_for, is_running, signal, until};

const MACHINES: [&str; 3] = ["a", "b", "c"];
const DEPLOY: &str = "deploy web --yes --plan plan.toml @a";
const FAILOVER: &str = "failover = { after = '30s', lose_at_most = '2m' }";

/// The service ignores SIGTERM, and logs where it writes in one file for all machines.
fn write_web(fleet: &Fleet, failover: &str) {
    let plan =
        "ladder = [{ permille = 1000 }]\nbeacon_ms = 500\nrevert_spread_s = 0\nbake_s = 0\ntrial_s = 5";
    fleet.write("plan.toml", plan);
    let log = fleet.path("writes");
    let script = format!(
        "trap '' TERM; cd $STATE_DIRECTORY; [ -e ../../../broken ] && exit 1; while sleep 0.2; do echo >>rows; pwd >>{}; done",
        log.display()
    );
    fleet.write("web/run.sh", script);
    fleet.write("programs/1/server", "");
    let needs = format!("needs_programs = ['{}/*/server']", fleet.path("programs").display());
    fleet.write(
        "web/component.toml",
        format!(
            "name = 'web'\nrun = ['sh', 'run.sh']\n{needs}\ngrace = '1s'\n[state]\nevery = '3s'\n{failover}"
        ),
    );
}

/// Returns the machines that have written, once for each turn.
fn writers(fleet: &Fleet) -> Vec<&'static str> {
    let machine_of =
        |line: &str| MACHINES.into_iter().find(|name| line.ends_with(&format!("/{name}/data/state/web")));
    let mut writers = Vec::from_iter(fleet.read("writes").lines().filter_map(machine_of));
    writers.dedup();
    writers
}

fn until_ready(fleet: &Fleet, owner: &str) {
    let node = fleet.machine(owner).node();
    let is_ready = |record: &Record| record.owner.node == node && record.ready.len() == 2;
    fleet.until_all("two ready standbys", |status| {
        status.node.placement.groups.iter().flat_map(|group| &group.failover).any(is_ready)
    });
}

fn deployed() -> Fleet {
    let fleet = Fleet::joined(&MACHINES);
    write_web(&fleet, FAILOVER);
    fleet.says(DEPLOY, 0, &["standbys can read the data"]);
    until("a write", || !writers(&fleet).is_empty());
    until_ready(&fleet, writers(&fleet)[0]);
    fleet
}

#[test]
fn a_rehearsal_loses_nothing_and_needs_no_recovery_key() {
    let fleet = deployed();
    std::fs::remove_file(fleet.path("fleet/keys/recovery.key")).unwrap();
    fleet.says("component move web --yes @a", 0, &["has lost no write"]);
    until("the standby's writes", || writers(&fleet).len() == 2);
    let written = fleet.read("writes").lines().count();
    let owner = writers(&fleet)[1];
    assert!(fleet.read(&format!("{owner}/data/state/web/rows")).len() >= written);
    until_ready(&fleet, owner);
}

#[test]
#[ignore = "long"]
fn a_takeover_just_after_a_restore_has_the_restored_data() {
    let mut fleet = deployed();
    let first = writers(&fleet)[0];
    fleet.write("mended/orders", "mended");
    fleet.ok("snapshot import web mended --yes @a");
    fleet.kill(first);
    until("a takeover", || writers(&fleet).len() > 1);
    assert_eq!(fleet.read(&format!("{}/data/state/web/orders", writers(&fleet)[1])), "mended");
}

#[test]
fn two_machines_are_too_few() {
    let fleet = Fleet::joined(&MACHINES[..2]);
    write_web(&fleet, FAILOVER);
    fleet.says(DEPLOY, 6, &["3 voters"]);
}

#[test]
fn failover_is_refused_until_the_machines_have_a_recovery_key() {
    let mut fleet = Fleet::founded();
    std::fs::rename(fleet.path("fleet/keys/recovery.key"), fleet.path("apart.key")).unwrap();
    fleet.new_token("");
    for name in MACHINES {
        fleet.join(name, "");
    }
    fleet.admit(&MACHINES);
    write_web(&fleet, FAILOVER);
    fleet.says(&format!("{DEPLOY} --force"), 6, &["no `recovery_key`", "swell fleet key --new"]);

    let key = fleet.ok("fleet key --new fleet/keys/recovery.key");
    let line = format!("recovery_key = \"{}\"", key.trim());
    for name in MACHINES {
        // A standby needs the key too, once it has taken over.
        until("a refusal with the key", || {
            let output = fleet.run(&format!("{DEPLOY} --dry-run"));
            String::from_utf8_lossy(&output.stderr).contains(&line)
        });
        fleet.stop(name, Signal::TERM);
        fleet.machine(name).prepend(&line);
        fleet.start(name);
    }
    until("a deployment", || fleet.run(DEPLOY).status.success());
    until("a write", || !writers(&fleet).is_empty());
    until_ready(&fleet, writers(&fleet)[0]);
}

#[test]
#[ignore = "long"]
fn a_staging_of_one_machine_shares_its_definition_and_no_failover_ends_silently() {
    let names = ["a", "b", "c", "d"];
    let mut fleet = Fleet::founded_for(names.len());
    for (name, ring) in names.into_iter().zip(["production", "production", "staging", "production"]) {
        fleet.join(name, &format!("--labels ring={ring}"));
    }
    fleet.admit(&names);
    let to_staging = format!("{DEPLOY} --ring staging");
    let promote = format!("{DEPLOY} --ring production --same-as staging");

    write_web(&fleet, "");
    fleet.ok(&to_staging);
    write_web(&fleet, FAILOVER);
    fleet.says(&promote, 6, &["has no `failover`, and the project has"]);
    fleet.says(&to_staging, 0, &["no standby in staging"]);
    fleet.until_prints("status @c", "on c: none");
    fleet.ok(&promote);
    fleet.until_output("status @a", |text| text.matches("(ready)").count() == 2);
    assert_holds_for(Duration::from_secs(20), "no alarm for staging", || {
        !fleet.ok("status --json @c").contains("it has no standby")
    });

    write_web(&fleet, "");
    fleet.says(&to_staging, 0, &["no standby will take it over any more"]);
    fleet.says(&promote, 6, &["the release that it would replace", "--accept lost-failover"]);
    fleet.says(&format!("{promote} --accept lost-failover --dry-run"), 0, &["no standby will take it over"]);

    // Production shrinks to one machine, while another environment has several.
    let status = fleet.status("a");
    let mut records = status.node.placement.groups.iter().flat_map(|group| &group.failover);
    let record = records.find(|record| record.ready.len() == 2).unwrap();
    let owner = names[fleet.place_of(&record.owner.node)];
    let relabel = |node| format!("fleet enrol {node} --labels ring=spare @{owner}");
    assert!(!fleet.ok(&relabel(record.ready[0])).contains("has no failover"));
    fleet.says(&relabel(record.ready[1]), 0, &["has no failover until you add a machine"]);
    fleet.until_prints(&format!("status --json @{owner}"), "it has no standby");
}

#[test]
#[ignore = "long"]
fn a_standby_takes_over_from_a_dead_agent_and_keeps_the_service() {
    let mut fleet = deployed();
    let first = writers(&fleet)[0];
    fleet.kill(first);
    until("a takeover", || writers(&fleet).len() > 1);
    let second = writers(&fleet)[1];

    fleet.start(first);
    until_ready(&fleet, second);
    until("the lost writes", || fleet.ok(&format!("snapshot list web @{first}")).contains("set aside"));
    fleet.until_prints("status --json @a", &format!("--machine {}`", fleet.machine(first).node().short()));
    fleet.ok(&format!("{DEPLOY} --force"));
    until_ready(&fleet, second);

    // Without `failover` it needs no other machine, and the standbys keep nothing.
    write_web(&fleet, "");
    fleet.ok(DEPLOY);
    until("the end of its lease", || !fleet.machine(second).data("services/web/failover-lease").exists());
    for other in MACHINES.into_iter().filter(|name| *name != second) {
        until("the removal of its copy", || {
            !fleet.ok(&format!("snapshot list web --json @{other}")).contains("is_standby_copy")
        });
        fleet.kill(other);
    }
    assert_holds_for(Duration::from_secs(25), "one takeover", || writers(&fleet) == [first, second]);
    let written = fleet.read("writes").len();
    until("more writes", || fleet.read("writes").len() > written);
}

#[test]
#[ignore = "long"]
fn failover_goes_on_in_an_environment_with_a_new_name() {
    let mut fleet = deployed();
    fleet.ok("component move web --yes @a");
    until("the standby's writes", || writers(&fleet).len() == 2);
    let owner = writers(&fleet)[1];
    fleet.ok("fleet enrol a b c --labels ring=production @a");
    fleet.until_output("status @a", |text| {
        text.lines().any(|line| line.contains("production") && line.matches("(ready)").count() == 2)
    });
    assert_eq!(writers(&fleet).len(), 2);

    fleet.kill(owner);
    until("a takeover", || writers(&fleet).len() > 2);
    fleet.start(owner);
    until_ready(&fleet, writers(&fleet)[2]);
    assert_eq!(writers(&fleet).len(), 3);
}

#[test]
#[ignore = "long"]
fn an_owner_whose_disk_is_gone_leaves_the_service_to_a_standby() {
    let mut fleet = deployed();
    let first = writers(&fleet)[0];
    let state = fleet.machine(first).data("state/web");
    let disk = fleet.path("disk");
    std::fs::rename(&state, &disk).unwrap();
    fleet.until_prints(&format!("status --json @{first}"), "leaves the service to a standby");
    until("a takeover", || writers(&fleet).len() > 1);
    let second = writers(&fleet)[1];
    until_ready(&fleet, second);

    // It returns with the writes that the standby lacks.
    std::fs::rename(&disk, &state).unwrap();
    until("the lost writes", || fleet.ok(&format!("snapshot list web @{first}")).contains("set aside"));

    // The next owner loses its disk in a crash.
    fleet.kill(second);
    std::fs::rename(fleet.machine(second).data("state/web"), &disk).unwrap();
    fleet.start(second);
    until("another takeover", || writers(&fleet).len() > 2);
}

#[test]
#[ignore = "long"]
fn a_standby_is_not_ready_while_it_lacks_a_program() {
    let fleet = deployed();
    std::fs::remove_file(fleet.path("programs/1/server")).unwrap();
    fleet.until_prints("status --json @a", "this standby is not ready: for web, it needs the program");
    fleet.until_status("a", "the other standby to notice too", |status| {
        status.node.placement.groups[0].failover.as_ref().is_some_and(|record| record.ready.is_empty())
    });
    fleet.says("component move web --yes @a", 6, &["no standby is ready"]);

    fleet.write("programs/2/server", "");
    until_ready(&fleet, writers(&fleet)[0]);
}

#[test]
#[ignore = "long"]
fn a_service_moves_away_from_a_successor_that_cannot_start_it() {
    let mut fleet = deployed();
    let first = writers(&fleet)[0];
    let others = Vec::from_iter(MACHINES.into_iter().filter(|name| *name != first));
    for name in &others {
        fleet.write(&format!("{name}/broken"), "");
    }
    fleet.until_status(first, "a copy", |status| {
        status.membership.copies.iter().any(|copy| !copy.holders.is_empty())
    });
    fleet.kill(first);
    fleet.until_prints(&format!("status --json @{}", others[0]), "has taken over from");
    fleet.start(first);

    let written = fleet.read("writes").len();
    let move_back = format!("component move web --to {first} --yes @{first}");
    until("the move", || fleet.run(&move_back).status.success());
    until("more writes", || fleet.read("writes").len() > written);
    assert_eq!(writers(&fleet), [first]);
}

#[test]
#[ignore = "long"]
fn an_agent_that_ends_in_order_waits_for_slow_standbys_to_hear_of_it() {
    let mut fleet = deployed();
    let owner = writers(&fleet)[0];
    let others = MACHINES.into_iter().filter(|name| *name != owner);
    let standbys = Vec::from_iter(others.map(|name| fleet.status(name).pid));
    let agent = fleet.status(owner).pid;
    for pid in &standbys {
        signal(*pid, Signal::STOP);
    }
    signal(agent, Signal::TERM);
    assert_holds_for(Duration::from_secs(6), "the agent waits", || is_running(agent));
    for pid in &standbys {
        signal(*pid, Signal::CONT);
    }
    fleet.stop(owner, Signal::TERM);
    assert_holds_for(Duration::from_secs(60), "no takeover", || writers(&fleet) == [owner]);
}

#[test]
#[ignore = "long"]
fn a_restored_fleet_starts_on_the_data_of_the_last_owner() {
    let mut fleet = deployed();
    let first = writers(&fleet)[0];
    fleet.kill(first);
    until("a takeover", || writers(&fleet).len() > 1);
    let second = writers(&fleet)[1];
    let rows = format!("{second}/data/state/web/rows");
    let kept = fleet.read(&rows).len();
    let now = Some(fleet.status(second).now_unix_ms);
    fleet.start(first);
    fleet.until_status(second, "a copy", |status| {
        status.membership.copies.iter().any(|copy| copy.unix_ms > now)
    });
    until_ready(&fleet, second);
    fleet.ok("fleet backup backup @a");

    for name in MACHINES {
        fleet.destroy(name);
    }
    fleet.write("writes", "");
    fleet.new_token("");
    for name in MACHINES {
        fleet.join(name, "");
    }
    fleet.until_waiting(3);
    fleet.ok("fleet restore backup --yes @a");
    until("a write", || !writers(&fleet).is_empty());
    assert_eq!(writers(&fleet), [second]);
    assert!(fleet.read(&rows).len() > kept);
    until_ready(&fleet, second);
}

#[test]
#[ignore = "long"]
fn an_operator_says_which_data_counts_once_the_other_machines_are_gone() {
    let mut fleet = deployed();
    let owner = writers(&fleet)[0];
    let others = Vec::from_iter(MACHINES.into_iter().filter(|name| *name != owner));
    let nodes = Vec::from_iter(others.iter().map(|name| fleet.machine(*name).node()));
    for name in others {
        fleet.destroy(name);
    }
    fleet.until_prints(&format!("component list --json @{owner}"), "lease");
    for node in nodes {
        fleet.ok(&format!("fleet retire {node} @{owner}"));
    }

    fleet.until_prints(&format!("status --json @{owner}"), "component start web --as-is");
    let written = fleet.read("writes").len();
    fleet.ok(&format!("component start web --as-is --yes @{owner}"));
    until("more writes", || fleet.read("writes").len() > written);
}

#[test]
#[ignore = "long"]
fn a_replaced_owner_does_not_get_its_service_back() {
    let mut fleet = deployed();
    let first = writers(&fleet)[0];
    let node = fleet.machine(first).node();
    fleet.kill(first);
    until("a takeover", || writers(&fleet).len() > 1);
    fleet.destroy(first);
    let second = writers(&fleet)[1];

    fleet.new_token("");
    // The token's only peer may be the machine that was lost.
    fleet.join(first, &format!("--peer {}", fleet.machine(second).link));
    let replace = format!("fleet replace {node} --yes @{second}");
    until("the replacement", || fleet.run(&replace).status.success());
    until_ready(&fleet, second);
    assert_eq!(writers(&fleet), [first, second]);
    assert!(!fleet.machine(first).data("state/web/rows").exists());
}

#[test]
#[ignore = "long"]
fn a_purge_reaches_the_standbys_and_the_next_deployment_has_failover_again() {
    let mut fleet = deployed();
    fleet.write(&format!("{}/data/state/web/secret", writers(&fleet)[0]), "purged");
    fleet.ok("component move web --yes @a");
    fleet.ok("component remove web --purge --yes --plan plan.toml @a");
    for name in MACHINES {
        until("the removal of its copy", || {
            !fleet.ok(&format!("snapshot list --json @{name}")).contains("is_standby_copy")
        });
    }

    fleet.write("writes", "");
    fleet.ok(DEPLOY);
    until("a write", || !writers(&fleet).is_empty());
    let first = writers(&fleet)[0];
    until_ready(&fleet, first);
    fleet.kill(first);
    until("a takeover", || writers(&fleet).len() > 1);
    for name in MACHINES {
        assert!(!fleet.machine(name).data("state/web/secret").exists(), "{name}");
    }
}

#[test]
#[ignore = "long"]
fn an_update_of_the_agents_starts_no_failover() {
    let fleet = deployed();
    let owner = writers(&fleet)[0];
    fleet.publish_files("swell", "2", &[("swell", &format!("#!/bin/sh\nexec {SWELL} \"$@\"\n"))]);
    fleet.until_confirmed("swell", "2");
    until_ready(&fleet, owner);
    assert_holds_for(Duration::from_secs(35), "no takeover", || writers(&fleet) == [owner]);
}

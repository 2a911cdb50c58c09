//! A standby takes a service over when its machine is lost, or for a rehearsal.

use std::time::Duration;

use groundswell_protocol::failover::Record;

use crate::support::{Fleet, assert_holds_for, until};

const MACHINES: [&str; 3] = ["a", "b", "c"];
const DEPLOY: &str = "deploy web --yes --plan plan.toml @a";
const FAILOVER: &str = "failover = { after = '30s', lose_at_most = '2m' }";

/// The service ignores SIGTERM, and logs where it writes in one file for all machines.
fn write_web(fleet: &Fleet, failover: &str) {
    let plan =
        "ladder = [{ permille = 1000 }]\nbeacon_ms = 500\nrevert_spread_s = 0\nbake_s = 0\ntrial_s = 1";
    fleet.write("plan.toml", plan);
    let log = fleet.path("writes");
    let script = format!(
        "trap '' TERM; cd $STATE_DIRECTORY; while sleep 0.2; do echo >>rows; pwd >>{}; done",
        log.display()
    );
    fleet.write("web/run.sh", script);
    fleet.write(
        "web/component.toml",
        format!("name = 'web'\nrun = ['sh', 'run.sh']\ngrace = '1s'\n[state]\nevery = '3s'\n{failover}"),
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
fn two_machines_are_too_few() {
    let fleet = Fleet::joined(&MACHINES[..2]);
    write_web(&fleet, FAILOVER);
    fleet.says(DEPLOY, 6, &["3 voters"]);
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

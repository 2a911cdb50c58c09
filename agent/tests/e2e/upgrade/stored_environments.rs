//! Today's program opens the fleet and the backup that 0.5.0 wrote.
//!
//! In the archive, m4 is staging and the others are production. `shop` runs in both, each with its own secret. m3 runs
//! `db`, which has failover, a network policy and three snapshots. `ci.key` is limited to `shop` in staging.

use std::fs;
use std::process::Command;

use groundswell_protocol::failover::Record;

use super::unpack;
use crate::support::{Fleet, Machine, assert_root, component, read, set_mode, until};

const MEMBERS: [&str; 4] = ["m1", "m2", "m3", "m4"];
const REPLACEMENTS: [&str; 4] = ["a", "b", "c", "d"];
/// Each snapshot of `db`, and the SHA-256 of its SQLite file. The state is that of the last.
const SNAPSHOTS: [(u32, &str); 3] = [
    (2, "8b456401f9dbd698a57628410652ba3b8489a94ef818b0ae0b544f8f1eb4eed6"),
    (3, "c9e090d45e91517d7d0a306e9ff04d0751597c1f3d097af8dc83f99637a9b535"),
    (4, "ce7659dc266f5ee8a7f7a79fa283a329bed67e6b6f5d68a4136d0c89d48a2371"),
];

#[test]
#[ignore = "needs root"]
fn environments_of_the_fifth_version_keep_their_secrets_standbys_and_limited_key() {
    let mut fleet = unpack_for_root(&MEMBERS);
    for (number, machine) in (1..).zip(fleet.machines()) {
        // It names the computer that wrote the data, and elsewhere the agent would take itself for a clone.
        fs::remove_file(machine.data("machine.json")).expect("removed");
        machine.edit(&format!("/{}", 7000 + number), &format!("/{}", machine.link.port()));
        machine.prepend(&format!("bootstrap = {:?}", fleet.bootstrap()));
        machine.append(&overrides(machine));
    }
    fleet.start_all();
    // Unpacking has given the state another inode.
    fleet.until_prints("status --all @m3", "the data of db is gone from this machine");
    fleet.ok("component start db --as-is --machine m3 --yes");
    assert_is_whole(&fleet, MEMBERS);

    fleet.ok("snapshot verify db @m3");
    for (id, sum) in SNAPSHOTS {
        fleet.ok(&format!("snapshot export db exported-{id} --snapshot {id} --machine m3"));
        assert_eq!(sha256(&fleet, &format!("exported-{id}/rows.db")), sum);
    }

    // The stored policy expires one day.
    fleet.ok("fleet rotate");
    fleet.write("shop/component.toml", fleet.read("shop/component.toml") + "user = 'swell-shop'\n");
    let deploy = "deploy shop --yes --plan plan.toml --release-version 2 --key ci.key";
    fleet.says(&format!("{deploy} --ring production"), 6, &["limited to shop in staging"]);
    fleet.says(&format!("{deploy} --ring staging"), 0, &["on 1 of 1 machine"]);
    assert_has_secret(&fleet, "m4", "secret-of-staging");
    for name in MEMBERS {
        fleet.ok(&format!("history verify @{name}"));
    }
}

#[test]
#[ignore = "needs root"]
fn a_backup_of_the_fifth_version_is_restored() {
    let mut fleet = unpack_for_root(&REPLACEMENTS);
    // The stored policy expires one day.
    fleet.ok("fleet rotate");
    fleet.new_token("");
    for name in REPLACEMENTS {
        fleet.prepare(name, "");
        let machine = fleet.machine(name);
        machine.append(&overrides(machine));
        fleet.start(name);
    }
    fleet.until_waiting(REPLACEMENTS.len());
    let pairs = "--pair m1=a --pair m2=b --pair m3=c --pair m4=d";
    fleet.says(&format!("fleet restore backup {pairs} --scratch . --yes @a"), 0, &["state of db"]);
    assert_is_whole(&fleet, REPLACEMENTS);
}

/// Only root can enforce the network policy, and run `shop` as another user.
fn unpack_for_root(machines: &[&str]) -> Fleet {
    assert_root();
    let fleet = unpack("5bcf8e8b", machines);
    set_mode(fleet.path(""), 0o711);
    fleet
}

/// Returns the end of an `agent.toml` that keeps the applications away from their fixed port, from systemd, and from
/// adding a user to this computer.
fn overrides(machine: &Machine) -> String {
    let [shop, variables, db] = ["shop", "shop.variables", "db"].map(component);
    let address = machine.service();
    let run = format!("['python3', '-m', 'http.server', '{}', '--bind', '{}']", address.port(), address.ip());
    format!("{shop}user = 'nobody'\n{variables}{db}ports.sql = '{address}'\nrun = {run}")
}

/// `machines` are those of the archive, or their replacements in the same order.
#[track_caller]
fn assert_is_whole(fleet: &Fleet, machines: [&str; 4]) {
    let [first, second, owner, staging] = machines;
    for name in [first, second, owner] {
        assert_has_secret(fleet, name, "secret-of-production");
    }
    assert_has_secret(fleet, staging, "secret-of-staging");

    until("the database", || pid_of(fleet.machine(owner), "db"));
    assert_eq!(sha256(fleet, &format!("{owner}/data/state/db/rows.db")), SNAPSHOTS[2].1);
    let node = fleet.machine(owner).node();
    let is_ready = |record: &Record| record.owner.node == node && record.ready.len() == 2;
    fleet.until_status(owner, "two ready standbys", |status| {
        status.node.placement.groups.iter().flat_map(|group| &group.failover).any(is_ready)
    });
}

#[track_caller]
fn assert_has_secret(fleet: &Fleet, name: &str, secret: &str) {
    until(&format!("{secret} on {name}"), || {
        let Some(pid) = pid_of(fleet.machine(name), "shop") else { return false };
        read(format!("/proc/{pid}/environ")).contains(&format!("PASSWORD={secret}\0"))
    });
}

fn pid_of(machine: &Machine, component: &str) -> Option<u32> {
    let mut services = machine.status()?.services.into_iter();
    services.find(|service| service.component.as_str() == component && service.running)?.pid
}

fn sha256(fleet: &Fleet, file: &str) -> String {
    let output = Command::new("sha256sum").arg(fleet.path(file)).output().expect("sha256sum runs");
    String::from_utf8_lossy(&output.stdout).split(' ').next().unwrap_or_default().to_owned()
}

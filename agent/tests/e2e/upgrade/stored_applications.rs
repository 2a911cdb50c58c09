//! Today's program opens the fleet and the backups that 0.4.0 wrote.
//!
//! In the archive, m1 runs version 2 of `shop`, with a host, a worker, a schedule, a variable and a secret. m2 runs `db`,
//! whose state is bound to it. m3 only keeps copies.

use std::fs;

use super::unpack;
use crate::support::https::{fetch, front_section};
use crate::support::s3::{self, Mock};
use crate::support::{Fleet, Machine, component, read, until};

const MEMBERS: [&str; 3] = ["m1", "m2", "m3"];
const REPLACEMENTS: [&str; 3] = ["a", "b", "c"];

#[test]
fn applications_of_the_fourth_version_are_as_they_were_and_take_the_next_deployment() {
    let mut fleet = unpack("b2c77f6d", &MEMBERS);
    for (number, machine) in (1..).zip(fleet.machines()) {
        // It names the computer that wrote the data, and elsewhere the agent would take itself for a clone.
        fs::remove_file(machine.data("machine.json")).expect("removed");
        machine.edit(&format!("/{}", 7000 + number), &format!("/{}", machine.link.port()));
        machine.prepend(&format!("bootstrap = {:?}", fleet.bootstrap()));
        machine.append(&ports_and_runners(machine));
    }
    fleet.start_all();
    assert_serves(&fleet, "m1", "2");
    assert_has_rows(&fleet, "m2");
    fleet.says("history", 0, &["Release of shop.variables 1 (sequence 1): COLOUR = (plain)"]);
    fleet.ok("snapshot verify db @m2");
    fleet.ok("snapshot export db exported --snapshot 2 --machine m2");
    assert_eq!(fleet.read("exported/rows"), rows());

    // The stored policy expires one day.
    fleet.ok("fleet rotate");
    fleet.until_prints("doctor", "port 8080 of shop is open to everyone who reaches it, by an old default");
    fleet.write("shop/version", "3");
    let definition = fleet.read("shop/component.toml").replace("8080,", "8080, from = 'environment',");
    fleet.write("shop/component.toml", definition);
    fleet.ok("deploy shop --yes --plan plan.toml --release-version 3");
    assert_serves(&fleet, "m1", "3");
    fleet.write("db/version", "2");
    let deploy = "deploy db --yes --plan plan.toml --release-version 2";
    fleet.says(deploy, 6, &["its data would change its owner"]);
    // Writing it names the tests' user.
    fleet.write("db/component.toml", fleet.read("db/component.toml"));
    fleet.ok(deploy);
    assert_has_rows(&fleet, "m2");
    for name in MEMBERS {
        fleet.ok(&format!("history verify @{name}"));
    }
}

#[test]
#[ignore = "needs root"]
fn a_backup_directory_of_the_fourth_version_is_restored() {
    restore_on_new_machines(unpack("b2c77f6d", &REPLACEMENTS), "backup");
}

#[test]
#[ignore = "needs root"]
fn an_s3_backup_of_the_fourth_version_is_restored() {
    let fleet = unpack("b2c77f6d", &REPLACEMENTS);
    let mock = Mock::start();
    let stored = fleet.path("s3/backups/t");
    for series in fs::read_dir(&stored).expect("the bucket") {
        for object in fs::read_dir(series.expect("a directory").path()).expect("its objects") {
            let path = object.expect("an object").path();
            let name = format!("fleet/{}", path.strip_prefix(&stored).expect("beneath it").display());
            mock.stored().objects.insert(name, fs::read(&path).expect("its bytes"));
        }
    }
    restore_on_new_machines(fleet, &s3::address(mock.address));
}

/// The saved files belong to root, and a restore gives each its owner back.
fn restore_on_new_machines(mut fleet: Fleet, backup: &str) {
    for name in MEMBERS {
        fs::remove_dir_all(fleet.path(name)).expect("removed");
    }
    // The stored policy expires one day.
    fleet.ok("fleet rotate");
    fleet.new_token("");
    for name in REPLACEMENTS {
        fleet.prepare(name, "");
        let machine = fleet.machine(name);
        machine.append(&ports_and_runners(machine));
        fleet.start(name);
    }
    fleet.until_waiting(3);
    let restore = format!("restore {backup} --pair m1=a --pair m2=b --pair m3=c --scratch . --yes @a");
    s3::says(&fleet, &restore, 0, "state of db");
    assert_serves(&fleet, "a", "2");
    assert_has_rows(&fleet, "b");
}

/// Returns the end of an `agent.toml` that keeps the applications away from their fixed ports and from systemd.
fn ports_and_runners(machine: &Machine) -> String {
    let others = ["shop-worker", "shop.variables", "shop.test.certificate", "db"].map(component).concat();
    format!("{}ports.http = '{}'\n{others}{}", component("shop"), machine.service(), front_section())
}

#[track_caller]
fn assert_serves(fleet: &Fleet, name: &str, version: &str) {
    let machine = fleet.machine(name);
    // The stored certificate expires one day, so it is not checked.
    until(&format!("version {version} over HTTPS"), || {
        let (status, body) = fetch(machine.front("https"), "https://shop.test/version", None);
        status == 200 && body.trim() == version
    });
    let worker = until("the worker", || {
        let mut services = machine.status()?.services.into_iter();
        services.find(|service| service.component.as_str() == "shop-worker" && service.running)?.pid
    });
    until("the worker's variable and secret", || {
        let environment = read(format!("/proc/{worker}/environ"));
        environment.contains("COLOUR=green\0") && environment.contains("PASSWORD=open-sesame-42\0")
    });
    fleet.until_prints(&format!("status shop @{name}"), "shop tick");
}

#[track_caller]
fn assert_has_rows(fleet: &Fleet, name: &str) {
    fleet.until_status(name, "the database", |status| {
        status.services.iter().any(|service| service.component.as_str() == "db" && service.running)
    });
    let path = fleet.machine(name).data("state/db/rows");
    assert!(read(&path) == rows(), "the rows on {name} differ");
    // Without its data `db` writes the same rows again, so only their age shows that they were kept.
    let written = fs::metadata(&path).and_then(|file| file.modified()).expect("its time");
    let archived = fs::metadata(fleet.path("backup/backup.json")).and_then(|file| file.modified());
    assert!(written <= archived.expect("its time"), "the rows on {name} were written again");
}

fn rows() -> String {
    (1..=50_000).map(|number| format!("{number}\n")).collect()
}

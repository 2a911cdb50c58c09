//! Kills, pins and other orders outlast the key that signed them, and the loss of the fleet.

use std::fs;

use super::release_web;
use crate::support::Fleet;

const REFUSED: i32 = 6;

/// Returns how many kills, pins and directives a machine has.
fn orders(fleet: &Fleet, machine: &str) -> [usize; 3] {
    let status = fleet.status(machine).node;
    [status.kills.len(), status.pins.len(), status.placement.directives.len()]
}

fn give_orders(fleet: &Fleet, key: &str) {
    fleet.ok(&format!("flag kill checkout --force --key {key} @a"));
    fleet.ok(&format!("pin web --until 3d --reason sale --key {key} @a"));
    fleet.ok(&format!("fleet drain a --yes --key {key} @a"));
}

fn add_teammate(fleet: &Fleet, name: &str) {
    let key = fleet.ok(&format!("fleet key --new {name}.key"));
    fleet.ok(&format!("fleet rotate --add operator={} --name {name} @a", key.trim()));
}

#[test]
fn the_orders_of_a_removed_teammate_end_only_with_consent() {
    let fleet = Fleet::joined(&["a"]);
    release_web(&fleet, "1", "", "");
    add_teammate(&fleet, "alice");
    give_orders(&fleet, "alice.key");

    fs::rename(fleet.path("fleet/keys/operator.key"), fleet.path("apart.key")).unwrap();
    fleet.says("fleet rotate --remove alice --force @a", REFUSED, &["the kill of checkout ends"]);
    fleet.says(
        "fleet rotate --remove alice --key apart.key @a",
        0,
        &["the kill of checkout was signed again"],
    );
    assert_eq!(orders(&fleet, "a"), [1, 1, 1]);

    add_teammate(&fleet, "thief");
    give_orders(&fleet, "thief.key");
    fleet.says(
        "fleet rotate --remove thief --key apart.key --accept lost-orders @a",
        0,
        &["the pin \"sale\" ends"],
    );
    assert_eq!(orders(&fleet, "a"), [0, 0, 0]);
}

#[test]
fn a_restore_brings_back_orders_and_secrets_or_is_refused() {
    let mut fleet = Fleet::founded();
    fleet.join("a", "--component web.variables");
    fleet.admit(&["a"]);
    release_web(&fleet, "1", "", "");
    fleet.ok("env set web API_TOKEN=sesame --secret --plan plan.toml @a");
    give_orders(&fleet, "fleet/keys/operator.key");
    fleet.ok("fleet backup backup @a");

    fleet.destroy("a");
    fleet.new_token("");
    fleet.join("a", "--component web.variables");
    fleet.until_waiting(1);
    for name in ["secrets.key", "operator.key"] {
        fs::rename(fleet.path("fleet/keys").join(name), fleet.path(name)).unwrap();
    }
    fleet.says(
        "fleet drill backup --scratch .",
        1,
        &["the secrets of web.variables", "must be signed again"],
    );
    fleet.says("fleet restore backup --yes @a", REFUSED, &["put secrets.key into"]);
    let restore = "fleet restore backup --secrets-key secrets.key --yes @a";
    fleet.says(restore, REFUSED, &["--accept lost-orders"]);

    fs::rename(fleet.path("operator.key"), fleet.path("fleet/keys/operator.key")).unwrap();
    fleet.says(restore, 0, &["repeat  the kill of checkout"]);
    assert_eq!(orders(&fleet, "a"), [1, 1, 0], "the drain was for the lost machine");
    fleet.until_confirmed("web", "1");
}

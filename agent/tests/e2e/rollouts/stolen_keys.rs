//! Revoking a stolen key with `swell fleet rotate`.

use std::sync::Arc;
use std::time::Duration;

use groundswell_api::client::ClientErrorKind;
use groundswell_protocol::facts::{Fact, Statement};
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys;

use super::drafts::begin;
use super::trees;
use crate::support::{Fleet, assert_holds_for, block_on, until};

#[test]
fn after_a_rotation_the_old_key_stops_nothing() {
    let mut fleet = begin(3);
    let done = fleet.publish_tree("1.0", 1, &[], trees::plan());
    fleet.until_installed("1.0", &fleet.all());

    let stolen = keys::read(&fleet.directory().key_path(RoleName::Release, 1)).expect("a key");
    let answer = fleet.json(&format!("fleet rotate --new release --remove release={} @n01", stolen.public()));
    assert_eq!((&answer["policy"], &answer["advice"]), (&2.into(), &serde_json::json!([])), "{answer}");
    fleet.until_all("everybody has the new policy", |status| status.node.policy == 2);

    let duplicate = Manifest { version: "stolen".to_owned(), ..done.manifest().as_ref().clone() };
    let duplicate = Fact::sign(done.fleet(), Statement::Manifest(Arc::new(duplicate)), &[&stolen]);
    for index in fleet.all() {
        let error = block_on(fleet.client(index).submit(&duplicate.signed)).expect_err("the key is gone");
        assert_eq!(error.kind, ClientErrorKind::Refused, "{error}");
    }
    // A node that joins later still installs the done release signed by the old key.
    let late = fleet.add_member("late");
    fleet.until_installed("1.0", &[late]);
    assert_holds_for(Duration::from_secs(2), "1.0 runs", || fleet.all_hold(&fleet.all(), "1.0"));
}

/// Replaces the role's key of that number, and returns what the command prints.
fn replace_key(fleet: &Fleet, role: &str, number: u32, agent: &str) -> String {
    let suffix = if number == 1 { String::new() } else { format!("-{number}") };
    let old = fleet.ok(&format!("fleet key fleet/keys/{role}{suffix}.key"));
    fleet.ok(&format!("fleet rotate --new {role} --remove {role}={} {agent}", old.trim()))
}

fn deploy(fleet: &Fleet, version: &str, options: &str) {
    fleet.write("web/version", version);
    fleet.ok(&format!("deploy web --yes --plan plan.toml --release-version {version} {options} @a"));
}

#[test]
fn the_first_removal_voids_a_key_without_an_agent_too() {
    let fleet = Fleet::joined(&["a"]);
    fleet.write("web/component.toml", "name = 'web'\nrun = ['sleep', '600']");
    fleet.write("plan.toml", "bake_s = 0\ntrial_s = 1");
    deploy(&fleet, "1", "");
    let ended = || fleet.directory().read_bundle().expect("a bundle").newest_policy().ended.clone();

    replace_key(&fleet, "release", 1, "--agent none");
    assert_eq!(ended(), Some(Vec::new()));
    fleet.says("fleet sync @a", 6, &["web 1 is done", "swell fleet rotate"]);

    fleet.ok("fleet rotate @a");
    assert!(ended().expect("a list").iter().any(|rollout| rollout.done));
    assert!(!fleet.ok("status @a").contains("new machines refuse it"));
}

#[test]
fn a_policy_that_was_signed_without_an_agent_undoes_no_outcome_unless_forced() {
    let fleet = Fleet::joined(&["a"]);
    let ending = |version: &str| {
        let rollouts = fleet.status("a").node.rollouts;
        rollouts.into_iter().find(|rollout| rollout.version == version).and_then(|rollout| rollout.ending)
    };
    let abort = |version: &str| {
        deploy(&fleet, version, "--detach");
        fleet.ok("rollout abort web --yes @a");
        until("its end", || ending(version).is_some());
    };
    fleet.write("web/component.toml", "name = 'web'\nrun = ['sleep', '600']");
    fleet.write("plan.toml", "bake_s = 0\ntrial_s = 1");
    // From this policy on, the signatures of removed keys are void.
    replace_key(&fleet, "operator", 1, "@a");
    deploy(&fleet, "1", "");

    replace_key(&fleet, "release", 1, "--agent none");
    fleet.says("fleet sync @a", 6, &["web 1 is done", "swell fleet rotate"]);
    fleet.ok("fleet rotate @a");

    fleet.write("plan.toml", "bake_s = 0\ntrial_s = 600\nrevert_spread_s = 0");
    abort("2");
    let printed = replace_key(&fleet, "operator", 2, "--agent none");
    assert!(printed.contains("an aborted one could go on"), "{printed}");
    fleet.says("fleet sync @a", 6, &["web 2 was aborted"]);
    fleet.says("fleet enrol a --labels rack=1 @a", 6, &["web 2 was aborted"]);
    fleet.ok("fleet rotate @a");
    fleet.until_status("a", "the new policy", |status| status.node.policy == 6);
    assert_holds_for(Duration::from_secs(1), "2 stays stopped", || ending("2").is_some());

    abort("3");
    replace_key(&fleet, "operator", 3, "--agent none");
    fleet.says("fleet sync --force @a", 6, &["web 3 was aborted", "--accept lost-orders"]);
    fleet.says("fleet sync --accept lost-orders @a", 0, &["policy 7", "web 3 was aborted"]);
    fleet.ok("rollout abort web --yes @a");
    until("its end", || ending("3").is_some());
}

#[test]
fn a_policy_that_was_signed_without_an_agent_ends_no_order_without_consent() {
    let fleet = Fleet::joined(&["a", "b"]);
    fleet.write("web/component.toml", "name = 'web'\nrun = ['sleep', '600']");
    fleet.write("plan.toml", "bake_s = 0\ntrial_s = 600");
    replace_key(&fleet, "operator", 1, "@a");
    deploy(&fleet, "1", "--detach");
    let give_orders = || {
        fleet.ok("rollout pause web --yes @a");
        fleet.ok("pin web --until 3d --reason audit @a");
        fleet.ok("fleet drain b --reason disk @a");
    };
    let orders = ["the pause of web 1", "the pin \"audit\"", "the drain of b"];

    give_orders();
    replace_key(&fleet, "operator", 2, "--agent none");
    fleet.says("fleet sync --force @a", 2, &orders);
    assert_eq!(fleet.status("a").node.policy, 2);
    fleet.says("fleet sync --accept lost-orders @a", 0, &orders);
    assert!(fleet.status("a").node.pins.is_empty());

    give_orders();
    replace_key(&fleet, "operator", 3, "--agent none");
    fleet.says("fleet rotate @a", 0, &orders);
    let status = fleet.status("a").node;
    assert!(status.rollouts[0].paused && status.pins[0].in_force && !status.placement.directives.is_empty());

    replace_key(&fleet, "release", 1, "--agent none");
    fleet.says("fleet sync @a", 6, &["the rollout of web 1 stops"]);
}

#[test]
fn a_release_that_new_machines_refuse_is_reported_until_that_is_mended() {
    let fleet = Fleet::joined(&["a"]);
    fleet.write("web/component.toml", "name = 'web'\nrun = ['sleep', '600']");
    fleet.write("plan.toml", "bake_s = 0\ntrial_s = 1");
    replace_key(&fleet, "operator", 1, "@a");
    let is_reported = || fleet.ok("status @a").contains("new machines refuse it");

    deploy(&fleet, "1", "");
    replace_key(&fleet, "release", 1, "--agent none");
    assert!(!is_reported());
    fleet.says("fleet sync --force @a", 0, &["web 1 is done, but new machines refuse it"]);
    assert!(is_reported());
    fleet.says("doctor @a", 1, &["new machines refuse it"]);
    deploy(&fleet, "2", "--force");
    assert!(!is_reported());

    replace_key(&fleet, "release", 2, "--agent none");
    fleet.ok("fleet sync --force @a");
    assert!(is_reported());
    fleet.ok("fleet rotate @a");
    assert!(!is_reported());
}

//! Release limits in the root-signed policy: a release key alone cannot widen waves or run services as other users.

use std::sync::Arc;
use std::time::Duration;

use groundswell_lab::demo::publisher::build_unsigned;
use groundswell_protocol::facts::{Fact, RolloutId, Statement};
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::trust::manifest::{Manifest, ReleaseOrder};
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys;

use super::drafts::begin;
use super::trees;
use crate::support::{Fleet, assert_holds_for, block_on, until};

/// Makes the next policy with these limits, and waits until every agent has it.
fn set_limits(fleet: &Fleet, limits: &str) {
    let knows_all = || {
        fleet.machine(0).status().is_some_and(|all| all.node.members.iter().all(|one| one.agent.is_some()))
    };
    until("the first agent knows what the others run", knows_all);
    fleet.write("limits.toml", limits);
    fleet.ok("fleet rotate --limits limits.toml @n01");
    fleet.until_all("everybody has the new policy", |status| status.node.policy == 2);
}

#[test]
fn a_release_outside_the_limits_is_not_built_and_starts_nowhere() {
    let fleet = begin(3);
    let done = fleet.publish_tree("1.0", 1, &[], trees::plan());
    fleet.until_installed("1.0", &fleet.all());
    set_limits(&fleet, "ladder = [{ nodes = 1 }]\ntrial_s = 1\n");

    let hasty = Plan { ladder: vec![Rung::Permille(1_000)], ..trees::plan() };
    let mut draft = fleet.draft("2.0", 2);
    draft.plan = hasty.clone();
    let why = build_unsigned(&fleet.directory(), &draft).expect_err("a wave that is too large").why;
    assert!(why.contains("policy 2") && why.contains("opens 3, and the policy allows 1"), "{why}");

    // Sign directly, as someone with a stolen key would, skipping the checks of `swell release build`.
    let key = keys::read(&fleet.directory().key_path(RoleName::Release, 1)).expect("a key");
    let order = ReleaseOrder { epoch: 0, sequence: 2 };
    let manifest =
        Manifest { order, version: "hasty".to_owned(), plan: hasty, ..done.manifest().as_ref().clone() };
    let fact = Fact::sign(done.fleet(), Statement::Manifest(Arc::new(manifest)), &[&key]);
    let rollout = RolloutId(fact.id);
    block_on(fleet.client(0).submit(&fact.signed)).expect("a valid release");
    until("everybody holds it back", || {
        fleet.all_see(&fleet.all(), rollout, |known| known.hold == Hold::OutsideLimits)
    });
    assert_holds_for(Duration::from_secs(2), "nobody opens it", || {
        let known = fleet.rollout(0, rollout);
        known.is_some_and(|known| known.open == 0) && fleet.active_version(0).as_deref() == Some("1.0")
    });

    // The held release does not block later ones.
    fleet.publish_tree("3.0", 3, &[], trees::plan());
    fleet.until_installed("3.0", &fleet.all());
}

#[test]
fn a_component_whose_user_is_not_allowed_is_not_updated() {
    let fleet = begin(3);
    fleet.publish_tree("1.0", 1, &[], trees::plan());
    fleet.until_installed("1.0", &fleet.all());
    set_limits(&fleet, "users = [\"somebody-else\"]\n");
    fleet.publish_tree("2.0", 2, &[], trees::plan());
    until("the canary reports why it waits", || {
        for index in fleet.all() {
            let Some(status) = fleet.machine(index).status() else { continue };
            if format!("{:?}", status.node).contains("policy allows somebody-else") {
                return true;
            }
        }
        false
    });
    assert!(fleet.all_hold(&fleet.all(), "1.0"));
}

//! Budgets of unavailable machines, and the leases behind them.

use std::assert_matches;

use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::status::gates::Wait;
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::unavailable::Unavailable;

use super::fleet::Fleet;
use super::fleet::fixtures::plan;
use super::fleet::labelled::MINUTE;

fn three_zones(count: usize) -> Fleet {
    Fleet::labelled(count, |node| (["a", "b", "c"][node % 3], "r"))
}

fn budget(zone: u32, fleet: u32) -> Plan {
    let unavailable = Unavailable { zone: Some(Rung::Nodes(zone)), fleet: Some(Rung::Nodes(fleet)) };
    Plan { unavailable, ladder: vec![Rung::Permille(1000)], ..plan() }
}

#[test]
fn two_rollouts_share_a_budget_on_a_lossy_network() {
    for seed in [0, 3] {
        let mut fleet = three_zones(10);
        fleet.seed(seed);
        fleet.network.loss_permille = 50 * seed;
        fleet.network.duplicate_permille = 100;
        fleet.network.jitter_ms = 40 * seed;
        let rollouts =
            ["web", "base"].map(|name| fleet.publish_manifest(fleet.manifest_of(name, 1, budget(1, 2))));
        rollouts.into_iter().for_each(|rollout| fleet.await_all(rollout, Stage::Confirmed));
        assert_eq!(fleet.most_on_trial(|_| true), 2, "seed {seed}");
        assert!((0..3).all(|zone| fleet.most_on_trial(|node| node % 3 == zone) == 1), "seed {seed}");
    }
}

#[test]
fn a_lease_outlasts_a_split_and_the_restart_of_all_grantors() {
    let mut fleet = three_zones(7);
    let rollout = fleet.publish_plan(Plan { trial_s: 40, ..budget(1, 1) });
    assert!(fleet.run_until(MINUTE, |fleet| !fleet.tried(rollout).is_empty()));
    let holder = fleet.tried(rollout).pop_first().unwrap();
    let others: Vec<usize> = (0..7).filter(|node| *node != holder).collect();
    others.iter().for_each(|node| fleet.crash(*node));
    others.iter().for_each(|node| fleet.start(*node));
    fleet.advance(Span::seconds(15));
    fleet.partition(&[&others, &[holder]]);
    fleet.advance(MINUTE);
    assert_eq!(fleet.tried(rollout).len(), 1);
    // Its release was lost in the split.
    fleet.partition(&[]);
    assert!(fleet.run_until(Span::seconds(20), |fleet| fleet.tried(rollout).len() == 2));
    assert_eq!(fleet.most_on_trial(|_| true), 1);
}

#[test]
fn a_machine_that_is_down_uses_up_its_zones_budget() {
    let mut fleet = three_zones(6);
    fleet.crash(0);
    fleet.advance(Span::seconds(11));
    let rollout = fleet.publish_plan(Plan { stage_s: 5, hold_s: 20, ..budget(1, 3) });
    fleet.advance(MINUTE.times(2));
    assert_eq!(Vec::from_iter(fleet.tried(rollout)), [1, 2, 4, 5]);
    let gates = fleet.rollout(3, rollout).unwrap().gates;
    assert_matches!(gates.my_wait, Some(Wait::Lease { refused: true, .. }), "{gates:?}");
    assert_eq!(
        (gates.full[0].zone.as_deref(), &gates.full[0].silent[..]),
        (Some("a"), &[fleet.machines[0].id][..])
    );
    fleet.start(0);
    fleet.await_all(rollout, Stage::Confirmed);
}

#[test]
fn the_smallest_fleets_get_leases_too() {
    for count in 1..=3 {
        let mut fleet = three_zones(count);
        let rollout = fleet.publish_plan(budget(1, 1));
        fleet.await_all(rollout, Stage::Confirmed);
    }
}

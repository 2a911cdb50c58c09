//! Key revocation: once a policy removes a key and lists the ended rollouts, nothing else signed by that key counts.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::node::InputVerdict;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::kill::Kill;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::policy::{EndedRollout, Role};

use crate::fleet::Fleet;
use crate::fleet::fixtures::{key, web};

const MINUTE: Span = Span::seconds(60);

/// A fleet of agents of this version on which release 1 is done.
fn fleet_with_a_release(count: usize) -> (Fleet, RolloutId) {
    let mut fleet = Fleet::bare(count);
    fleet.install_first();
    fleet.start_all();
    assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
    let good = fleet.publish(0, 1, "1.0");
    assert!(fleet.run_until(MINUTE, |f| f.all_at(good, Stage::Confirmed)));
    (fleet, good)
}

/// The next policy, with new release and operator keys. `ended` holds (rollout, is done) pairs.
fn rotation(fleet: &Fleet, ended: &[(RolloutId, bool)]) -> (SignedFact, KeyPair) {
    let before = (&fleet.fixtures.policy_fact, &fleet.fixtures.policy);
    let new = key("new release");
    let mut ended: Vec<_> =
        ended.iter().map(|(rollout, done)| EndedRollout { rollout: rollout.0, done: *done }).collect();
    ended.sort_unstable();
    let (policy, _) = fleet.fixtures.next_policy(before, &[&fleet.fixtures.root], |policy| {
        policy.roles.release = Role::new(vec![new.public()], 1);
        policy.roles.operator = Role::new(vec![key("new operator").public()], 1);
        policy.ended = Some(ended);
    });
    (policy.signed, new)
}

fn runs(fleet: &Fleet, version: &str) -> bool {
    let tree = Digest::of(version.as_bytes());
    fleet.machines.iter().all(|machine| machine.slot.get(&web()) == Some(&tree))
}

#[test]
fn a_duplicate_sequence_signed_by_a_removed_key_stops_nothing() {
    let (mut fleet, good) = fleet_with_a_release(4);
    let (policy, new) = rotation(&fleet, &[(good, true)]);
    assert_eq!(fleet.submit(0, policy), InputVerdict::Accepted);
    fleet.advance(Span::seconds(20));
    let (_, duplicate) = fleet.release(1, "1.0-stolen");
    for node in 0..4 {
        assert_ne!(fleet.submit(node, duplicate.clone()), InputVerdict::Accepted);
    }
    fleet.advance(MINUTE);
    assert!(runs(&fleet, "1.0"));
    // The new key can publish as usual.
    let mut manifest = fleet.fixtures.manifest(2, "2.0");
    manifest.policy = 2;
    let fact = Fact::sign(fleet.fixtures.fleet, Statement::Manifest(manifest.clone().into()), &[&new]);
    let next = RolloutId(fact.id);
    fleet.register_release(next, &manifest);
    fleet.submit(1, fact.signed);
    assert!(fleet.run_until(MINUTE, |f| f.all_at(next, Stage::Confirmed)));
}

/// Nodes that received the forged release before the rotation converge with the rest, also after a restart.
#[test]
fn rotation_restores_a_release_that_a_stolen_key_had_stopped() {
    let (mut fleet, good) = fleet_with_a_release(5);
    fleet.partition(&[&[0, 1, 2], &[3, 4]]);
    let (_, duplicate) = fleet.release(1, "1.0-stolen");
    fleet.submit(3, duplicate);
    let stopped = |f: &Fleet, node| f.rollout(node, good).is_some_and(|r| r.ending == Some(Ending::Stopped));
    assert!(fleet.run_until(MINUTE, |f| stopped(f, 3) && stopped(f, 4)));
    fleet.advance(Span::seconds(20));
    assert!(!runs(&fleet, "1.0"));
    let (policy, _) = rotation(&fleet, &[(good, true)]);
    fleet.submit(0, policy);
    fleet.partition(&[]);
    assert!(fleet.run_until(MINUTE.times(3), |f| runs(f, "1.0") && !stopped(f, 0) && !stopped(f, 4)));
    fleet.crash(4);
    fleet.start(4);
    fleet.advance(MINUTE);
    assert!(runs(&fleet, "1.0"));
}

#[test]
fn removing_a_key_ends_its_rollouts_in_progress() {
    let (mut fleet, good) = fleet_with_a_release(4);
    let mut manifest = fleet.fixtures.manifest(7, "stolen");
    manifest.plan.bake_s = 100;
    let (stolen, fact) = fleet.sign(manifest);
    fleet.submit(2, fact.clone());
    let first = fleet.rank_order(stolen)[0];
    assert!(fleet.run_until(MINUTE, |f| f.stage(first, stolen) == Some(Stage::Healthy)));
    let (policy, _) = rotation(&fleet, &[(good, true)]);
    fleet.submit(0, policy);
    assert!(
        fleet.run_until(MINUTE, |f| runs(f, "1.0") && (0..4).all(|node| f.rollout(node, stolen).is_none()))
    );
    assert_ne!(fleet.submit(2, fact), InputVerdict::Accepted, "it cannot be resubmitted");
}

#[test]
fn a_kill_needs_the_operators_key_outlasts_a_restart_and_ends_with_that_key() {
    let (mut fleet, good) = fleet_with_a_release(4);
    let flag = "new".to_owned();
    let reason = String::new();
    let kill = Kill { register: 0, policy: 1, counter: 1, flag, variant: None, reason, is_lifted: false };
    let [forged, signed] = [&fleet.fixtures.release, &fleet.fixtures.operator]
        .map(|key| Fact::sign(fleet.fixtures.fleet, Statement::Kill(kill.clone().into()), &[key]).signed);
    let holders = |fleet: &Fleet| (0..4).filter(|node| !fleet.status(*node).kills.is_empty()).count();
    assert_ne!(fleet.submit(0, forged), InputVerdict::Accepted);
    assert_eq!(fleet.submit(0, signed.clone()), InputVerdict::Accepted);
    fleet.advance(Span::seconds(1));
    fleet.crash(3);
    fleet.start(3);
    assert_eq!(holders(&fleet), 4);

    fleet.submit(0, rotation(&fleet, &[(good, true)]).0);
    fleet.advance(MINUTE);
    assert_ne!(fleet.submit(1, signed), InputVerdict::Accepted);
    assert_eq!(holders(&fleet), 0);
}

#[test]
fn a_removed_operator_key_is_refused_but_its_earlier_stops_remain() {
    let (mut fleet, good) = fleet_with_a_release(4);
    let bad = fleet.publish(0, 2, "2.0");
    fleet.command(0, bad, Instruction::Stop);
    fleet.advance(Span::seconds(30));
    let (policy, _) = rotation(&fleet, &[(good, true), (bad, false)]);
    fleet.submit(0, policy);
    fleet.advance(Span::seconds(30));
    let late = fleet.fixtures.command(good, Instruction::Stop);
    assert_ne!(fleet.submit(1, late), InputVerdict::Accepted);
    fleet.advance(MINUTE);
    assert!(runs(&fleet, "1.0"));
    assert_eq!(fleet.rollout(0, bad).unwrap().ending, Some(Ending::Stopped));
}

#[test]
fn a_revert_skips_all_releases_of_the_stolen_key() {
    let (mut fleet, good) = fleet_with_a_release(4);
    for (sequence, version) in [(2, "first"), (3, "second")] {
        let mut manifest = fleet.fixtures.manifest(sequence, version);
        manifest.plan.bake_s = 600;
        manifest.plan.hold_s = 3_600;
        manifest.plan.revert_spread_s = 20;
        let (stolen, fact) = fleet.sign(manifest);
        fleet.submit(0, fact);
        fleet.command(0, stolen, Instruction::Promote(4));
        assert!(fleet.run_until(MINUTE, |f| f.all_at(stolen, Stage::Healthy)));
    }
    let (policy, _) = rotation(&fleet, &[(good, true)]);
    fleet.submit(0, policy);
    assert!(fleet.run_until(MINUTE, |f| runs(f, "1.0")));
}

#[test]
fn new_limits_hold_a_member_that_was_open_already_until_an_operator_promotes() {
    let (mut fleet, _) = fleet_with_a_release(4);
    let (hasty, fact) = fleet.release(2, "2.0");
    let first = fleet.rank_order(hasty)[0];
    fleet.fetch_ms.insert(first, 8_000);
    fleet.submit(0, fact);
    assert!(fleet.run_until(MINUTE, |f| f.rollout(first, hasty).is_some_and(|status| status.open > 0)));
    let limits = ReleaseLimits { trial_s: 900, ..ReleaseLimits::default() };
    let before = (&fleet.fixtures.policy_fact, &fleet.fixtures.policy);
    let (policy, _) =
        fleet.fixtures.next_policy(before, &[&fleet.fixtures.root], |p| p.limits = Some(limits));
    fleet.submit(0, policy.signed);
    fleet.advance(Span::seconds(20));
    assert!(runs(&fleet, "1.0") && fleet.all_at(hasty, Stage::Staged));
    fleet.command(0, hasty, Instruction::Promote(4));
    assert!(fleet.run_until(MINUTE, |f| f.all_at(hasty, Stage::Confirmed)));
}

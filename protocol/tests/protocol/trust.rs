//! Policies, censuses and signing rights: key rotation, revocation, clones and late joiners.

use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, KeySignature, RolloutId, Statement};
use groundswell_protocol::identity::{KeyPair, Signature};
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::status::Signing;
use groundswell_protocol::node::{Event, Input, InputVerdict, Record, Refusal};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::limits::{Approval, ReleaseLimits};
use groundswell_protocol::trust::manifest::ReleaseOrder;
use groundswell_protocol::trust::plan::Rung;
use groundswell_protocol::trust::policy::Role;

use crate::fleet::Fleet;
use crate::fleet::fixtures::{key, web};
use crate::fleet::machine::Machine;

const MINUTE: Span = Span::seconds(60);

fn ready(count: usize) -> Fleet {
    let mut fleet = Fleet::new(count);
    assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
    fleet
}

fn role(name: &str) -> Role {
    Role::new(vec![key(name).public()], 1)
}

#[test]
fn policies_form_a_chain_signed_by_the_old_and_the_new_root() {
    let mut fleet = ready(3);
    let fixtures = fleet.fixtures.clone();
    let new_root = key("root 2");
    let first = (&fixtures.policy_fact, &fixtures.policy);
    let (two, policy_two) =
        fixtures.next_policy(first, &[&fixtures.root, &new_root], |p| p.roles.root = role("root 2"));
    let (alone, _) = fixtures.next_policy(first, &[&new_root], |p| p.roles.root = role("root 2"));
    let (three, policy_three) = fixtures.next_policy((&two, &policy_two), &[&new_root], |p| p.epoch = 2);
    let (lower, _) = fixtures.next_policy((&three, &policy_three), &[&new_root], |p| p.epoch = 1);
    let (stray, _) =
        fixtures.next_policy((&three, &policy_three), &[&new_root], |p| p.previous = Digest([7; 32]));
    assert_eq!(fleet.submit(0, alone.signed), InputVerdict::Refused(Refusal::Unsigned));
    assert_eq!(fleet.submit(0, three.signed.clone()), InputVerdict::Refused(Refusal::MissingParent));
    assert_eq!(fleet.submit(0, two.signed), InputVerdict::Accepted);
    assert_eq!(fleet.submit(0, three.signed), InputVerdict::Accepted);
    assert_eq!(fleet.submit(0, lower.signed), InputVerdict::Refused(Refusal::BrokenChain));
    assert_eq!(fleet.submit(0, stray.signed), InputVerdict::Refused(Refusal::BrokenChain));
    assert!(fleet.run_until(MINUTE, |f| f.running().all(|n| f.status(n).policy == 3)));
    // A new epoch recovers from a sequence number that an attacker has exhausted.
    let far = fleet.publish(0, u64::MAX, "9.9");
    fleet.advance(Span::seconds(20));
    let status = fleet.rollout(1, far).unwrap();
    assert_eq!((status.open, status.hold), (0, Hold::SequenceTooFar));
    let mut fix = fixtures.manifest(1, "1.0");
    fix.policy = 3;
    fix.order = ReleaseOrder { epoch: 2, sequence: 1 };
    let (fix, fact) = fleet.sign(fix);
    fleet.submit(0, fact);
    assert!(fleet.run_until(MINUTE, |f| f.all_at(fix, Stage::Confirmed)));
}

#[test]
fn two_policies_of_one_version_are_both_kept_and_reported_as_a_conflict() {
    let mut fleet = ready(3);
    let fixtures = fleet.fixtures.clone();
    let first = (&fixtures.policy_fact, &fixtures.policy);
    let (one, _) = fixtures.next_policy(first, &[&fixtures.root], |p| p.expires += 1);
    let (other, _) = fixtures.next_policy(first, &[&fixtures.root], |p| p.expires += 2);
    fleet.submit(0, one.signed);
    fleet.submit(2, other.signed);
    assert!(fleet.run_until(MINUTE, |f| f.running().all(|n| f.status(n).conflict)));
    fleet.advance(MINUTE);
    assert!(fleet.has_converged());
}

/// Adding an invalid signature in the new key's name must not help.
#[test]
fn a_manifest_of_a_revoked_key_is_not_opened() {
    let mut fleet = ready(3);
    let fixtures = fleet.fixtures.clone();
    let first = (&fixtures.policy_fact, &fixtures.policy);
    let (two, _) = fixtures.next_policy(first, &[&fixtures.root], |p| p.roles.release = role("release 2"));
    fleet.submit(0, two.signed);
    let (stolen, mut fact) = fleet.release(1, "1.0");
    let noise = KeySignature { key: key("release 2").public(), signature: Signature([1; 64]) };
    fact.signatures.push(noise);
    fact.signatures.sort_unstable();
    assert_eq!(fleet.submit(0, fact), InputVerdict::Accepted, "it is valid under its own policy");
    fleet.advance(MINUTE);
    let status = fleet.rollout(1, stolen).unwrap();
    assert_eq!((status.open, status.hold), (0, Hold::SignersRevoked));
}

/// One stolen release key must not reach every machine at once.
#[test]
fn a_release_outside_the_policy_limits_neither_opens_nor_blocks_others() {
    let mut fleet = ready(4);
    let fixtures = fleet.fixtures.clone();
    let first = (&fixtures.policy_fact, &fixtures.policy);
    let slow = fixtures.manifest(1, "1.0");
    let trial_s = slow.plan.trial_s;
    let limits = ReleaseLimits { ladder: vec![Rung::Nodes(1)], trial_s, ..ReleaseLimits::default() };
    let (two, _) = fixtures.next_policy(first, &[&fixtures.root], |p| p.limits = Some(limits));
    fleet.submit(0, two.signed);
    let (good, fact) = fleet.sign(slow);
    fleet.submit(0, fact);
    fleet.advance(Span::seconds(5));
    // Signed under the policy before, which had no limits.
    let mut all_at_once = fleet.fixtures.manifest(2, "2.0");
    all_at_once.plan.ladder = vec![Rung::Permille(1000)];
    let (stolen, fact) = fleet.sign(all_at_once);
    assert_eq!(fleet.submit(0, fact), InputVerdict::Accepted);
    assert!(fleet.run_until(MINUTE.times(4), |f| f.all_at(good, Stage::Confirmed)));
    let status = fleet.rollout(1, stolen).unwrap();
    assert_eq!((status.open, status.hold), (0, Hold::OutsideLimits));
    assert!(status.outside_limits.unwrap().contains("opens 4, and the policy allows 1"));
}

#[test]
fn a_release_waits_for_the_approvals_that_the_policy_asks_for() {
    let mut fleet = Fleet::bare(4);
    fleet.start_all();
    assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
    let fixtures = fleet.fixtures.clone();
    let first = (&fixtures.policy_fact, &fixtures.policy);
    let scanner = key("scanner");
    let approval = Approval { name: "scan".to_owned(), keys: vec![scanner.public()], threshold: 1 };
    let limits = ReleaseLimits { approvals: vec![approval], ..ReleaseLimits::default() };
    let (two, _) = fixtures.next_policy(first, &[&fixtures.root], |p| p.limits = Some(limits));
    fleet.submit(0, two.signed);
    fleet.advance(Span::seconds(5));

    let (unscanned, fact) = fleet.sign(fixtures.manifest(1, "1.0"));
    assert_eq!(fleet.submit(0, fact), InputVerdict::Accepted);
    fleet.advance(Span::seconds(20));
    let status = fleet.rollout(1, unscanned).unwrap();
    assert_eq!((status.open, status.hold), (0, Hold::OutsideLimits));
    assert!(status.outside_limits.unwrap().contains("the approval `scan`"));

    let mut manifest = fixtures.manifest(2, "2.0");
    manifest.policy = 2;
    let statement = Statement::Manifest(Arc::new(manifest.clone()));
    let fact = Fact::sign(fixtures.fleet, statement, &[&fixtures.release, &scanner]);
    let (scanned, stripped) = fleet.sign(manifest);
    assert_eq!(scanned, RolloutId(fact.id));
    // A copy relayed without its approval must not shadow the complete one.
    for index in 0..4 {
        assert_eq!(fleet.submit(index, stripped.clone()), InputVerdict::Refused(Refusal::Unsigned));
    }
    assert_eq!(fleet.submit(0, fact.signed), InputVerdict::Accepted);
    assert!(fleet.run_until(MINUTE.times(4), |f| f.all_at(scanned, Stage::Confirmed)));
}

#[test]
fn only_authorised_keys_with_valid_signatures_are_listed_as_signers() {
    let mut fleet = ready(3);
    let fixtures = fleet.fixtures.clone();
    let absent = key("absent");
    let stranger = key("stranger");
    let both = Role::new(vec![fixtures.release.public(), absent.public()], 1);
    let first = (&fixtures.policy_fact, &fixtures.policy);
    let (two, _) = fixtures.next_policy(first, &[&fixtures.root], |p| p.roles.release = both);
    fleet.submit(0, two.signed);

    let statement = Statement::Manifest(Arc::new(fixtures.manifest(1, "1.0")));
    let mut fact = Fact::sign(fixtures.fleet, statement, &[&fixtures.release, &stranger]);
    fact.signed.signatures.push(KeySignature { key: absent.public(), signature: Signature([7; 64]) });
    fact.signed.signatures.sort_unstable();
    assert_eq!(fleet.submit(0, fact.signed), InputVerdict::Accepted);
    let signed_by = fleet.rollout(0, RolloutId(fact.id)).unwrap().signed_by;
    assert_eq!(signed_by.iter().map(|signer| signer.key).collect::<Vec<_>>(), [fixtures.release.public()]);
}

#[test]
fn a_manifest_that_old_and_new_keys_sign_outlives_a_rotation() {
    let mut fleet = ready(3);
    let fixtures = fleet.fixtures.clone();
    let first = (&fixtures.policy_fact, &fixtures.policy);
    let (two, _) = fixtures.next_policy(first, &[&fixtures.root], |p| p.roles.release = role("release 2"));
    let (rollout, fact) = fleet.release(1, "1.0");
    let (_, statement) = Fact::read_body(&fact.body, None).unwrap();
    let both = Fact::sign(fixtures.fleet, statement, &[&fixtures.release, &key("release 2")]);
    fleet.submit(0, both.signed);
    fleet.submit(0, two.signed);
    assert!(fleet.run_until(MINUTE, |f| f.all_at(rollout, Stage::Confirmed)));
}

#[test]
fn commands_under_a_policy_older_than_the_release_are_refused() {
    let mut fleet = ready(3);
    let fixtures = fleet.fixtures.clone();
    let first = (&fixtures.policy_fact, &fixtures.policy);
    let (two, _) = fixtures.next_policy(first, &[&fixtures.root], |p| p.roles.operator = role("operator 2"));
    fleet.submit(0, two.signed);
    let mut manifest = fixtures.manifest(1, "1.0");
    manifest.policy = 2;
    let (rollout, fact) = fleet.sign(manifest);
    fleet.submit(0, fact);
    let stale = fixtures.command_under(1, &fixtures.operator, rollout, Instruction::Stop);
    assert_eq!(fleet.submit(0, stale), InputVerdict::Refused(Refusal::StalePolicy));
    let revoked = fixtures.command_under(2, &fixtures.operator, rollout, Instruction::Stop);
    assert_eq!(fleet.submit(0, revoked), InputVerdict::Refused(Refusal::Unsigned));
    let good = fixtures.command_under(2, &key("operator 2"), rollout, Instruction::Stop);
    assert_eq!(fleet.submit(0, good), InputVerdict::Accepted);
}

#[test]
fn a_revoked_enrol_key_cannot_override_its_successors_census() {
    let mut fleet = ready(3);
    let fixtures = fleet.fixtures.clone();
    let members: Vec<_> = fixtures.nodes.iter().map(KeyPair::public).collect();
    let first = (&fixtures.policy_fact, &fixtures.policy);
    let (two, _) = fixtures.next_policy(first, &[&fixtures.root], |p| p.roles.enrol = role("enrol 2"));
    fleet.submit(0, two.signed);
    let (good, _) = fixtures.next_census(2, 2, &members, &key("enrol 2"));
    assert_eq!(fleet.submit(0, good.signed), InputVerdict::Accepted);
    let sybils: Vec<_> = (0..50).map(|n| key(&format!("sybil {n}")).public()).collect();
    let (stolen, _) = fixtures.next_census(99, 1, &sybils, &fixtures.enrol);
    fleet.submit(0, stolen.signed);
    fleet.advance(MINUTE);
    for node in 0..3 {
        assert_eq!(fleet.status(node).census, 2);
        assert_eq!(fleet.status(node).signing, Signing::Yes);
    }
}

#[test]
fn a_node_enrolled_after_signing_installs_a_release_only_once_it_is_done() {
    let mut fleet = ready(4);
    let fixtures = fleet.fixtures.clone();
    let late = key("late");
    let mut members: Vec<_> = fixtures.nodes.iter().map(KeyPair::public).collect();
    members.push(late.public());
    let (census, _) = fixtures.next_census(2, 1, &members, &fixtures.enrol);
    let mut machine = Machine::new(late, [web()].into(), Arc::default());
    for fact in [&fixtures.policy_fact, &fixtures.census, &census] {
        let record = Record::Fact(fact.signed.clone());
        machine.disk.durable.insert(record.key(fixtures.fleet), record);
    }
    fleet.machines.push(machine);
    fleet.network.group.push(0);
    let rollout = fleet.publish(0, 1, "1.0");
    assert!(fleet.run_until(MINUTE, |f| f.rollout(0, rollout).is_some_and(|r| r.open >= 1)));
    fleet.submit(0, census.signed);
    fleet.start(4);
    assert!(fleet.run_until(MINUTE, |f| f.rollout(4, rollout).is_some_and(|r| r.open >= 3)));
    assert_eq!(fleet.stage(4, rollout), Some(Stage::NotMine));
    assert_eq!(fleet.rollout(4, rollout).unwrap().my_rank, None);
    assert!(fleet.run_until(MINUTE.times(2), |f| f.all_at(rollout, Stage::Confirmed)));
    let done = fleet.first_event(|e| matches!(e, Event::Done { .. })).unwrap().0;
    let switched = |e: &Event| matches!(e, Event::Switched { .. });
    assert!(fleet.events.iter().find(|(_, node, e)| *node == 4 && switched(e)).unwrap().0 >= done);
}

/// A series of bad releases must not evict the done release that an offline node needs.
#[test]
fn a_node_that_was_offline_ends_on_the_newest_done_release() {
    let mut fleet = ready(5);
    fleet.crash(4);
    let good = fleet.publish(0, 1, "1.0");
    assert!(fleet.run_until(MINUTE.times(5), |f| f.all_at(good, Stage::Confirmed)));
    for (sequence, version) in [(2, "2.0"), (3, "3.0"), (4, "4.0"), (5, "5.0")] {
        for node in 0..5 {
            fleet.set_unhealthy(node, version, true);
        }
        fleet.publish(0, sequence, version);
        fleet.advance(MINUTE.times(3));
    }
    assert!(fleet.rollout(0, good).is_some(), "the newest done is kept");
    let kept = fleet.status(0).rollouts.len();
    assert!(kept <= 4, "{kept} rollouts are kept");
    fleet.start(4);
    assert!(fleet.run_until(MINUTE.times(5), |f| f.stage(4, good) == Some(Stage::Confirmed)));
    fleet.advance(MINUTE.times(3));
    assert!(fleet.has_converged());
    assert_eq!(fleet.machines[4].runs.get(&web()), Some(&Digest::of(b"1.0")));
}

/// A node signs nothing until it has recovered its earlier statements from peers.
#[test]
fn a_node_alone_signs_nothing() {
    let mut fleet = Fleet::bare(4);
    fleet.start(0);
    fleet.advance(MINUTE.times(10));
    assert_eq!(fleet.status(0).signing, Signing::Recovering { heard: 0, needed: 2 });
    fleet.start(1);
    fleet.advance(MINUTE);
    assert_eq!(fleet.status(0).signing, Signing::Recovering { heard: 1, needed: 2 });
    fleet.start(2);
    assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
}

/// Regression (simulator seed 1057, 98 machines): a recovering node kept asking its only linked elector, which never
/// answered, and tried no other.
#[test]
fn an_unresponsive_elector_does_not_block_recovery() {
    let mut fleet = Fleet::bare(4);
    [1, 2, 3].into_iter().for_each(|node| fleet.start(node));
    assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
    fleet.crash(3);
    // Isolate it during startup so that it has no other link.
    fleet.network.group[0] = 9;
    fleet.start(0);
    fleet.network.group[0] = 0;
    let silent = fleet.machines[3].id;
    fleet.input(0, Input::LinkUp(silent));
    assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
}

/// S10 after restoring an old disk image. The checker compares each signed fact with those sent earlier.
#[test]
fn a_node_with_a_restored_disk_rejoins_without_contradicting_itself() {
    let mut fleet = ready(4);
    let (rollout, fact) = fleet.release(1, "1.0");
    let victim = fleet.rank_order(rollout)[0];
    let image = fleet.machines[victim].disk.durable.clone();
    let slot = fleet.machines[victim].slot.clone();
    fleet.crash(victim);
    fleet.start(victim);
    fleet.submit((victim + 1) % 4, fact);
    assert!(fleet.run_until(MINUTE, |f| f.stage(victim, rollout) == Some(Stage::Healthy)));
    fleet.crash(victim);
    fleet.machines[victim].disk.durable = image;
    fleet.machines[victim].slot = slot;
    fleet.start(victim);
    assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
    assert!(fleet.status(victim).boot >= 3, "a boot number known to peers is not reused");
    assert!(fleet.run_until(MINUTE.times(3), |f| f.all_at(rollout, Stage::Confirmed)));
    assert_eq!(fleet.first_event(|e| matches!(e, Event::Cloned)), None);
}

/// The peers that a restored node asks may have restarted and lost its beacons. When it later receives an old beacon of
/// its own, it raises its boot number.
#[test]
fn a_restored_node_does_not_mistake_its_old_beacon_for_a_clone() {
    let mut fleet = ready(4);
    let victim = 3;
    let image = fleet.machines[victim].disk.durable.clone();
    for _ in 0..3 {
        fleet.crash(victim);
        fleet.start(victim);
        assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
    }
    fleet.advance(MINUTE.times(2));
    let boot = fleet.status(victim).boot;
    fleet.crash(victim);
    for forgetful in [1, 2] {
        fleet.crash(forgetful);
        fleet.start(forgetful);
    }
    assert!(fleet.run_until(MINUTE, |f| (0..3).all(|node| f.status(node).signing == Signing::Yes)));
    // Isolate the only node that still holds the beacon.
    fleet.network.group[0] = 9;
    fleet.machines[victim].disk.durable = image;
    fleet.start(victim);
    assert!(fleet.run_until(MINUTE, |f| f.status(3).signing == Signing::Yes));
    assert!(fleet.status(victim).boot <= boot, "no reachable peer knew its boot number");
    fleet.network.group[0] = 0;
    assert!(
        fleet.run_until(MINUTE.times(5), |f| f.status(3).boot > boot && f.status(3).signing == Signing::Yes)
    );
    assert_eq!(fleet.first_event(|e| matches!(e, Event::Cloned)), None);
}

#[test]
fn one_of_two_machines_with_the_same_key_stops_signing() {
    let mut fleet = ready(4);
    let fixtures = fleet.fixtures.clone();
    let mut clone = Machine::new(fixtures.nodes[1].clone(), [web()].into(), Arc::default());
    clone.disk.durable = fleet.machines[1].disk.durable.clone();
    // Gives the clone different entropy.
    clone.generation = 100;
    clone.slot = fleet.machines[1].slot.clone();
    fleet.machines.push(clone);
    fleet.network.group.push(0);
    fleet.start(4);
    assert!(fleet.run_until(MINUTE.times(3), |f| f.first_event(|e| matches!(e, Event::Cloned)).is_some()));
    let silent = [1, 4].into_iter().filter(|node| fleet.status(*node).signing == Signing::Cloned).count();
    assert!(silent >= 1);
}

#[test]
fn a_node_that_receives_nothing_suspects_a_freeze() {
    let mut fleet = ready(4);
    fleet.advance(MINUTE.times(15));
    let frozen = |e: &Event| matches!(e, Event::FreezeSuspected { .. });
    assert_eq!(fleet.first_event(frozen), None);
    for machine in &mut fleet.machines[1..4] {
        machine.crash();
    }
    fleet.advance(MINUTE.times(15));
    assert_eq!(fleet.count_events(|node, e| node == 0 && frozen(e)), 1, "links are up but silent");
}

#[test]
fn a_retired_node_signs_no_more_and_its_beacons_are_forgotten() {
    let mut fleet = ready(4);
    let fixtures = fleet.fixtures.clone();
    let members: Vec<_> = fixtures.nodes[..3].iter().map(KeyPair::public).collect();
    let (census, _) = fixtures.next_census(2, 1, &members, &fixtures.enrol);
    let Statement::Census(body) = census.statement.clone() else { unreachable!() };
    fleet.submit(0, census.signed);
    assert!(fleet.run_until(MINUTE, |f| f.running().all(|n| f.status(n).census == 2)));
    assert_eq!(fleet.status(3).signing, Signing::NotEnrolled);
    let mut manifest = fixtures.manifest(1, "1.0");
    manifest.census = census.id;
    let (rollout, fact) = fleet.sign_for(manifest, &body);
    fleet.submit(0, fact);
    assert!(fleet.run_until(MINUTE, |f| (0..3).all(|n| f.stage(n, rollout) == Some(Stage::Confirmed))));
    assert_ne!(fleet.stage(3, rollout), Some(Stage::Confirmed));
}

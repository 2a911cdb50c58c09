//! Failing disks, crashes at any write, and releases that crash the machine.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Failure, VoteState};
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::{Event, Input};
use groundswell_protocol::time::Span;

use crate::fleet::effects::frames_of;
use crate::fleet::machine::DiskMode;
use crate::fleet::{FIRST, Fleet};

const MINUTE: Span = Span::seconds(60);

fn tree(version: &str) -> Digest {
    Digest::of(version.as_bytes())
}

fn ready(count: usize) -> Fleet {
    let mut fleet = Fleet::new(count);
    assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
    fleet
}

fn runs(fleet: &Fleet, node: usize) -> Option<Digest> {
    fleet.machines[node].runs.values().next().copied()
}

/// The checker verifies that nothing signed is sent early. This test adds that the rollout waits, then resumes.
#[test]
fn a_rollout_waits_until_writes_are_durable() {
    for mode in [DiskMode::Stalled, DiskMode::Failing] {
        let mut fleet = ready(4);
        for node in 0..4 {
            fleet.set_disk(node, mode);
        }
        let rollout = fleet.publish(0, 1, "1.0");
        fleet.advance(MINUTE);
        assert_eq!(fleet.checker.switches, 0, "{mode:?}: nobody switched");
        assert_eq!(fleet.rollout(0, rollout).unwrap().open, 0, "{mode:?}: nobody opened");
        assert_eq!(fleet.first_event(|e| matches!(e, Event::Vote { .. })), None, "{mode:?}: nobody voted");
        for node in 0..4 {
            fleet.set_disk(node, DiskMode::Healthy);
        }
        assert!(fleet.run_until(MINUTE, |f| f.all_at(rollout, Stage::Confirmed)), "{mode:?}");
    }
}

#[test]
fn a_canary_recovers_from_a_disk_failure_at_any_stage() {
    for after in 1..=8 {
        let mut fleet = ready(4);
        let rollout = fleet.publish(0, 1, "1.0");
        let canary = fleet.rank_order(rollout)[0];
        let written = fleet.machines[canary].disk.write_count;
        fleet.run_until(MINUTE, |f| f.machines[canary].disk.write_count >= written + after);
        fleet.set_disk(canary, DiskMode::Failing);
        fleet.advance(Span::seconds(5));
        fleet.set_disk(canary, DiskMode::Healthy);
        assert!(
            fleet.run_until(MINUTE.times(5), |f| f.all_at(rollout, Stage::Confirmed)),
            "after {after} writes: {:?}",
            fleet.stage(canary, rollout)
        );
    }
}

/// S6 and S9: a machine that crashes at any write, losing its pending writes, ends on a good slot.
#[test]
fn a_crash_at_any_write_of_a_good_release_ends_on_it() {
    for crash in 1..60 {
        let mut fleet = ready(4);
        let (rollout, fact) = fleet.release(1, "1.0");
        let canary = fleet.rank_order(rollout)[0];
        let machine = &mut fleet.machines[canary];
        machine.crash_at_write = Some(machine.disk.write_count + crash);
        fleet.submit((canary + 1) % 4, fact);
        let ended = |f: &Fleet| f.running().count() == 4 && f.all_at(rollout, Stage::Confirmed);
        assert!(
            fleet.run_until(MINUTE.times(10), ended),
            "write {crash}: {:?}",
            fleet.stage(canary, rollout)
        );
        fleet.advance(MINUTE);
        assert_eq!(runs(&fleet, canary), Some(tree("1.0")), "write {crash}");
        if fleet.machines[canary].crash_at_write > Some(fleet.machines[canary].disk.write_count) {
            assert!(crash > 15, "a release takes some writes");
            return;
        }
    }
}

#[test]
fn a_crash_at_any_write_of_a_bad_release_ends_on_the_old_one() {
    for crash in 1..60 {
        let mut fleet = ready(4);
        for node in 0..4 {
            fleet.set_unhealthy(node, "1.0", true);
        }
        let (rollout, fact) = fleet.release(1, "1.0");
        let canary = fleet.rank_order(rollout)[0];
        let machine = &mut fleet.machines[canary];
        machine.crash_at_write = Some(machine.disk.write_count + crash);
        fleet.submit((canary + 1) % 4, fact);
        let stopped = |f: &Fleet| {
            f.running().count() == 4
                && f.running().all(|n| f.rollout(n, rollout).is_some_and(|r| r.ending.is_some()))
        };
        assert!(
            fleet.run_until(MINUTE.times(10), stopped),
            "write {crash}: {:?}",
            fleet.rollout(canary, rollout)
        );
        fleet.advance(MINUTE);
        for node in 0..4 {
            assert_eq!(runs(&fleet, node), Some(tree(FIRST)), "write {crash}, node {node}");
        }
        let machine = &fleet.machines[canary];
        if machine.crash_at_write > Some(machine.disk.write_count) {
            return;
        }
    }
}

#[test]
fn a_release_that_crashes_machines_exhausts_its_start_attempts_and_is_stopped() {
    let mut fleet = ready(4);
    for node in 0..4 {
        fleet.crashing.insert((node, tree("1.0")));
    }
    let rollout = fleet.publish(0, 1, "1.0");
    let ended = |f: &Fleet| {
        f.running().count() == 4
            && f.running().all(|n| f.rollout(n, rollout).is_some_and(|r| r.ending.is_some()))
    };
    assert!(fleet.run_until(MINUTE.times(20), ended));
    fleet.advance(MINUTE);
    for node in 0..4 {
        assert_eq!(runs(&fleet, node), Some(tree(FIRST)));
    }
    assert!(fleet.machines.iter().filter(|m| m.generation > 1).count() <= 2, "at most f + 1 canaries crash");
    let canary = fleet.rank_order(rollout)[0];
    assert!(
        fleet.machines[canary].generation <= 9,
        "restarts are bounded: {}",
        fleet.machines[canary].generation
    );
}

#[test]
fn a_node_that_crashes_while_probing_the_old_version_still_votes() {
    let mut fleet = ready(4);
    let rollout = fleet.publish(0, 1, "1.0");
    let canary = fleet.rank_order(rollout)[0];
    fleet.set_unhealthy(canary, "1.0", true);
    fleet.health_unknown.insert((canary, tree(FIRST)));
    assert!(fleet.run_until(MINUTE, |f| f.stage(canary, rollout) == Some(Stage::Reprobing)));
    fleet.advance(Span::milliseconds(50));
    fleet.crash(canary);
    fleet.health_unknown.clear();
    fleet.start(canary);
    let recovered = |e: &Event| matches!(e, Event::Vote { state: VoteState::Failed(Failure::Recovered), .. });
    assert!(fleet.run_until(MINUTE, |f| f.first_event(recovered).is_some()));
    assert_eq!(
        fleet.count_events(|node, e| node == canary && matches!(e, Event::Stage { to: Stage::Trial, .. })),
        1
    );
}

#[test]
fn a_release_that_failed_here_is_not_tried_as_if_new_after_a_restart() {
    let mut fleet = ready(4);
    let rollout = fleet.publish(0, 1, "1.0");
    let canary = fleet.rank_order(rollout)[0];
    fleet.set_unhealthy(canary, "1.0", true);
    assert!(fleet.run_until(MINUTE, |f| f.stage(canary, rollout) == Some(Stage::Failed)));
    fleet.set_unhealthy(canary, "1.0", false);
    fleet.advance(Span::seconds(1));
    fleet.crash(canary);
    fleet.start(canary);
    fleet.advance(MINUTE);
    assert_eq!(fleet.stage(canary, rollout), Some(Stage::Failed));
    assert_eq!(runs(&fleet, canary), Some(tree(FIRST)));
    // The others have completed it.
    assert!(fleet.run_until(MINUTE.times(4), |f| f.all_at(rollout, Stage::Confirmed)));
}

/// S5 across a restart: a stopped release does not start again, even if it was active.
#[test]
fn a_node_that_crashes_while_waiting_to_revert_reverts_on_restart() {
    let mut fleet = ready(4);
    let mut manifest = fleet.fixtures.manifest(1, "1.0");
    manifest.plan.revert_spread_s = 600;
    let (rollout, fact) = fleet.sign(manifest);
    fleet.submit(0, fact);
    assert!(fleet.run_until(MINUTE, |f| f.rollout(0, rollout).is_some_and(|r| r.open == 4)));
    let last = fleet.rank_order(rollout)[2];
    assert!(fleet.run_until(MINUTE, |f| f.stage(last, rollout) == Some(Stage::Healthy)));
    fleet.command(0, rollout, groundswell_protocol::trust::command::Instruction::Stop);
    fleet.advance(Span::seconds(1));
    assert_eq!(runs(&fleet, last), Some(tree("1.0")), "waits its turn");
    fleet.crash(last);
    fleet.start(last);
    fleet.advance(Span::seconds(1));
    assert_eq!(runs(&fleet, last), Some(tree(FIRST)));
    assert_eq!(fleet.stage(last, rollout), Some(Stage::Reverted));
}

#[test]
fn a_service_that_fails_to_start_after_a_restart_is_retried() {
    let mut fleet = ready(3);
    fleet.crash(1);
    fleet.unstartable.insert((1, tree(FIRST)));
    fleet.start(1);
    fleet.advance(Span::seconds(20));
    assert_eq!(runs(&fleet, 1), None);
    fleet.unstartable.clear();
    assert!(fleet.run_until(Span::seconds(10), |f| runs(f, 1) == Some(tree(FIRST))));
}

/// A sync that was lost while the link was down must not block a new one.
#[test]
fn a_new_link_begins_a_sync() {
    let mut fleet = ready(3);
    let id = fleet.machines[1].id;
    for input in [Input::LinkDown(id), Input::LinkUp(id), Input::LinkUp(id)] {
        let begins = matches!(input, Input::LinkUp(_));
        let out = fleet.input(0, input).unwrap();
        assert_eq!(frames_of(&out).count(), usize::from(begins));
    }
}

#[test]
fn a_whole_fleet_that_loses_power_in_a_rollout_completes_it() {
    let mut fleet = ready(5);
    let rollout = fleet.publish(0, 1, "1.0");
    for times in 1..=4 {
        fleet.advance(Span::milliseconds(1300 * times));
        for node in 0..5 {
            fleet.crash(node);
        }
        fleet.start_all();
    }
    assert!(fleet.run_until(MINUTE.times(10), |f| f.all_at(rollout, Stage::Confirmed)));
}

//! Installing a release on one node: fetch, stage, trial, confirm and revert.

use std::assert_matches;
use std::collections::BTreeSet;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::HealthNumbers;
use groundswell_protocol::facts::{
    Ballot, BallotValue, Failure, SignedFact, SkipReason, Statement, Vote, VoteState,
};
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::Signing;
use groundswell_protocol::node::{DriverError, Event, Input, InputVerdict, Recipe, Via};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::manifest::{DeltaOffer, Manifest, Requirement, RolloutId};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::{Later, Rung};

use crate::fleet::effects::Effect;
use crate::fleet::fixtures::web;
use crate::fleet::{FIRST, Fleet, gossip};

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
    fleet.machines[node].runs.get(&web()).copied()
}

fn voted(fleet: &Fleet, of: usize, wanted: VoteState) -> usize {
    let id = fleet.machines[of].id;
    let is_wanted_vote =
        |e: &Event| matches!(e, Event::Vote { node, state, .. } if *node == id && *state == wanted);
    fleet.count_events(|node, e| node == of && is_wanted_vote(e))
}

#[test]
fn a_trial_is_attempted_three_times_if_the_old_version_is_also_unhealthy() {
    let mut fleet = ready(4);
    let rollout = fleet.publish(0, 1, "1.0");
    let canary = fleet.rank_order(rollout)[0];
    fleet.set_unhealthy(canary, "1.0", true);
    fleet.set_unhealthy(canary, FIRST, true);
    fleet.advance(MINUTE.times(10));
    assert_eq!(voted(&fleet, canary, VoteState::Failed(Failure::Doubt)), 3);
    assert_eq!(voted(&fleet, canary, VoteState::Failed(Failure::Recovered)), 0);
    assert_eq!(runs(&fleet, canary), Some(tree(FIRST)));
    let others = fleet.rank_order(rollout).into_iter().skip(1);
    for node in others.collect::<Vec<_>>() {
        assert_eq!(fleet.stage(node, rollout), Some(Stage::Confirmed), "the others go on without it");
    }
}

#[test]
fn a_release_is_scarce_until_three_others_hold_it_or_it_has_ended() {
    let mut fleet = ready(6);
    fleet.partition(&[&[0, 1, 2], &[3, 4, 5]]);
    let rollout = fleet.publish(0, 1, "1.0");
    fleet.advance(MINUTE);
    let scarce = |fleet: &Fleet| {
        let node = fleet.machines[0].node.as_ref().expect("it runs");
        node.scarce_trees().contains(&tree("1.0"))
    };
    assert!(scarce(&fleet), "at most two other nodes know the release");
    fleet.partition(&[]);
    assert!(fleet.run_until(MINUTE, |fleet| !scarce(fleet)));
    let others = fleet.rollout(0, rollout).expect("known").votes.len();
    assert!(others >= 3, "{others} votes");
    assert!(fleet.run_until(MINUTE.times(10), |fleet| fleet.all_at(rollout, Stage::Confirmed)));
    assert!(!scarce(&fleet));
}

#[test]
fn a_canary_confirms_the_release_after_a_transient_failure() {
    let mut fleet = ready(4);
    let rollout = fleet.publish(0, 1, "1.0");
    let canary = fleet.rank_order(rollout)[0];
    fleet.set_unhealthy(canary, "1.0", true);
    fleet.set_unhealthy(canary, FIRST, true);
    fleet.run_until(MINUTE, |f| voted(f, canary, VoteState::Failed(Failure::Doubt)) > 0);
    fleet.set_unhealthy(canary, "1.0", false);
    fleet.set_unhealthy(canary, FIRST, false);
    assert!(fleet.run_until(MINUTE.times(5), |f| f.all_at(rollout, Stage::Confirmed)));
}

#[test]
fn a_machine_takes_the_chain_that_the_manifest_lists_and_chunks_at_once_if_that_fails() {
    let mut fleet = ready(4);
    let offer = |from: &str, to: &str, bytes| DeltaOffer {
        from: tree(from),
        blob: tree(&format!("{from} to {to}")),
        bytes,
    };
    let first = Manifest { deltas: vec![offer(FIRST, "1.0", 100)], ..fleet.fixtures.manifest(1, "1.0") };
    let second = Manifest { deltas: vec![offer("1.0", "2.0", 200)], ..fleet.fixtures.manifest(2, "2.0") };
    let (rollout, fact) = fleet.sign(second.with_earlier_deltas([&first]));
    let recipe = |fleet: &mut Fleet, input| {
        fleet.input(0, input).unwrap().list.into_iter().find_map(|effect| match effect {
            Effect::Fetch { work, .. } => Some(work.recipe),
            _ => None,
        })
    };
    let Some(Recipe::Deltas { from, steps }) = recipe(&mut fleet, Input::Submitted(fact)) else {
        panic!("by deltas")
    };
    let over: Vec<_> = steps.iter().map(|step| (step.tree, step.bytes)).collect();
    assert_eq!((from, over), (tree(FIRST), vec![(tree("1.0"), 100), (tree("2.0"), 200)]));
    let outcome = Err(DriverError::Unreachable("it is gone".to_owned()));
    assert_eq!(recipe(&mut fleet, Input::Stored { rollout, outcome }), Some(Recipe::Chunks));
}

#[test]
fn only_a_release_that_would_be_accepted_may_be_fetched_before_it_is_published() {
    let mut fleet = ready(3);
    let upcoming = |fleet: &Fleet, fact: &SignedFact| {
        fleet.machines[1].node.as_ref().unwrap().upcoming_work(fact).map(|(work, _)| work)
    };
    let (rollout, fact) = fleet.release(2, "2.0");
    let early = upcoming(&fleet, &fact).unwrap();
    assert_eq!(fleet.rollout(1, rollout), None);
    assert_eq!(upcoming(&fleet, &SignedFact { signatures: Vec::new().into(), ..fact.clone() }), None);
    let foreign =
        Manifest { component: ComponentName::new("other").unwrap(), ..fleet.fixtures.manifest(1, "1.0") };
    let (_, foreign) = fleet.sign(foreign);
    assert_eq!(upcoming(&fleet, &foreign), None);

    let effects = fleet.input(1, Input::Submitted(fact.clone())).unwrap().list;
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Fetch { work, .. } if *work == early)));
    assert_eq!(upcoming(&fleet, &fact), None);
    assert!(fleet.run_until(MINUTE.times(5), |fleet| fleet.all_at(rollout, Stage::Confirmed)));
    let (_, older) = fleet.release(1, "1.0");
    assert_eq!(upcoming(&fleet, &older), None);
}

#[test]
fn a_superseded_download_yields_and_goes_on_if_it_is_needed_after_all() {
    let mut fleet = ready(3);
    fleet.fetch_ms.extend((0..3).map(|node| (node, 20_000)));
    let first = fleet.publish(0, 1, "1.0");
    assert!(fleet.run_until(MINUTE, |f| f.all_at(first, Stage::Fetching)));
    let second = fleet.publish(0, 2, "2.0");
    let has_yielded = |f: &Fleet| f.all_at(first, Stage::Known) && f.all_at(second, Stage::Fetching);
    assert!(fleet.run_until(Span::seconds(2), has_yielded));
    fleet.command(0, second, Instruction::Stop);
    assert!(fleet.run_until(MINUTE.times(3), |f| f.all_at(first, Stage::Confirmed)));
}

#[test]
fn the_download_of_a_done_release_yields_only_while_a_later_one_arrives() {
    let mut fleet = ready(5);
    fleet.crash(4);
    let done = fleet.publish(0, 1, "1.0");
    assert!(fleet.run_until(MINUTE.times(10), |f| f.all_at(done, Stage::Confirmed)));
    fleet.fetch_ms.insert(4, 10 * MINUTE.0);
    fleet.start(4);
    assert!(fleet.run_until(MINUTE, |f| f.stage(4, done) == Some(Stage::Fetching)));
    let later = fleet.publish(0, 2, "2.0");
    fleet.command(0, later, Instruction::Flow { counter: 1, pause: true });
    assert!(fleet.run_until(Span::seconds(2), |f| f.stage(4, done) == Some(Stage::Known)));
    assert!(
        fleet.run_until(MINUTE.times(2), |f| f.stage(4, done) == Some(Stage::Fetching)),
        "it has stalled"
    );
}

#[test]
fn a_stop_reverts_trials_at_once_and_healthy_nodes_in_rank_order() {
    let mut fleet = ready(5);
    let rollout = fleet.publish(0, 1, "1.0");
    let ranked = fleet.rank_order(rollout);
    assert!(fleet.run_until(MINUTE, |f| f.stage(ranked[2], rollout) == Some(Stage::Trial)));
    assert_eq!(fleet.stage(ranked[0], rollout), Some(Stage::Healthy));
    fleet.command(ranked[0], rollout, Instruction::Stop);
    let at = fleet.now;
    fleet.advance(Span::seconds(10));
    let back = |node: usize| {
        let reverted = |e: &Event| matches!(e, Event::Stage { to: Stage::Reverted, .. });
        let found = fleet.events.iter().rfind(|(_, of, e)| *of == node && reverted(e));
        found.map(|(when, _, _)| when.since(at)).unwrap()
    };
    assert!(back(ranked[2]) < Span::milliseconds(200));
    assert!(back(ranked[0]) < Span::milliseconds(200), "rank 0 reverts first");
    for node in 0..5 {
        assert_eq!(runs(&fleet, node), Some(tree(FIRST)));
    }
}

#[test]
fn a_first_install_that_fails_leaves_nothing_running() {
    let mut fleet = Fleet::bare(3);
    fleet.start_all();
    fleet.run_until(MINUTE, Fleet::all_can_sign);
    for node in 0..3 {
        fleet.set_unhealthy(node, "1.0", true);
    }
    let rollout = fleet.publish(0, 1, "1.0");
    let canary = fleet.rank_order(rollout)[0];
    assert!(fleet.run_until(MINUTE, |f| f.stage(canary, rollout) == Some(Stage::Failed)));
    assert_eq!(runs(&fleet, canary), None);
    fleet.advance(MINUTE.times(5));
    assert!(fleet.machines.iter().all(|m| m.runs.is_empty()));
    let again = fleet.publish(0, 2, "2.0");
    assert!(fleet.run_until(MINUTE, |f| f.all_at(again, Stage::Confirmed)), "the next release is taken");
}

#[test]
fn a_doubtful_release_is_tried_again_only_once_the_later_one_is_stopped() {
    let mut fleet = Fleet::bare(1);
    fleet.start_all();
    fleet.run_until(MINUTE, Fleet::all_can_sign);
    let [first, second] = [(1, "1.0"), (2, "2.0")].map(|(sequence, version)| {
        fleet.set_unhealthy(0, version, true);
        let mut manifest = fleet.fixtures.manifest(sequence, version);
        manifest.plan.hold_s = 3_600;
        let rollout = fleet.publish_manifest(manifest);
        assert!(fleet.run_until(MINUTE, |f| f.stage(0, rollout) == Some(Stage::Failed)));
        rollout
    });
    fleet.advance(MINUTE.times(4));
    let trials = |rollout| fleet.entered(rollout, Stage::Activating).len();
    assert_eq!((trials(first), trials(second)), (1, 3));

    fleet.set_unhealthy(0, "1.0", false);
    fleet.command(0, second, Instruction::Stop);
    assert!(fleet.run_until(MINUTE.times(2), |f| f.all_at(first, Stage::Confirmed)));
}

#[test]
fn nodes_that_skip_a_release_report_why_and_are_replaced() {
    let mut fleet = Fleet::bare(4);
    fleet.machines[1].components = BTreeSet::new();
    fleet.disk_full.insert(2);
    fleet.start_all();
    fleet.run_until(MINUTE, Fleet::all_can_sign);
    let rollout = fleet.publish(0, 1, "1.0");
    let ends = |f: &Fleet| [0, 3].iter().all(|node| f.stage(*node, rollout) == Some(Stage::Confirmed));
    assert!(fleet.run_until(MINUTE.times(2), ends));
    assert_eq!(voted(&fleet, 1, VoteState::Skip(SkipReason::NoComponent)), 1);
    assert_eq!(voted(&fleet, 2, VoteState::Skip(SkipReason::NoSpace)), 1);
    let error = fleet.rollout(2, rollout).unwrap().local_error.unwrap();
    assert!(error.what == "the disk is full" && error.retry_in_ms.is_some(), "{error:?}");
    assert_eq!(fleet.rollout(1, rollout).unwrap().local_error, None);
    fleet.disk_full.clear();
    assert!(
        fleet.run_until(MINUTE.times(6), |f| f.stage(2, rollout) == Some(Stage::Confirmed)),
        "the node installs the release once it has space"
    );
    assert_eq!(fleet.rollout(2, rollout).unwrap().local_error, None);
}

#[test]
fn a_release_older_than_the_newest_done_one_is_refused() {
    let mut fleet = ready(3);
    let newer = fleet.publish(0, 5, "5.0");
    assert!(
        fleet.run_until(MINUTE, |f| f.all_at(newer, Stage::Healthy) || f.all_at(newer, Stage::Confirmed))
    );
    let (_, old) = fleet.release(4, "4.0");
    fleet.run_until(MINUTE, |f| f.all_at(newer, Stage::Confirmed));
    let verdict = fleet.submit(0, old);
    assert_eq!(
        verdict,
        InputVerdict::Refused(groundswell_protocol::node::Refusal::Collected),
        "below the newest done"
    );
}

#[test]
fn a_later_release_supersedes_an_earlier_one_on_all_nodes() {
    for count in [1, 2, 4, 6] {
        let mut fleet = ready(count);
        let first = fleet.publish(0, 1, "1.0");
        let canary = fleet.rank_order(first)[0];
        fleet.run_until(MINUTE, |f| f.stage(canary, first) == Some(Stage::Trial));
        let second = fleet.publish(0, 2, "2.0");
        assert!(fleet.run_until(MINUTE.times(2), |f| f.all_at(second, Stage::Confirmed)), "n={count}");
        let ended = fleet.status(0).ended;
        assert!(ended.iter().any(|e| e.rollout == first), "n={count}: the first was retired");
    }
}

fn publish_with_evidence(fleet: &mut Fleet, sequence: u64, version: &str) -> RolloutId {
    let mut manifest = fleet.fixtures.manifest(sequence, version);
    manifest.plan.later = Some(Later { trial_s: 1, bake_s: 0 });
    fleet.publish_manifest(manifest)
}

#[test]
fn a_superseded_release_stops_with_its_successor_unless_it_comes_afterwards() {
    let mut fleet = ready(5);
    let first = publish_with_evidence(&mut fleet, 1, "1.0");
    let canary = fleet.rank_order(first)[0];
    assert!(fleet.run_until(MINUTE, |f| f.stage(canary, first) == Some(Stage::Healthy)));
    for node in 0..5 {
        fleet.set_unhealthy(node, "3.0", true);
    }
    publish_with_evidence(&mut fleet, 3, "3.0");
    assert!(fleet.await_stop(first).contains("a later release took its place"));
    assert!(fleet.run_until(MINUTE, |f| (0..5).all(|node| runs(f, node) == Some(tree(FIRST)))));

    let asked_for = publish_with_evidence(&mut fleet, 2, "2.0");
    assert!(fleet.run_until(MINUTE.times(5), |f| f.all_at(asked_for, Stage::Confirmed)));
}

#[test]
fn a_release_that_weighs_no_evidence_resumes_when_the_later_one_is_stopped() {
    let mut fleet = ready(5);
    let first = fleet.publish(0, 1, "1.0");
    let ranked = fleet.rank_order(first);
    fleet.run_until(MINUTE, |f| f.stage(ranked[0], first) == Some(Stage::Healthy));
    for node in 0..5 {
        fleet.set_unhealthy(node, "2.0", true);
    }
    let second = fleet.publish(0, 2, "2.0");
    assert!(fleet.run_until(MINUTE.times(5), |f| f.all_at(first, Stage::Confirmed)));
    assert_eq!(fleet.rollout(0, second).unwrap().ending, Some(Ending::Stopped));
    for node in 0..5 {
        assert_eq!(runs(&fleet, node), Some(tree("1.0")));
    }
}

#[test]
fn a_release_waits_for_what_it_requires() {
    let base = ComponentName::new("base").unwrap();
    let mut fleet = Fleet::bare(4);
    for machine in &mut fleet.machines {
        machine.components.insert(base.clone());
    }
    fleet.start_all();
    fleet.run_until(MINUTE, Fleet::all_can_sign);
    let mut top = fleet.fixtures.manifest(1, "1.0");
    top.requires = vec![Requirement { component: base.clone(), min_sequence: 2 }];
    let (top, fact) = fleet.sign(top);
    fleet.submit(0, fact);
    fleet.advance(Span::seconds(20));
    let status = fleet.rollout(0, top).unwrap();
    assert_eq!((status.open, status.hold), (0, Hold::RequirementNotDone));
    let mut below = fleet.fixtures.manifest(2, "base 2");
    below.version = "2".into();
    below.component = base;
    let (below, fact) = fleet.sign(below);
    fleet.submit(1, fact);
    let confirmed = |e: &Event, which| matches!(e, Event::Stage { rollout, to: Stage::Confirmed, .. } if *rollout == which);
    assert!(fleet.run_until(MINUTE, |f| f.all_at(top, Stage::Confirmed)));
    for node in 0..4 {
        let at = |which| fleet.events.iter().find(|(_, of, e)| *of == node && confirmed(e, which)).unwrap().0;
        assert!(at(below) < at(top));
    }
}

#[test]
fn republishing_a_local_tree_needs_no_fetch() {
    let mut fleet = ready(3);
    let one = fleet.publish(0, 1, "1.0");
    assert!(fleet.run_until(MINUTE, |f| f.all_at(one, Stage::Confirmed)));
    let mut manifest = fleet.fixtures.manifest(2, "0.9-again");
    manifest.tree = tree(FIRST);
    let (again, fact) = fleet.sign(manifest);
    fleet.submit(0, fact);
    assert!(fleet.run_until(MINUTE, |f| f.all_at(again, Stage::Confirmed)));
    assert_eq!(
        fleet.count_events(
            |_, e| matches!(e, Event::Stage { rollout, to: Stage::Fetching, .. } if *rollout == again)
        ),
        0
    );
    assert_eq!(runs(&fleet, 1), Some(tree(FIRST)));
}

#[test]
fn a_failed_activation_counts_against_the_release() {
    let mut fleet = ready(4);
    for node in 0..4 {
        fleet.unstartable.insert((node, tree("1.0")));
    }
    let rollout = fleet.publish(0, 1, "1.0");
    let ended = |f: &Fleet| {
        f.running().all(|n| f.rollout(n, rollout).is_some_and(|r| r.ending == Some(Ending::Stopped)))
    };
    assert!(fleet.run_until(MINUTE, ended));
    for node in 0..4 {
        assert_eq!(runs(&fleet, node), Some(tree(FIRST)));
    }
}

#[test]
fn a_stopped_release_is_neither_fetched_nor_staged() {
    let mut fleet = ready(3);
    let rollout = fleet.publish(0, 1, "1.0");
    assert!(fleet.run_until(MINUTE, |f| f.stage(0, rollout) == Some(Stage::Fetching)));
    fleet.command(0, rollout, Instruction::Stop);
    fleet.advance(MINUTE);
    for node in 0..3 {
        assert_matches!(
            fleet.stage(node, rollout),
            Some(Stage::Known | Stage::Staged | Stage::Reverted),
            "{node}"
        );
    }
    assert_eq!(fleet.stage(0, rollout), Some(Stage::Known));
}

/// Missing probe results hold the trial until it times out.
#[test]
fn a_trial_without_probe_results_fails() {
    let mut fleet = ready(3);
    for node in 0..3 {
        fleet.health_unknown.insert((node, tree("1.0")));
    }
    let rollout = fleet.publish(0, 1, "1.0");
    let canary = fleet.rank_order(rollout)[0];
    assert!(fleet.run_until(MINUTE, |f| f.stage(canary, rollout) == Some(Stage::Failed)));
    assert_eq!(voted(&fleet, canary, VoteState::Healthy), 0);
}

/// A release that passed its trial is not judged by the probes of the next one's trial.
#[test]
fn a_bad_successor_leaves_the_release_before_it_alone() {
    for count in [1, 4] {
        let mut fleet = Fleet::bare(count);
        fleet.start_all();
        fleet.run_until(MINUTE, Fleet::all_can_sign);
        let mut manifest = fleet.fixtures.manifest(1, "1.0");
        manifest.plan.bake_s = 60;
        let (first, fact) = fleet.sign(manifest);
        fleet.submit(0, fact);
        let canary = fleet.rank_order(first)[0];
        assert!(fleet.run_until(MINUTE, |f| f.stage(canary, first) == Some(Stage::Healthy)), "n={count}");
        for node in 0..count {
            fleet.set_unhealthy(node, "2.0", true);
        }
        let mut sequence = 2;
        // Find a sequence number that gives both releases the same canary.
        let second = loop {
            let (second, fact) = fleet.release(sequence, "2.0");
            if fleet.rank_order(second)[0] == canary {
                fleet.submit(0, fact);
                break second;
            }
            sequence += 1;
        };
        assert!(fleet.run_until(MINUTE, |f| f.stage(canary, second) == Some(Stage::Failed)), "n={count}");
        assert_eq!(runs(&fleet, canary), Some(tree("1.0")), "n={count}");
        assert!(fleet.run_until(MINUTE.times(10), |f| f.all_at(first, Stage::Confirmed)), "n={count}");
        let left = |e: &Event| matches!(e, Event::Stage { rollout, to: Stage::Reverting | Stage::Stuck | Stage::Failed, .. } if *rollout == first);
        assert_eq!(fleet.first_event(left), None, "n={count}");
    }
}

/// With nothing to revert to, an unhealthy service is better than none.
#[test]
fn a_first_release_that_fails_after_its_trial_keeps_running() {
    let mut fleet = Fleet::bare(3);
    fleet.start_all();
    fleet.run_until(MINUTE, Fleet::all_can_sign);
    let mut manifest = fleet.fixtures.manifest(1, "1.0");
    manifest.plan.bake_s = 60;
    let (rollout, fact) = fleet.sign(manifest);
    fleet.submit(0, fact);
    let canary = fleet.rank_order(rollout)[0];
    assert!(fleet.run_until(MINUTE, |f| f.stage(canary, rollout) == Some(Stage::Healthy)));
    fleet.set_unhealthy(canary, "1.0", true);
    assert!(fleet.run_until(MINUTE, |f| f.stage(canary, rollout) == Some(Stage::Stuck)));
    fleet.advance(MINUTE.times(5));
    assert_eq!(runs(&fleet, canary), Some(tree("1.0")));
    let others = fleet.rank_order(rollout).into_iter().skip(1).collect::<Vec<_>>();
    assert!(others.iter().all(|node| runs(&fleet, *node).is_none()), "one failure stops a fleet of three");
}

#[test]
fn a_node_announcing_a_retired_rollout_moves_on_to_the_done_release() {
    let mut fleet = ready(5);
    let first = fleet.publish(0, 1, "1.0");
    let slow = fleet.rank_order(first)[0];
    assert!(fleet.run_until(MINUTE, |f| f.stage(slow, first) == Some(Stage::Announcing)));
    let others: Vec<usize> = (0..5).filter(|node| *node != slow).collect();
    fleet.partition(&[&[slow], &others]);
    let second = fleet.publish(others[0], 2, "2.0");
    let done = |f: &Fleet, nodes: &[usize]| {
        nodes.iter().all(|node| f.stage(*node, second) == Some(Stage::Confirmed))
    };
    assert!(fleet.run_until(MINUTE.times(20), |f| done(f, &others)));
    fleet.advance(MINUTE.times(2));
    assert!(others.iter().all(|node| fleet.rollout(*node, first).is_none()), "the others retired it");
    fleet.partition(&[]);
    assert!(fleet.run_until(MINUTE.times(5), |f| done(f, &[slow])), "{:?}", fleet.stage(slow, first));
}

#[test]
fn a_node_that_nobody_acknowledges_does_not_stay_announcing() {
    let mut fleet = ready(4);
    let rollout = fleet.publish(0, 1, "1.0");
    let alone = fleet.rank_order(rollout)[0];
    assert!(fleet.run_until(MINUTE, |f| f.stage(alone, rollout) == Some(Stage::Announcing)));
    let others: Vec<usize> = (0..4).filter(|node| *node != alone).collect();
    fleet.partition(&[&[alone], &others]);
    fleet.advance(MINUTE.times(2));
    assert_eq!(
        fleet.stage(alone, rollout),
        Some(Stage::Freshening),
        "it waits for fresh beacons and blocks nothing"
    );
    fleet.partition(&[]);
    assert!(fleet.run_until(MINUTE.times(10), |f| f.all_at(rollout, Stage::Confirmed)));
}

/// A rank may open while canaries retry. A member that was cut off meanwhile learns of that and of their new failures at once.
#[test]
fn failures_still_hold_a_member_that_hears_of_them_together_with_an_opening() {
    let mut fleet = ready(10);
    let mut manifest = fleet.fixtures.manifest(1, "1.0");
    manifest.plan.ladder = vec![Rung::Nodes(2), Rung::Permille(1000)];
    let (rollout, release) = fleet.sign(manifest);
    let ranked = fleet.rank_order(rollout);
    let member = ranked[2];
    let others: Vec<usize> = (0..10).filter(|node| *node != member).collect();
    fleet.partition(&[&[member], &others]);
    fleet.submit(member, release);

    let fail_and_open = |fleet: &mut Fleet, attempt, open| {
        for canary in &ranked[..2] {
            let vote = Vote {
                rollout,
                node: fleet.machines[*canary].id,
                state: VoteState::Failed(Failure::Doubt),
                attempt,
                beat: 0,
                numbers: HealthNumbers::default(),
                readings: None,
                note: String::new(),
                check: None,
                trial: None,
            };
            tell(fleet, member, *canary, Statement::Vote(vote));
        }
        for juror in &others {
            let ballot = Ballot { rollout, juror: fleet.machines[*juror].id, say: BallotValue::Open(open) };
            tell(fleet, member, *juror, Statement::Ballot(ballot));
        }
    };
    let mut count = 1_000;
    let mut hear_beacons_for = |fleet: &mut Fleet, seconds| {
        for _ in 0..seconds {
            count += 1;
            tell_beacons(fleet, member, &others, count);
            fleet.advance(Span::seconds(1));
        }
    };

    fail_and_open(&mut fleet, 1, 3);
    hear_beacons_for(&mut fleet, 20);
    fail_and_open(&mut fleet, 2, 4);
    hear_beacons_for(&mut fleet, 20);
    assert_eq!(fleet.stage(member, rollout), Some(Stage::Staged));

    // An opening long after the last failure shows that the jurors do not count them.
    fail_and_open(&mut fleet, 2, 5);
    hear_beacons_for(&mut fleet, 2);
    assert_eq!(fleet.stage(member, rollout), Some(Stage::Announcing));
}

/// A node cannot tell whether its first beacon from a juror is a replay. Only a later one with a higher count proves
/// freshness.
#[test]
fn beacons_of_unknown_jurors_are_fresh_only_once_their_count_rises() {
    let mut fleet = Fleet::bare(10);
    fleet.install_first();
    let (rollout, release) = fleet.release(1, "1.0");
    let ranked = fleet.rank_order(rollout);
    let member = ranked[0];
    let (running, unknown) = ranked.split_at(5);
    running.iter().for_each(|node| fleet.start(*node));
    assert!(fleet.run_until(MINUTE, |fleet| fleet.status(member).signing == Signing::Yes));
    fleet.partition(&[&[member], &ranked[1..]]);
    fleet.submit(member, release);
    for juror in &ranked[1..] {
        let ballot = Ballot { rollout, juror: fleet.machines[*juror].id, say: BallotValue::Open(1) };
        tell(&mut fleet, member, *juror, Statement::Ballot(ballot));
    }
    let has_reached = |stage| move |fleet: &Fleet| fleet.stage(member, rollout) == Some(stage);
    assert!(fleet.run_until(MINUTE, has_reached(Stage::Freshening)));

    for _ in 0..30 {
        tell_beacons(&mut fleet, member, unknown, 1);
        fleet.advance(Span::seconds(1));
        assert_eq!(fleet.stage(member, rollout), Some(Stage::Freshening));
    }
    tell_beacons(&mut fleet, member, unknown, 2);
    assert!(fleet.run_until(Span::seconds(1), has_reached(Stage::Announcing)));
}

/// Gossips a statement in the name of `author`, to `member` alone.
fn tell(fleet: &mut Fleet, member: usize, author: usize, statement: Statement) {
    let fact = fleet.fixtures.sign_as_node(author, statement);
    let from = fleet.machines[author].id;
    fleet.input(member, Input::Received { from, via: Via::Gossip, frame: &gossip(&fact) });
}

fn tell_beacons(fleet: &mut Fleet, member: usize, authors: &[usize], count: u32) {
    for author in authors {
        let beacon = crate::large::beacon(fleet.machines[*author].id, count);
        tell(fleet, member, *author, Statement::Beacon(beacon));
    }
}

//! Several components that go live in order and go back together.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::trust::bundle::{Bundle, Part};
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::manifest::Manifest;

use super::fleet::Fleet;
use super::fleet::labelled::MINUTE;
use super::rings::{fleet, two_rings};

/// `base`, then `web`.
pub(crate) fn parts(fleet: &Fleet) -> [Manifest; 2] {
    parts_named(fleet, ["base", "web"])
}

fn parts_named(fleet: &Fleet, names: [&str; 2]) -> [Manifest; 2] {
    let manifests = names.map(|name| fleet.manifest_of(name, 1, two_rings()));
    let parts =
        manifests.iter().map(|one| Part { component: one.component.clone(), order: one.order }).collect();
    let bundle = Bundle { id: Digest::of(b"bundle"), parts };
    manifests.map(|manifest| Manifest { bundle: Some(bundle.clone()), ..manifest })
}

fn times(fleet: &Fleet, rollout: RolloutId, stage: Stage, counts: impl Fn(usize) -> bool) -> Vec<Time> {
    fleet.entered(rollout, stage).into_iter().filter(|(_, node)| counts(*node)).map(|(at, _)| at).collect()
}

#[test]
fn parts_go_in_order_ring_by_ring() {
    let mut fleet = fleet(6, 2);
    let [base, web] = parts(&fleet).map(|part| fleet.publish_manifest(part));
    [base, web].into_iter().for_each(|part| fleet.await_all(part, Stage::Confirmed));
    let steps = [(base, true), (web, true), (base, false), (web, false)];
    let order: Vec<Time> = steps
        .into_iter()
        .flat_map(|(part, is_staging)| times(&fleet, part, Stage::Trial, |node| (node < 2) == is_staging))
        .collect();
    assert!(order.len() == 12 && order.is_sorted(), "{order:?}");
    assert!(fleet.entered(base, Stage::Confirmed).first() > fleet.entered(web, Stage::Healthy).last());
}

#[test]
fn a_bad_last_part_takes_all_back_in_reverse_order() {
    let mut fleet = fleet(6, 2);
    (2..6).for_each(|node| fleet.set_unhealthy(node, "web-1", true));
    let [base, web] = parts(&fleet).map(|part| fleet.publish_manifest(part));
    assert!(fleet.await_stop(base).contains("another part"));
    fleet.await_all(base, Stage::Reverted);
    assert!(fleet.entered(base, Stage::Reverting).first() > fleet.entered(web, Stage::Reverting).last());
    assert!(fleet.seen(web).stopped_why.unwrap().contains("enough nodes failed"));
    assert!(fleet.seen(base).ballots.iter().all(|ballot| ballot.stop.is_some()));
}

#[test]
fn aborting_one_part_of_a_done_bundle_takes_all_back() {
    let mut fleet = fleet(4, 1);
    let [base, web] = parts(&fleet).map(|part| fleet.publish_manifest(part));
    [base, web].into_iter().for_each(|part| fleet.await_all(part, Stage::Confirmed));
    fleet.command(0, base, Instruction::Stop);
    [base, web].into_iter().for_each(|part| fleet.await_all(part, Stage::Reverted));
    assert!(fleet.entered(base, Stage::Reverting).first() > fleet.entered(web, Stage::Reverting).last());
}

#[test]
fn a_machine_that_restarts_after_the_stop_keeps_the_reverse_order() {
    // Components resume in the order of their names.
    for names in [["base", "web"], ["web", "base"]] {
        let mut fleet = fleet(4, 1);
        let [first, last] = parts_named(&fleet, names).map(|part| fleet.publish_manifest(part));
        [first, last].into_iter().for_each(|part| fleet.await_all(part, Stage::Confirmed));
        fleet.command(0, first, Instruction::Stop);
        fleet.advance(Span::milliseconds(200));
        let waiting = (0..4).find(|node| fleet.stage(*node, last) == Some(Stage::Confirmed));
        let node = waiting.expect("a machine whose turn has not come");
        fleet.crash(node);
        fleet.start(node);
        [first, last].into_iter().for_each(|part| fleet.await_all(part, Stage::Reverted));
        let last_is_back = times(&fleet, last, Stage::Reverted, |one| one == node);
        let first_begins = times(&fleet, first, Stage::Reverting, |one| one == node);
        assert!(last_is_back[0] < first_begins[0], "{names:?}: {last_is_back:?}, {first_begins:?}");
    }
}

#[test]
fn nothing_begins_while_a_part_is_missing() {
    let mut fleet = fleet(4, 1);
    let [base, _] = parts(&fleet);
    let base = fleet.publish_manifest(base);
    fleet.await_hold(base, Hold::Bundle);
    assert!(fleet.seen(base).gates.bundle[1].awaited);
    assert!(fleet.await_stop(base).contains("missing") && fleet.tried(base).is_empty());
}

#[test]
fn parts_for_different_rings_wait_for_each_other_and_end() {
    for rings in [["staging", "production"], ["production", "staging"]] {
        let mut fleet = fleet(4, 1);
        let mut parts = parts(&fleet);
        parts.iter_mut().zip(rings).for_each(|(part, ring)| part.select.rings = vec![ring.into()]);
        let parts = parts.map(|part| fleet.publish_manifest(part));
        fleet.advance(MINUTE);
        assert!(parts.iter().all(|part| fleet.seen(*part).open > fleet.seen(*part).members), "{rings:?}");
    }
}

#[test]
fn a_machine_on_which_the_first_part_failed_does_not_take_the_second() {
    let mut fleet = fleet(7, 2);
    fleet.set_unhealthy(5, "base-1", true);
    let [_, web] = parts(&fleet).map(|part| fleet.publish_manifest(part));
    assert!(fleet.run_until(MINUTE, |fleet| fleet.stage(6, web) == Some(Stage::Confirmed)));
    fleet.advance(Span::seconds(10));
    assert_eq!(Vec::from_iter(fleet.tried(web)), [0, 1, 2, 3, 4, 6]);
}

#[test]
fn a_part_that_is_refused_until_the_first_runs_still_goes_in_waves() {
    let mut fleet = fleet(7, 2);
    let [base, web] = parts(&fleet);
    let needed = base.tree;
    let web = fleet.publish_manifest(web);
    fleet.needs.insert(web, needed);
    // The third try has just failed, and the next is due in 20 s.
    fleet.advance(Span::seconds(16));
    fleet.publish_manifest(base);
    assert!(fleet.run_until(MINUTE, |fleet| fleet.seen(web).open > 0));
    fleet.advance(Span::seconds(1));
    assert_eq!((fleet.seen(web).open, fleet.tried(web).len()), (1, 1));
    fleet.await_all(web, Stage::Confirmed);
}

#[test]
fn a_part_that_is_still_refused_when_the_first_runs_or_has_failed_is_skipped() {
    for has_failed in [false, true] {
        let mut fleet = fleet(7, 2);
        fleet.set_unhealthy(5, "base-1", has_failed);
        let [base, web] = parts(&fleet);
        let needed = if has_failed { base.tree } else { Digest::of(b"never released") };
        let [_, web] = [base, web].map(|part| fleet.publish_manifest(part));
        fleet.needs.insert(web, needed);
        let skips = |fleet: &Fleet| fleet.stage(if has_failed { 5 } else { 0 }, web) == Some(Stage::Skipped);
        assert!(fleet.run_until(MINUTE, skips), "{has_failed}");
    }
}

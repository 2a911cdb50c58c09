//! Releases for parts of the fleet: each machine gets the newest that is for it.

use std::sync::Arc;

use groundswell_protocol::bounds::{AUDIENCES_MAX, ROLLOUTS_KEPT_MAX};
use groundswell_protocol::facts::{Fact, RolloutId, Statement};
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::{Event, InputVerdict, Refusal};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::audience::Labelled;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::inventory::{Description, Inventory};
use groundswell_protocol::trust::manifest::{Manifest, Requirement, Select};

use super::fleet::fixtures::{plan, web};
use super::fleet::labelled::MINUTE;
use super::fleet::{FIRST, Fleet};

/// Machines 0 and 1 are staging, 2 to 5 production.
fn fleet() -> Fleet {
    Fleet::labelled(6, |node| ("z", if node < 2 { "staging" } else { "production" }))
}

/// For everybody if `ring` is empty. Its version is the ring's name and the sequence.
fn manifest(fleet: &Fleet, ring: &str, sequence: u64) -> Manifest {
    let rings = if ring.is_empty() { Vec::new() } else { vec![ring.to_owned()] };
    let manifest = fleet.fixtures.manifest(sequence, &format!("{ring}{sequence}"));
    Manifest { select: Select { rings, ..Select::default() }, ..manifest }
}

fn publish(fleet: &mut Fleet, ring: &str, sequence: u64) -> RolloutId {
    fleet.publish_manifest(manifest(fleet, ring, sequence))
}

#[track_caller]
fn await_ending(fleet: &mut Fleet, rollout: RolloutId, ending: Ending) {
    let has_ended = |fleet: &Fleet| fleet.seen(rollout).ending == Some(ending);
    assert!(fleet.run_until(MINUTE.times(5), has_ended), "{:?}", fleet.seen(rollout));
    fleet.advance(Span::seconds(1));
}

#[track_caller]
fn complete(fleet: &mut Fleet, ring: &str, sequence: u64) -> RolloutId {
    let rollout = publish(fleet, ring, sequence);
    await_ending(fleet, rollout, Ending::Done);
    rollout
}

fn versions(fleet: &Fleet) -> Vec<String> {
    (0..fleet.machines.len()).map(|node| fleet.installed(node).active.unwrap().version).collect()
}

#[track_caller]
fn await_versions(fleet: &mut Fleet, staging: &str, production: &str) {
    let wanted = [staging, staging, production, production, production, production];
    assert!(fleet.run_until(MINUTE.times(3), |fleet| versions(fleet) == wanted), "{:?}", versions(fleet));
}

fn relabel(fleet: &mut Fleet, node: usize, ring: &str) {
    let Statement::Census(census) = &fleet.fixtures.census.statement else { unreachable!() };
    let mut members = census.enrolments();
    members
        .iter_mut()
        .filter(|one| one.node == fleet.machines[node].id)
        .for_each(|one| one.ring = ring.into());
    let census = Statement::Census(Census::new(2, 1, fleet.fixtures.census.id, &members).into());
    fleet.submit(5, Fact::sign(fleet.fixtures.fleet, census, &[&fleet.fixtures.enrol]).signed);
}

fn restart_all(fleet: &mut Fleet) {
    (0..6).for_each(|node| fleet.crash(node));
    fleet.start_all();
    fleet.advance(Span::seconds(20));
}

#[test]
fn machines_that_were_off_get_their_own_release_whatever_came_for_others() {
    let mut fleet = fleet();
    [1, 2].into_iter().for_each(|node| fleet.crash(node));
    let first = complete(&mut fleet, "", 1);
    for sequence in 2..=3 {
        complete(&mut fleet, "staging", sequence);
    }
    for sequence in 4..=4 + ROLLOUTS_KEPT_MAX as u64 {
        let stopped = publish(&mut fleet, "staging", sequence);
        fleet.command(5, stopped, Instruction::Stop);
    }
    fleet.advance(MINUTE.times(2));
    restart_all(&mut fleet);
    await_versions(&mut fleet, "staging3", "1");
    assert!(!fleet.tried(first).contains(&1), "staging goes straight to its own");
}

#[test]
fn a_release_for_another_audience_holds_up_no_rollout() {
    let mut fleet = fleet();
    let production = publish(&mut fleet, "production", 1);
    assert!(fleet.run_until(MINUTE, |fleet| !fleet.tried(production).is_empty()));
    complete(&mut fleet, "staging", 2);
    await_ending(&mut fleet, production, Ending::Done);
    await_versions(&mut fleet, "staging2", "production1");
}

#[test]
fn a_release_for_everybody_goes_on_without_the_machines_that_a_later_one_takes() {
    let mut fleet = fleet();
    let all = publish(&mut fleet, "", 1);
    fleet.command(5, all, Instruction::Flow { counter: 1, pause: true });
    complete(&mut fleet, "staging", 2);
    fleet.command(5, all, Instruction::Flow { counter: 2, pause: false });
    await_ending(&mut fleet, all, Ending::Done);
    await_versions(&mut fleet, "staging2", "1");
}

#[test]
fn a_rollout_whose_members_all_have_later_releases_ends_without_a_stop() {
    let mut fleet = fleet();
    let all = publish(&mut fleet, "", 1);
    assert!(fleet.run_until(MINUTE, |fleet| !fleet.tried(all).is_empty()));
    publish(&mut fleet, "staging", 2);
    publish(&mut fleet, "production", 3);
    await_ending(&mut fleet, all, Ending::Superseded);
    await_versions(&mut fleet, "staging2", "production3");
    fleet.advance(MINUTE.times(5));
    assert_eq!(fleet.seen(all).ending, Some(Ending::Superseded));
    let syncs =
        |fleet: &Fleet| fleet.count_events(|node, event| node == 0 && matches!(event, Event::Synced { .. }));
    let before = syncs(&fleet);
    fleet.advance(MINUTE.times(2));
    assert!(syncs(&fleet) - before <= 3, "the fleet is at rest");
    complete(&mut fleet, "", 4);
    assert_eq!(fleet.status(0).rollouts.len(), 1);
}

#[test]
fn two_audiences_may_share_a_sequence_also_after_one_is_retired() {
    let mut fleet = fleet();
    let [staging, production] = ["staging", "production"].map(|ring| publish(&mut fleet, ring, 1));
    await_versions(&mut fleet, "staging1", "production1");
    complete(&mut fleet, "staging", 2);
    assert!(fleet.rollout(5, staging).is_none());
    restart_all(&mut fleet);
    assert_eq!(fleet.seen(production).ending, Some(Ending::Done));
    await_versions(&mut fleet, "staging2", "production1");
}

#[test]
fn overlapping_audiences_with_one_sequence_stop_each_other_in_any_order_of_arrival() {
    let mut fleet = fleet();
    let rollouts = ["staging", "production", ""].map(|ring| publish(&mut fleet, ring, 1));
    rollouts.into_iter().for_each(|rollout| await_ending(&mut fleet, rollout, Ending::Stopped));
    await_versions(&mut fleet, FIRST, FIRST);
}

#[test]
fn an_agent_can_tell_beforehand_that_a_release_would_conflict() {
    let mut fleet = fleet();
    publish(&mut fleet, "staging", 1);
    let conflicts = |fleet: &Fleet, note: &str, ring, sequence| {
        let (_, fact) =
            fleet.fixtures.sign(Manifest { note: note.to_owned(), ..manifest(fleet, ring, sequence) });
        fleet.machines[5].node.as_ref().unwrap().would_conflict(&fact.signed)
    };
    let known = "";
    let new = "built again";
    assert!(conflicts(&fleet, new, "staging", 1) && conflicts(&fleet, new, "", 1));
    assert!(!conflicts(&fleet, known, "staging", 1) && !conflicts(&fleet, new, "staging", 2));
    assert!(!conflicts(&fleet, new, "production", 1));
}

#[test]
fn a_machine_that_moves_takes_its_new_environments_release_even_a_lower_one_and_after_a_crash() {
    for (production, crashes) in [(1, false), (1, true), (3, false)] {
        let mut fleet = fleet();
        complete(&mut fleet, "staging", 2);
        complete(&mut fleet, "production", production);
        relabel(&mut fleet, 0, "production");
        assert!(fleet.run_until(MINUTE, |fleet| fleet.installed(0).active.is_none()));
        if crashes {
            restart_all(&mut fleet);
        }
        fleet.advance(MINUTE);
        assert_eq!(versions(&fleet)[0], format!("production{production}"));
        assert_eq!(fleet.installed(0).previous, None);
    }
}

#[test]
fn a_move_ends_a_trial_and_its_rollout_goes_on_without_the_machine() {
    let mut fleet = fleet();
    let staging = publish(&mut fleet, "staging", 1);
    let moved = fleet.rank_order(staging)[0];
    assert!(fleet.run_until(MINUTE, |fleet| fleet.stage(moved, staging) == Some(Stage::Trial)));
    relabel(&mut fleet, moved, "production");
    await_ending(&mut fleet, staging, Ending::Done);
    let installed = fleet.installed(moved);
    assert!(installed.trial.iter().chain(&installed.active).all(|slot| slot.rollout != staging));
}

#[test]
fn a_machine_that_leaves_the_audience_does_not_try_the_release_and_holds_nobody_up() {
    let mut fleet = fleet();
    let staging = publish(&mut fleet, "staging", 1);
    fleet.command(5, staging, Instruction::Flow { counter: 1, pause: true });
    fleet.advance(Span::seconds(2));
    let moved = fleet.rank_order(staging)[0];
    relabel(&mut fleet, moved, "production");
    fleet.advance(Span::seconds(2));
    fleet.command(5, staging, Instruction::Flow { counter: 2, pause: false });
    await_ending(&mut fleet, staging, Ending::Done);
    fleet.advance(MINUTE);
    assert_eq!(versions(&fleet)[moved], FIRST);
    assert_eq!(fleet.stage(moved, staging), Some(Stage::NotMine));
}

#[test]
fn a_requirement_that_is_done_in_staging_is_not_met_in_production() {
    let mut fleet = fleet();
    let base = |fleet: &Fleet, ring, sequence| Manifest {
        select: manifest(fleet, ring, sequence).select,
        ..fleet.manifest_of("base", sequence, plan())
    };
    for (ring, sequence) in [("", 1), ("staging", 2)] {
        let rollout = fleet.publish_manifest(base(&fleet, ring, sequence));
        await_ending(&mut fleet, rollout, Ending::Done);
    }
    let requires = vec![Requirement { component: base(&fleet, "", 1).component, min_sequence: 2 }];
    let [staging, production] = ["staging", "production"].map(|ring| {
        fleet.publish_manifest(Manifest { requires: requires.clone(), ..manifest(&fleet, ring, 1) })
    });
    await_ending(&mut fleet, staging, Ending::Done);
    assert_eq!((fleet.seen(production).hold, fleet.seen(production).open), (Hold::RequirementNotDone, 0));
    fleet.publish_manifest(base(&fleet, "production", 3));
    await_versions(&mut fleet, "staging1", "production1");
}

#[test]
fn beyond_the_bound_the_oldest_audience_is_dropped_and_stays_out() {
    let mut fleet = Fleet::labelled(1, |_| ("z", "r"));
    let of = |fleet: &Fleet, sequence: u64| {
        // Each has a ring of its own that no later one names.
        let rings = vec!["r".to_owned(), format!("r{sequence}")];
        Manifest { select: Select { rings, ..Select::default() }, ..manifest(fleet, "", sequence) }
    };
    for sequence in 1..=AUDIENCES_MAX as u64 + 1 {
        let rollout = fleet.publish_manifest(of(&fleet, sequence));
        fleet.command(0, rollout, Instruction::Promote(2));
    }
    fleet.advance(MINUTE);
    let core = fleet.machines[0].node.as_ref().unwrap();
    let lowest = core.manifests_of(&web()).map(|(_, manifest)| manifest.order.sequence).min();
    assert_eq!((core.manifests_of(&web()).count(), lowest), (AUDIENCES_MAX, Some(2)));
    let (_, first) = fleet.sign(of(&fleet, 1));
    assert_eq!(fleet.submit(0, first), InputVerdict::Refused(Refusal::Collected));
}

/// In which these machines have `gpu=yes`.
fn inventory(fleet: &Fleet, version: u32, nodes: &[usize]) -> Arc<Inventory> {
    let described = Description { name: None, labels: [("gpu".to_owned(), "yes".to_owned())].into() };
    let machines = nodes.iter().map(|node| (fleet.machines[*node].id, described.clone())).collect();
    Arc::new(Inventory::new(1, version, &machines))
}

fn submit_inventory(fleet: &mut Fleet, inventory: Arc<Inventory>) -> InputVerdict {
    fleet.submit(
        5,
        Fact::sign(fleet.fixtures.fleet, Statement::Inventory(inventory), &[&fleet.fixtures.enrol]).signed,
    )
}

#[test]
fn a_release_for_own_labels_needs_its_inventory_and_follows_later_ones() {
    let mut fleet = fleet();
    let first = inventory(&fleet, 1, &[0, 3]);
    let later = inventory(&fleet, 2, &[0, 4]);
    let Statement::Census(census) = &fleet.fixtures.census.statement else { unreachable!() };
    let select = Select { labels: [("gpu".to_owned(), vec!["yes".to_owned()])].into(), ..Select::default() };
    let labelled = Labelled::of(&select, &census.joined(Some(&first)));
    let for_gpus = Manifest { select, labelled, ..manifest(&fleet, "", 2) };
    let (_, signed) = fleet.sign(for_gpus.clone());
    assert_eq!(fleet.submit(5, signed), InputVerdict::Refused(Refusal::MissingParent));
    let forged = Fact::sign(
        fleet.fixtures.fleet,
        Statement::Inventory(Arc::clone(&first)),
        &[&fleet.fixtures.nodes[0]],
    );
    assert_eq!(fleet.submit(5, forged.signed), InputVerdict::Refused(Refusal::Unsigned));

    submit_inventory(&mut fleet, Arc::clone(&first));
    let rollout = fleet.publish_manifest(for_gpus);
    await_ending(&mut fleet, rollout, Ending::Done);
    assert_eq!((fleet.seen(rollout).members, fleet.tried(rollout)), (2, [0, 3].into()));

    submit_inventory(&mut fleet, later);
    restart_all(&mut fleet);
    assert_ne!(submit_inventory(&mut fleet, first), InputVerdict::Accepted);
    let expected = ["2", FIRST, FIRST, "2", "2", FIRST];
    assert!(fleet.run_until(MINUTE.times(3), |fleet| versions(fleet) == expected), "{:?}", versions(&fleet));
    assert_eq!(fleet.seen(rollout).members, 2);
}

#[test]
fn a_release_for_one_machine_is_stopped_when_that_one_fails() {
    let mut fleet = Fleet::labelled(6, |node| ("z", if node == 0 { "db" } else { "web" }));
    fleet.set_unhealthy(0, "db1", true);
    let rollout = publish(&mut fleet, "db", 1);
    // Long before it would be stopped for stalling.
    assert!(fleet.run_until(MINUTE, |fleet| fleet.seen(rollout).ending == Some(Ending::Stopped)));
}

#[test]
fn a_confined_release_ends_even_on_a_machine_that_was_off_until_after_the_next() {
    let mut fleet = fleet();
    let open_ended = complete(&mut fleet, "", 1);
    fleet.crash(2);
    let staging = complete(&mut fleet, "staging", 2);
    let confines_to = vec!["production".to_owned(), "staging".to_owned()];
    let confining = fleet.publish_manifest(Manifest { confines_to, ..manifest(&fleet, "production", 3) });
    await_ending(&mut fleet, confining, Ending::Done);
    complete(&mut fleet, "production", 4);

    restart_all(&mut fleet);
    await_versions(&mut fleet, "staging2", "production4");
    for node in 0..6 {
        let kept: Vec<_> = fleet.status(node).rollouts.iter().map(|rollout| rollout.rollout).collect();
        assert!(kept.contains(&staging) && !kept.contains(&open_ended), "{node}: {kept:?}");
    }
}

//! Tests of dialled links, through whole runs.

use groundswell_protocol::bounds::LINKS_KEPT_MAX;
use groundswell_protocol::trust::plan::Rung;

use super::cipher::PostOffice;
use super::*;
use crate::checkers::Property;
use crate::costs::RoleCosts;
use crate::fleet::Fleet;
use crate::report::Outcome;
use crate::scenario::catalogue;
use crate::world::fingerprint::RunOptions;

fn shipped(name: &str, nodes: u32) -> Scenario {
    catalogue::named(name, nodes).expect("it is shipped")
}

fn play_checked(scenario: Scenario) -> Outcome {
    let outcome = World::play(scenario, 1, Box::new(|_| {}));
    assert!(outcome.violations.is_empty() && outcome.settled_ms.is_some(), "{}", outcome.summary());
    outcome
}

fn jurors_of(outcome: &Outcome) -> RoleCosts {
    outcome.network.and_then(|network| network.jurors).expect("links are modelled")
}

fn play_until(world: &mut World, seconds: u64) {
    while world.now < Moment::seconds(seconds) {
        let (now, event) = world.queue.pop().expect("heartbeats never end");
        world.now = now;
        world.process_event(event);
    }
}

#[test]
fn a_letter_opens_only_unchanged_and_for_its_receiver() {
    let nodes = Fleet::new(3, &Generator::new(1)).nodes;
    let office = PostOffice::default();
    let sealed = office.cipher(nodes[0]).seal(&nodes[1], b"news").unwrap();
    assert_eq!(office.cipher(nodes[1]).open(&nodes[0], &sealed).unwrap(), b"news");
    assert_eq!(office.cipher(nodes[2]).open(&nodes[0], &sealed), None);
    assert_eq!(office.cipher(nodes[0]).open(&nodes[1], &sealed), None);
    for index in 0..sealed.len() {
        let mut changed = sealed.clone();
        changed[index] ^= 1;
        assert_eq!(office.cipher(nodes[1]).open(&nodes[0], &changed), None);
    }
}

#[test]
fn the_link_to_a_dead_machine_lingers_until_a_ping_fails() {
    let mut world = World::new(shipped("few-links", 3), 1, Box::new(|_| {}), RunOptions::default());
    world.begin();
    assert!(!world.host(1).book.knows(2));
    play_until(&mut world, 5);
    world.crash(2, None);
    play_until(&mut world, 12);
    assert!(world.listens_to(1, 2));
    play_until(&mut world, 35);
    assert!(!world.listens_to(1, 2));
}

#[test]
fn a_fleet_with_few_links_forms_around_one_peer() {
    let outcome = play_checked(shipped("few-links", 12));
    assert_eq!(outcome.exposed, 12);
    let jurors = jurors_of(&outcome);
    assert!(jurors.peak_links.most <= 8 && jurors.refused_dials.most > 0, "{jurors:?}");
}

#[test]
fn a_fleet_with_few_links_survives_the_ordeal() {
    let mut scenario = shipped("ordeal", 12);
    scenario.links.max = Some(8);
    let outcome = play_checked(scenario);
    let endings: Vec<_> = outcome.releases.iter().map(|release| release.ending.as_deref()).collect();
    assert_eq!(endings, [Some("stopped"), Some("done")]);
}

#[test]
fn the_ordeal_fails_if_the_bad_release_reaches_more_machines() {
    let mut scenario = shipped("ordeal", 12);
    scenario.plan.ladder = vec![Rung::Permille(1000)];
    let outcome = World::play(scenario, 1, Box::new(|_| {}));
    let violated: Vec<_> = outcome.violations.iter().map(|violation| violation.property).collect();
    assert_eq!(violated, [Property::L3], "{}", outcome.summary());
}

#[test]
#[ignore = "long"]
fn a_fleet_that_is_being_upgraded_finishes_a_release() {
    for (nodes, permille) in [(32, 500), (64, 500), (100, 20), (100, 500), (100, 980)] {
        let mut scenario = shipped("released-agents", nodes);
        scenario.links.released_permille = permille;
        assert_eq!(play_checked(scenario).exposed, nodes);
    }
}

#[test]
#[ignore = "long"]
fn a_large_fleet_survives_losses_and_liars_on_few_links() {
    for name in ["calm-day", "lost-tenth", "leader-killed", "flash-crowd", "lying-relays", "ordeal"] {
        let outcome = play_checked(shipped(name, 100));
        assert!(jurors_of(&outcome).links.most <= LINKS_KEPT_MAX as u64, "{}", outcome.summary());
    }
    assert!(play_checked(shipped("bad-release", 100)).exposed <= 2);
}

#[test]
#[ignore = "long"]
fn a_release_in_five_waves_costs_a_hundred_machines_few_bytes() {
    let costs = play_checked(shipped("calm-day", 100)).network.expect("links are modelled");
    let [member, juror] =
        [costs.members, costs.jurors].map(|role| role.expect("there are both").rollout_bytes.mean);
    assert!(member <= 250_000 && juror <= 750_000, "{costs}");
}

//! The step that gives each environment its own voters, as budgets see it. The simulator checks it for exclusive seats.

use groundswell_protocol::committee::OWN_VOTERS_SINCE;
use groundswell_protocol::facts::{Fact, RolloutId, Statement};
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::unavailable::Unavailable;

use super::fleet::Fleet;
use super::fleet::fixtures::plan;
use super::fleet::labelled::MINUTE;

const STAGING: [usize; 4] = [0, 1, 2, 3];
const PRODUCTION: [usize; 3] = [4, 5, 6];

fn fleet() -> Fleet {
    Fleet::labelled(7, |node| ("a", if STAGING.contains(&node) { "staging" } else { "production" }))
}

/// Hands production the census, which later releases then pin.
fn take_step(fleet: &mut Fleet) {
    let Statement::Census(before) = &fleet.fixtures.census.statement else { unreachable!() };
    let next = Census::new(2, 1, fleet.fixtures.census.id, &before.enrolments());
    let census = Statement::Census(Census { needs_agent: OWN_VOTERS_SINCE, ..next }.into());
    fleet.fixtures.census = Fact::sign(fleet.fixtures.fleet, census, &[&fleet.fixtures.enrol]);
    fleet.submit(PRODUCTION[2], fleet.fixtures.census.signed.clone());
}

fn publish_in_production(fleet: &mut Fleet) -> RolloutId {
    let unavailable = Unavailable { zone: None, fleet: Some(Rung::Nodes(1)) };
    let plan = Plan { unavailable, hold_s: 3_600, ..plan() };
    let select = Select { rings: vec!["production".to_owned()], ..Select::default() };
    fleet.publish_manifest(Manifest { select, ..fleet.manifest_of("web", 1, plan) })
}

#[track_caller]
fn await_production(fleet: &mut Fleet, rollout: RolloutId, limit: Span) {
    let is_through =
        |fleet: &Fleet| PRODUCTION.iter().all(|node| fleet.stage(*node, rollout) == Some(Stage::Confirmed));
    assert!(fleet.run_until(limit, is_through), "{:?}", fleet.seen(rollout).hold);
    assert_eq!(fleet.most_on_trial(|_| true), 1);
}

#[test]
fn no_place_is_taken_until_the_shared_voters_have_given_way_and_their_leases_have_ended() {
    let mut fleet = fleet();
    fleet.partition(&[&STAGING, &PRODUCTION]);
    take_step(&mut fleet);
    let rollout = publish_in_production(&mut fleet);
    fleet.advance(MINUTE.times(3));
    assert!(fleet.tried(rollout).is_empty(), "staging is a majority of the shared voters");

    fleet.partition(&[]);
    fleet.advance(MINUTE);
    assert!(fleet.tried(rollout).is_empty(), "their leases may still last");
    await_production(&mut fleet, rollout, MINUTE.times(5));
}

#[test]
fn production_remembers_the_step_when_it_restarts_without_staging() {
    let mut fleet = fleet();
    take_step(&mut fleet);
    fleet.advance(MINUTE.times(2));
    for node in 0..7 {
        fleet.crash(node);
    }
    for node in PRODUCTION {
        fleet.start(node);
    }
    fleet.advance(Span::seconds(20));
    let rollout = publish_in_production(&mut fleet);
    await_production(&mut fleet, rollout, MINUTE.times(2));
}

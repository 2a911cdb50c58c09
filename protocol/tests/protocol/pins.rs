//! Pins on machines, rings and components.

use std::sync::Arc;

use groundswell_protocol::facts::{Fact, SignedFact, Statement};
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::{InputVerdict, Refusal};
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::trust::manifest::ReleaseOrder;
use groundswell_protocol::trust::pin::{Keeps, Machines, Pin};
use groundswell_protocol::trust::plan::Plan;

use super::fleet::Fleet;
use super::fleet::fixtures::{plan, web};
use super::fleet::labelled::{MINUTE, MONDAY};
use super::rings::{fleet, two_rings};

pub(crate) fn pin(machines: Machines, seconds: u64) -> Pin {
    let component = Some(web());
    let reason = "an audit".to_owned();
    Pin {
        register: 0,
        policy: 1,
        counter: 0,
        machines,
        component,
        keeps: Keeps::Running,
        reason,
        until: MONDAY + seconds,
    }
}

fn signed(fleet: &Fleet, pin: Pin) -> SignedFact {
    let known: Vec<Pin> = fleet.status(0).pins.into_iter().map(|status| status.pin).collect();
    let pin = Statement::Pin(Arc::new(pin.place(&known, MONDAY).unwrap()));
    Fact::sign(fleet.fixtures.fleet, pin, &[&fleet.fixtures.operator]).signed
}

pub(crate) fn set(fleet: &mut Fleet, pin: Pin) {
    assert_eq!(fleet.submit(0, signed(fleet, pin)), InputVerdict::Accepted);
    fleet.advance(Span::seconds(1));
}

#[test]
fn a_rollout_is_done_without_a_pinned_machine_which_follows_when_the_pin_is_lifted() {
    let mut fleet = fleet(5, 0);
    let pin = pin(Machines::One(fleet.machines[2].id), 3_600);
    set(&mut fleet, pin.clone());
    fleet.crash(2);
    fleet.start(2);
    let rollout = fleet.publish_plan(plan());
    fleet.advance(MINUTE);
    assert_eq!(
        (fleet.seen(rollout).ending, fleet.stage(2, rollout)),
        (Some(Ending::Done), Some(Stage::Staged))
    );
    assert_eq!(fleet.seen(rollout).gates.pins.len(), 1);
    set(&mut fleet, Pin { until: 0, ..pin });
    fleet.await_all(rollout, Stage::Confirmed);
    assert_eq!(fleet.status(4).pins.len(), 1, "it used the same register");
}

#[test]
fn a_pinned_ring_gets_its_waves_when_the_pin_ends() {
    let mut fleet = fleet(10, 1);
    set(&mut fleet, pin(Machines::Ring("production".into()), 100));
    let rollout = fleet.publish_plan(Plan { hold_s: 20, ..plan() });
    fleet.advance(MINUTE);
    assert_eq!((fleet.seen(rollout).hold, fleet.tried(rollout).len()), (Hold::Pinned, 1));
    fleet.run_until(MINUTE, |fleet| fleet.now >= Time(102_500));
    assert_eq!(fleet.tried(rollout).len(), 3);
    fleet.await_all(rollout, Stage::Confirmed);
}

#[test]
fn a_pin_in_an_earlier_ring_does_not_keep_a_dead_ring_waiting() {
    let mut fleet = Fleet::labelled(7, |node| ("z", if node < 2 { "production" } else { "staging" }));
    let pin = pin(Machines::One(fleet.machines[3].id), 3_600);
    set(&mut fleet, pin);
    (0..2).for_each(|node| fleet.crash(node));
    let rollout = fleet.publish_plan(two_rings());
    assert!(fleet.await_stop(rollout).contains("no machine of a ring"));
}

#[test]
fn a_skipped_release_is_overtaken_by_the_next() {
    let mut fleet = fleet(4, 0);
    let keeps = Keeps::Skip { order: ReleaseOrder { epoch: 1, sequence: 1 }, version: "web-1".into() };
    set(&mut fleet, Pin { keeps, ..pin(Machines::All, 3_600) });
    let skipped = fleet.publish_plan(plan());
    fleet.await_hold(skipped, Hold::Pinned);
    let next = fleet.publish_manifest(fleet.manifest_of("web", 2, plan()));
    fleet.await_all(next, Stage::Confirmed);
    assert!(fleet.tried(skipped).is_empty());
}

#[test]
fn only_operators_pin_and_syncs_spread_it() {
    let mut fleet = fleet(4, 0);
    let statement = Statement::Pin(Arc::new(pin(Machines::All, 60)));
    let forged = Fact::sign(fleet.fixtures.fleet, statement, &[&fleet.fixtures.release]).signed;
    assert_eq!(fleet.submit(0, forged), InputVerdict::Refused(Refusal::Unsigned));
    fleet.network.gossip = false;
    set(&mut fleet, pin(Machines::All, 3_600));
    fleet.advance(MINUTE.times(5));
    assert_eq!((0..4).map(|node| fleet.status(node).pins.len()).collect::<Vec<_>>(), [1, 1, 1, 1]);
}

#[test]
fn registers_run_out_only_while_all_pins_are_in_force() {
    let mut known = Vec::new();
    let numbered = |number: u32| pin(Machines::Ring(number.to_string()), 60);
    while let Some(pin) = numbered(u32::try_from(known.len()).unwrap()).place(&known, MONDAY) {
        known.push(pin);
    }
    assert_eq!(known.len(), 1_024);
    assert_eq!(numbered(5_000).place(&known, MONDAY + 60).unwrap().counter, 2);
}

#[test]
fn a_pin_on_one_part_of_a_bundle_is_named_for_the_later_parts_too() {
    let mut fleet = fleet(5, 1);
    let [base, web] = super::bundles::parts(&fleet);
    let on_base =
        Pin { component: Some(base.component.clone()), ..pin(Machines::One(fleet.machines[3].id), 3_600) };
    set(&mut fleet, on_base);
    let [_, web] = [base, web].map(|part| fleet.publish_manifest(part));
    assert!(fleet.run_until(MINUTE, |fleet| fleet.seen(web).ending == Some(Ending::Done)));
    assert_eq!(Vec::from_iter(fleet.tried(web)), [0, 1, 2, 4]);
    assert_eq!(fleet.seen(web).gates.pins.len(), 1);
}

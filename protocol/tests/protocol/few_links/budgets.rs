//! Roll calls: how a large fleet counts the machines that are down against a budget.

use std::sync::Arc;

use groundswell_protocol::bounds::{ROLL_ASK_AGAIN_AFTER, ROLL_BATCH, ROLL_QUESTIONS};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::lease::{Answer, Claim, Place};
use groundswell_protocol::trust::census::{Census, Enrolment};
use groundswell_protocol::trust::unavailable::Unavailable;

use super::*;
use crate::fleet::fixtures::enrolment;

/// Twenty zones of four machines in a row. The first zone has the grantors.
fn zoned_fleet() -> Fleet {
    let mut fixtures = Fixtures::with_electors(80, 4);
    let enrol = |node: usize| Enrolment {
        zone: format!("z{}", node / 4),
        elector: node < 4,
        ..enrolment(fixtures.nodes[node].public())
    };
    let census = Census::new(1, 1, Digest([0; 32]), &(0..80).map(enrol).collect::<Vec<_>>());
    fixtures.census = Fact::sign(fixtures.fleet, Statement::Census(Arc::new(census)), &[&fixtures.enrol]);
    started(fixtures)
}

fn in_zone(number: u32, of: u32) -> Claim {
    Claim { zone: Some(Place { number, of }), fleet: None, lasts_s: 600 }
}

/// The answer that comes at once, or `None` if the claim is put off. A grant would first be written.
fn refusal(fleet: &mut Fleet, from: usize, grantor: usize, claim: Claim) -> Option<Answer> {
    for frame in deliver(fleet, from, grantor, &Frame::FirstLeaseRequest { round: 2, claim }) {
        match frame {
            Frame::LeaseAnswer { answer, .. } => return Some(answer),
            Frame::LeasePending { .. } => return None,
            _ => {}
        }
    }
    panic!("the claim was neither refused nor put off");
}

fn questions(fleet: &Fleet) -> usize {
    sent(fleet).filter(|frame| **frame == Frame::RollCall).count()
}

#[test]
fn a_dead_machine_holds_only_its_zone_until_it_returns() {
    let mut fleet = zoned_fleet();
    // It is also the first grantor of every fourth zone.
    fleet.crash(3);
    let rollout = publish(&mut fleet, 20, |manifest| {
        manifest.plan.unavailable = Unavailable { zone: Some(Rung::Nodes(1)), fleet: None };
        manifest.plan.ladder = vec![Rung::Permille(1000)];
    });
    let has_passed =
        |fleet: &Fleet, node| matches!(fleet.stage(node, rollout), Some(Stage::Healthy | Stage::Confirmed));
    for _ in 0..120 {
        if (4..80).all(|node| has_passed(&fleet, node)) {
            break;
        }
        fleet.advance(SECOND.times(5));
    }
    assert_eq!(fleet.tried(rollout), (4..80).collect());
    let mut full = (0..3).flat_map(|grantor| fleet.rollout(grantor, rollout).unwrap().gates.full);
    assert!(full.any(|budget| budget.silent == [fleet.machines[3].id]));

    fleet.start(3);
    fleet.await_all(rollout, Stage::Confirmed);
    assert_eq!(fleet.most_on_trial(|node| node < 4), 1);
}

#[test]
fn a_claim_is_put_off_during_the_call_and_refused_after_it() {
    let mut fleet = zoned_fleet();
    fleet.crash(40);
    assert_eq!(questions(&fleet), 0);
    assert_eq!(refusal(&mut fleet, 41, 0, in_zone(0, 1)), None);
    fleet.advance(ROLL_ASK_AGAIN_AFTER);
    assert_eq!(refusal(&mut fleet, 41, 0, in_zone(0, 1)), Some(Answer::Full));

    // Only the zone was asked, and without claims nobody is asked again.
    fleet.advance(MINUTE.times(2));
    assert!(questions(&fleet) <= 3 + usize::from(ROLL_QUESTIONS));
    assert_eq!(refusal(&mut fleet, 41, 0, in_zone(0, 1)), None);
}

#[test]
fn two_first_grantors_offer_the_same_last_place() {
    let mut fleet = zoned_fleet();
    fleet.crash(40);
    // This one holds the highest place, and cannot give it back.
    fleet.crash(41);
    for grantor in [0, 1] {
        deliver(&mut fleet, 41, grantor, &Frame::LeaseRequest { round: 2, claim: Some(in_zone(2, 3)) });
        assert_eq!(refusal(&mut fleet, 42 + grantor, grantor, in_zone(1, 3)), None);
    }
    fleet.advance(SECOND.times(2));
    for grantor in [0, 1] {
        let answer = refusal(&mut fleet, 42 + grantor, grantor, in_zone(1, 3));
        assert_eq!(answer, Some(Answer::Taken { zone: 0, fleet: 0 }));
    }
}

#[test]
fn a_trial_without_a_lease_takes_a_place() {
    let mut fleet = zoned_fleet();
    assert_eq!(refusal(&mut fleet, 41, 0, in_zone(0, 1)), None);
    deliver(&mut fleet, 40, 0, &Frame::Present { is_on_trial: true });
    assert_eq!(refusal(&mut fleet, 41, 0, in_zone(0, 1)), Some(Answer::Full));
}

#[test]
fn a_call_of_the_fleet_is_paced() {
    let mut fleet = zoned_fleet();
    let claim = Claim { zone: None, fleet: Some(Place { number: 0, of: 1 }), lasts_s: 600 };
    assert_eq!(refusal(&mut fleet, 41, 0, claim), None);
    assert!(questions(&fleet) <= ROLL_BATCH);
    fleet.advance(ROLL_ASK_AGAIN_AFTER);
    assert_eq!(questions(&fleet), 79);
}

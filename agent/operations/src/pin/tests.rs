//! Tests that pins replace no other unnoticed, and their warnings.

use groundswell_protocol::bounds::PINS_MAX;
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::pin::Machines;
use groundswell_release::sample::{node, opened, pin, rollout, status};
use groundswell_release::testing::small_fleet;
use proptest::prelude::*;

use super::*;

#[test]
fn a_pin_may_be_renewed_but_another_is_replaced_only_on_request() {
    let mut status = status(Vec::new());
    let wording = Wording::sample();
    status.pins = vec![pin(9, Machines::All)];
    let old = status.pins[0].pin.clone();
    let place = |wanted: Pin, replaces| {
        submit::place(&wanted, 0..PINS_MAX, replaces, &status, &wording)
            .map(|pin| (pin.register, pin.counter))
    };
    assert_eq!(place(Pin { until: old.until + 1, ..old.clone() }, false), Ok((9, 2)));
    for other in [Pin { until: old.until - 1, ..old.clone() }, Pin { reason: "mine".into(), ..old.clone() }] {
        assert!(place(other.clone(), false).unwrap_err().why.contains("the audit"));
        assert_eq!(place(other, true), Ok((9, 2)));
    }
}

#[test]
fn a_clock_that_is_ahead_takes_no_register_in_force() {
    let mut status = status(Vec::new());
    let wording = Wording { now: u64::MAX / 2, ..Wording::sample() };
    let wanted = pin(0, Machines::All).pin;
    let first = submit::place(&wanted, 0..PINS_MAX, false, &status, &wording).unwrap().register;
    status.pins = vec![pin(first, Machines::One(node(1)))];
    assert_ne!(submit::place(&wanted, 0..PINS_MAX, false, &status, &wording).unwrap().register, first);
}

#[test]
fn a_pin_that_was_changed_meanwhile_is_not_lifted() {
    let mut status = status(Vec::new());
    let wording = Wording::sample();
    status.pins = vec![pin(9, Machines::All)];
    let old = status.pins[0].pin.clone();
    assert_eq!(lift(&old, 1, &status, &wording), Ok(Some(Pin { counter: 2, until: 0, ..old.clone() })));
    status.pins[0].pin.counter = 2;
    assert!(lift(&old, 1, &status, &wording).is_err());
    status.pins[0].in_force = false;
    assert_eq!(lift(&old, 1, &status, &wording), Ok(None));
}

#[test]
fn trials_urgent_releases_and_silent_members_are_warned_of() {
    let mut status = status(vec![opened(rollout("web", 2), 1, &[VoteState::Trying])]);
    let warnings = |status: &Status, machines| {
        warnings::of(&pin(0, machines).pin, status, &[], &Wording::sample()).join("\n")
    };
    assert_eq!(warnings(&status, Machines::One(node(1))), "");
    status.rollouts[0].gates.lane = Lane::Critical;
    status.members[3].linked = false;
    status.members[3].silent_ms = None;
    let text = warnings(&status, Machines::All);
    for part in ["has begun on 00000000", "blocks the critical release web", "not hear 03030303"] {
        assert!(text.contains(part), "no {part:?} in\n{text}");
    }
}

proptest! {
    #[test]
    fn no_pin_is_shortened_or_changed_unasked(
        old_days in 1..30_u64,
        days in 1..30_u64,
        reason in prop::sample::select(vec!["the audit", "the sale"]),
        replace: bool,
    ) {
        let wording = Wording::sample();
        let mut old = pin(9, Machines::All);
        old.pin.until = wording.now + old_days * 86_400;
        let facts = Facts {
            scoped: old.pin.clone(),
            status: Status { pins: vec![old], ..status(Vec::new()) },
            wording,
            signer: PinSigner { keys: Vec::new(), bundle: small_fleet().1 },
            releases: Vec::new(),
        };
        let request = SetPin {
            scope: Scope::default(),
            blocked: Blocked::All,
            until: format!("{days}d"),
            reason: reason.to_owned(),
            replace,
            trust: AgentTrust::default(),
        };

        let plan = request.plan(&facts);
        let is_renewal = days >= old_days && reason == "the audit";
        prop_assert_eq!(plan.is_ok(), is_renewal || replace);
        if let Ok(plan) = plan {
            prop_assert!(plan.outline().steps[1].contains("the audit"));
        }
    }
}

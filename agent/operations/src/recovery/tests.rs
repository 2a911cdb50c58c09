//! Laws of the plans for a replacement and a restore.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_release::sample::status;
use groundswell_release::testing::enrolment;
use groundswell_state::copies::RESTORING_RING;
use groundswell_state::restore_points::samples;
use proptest::prelude::*;

use super::pairing::Losses;
use super::replace::{Replace, Vacancy};
use super::restore::{Restore, Situation};
use super::succession::{Lost, Newcomer, Roster, Succession};
use crate::copies::FoundCopy;
use crate::members::Machine;
use crate::transit::Step;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    None,
    Current,
    Undone,
    Incomplete,
    /// The recovery key does not decrypt it.
    Locked,
    /// The backup knows of it, but has no copy.
    Uncopied,
}

fn state() -> impl Strategy<Value = State> {
    let flawed =
        prop::sample::select(&[State::Undone, State::Incomplete, State::Locked, State::Uncopied][..]);
    prop_oneof![1 => Just(State::None), 3 => Just(State::Current), 1 => flawed]
}

fn named(number: u8, enrolment: &Enrolment) -> Machine {
    Machine { node: enrolment.node, name: Some(format!("m{number}")) }
}

fn lost(number: u8, state: State) -> Lost {
    let enrolment = enrolment(number);
    let mut lost = Lost {
        named: named(number, &enrolment),
        enrolment,
        state: Vec::new(),
        undone: Vec::new(),
        earlier: Vec::new(),
        locked: BTreeMap::new(),
    };
    let mut copy = samples::copy(number, 10, None);
    match state {
        State::None | State::Uncopied => return lost,
        State::Current => {}
        State::Undone => lost.undone.push(copy.head.clone()),
        State::Incomplete => copy.head.is_incomplete = true,
        State::Locked => {
            lost.locked = [(copy.head.component.clone(), Problem::not_found("no key", "", ""))].into();
        }
    }
    lost.state.push(FoundCopy { copy, holders: vec![self::enrolment(0).node] });
    lost
}

/// Machine 0 has survived. Each lost one has a state, and perhaps a namesake that waits.
fn losses(machines: &[(State, bool)]) -> Losses {
    let mut status = status(Vec::new());
    status.node = enrolment(0).node;
    let roster =
        Roster { status, members: vec![enrolment(0)], names: Admitted::default(), waiting: Vec::new() };
    let mut losses = Losses { roster, lost: Vec::new(), uncopied: Vec::new() };
    for (number, (state, has_successor)) in (1..).zip(machines) {
        losses.roster.members.push(enrolment(number));
        losses.lost.push(lost(number, *state));
        if *state == State::Uncopied {
            losses.uncopied.push((enrolment(number).node, samples::copy(number, 10, None).head.component));
        }
        if *has_successor {
            let waiting = Enrolment { ring: RESTORING_RING.to_owned(), ..enrolment(number + 10) };
            losses.roster.waiting.push(Newcomer::member(named(number, &waiting), waiting));
        }
    }
    losses
}

fn restore(machines: &[(State, bool)], accepts_loss: bool) -> Option<Succession> {
    let situation = Situation {
        losses: losses(machines),
        audiences: Vec::new(),
        survivors: Ok(None),
        secrets: Ok(()),
        accepts_loss,
    };
    Restore::default().arrange(&situation).ok()
}

fn may_be_taken(state: State, accepts_loss: bool) -> bool {
    match state {
        State::None | State::Current => true,
        State::Undone | State::Incomplete => accepts_loss,
        State::Locked | State::Uncopied => false,
    }
}

/// Takes the steps, and fails if a machine gets releases, or one is retired, before the state has arrived.
fn assert_state_arrives_first(succession: &Succession) {
    let mut rings = BTreeMap::<NodeId, String>::new();
    let mut retired = BTreeSet::new();
    let mut arrived = BTreeSet::new();
    for step in succession.steps() {
        match step {
            Step::ChangeMembers { coming, leaving } => {
                rings.extend(coming.into_iter().map(|member| (member.node, member.ring)));
                retired.extend(leaving);
            }
            Step::Transfer { to, .. } => {
                assert_eq!(rings[&to.machine.node], RESTORING_RING);
                arrived.insert(to.machine.node);
            }
            other => panic!("{other:?}"),
        }
        for (lost, new) in &succession.replaced {
            let waits = !lost.state.is_empty() && !arrived.contains(&new.named.node);
            let takes_releases = rings.get(&new.named.node).is_some_and(|ring| ring != RESTORING_RING);
            assert!(!waits || (!takes_releases && !retired.contains(&lost.named.node)));
        }
    }
    for (lost, new) in &succession.replaced {
        assert!(retired.contains(&lost.named.node));
        assert_eq!(rings[&new.named.node], lost.enrolment.ring);
    }
}

proptest! {
    #[test]
    fn a_restore_retires_no_state_that_has_not_arrived_elsewhere(
        machines in prop::collection::vec((state(), any::<bool>()), 1..4),
        accepts_loss: bool,
    ) {
        let succession = restore(&machines, accepts_loss);
        let is_safe = machines.iter().all(|(state, has_successor)| !has_successor || may_be_taken(*state, accepts_loss));
        prop_assert_eq!(succession.is_some(), is_safe);
        let Some(succession) = succession else { return Ok(()) };

        assert_state_arrives_first(&succession);
        let given_up = machines.iter().filter(|machine| **machine == (State::None, false));
        prop_assert_eq!(succession.retired.len(), given_up.count());
        prop_assert!(succession.retired.iter().all(|lost| lost.state.is_empty()));
    }

    #[test]
    fn a_replacement_takes_only_current_or_accepted_state_and_takes_it_first(state in state(), accepts_loss: bool) {
        prop_assume!(state != State::Uncopied);
        let Losses { roster, mut lost, .. } = losses(&[(state, true)]);
        let vacancy = Vacancy { lost: lost.remove(0), needed: Vec::new(), signers: Ok(()), heir: Ok(()), accepts_loss };
        let succession = Replace::default().fill(&vacancy, &roster);
        prop_assert_eq!(succession.is_ok(), may_be_taken(state, accepts_loss));
        if let Ok(succession) = succession {
            assert_state_arrives_first(&succession);
        }
    }
}

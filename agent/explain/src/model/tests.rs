//! Tests what all views conclude from a status.

use groundswell_api::reports::Unanswered;
use groundswell_protocol::facts::{BeaconInstalled, Failure, VoteState};
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::pin::Machines;
use groundswell_release::sample;

use super::members::{LastHeard, MemberCounts, Members, is_lost, release_counts};
use super::rollouts::{ThenBy, blocked_by_pins, by_urgency};
use super::waves::{NodeProgress, Wave, current_wave};
use super::{FleetModel, ReleaseNames};
use crate::describe::{RolloutState, needs_operator};
use crate::health::operation::Verb;
use crate::health::sample::{NOW_MS, fail, fleet};
use crate::{Severity, Wording};

#[test]
fn a_trouble_is_found_by_its_component_and_by_its_machine() {
    let mut agent = fleet();
    fail(&mut agent, 3);
    let wording = Wording::of(&agent.node);
    let model = FleetModel::new(&agent, &[], &wording);

    let web = model.component("web").unwrap();
    let names: Vec<_> =
        web.installations.iter().map(|installation| wording.machine(&installation.node())).collect();
    assert_eq!(names, ["m3", "m0", "m1", "m2", "m4"]);
    assert_eq!((web.attention.len(), web.rows[0].severity()), (1, Severity::Warn));
    assert!(model.component("db").is_none());

    let failing = web.installations[0].node();
    assert_eq!(model.notable_installations(web.rows[0])[0].node(), failing);
    assert_eq!(model.machine(failing).attention.len(), 1);
    assert!(model.machine(agent.node.node).attention.is_empty());
}

#[test]
fn a_silenced_item_is_only_a_warning_and_offers_no_second_silence() {
    let mut agent = fleet();
    fail(&mut agent, 3);
    let wording = Wording::sample();
    let mut item = FleetModel::new(&agent, &[], &wording).attention.remove(0);
    assert_eq!(item.severity(), Severity::Bad);
    assert_eq!(item.operations(&wording).last().unwrap().verb, Verb::Silence);

    item.silenced_until = Some(wording.now + 60);
    assert_eq!(item.severity(), Severity::Warn);
    assert_eq!(item.operations(&wording), item.remedies);
    let labels: Vec<_> = item.facts(&wording).iter().map(|fact| fact.kind.label()).collect();
    assert_eq!(labels, ["since", "why", "after", "silenced"]);
}

#[test]
fn a_member_that_does_not_answer_comes_first() {
    let mut agent = fleet();
    let node = agent.health.reports.remove(2).node;
    agent.health.unanswered.push(Unanswered { node, since_unix_ms: NOW_MS, why: String::new() });
    let wording = Wording::of(&agent.node);
    let model = FleetModel::new(&agent, &[], &wording);
    let members = Members::new(&model);

    let sorted = members.by_urgency();
    let heard: Vec<_> = sorted[..3].iter().map(|member| members.row(member).heard).collect();
    assert_eq!(heard, [LastHeard::MsAgo(400), LastHeard::Here, LastHeard::Now]);
    assert!(is_lost(&agent, sorted[0]) && members.row(sorted[0]).needs_attention);
    assert_eq!(members.unwell_and_well(), (sorted[..1].to_vec(), sorted[1..].to_vec()));
}

#[test]
fn a_device_that_is_off_is_neither_silent_nor_alive() {
    let mut status = fleet().node;
    for member in &mut status.members[3..] {
        member.linked = false;
        member.silent_ms = None;
    }
    status.members[4].enrolment.set_device(true);
    let expected = MemberCounts {
        total: 5,
        linked: 3,
        always_on: 4,
        heard: 3,
        silent: 1,
        devices_off: 1,
        alive: Some(3),
    };
    assert_eq!(MemberCounts::of(&status), expected);
}

#[test]
fn releases_are_counted_and_one_that_is_not_known_goes_by_its_id() {
    let web = sample::opened(sample::rollout("web", 2), 1, &[VoteState::Failed(Failure::Recovered)]);
    let forgotten = sample::rollout("web", 1).rollout;
    let running = [web.rollout, web.rollout, forgotten];
    let mut status = sample::status(vec![web]);
    for (member, rollout) in status.members.iter_mut().zip(running) {
        member.installed = vec![BeaconInstalled { rollout, healthy: false }];
    }
    let counts = release_counts(&status, &ReleaseNames::new(&status, &[]));
    let counts: Vec<_> = counts.into_iter().map(|count| (count.name, count.nodes, count.unhealthy)).collect();
    assert_eq!(counts, [("web 1.2.0".to_owned(), 2, 1), (forgotten.0.short(), 1, 0)]);
}

#[test]
fn a_hold_decides_the_state_unless_the_rollout_is_paused_or_has_ended() {
    for (hold, state, is_for_operator) in [
        (Hold::WaitingForHealth, RolloutState::GoingOn, false),
        (Hold::Window, RolloutState::Waiting, false),
        (Hold::Approval, RolloutState::Waiting, true),
        (Hold::Failures, RolloutState::Held, true),
        (Hold::Superseded, RolloutState::Held, false),
    ] {
        let mut rollout = RolloutStatus { hold, ..sample::rollout("web", 1) };
        assert_eq!((RolloutState::of(&rollout), needs_operator(&rollout)), (state, is_for_operator));
        rollout.paused = true;
        assert_eq!(RolloutState::of(&rollout), RolloutState::Paused);
        rollout.ending = Some(Ending::Stopped);
        assert_eq!(RolloutState::of(&rollout).severity(), Severity::Bad);
    }
}

#[test]
fn every_order_has_held_rollouts_first_and_ended_ones_last() {
    let rollouts = ["a", "b", "c", "d", "e"]
        .into_iter()
        .zip(1..)
        .map(|(name, sequence)| sample::rollout(name, sequence));
    let mut status = sample::status(rollouts.collect());
    status.rollouts[0].ending = Some(Ending::Done);
    status.rollouts[3].gates.lane = Lane::Critical;
    status.rollouts[4].hold = Hold::Failures;
    for (then_by, expected) in
        [(ThenBy::Lane, "edbca"), (ThenBy::LaneAndNewest, "edcba"), (ThenBy::Component, "ebcda")]
    {
        let order: String =
            by_urgency(&status, then_by).iter().map(|rollout| rollout.component.as_str()).collect();
        assert_eq!(order, expected, "{then_by:?}");
    }
}

#[test]
fn only_an_urgent_release_counts_as_blocked_by_a_pin() {
    let mut status = sample::status(vec![sample::rollout("web", 1)]);
    status.pins = vec![sample::pin(1, Machines::All)];
    status.rollouts[0].gates.pins = vec![1];
    assert!(blocked_by_pins(&status).is_empty());
    status.rollouts[0].gates.lane = Lane::Critical;
    assert_eq!(blocked_by_pins(&status)[0].pins, [&status.pins[0]]);
}

#[test]
fn waves_split_the_ranks_at_their_targets() {
    let votes = [VoteState::Healthy, VoteState::Staged, VoteState::Staged];
    let rollout = sample::opened(sample::rollout("web", 1), 2, &votes);
    let waves = Wave::all_of(&rollout);
    assert_eq!(current_wave(&rollout), 2);
    assert_eq!(waves[1], Wave { number: 2, nodes: vec![NodeProgress::Open, NodeProgress::Staged], open: 1 });
    assert_eq!(waves[2].counts(), [(NodeProgress::Closed, 9)]);
}

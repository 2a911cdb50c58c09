//! The way of the ballots that open a wave in a large fleet.

use groundswell_protocol::bounds::BALLOT_PATIENCE;

use super::*;

fn is_ballot(statement: &Statement) -> bool {
    matches!(statement, Statement::Ballot(_))
}

fn gossiped_ballots(fleet: &Fleet) -> usize {
    let gossip = sent(fleet).filter(|frame| matches!(frame, Frame::Gossip(_)));
    gossip.flat_map(statements_in).filter(is_ballot).count()
}

fn is_open_everywhere(fleet: &Fleet, rollout: RolloutId) -> bool {
    let is_open = |(_, _, event): &&(_, _, Event)| matches!(event, Event::Opened { rollout: id, from: 0, .. } if *id == rollout);
    fleet.events.iter().filter(is_open).count() == fleet.running().count()
}

/// Its first wave lasts, so that there is one opening to count.
fn publish_slow(fleet: &mut Fleet) -> RolloutId {
    publish(fleet, 20, |manifest| manifest.plan.bake_s = 100)
}

#[test]
fn each_machine_gets_each_ballot_about_once_and_none_by_gossip() {
    let mut fleet = started(Fixtures::with_electors(80, 10));
    let rollout = publish_slow(&mut fleet);
    assert!(fleet.run_until(SECOND, |fleet| is_open_everywhere(fleet, rollout)));
    fleet.advance(Span::seconds(2));
    assert!(fleet.has_converged(), "the ballots after the quorum have come too");
    fleet.advance(BALLOT_PATIENCE);
    assert_eq!(gossiped_ballots(&fleet), 0);
    let copies = sent(&fleet).flat_map(statements_in).filter(is_ballot).count();
    assert!(copies <= 80 * 10 * 11 / 10, "{copies}");
}

#[test]
fn a_wave_opens_although_the_leader_gets_no_ballot() {
    let mut fleet = large_fleet();
    fleet.network.drops = |frame| statements_in(frame).any(|statement| is_ballot(&statement));
    let rollout = publish_slow(&mut fleet);
    fleet.advance(BALLOT_PATIENCE);
    assert_eq!(gossiped_ballots(&fleet), 0);
    assert!(fleet.run_until(SECOND, |fleet| is_open_everywhere(fleet, rollout)));
}

#[test]
fn a_stop_goes_by_gossip() {
    let mut fleet = large_fleet();
    for node in 0..80 {
        fleet.set_unhealthy(node, "1.0", true);
    }
    let rollout = publish(&mut fleet, 20, |_| {});
    assert!(
        fleet.run_until(MINUTE, |fleet| fleet.rollout(50, rollout).is_some_and(|one| one.ending.is_some()))
    );
    assert!(gossiped_ballots(&fleet) >= 2);
}

#[test]
fn released_agents_take_part_whether_they_are_few_or_most() {
    let mixes: [fn(usize) -> bool; 4] =
        [|node| node == 40, |node| node < 4, |node| node % 2 == 0, |node| node != 0];
    for (mix, is_released) in mixes.into_iter().enumerate() {
        let mut fleet = started_with_released(Fixtures::with_electors(80, 7), is_released);
        let rollout = publish(&mut fleet, 20, |_| {});
        assert!(fleet.run_until(SECOND, |fleet| is_open_everywhere(fleet, rollout)), "mix {mix}");
        assert!(
            fleet.run_until(Span::seconds(30), |fleet| fleet.all_at(rollout, Stage::Confirmed)),
            "mix {mix}"
        );
    }
}

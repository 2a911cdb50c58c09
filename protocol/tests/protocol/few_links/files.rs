//! Whom a fetch asks for a release's files.

use std::sync::Arc;

use groundswell_protocol::bounds::PUBLISHER_ANSWERS_PER_SECOND;
use groundswell_protocol::trust::census::Census;

use super::*;

/// No two of these have a link.
const PUBLISHER: usize = 20;
const AUDIENCE: [usize; 3] = [40, 50, 60];

/// Publishes a release for three machines, whose fetches get nothing.
fn release_for_few() -> (Fleet, RolloutId) {
    let mut fixtures = Fixtures::with_electors(80, 4);
    let Statement::Census(census) = &fixtures.census.statement else { unreachable!() };
    let mut members = census.enrolments();
    for member in &mut members {
        if AUDIENCE.iter().any(|node| fixtures.nodes[*node].public() == member.node) {
            member.class = "rare".into();
        }
    }
    let census = Census::new(1, 1, census.previous, &members);
    fixtures.census = Fact::sign(fixtures.fleet, Statement::Census(Arc::new(census)), &[&fixtures.enrol]);
    let mut fleet = started(fixtures);
    fleet.fetch_ms.extend(AUDIENCE.map(|node| (node, 3_600_000)));
    let rollout = publish(&mut fleet, PUBLISHER, |manifest| manifest.select.classes = vec!["rare".into()]);
    (fleet, rollout)
}

fn has_asked(fleet: &Fleet, node: usize, source: usize) -> bool {
    fleet.sources.contains(&(node, fleet.machines[source].id))
}

#[test]
fn a_release_for_all_is_fetched_from_neighbours_alone_while_bytes_arrive() {
    for members in [40, 80] {
        let mut fleet = started(Fixtures::with_electors(members, 4));
        fleet.fetch_ms.insert(30, 3_600_000);
        let rollout = publish(&mut fleet, PUBLISHER, |_| {});
        for _ in 0..2 {
            fleet.advance(Span::seconds(10));
            fleet.input(30, Input::Receiving(rollout));
        }
        assert_eq!(fleet.sources.len(), members * 6);
        assert!(fleet.run_until(Span::seconds(15), |fleet| has_asked(fleet, 30, PUBLISHER)));
    }
}

#[test]
fn a_small_audience_soon_finds_a_distant_publisher() {
    let (mut fleet, _) = release_for_few();
    fleet.advance(Span::seconds(2));
    assert!(AUDIENCE.iter().all(|node| has_asked(&fleet, *node, PUBLISHER)));
    assert!(fleet.sources.len() <= 3 * 8);
}

#[test]
fn after_a_restart_of_all_members_find_each_other_and_who_publishes_again() {
    let (mut fleet, rollout) = release_for_few();
    fleet.advance(SECOND);
    for node in 0..80 {
        fleet.crash(node);
    }
    fleet.sources.clear();
    fleet.start_all();
    assert!(fleet.run_until(SECOND, |fleet| has_asked(fleet, 40, 50) || has_asked(fleet, 40, 60)));
    let again = publish(&mut fleet, PUBLISHER, |manifest| manifest.select.classes = vec!["rare".into()]);
    assert_eq!(again, rollout);
    assert!(fleet.run_until(Span::seconds(5), |fleet| has_asked(fleet, 40, PUBLISHER)));
}

#[test]
fn a_juror_names_the_publisher_to_few_at_once_and_others_name_none() {
    let (mut fleet, rollout) = release_for_few();
    fleet.advance(Span::seconds(6));
    let answers = (5..80).flat_map(|from| deliver(&mut fleet, from, 0, &Frame::PublisherRequest { rollout }));
    let named = answers.filter(|frame| matches!(frame, Frame::Publishers { .. })).count();
    assert_eq!(named, usize::from(PUBLISHER_ANSWERS_PER_SECOND));

    let unasked = Frame::Publishers { rollout, nodes: vec![fleet.machines[70].id] };
    deliver(&mut fleet, 70, 40, &unasked);
    assert!(!has_asked(&fleet, 40, 70));
}

#[test]
fn a_site_includes_members_without_a_link() {
    let mut fleet = started(Fixtures::new(40));
    fleet.advance(Span::seconds(200));
    assert_eq!(fleet.machines[0].node.as_ref().unwrap().site(fleet.now).1.len(), 39);
}

#[test]
fn a_site_in_a_large_fleet_is_its_linked_members() {
    let fleet = large_fleet();
    assert_eq!(fleet.machines[0].node.as_ref().unwrap().site(fleet.now).1.len(), 6);
}

/// Each ten machines are a shop, and every other machine is a till.
fn shops(machines: usize) -> Fleet {
    let mut fixtures = Fixtures::with_electors(machines, 4);
    let Statement::Census(census) = &fixtures.census.statement else { unreachable!() };
    let mut members = census.enrolments();
    for member in &mut members {
        let number = fixtures.nodes.iter().position(|key| key.public() == member.node).unwrap();
        member.zone = format!("shop-{}", number / 10);
        member.class = ["till", "screen"][number % 2].into();
    }
    let census = Census::new(1, 1, census.previous, &members);
    fixtures.census = Fact::sign(fixtures.fleet, Statement::Census(Arc::new(census)), &[&fixtures.enrol]);
    let mut fleet = started(fixtures);
    fleet.fetch_ms.extend((0..machines).map(|node| (node, 3_600_000)));
    fleet
}

#[test]
fn a_site_tree_is_the_audience_in_the_zone_and_others_follow_it() {
    let mut fleet = shops(80);
    let rollout = publish(&mut fleet, PUBLISHER, |manifest| manifest.select.classes = vec!["till".into()]);
    fleet.advance(Span::seconds(2));
    let tree_of = |node: usize| fleet.machines[node].node.as_ref().unwrap().site_tree(rollout).unwrap();
    let tills = [30, 32, 34, 36, 38];
    for till in tills {
        let partners = tree_of(till).partners();
        assert_eq!(partners.len(), 4);
        assert!(tills.iter().all(|other| *other == till || partners.contains(&fleet.machines[*other].id)));
    }
    assert_eq!(tills.iter().filter(|till| tree_of(**till).is_in_front()).count(), 4);
    assert!(!tree_of(31).is_in_front());
}

#[test]
fn a_small_fleet_and_a_single_zone_have_no_site_tree() {
    for mut fleet in [shops(40), large_fleet()] {
        let rollout = publish(&mut fleet, PUBLISHER, |_| {});
        assert!(fleet.machines[PUBLISHER].node.as_ref().unwrap().site_tree(rollout).is_none());
    }
}

#[test]
fn the_first_ranks_look_for_the_publisher_at_once_if_the_release_is_large() {
    for (bytes, looks) in [(1_000, false), (2 << 20, true)] {
        let mut fleet = shops(80);
        publish(&mut fleet, PUBLISHER, |manifest| {
            manifest.bytes = bytes;
            manifest.deltas.clear();
        });
        fleet.advance(Span::seconds(3));
        let beyond_links = fleet.sources.len() - 80 * 6;
        assert_eq!(beyond_links > 0, looks);
        assert!(beyond_links <= 4 * 2);
    }
}

#[test]
fn a_small_fleet_with_few_links_asks_every_member_while_no_holder_is_known() {
    let mut fleet = Fleet::of(Fixtures::with_electors(8, 4));
    fleet.network.link_distances = Some(&[1]);
    fleet.install_first();
    fleet.start_all();
    fleet.fetch_ms.extend((0..8).map(|node| (node, 3_600_000)));
    fleet.publish(0, 1, "1.0");
    let has_asked_all = |fleet: &Fleet| (1..8).all(|source| has_asked(fleet, 0, source));
    assert!(fleet.run_until(Span::seconds(30), has_asked_all));
}

//! Tests lease coordination, including lost and misbehaving members.

use proptest::prelude::*;

use super::*;
use crate::identity::PublicKey;

const BLOB: Digest = Digest([5; 32]);

fn id(number: u8) -> NodeId {
    PublicKey([number; 32])
}

/// Each member's lease state.
fn site(members: u8) -> BTreeMap<NodeId, Leases> {
    let view = |me| (id(me), Leases::new(id(me), (1..=members).filter(|other| *other != me).map(id), BLOB));
    (1..=members).map(view).collect()
}

/// Delivers messages until all outboxes are empty.
fn deliver_all(site: &mut BTreeMap<NodeId, Leases>, now: Time) {
    loop {
        let messages = site.iter_mut().flat_map(|(from, leases)| {
            let from = *from;
            std::mem::take(&mut leases.outbox).into_iter().map(move |(to, ask)| (from, to, ask))
        });
        let messages: Vec<(NodeId, NodeId, Ask)> = messages.collect();
        if messages.is_empty() {
            return;
        }
        for (from, to, ask) in messages {
            let leases = site.get_mut(&to).unwrap();
            match ask {
                Ask::RequestLease { blob, piece } => {
                    let answer = match leases.on_request(now, from, piece) {
                        Some(who) => Ask::LeaseHolder { blob, piece, who },
                        None => Ask::LeaseQueued { blob, piece },
                    };
                    leases.outbox.push((from, answer));
                }
                Ask::LeaseQueued { piece, .. } => leases.on_queued(now, from, piece),
                Ask::LeaseHolder { piece, who, .. } => leases.on_holder(now, from, piece, who),
                Ask::Cancel { piece, .. } => leases.on_release(now, from, piece),
                _ => {}
            }
        }
    }
}

fn request_all(site: &mut BTreeMap<NodeId, Leases>, now: Time, piece: u32) {
    site.values_mut().filter(|leases| leases.may_request(now, piece)).for_each(|turns| {
        turns.request(now, piece, id(200));
    });
    deliver_all(site, now);
}

fn holders(site: &BTreeMap<NodeId, Leases>, piece: u32) -> Vec<NodeId> {
    site.iter().filter(|(_, leases)| leases.holds(piece)).map(|(node, _)| *node).collect()
}

#[test]
fn one_requester_holds_the_lease_and_another_gets_it_on_release() {
    let mut site = site(12);
    for piece in 0..50 {
        let mut had = Vec::new();
        for _ in 0..4 {
            request_all(&mut site, Time(0), piece);
            let [who] = holders(&site, piece)[..] else { panic!("{:?}", holders(&site, piece)) };
            assert!(!had.contains(&who), "others come first");
            had.push(who);
            site.get_mut(&who).unwrap().release(Time(0), piece);
            deliver_all(&mut site, Time(0));
        }
        receive(&mut site, Time(0), piece);
    }
}

/// Every leased piece with its holder.
fn granted(site: &BTreeMap<NodeId, Leases>) -> Vec<(u32, NodeId)> {
    site.iter().flat_map(|(node, leases)| leases.held().map(|piece| (piece, *node))).collect()
}

fn receive(site: &mut BTreeMap<NodeId, Leases>, now: Time, piece: u32) {
    site.values_mut().for_each(|leases| leases.on_piece_received(now, piece));
    deliver_all(site, now);
}

#[test]
fn leases_follow_the_arrival_rate_until_all_pieces_arrive() {
    let mut site = site(12);
    (0..300).for_each(|piece| request_all(&mut site, Time(0), piece));
    assert_eq!(granted(&site).len(), COORDINATORS, "one of each to begin with");
    let mut brought = std::collections::BTreeSet::new();
    let mut now = Time(0);
    while brought.len() < 300 {
        now = now + Span(100);
        let in_flight = granted(&site);
        assert!(!in_flight.is_empty() && in_flight.len() <= 8 * COORDINATORS + COORDINATORS, "{in_flight:?}");
        // The link carries two pieces per step, however many are in flight.
        for (piece, _) in in_flight.into_iter().take(2) {
            assert!(brought.insert(piece), "twice");
            receive(&mut site, now, piece);
        }
    }
    assert_eq!(now, Time(15_000), "the link was never idle");
}

#[test]
fn a_queued_request_reserves_capacity_until_it_times_out() {
    let mut leases = Leases::new(id(1), (2..=9).map(id), BLOB);
    let piece = (0..).find(|piece| !leases.request(Time(0), *piece, id(200))).unwrap();
    let coordinators: Vec<NodeId> = leases.coordinators().collect();
    coordinators.iter().for_each(|coordinator| leases.on_queued(Time(300), *coordinator, piece));
    leases.expire(Time(300) + ANSWER_TIMEOUT);
    assert!(!leases.may_request(Time(900), piece) && leases.reserved_at(&id(200)) == 1);
    leases.expire(Time(300) + QUEUED_TIMEOUT);
    assert!(leases.may_request(Time(40_000), piece) && leases.reserved_at(&id(200)) == 0);
    assert_eq!(leases.coordinators().collect::<Vec<_>>(), coordinators, "it did answer");
}

#[test]
fn leases_last_longer_when_fetches_are_slow() {
    let mut coordinator = Leases::new(id(1), (2..=9).map(id), BLOB);
    for piece in 0..20 {
        let now = Time(u64::from(piece) * 6_000);
        assert_eq!(coordinator.on_request(now, id(2), piece), Some(id(2)));
        coordinator.on_piece_in_site(now + Span(6_000), piece);
    }
    assert_eq!(coordinator.on_request(Time(200_000), id(2), 50), Some(id(2)));
    coordinator.expire(Time(220_000));
    assert_eq!(coordinator.on_request(Time(220_000), id(3), 50), Some(id(2)), "it takes six seconds usually");
    coordinator.expire(Time(230_000));
    assert_eq!(coordinator.on_request(Time(230_000), id(3), 50), Some(id(3)));
}

#[test]
fn an_expired_lease_frees_the_window_for_another_piece() {
    let mut coordinator = Leases::new(id(1), (2..=9).map(id), BLOB);
    assert_eq!(coordinator.on_request(Time(0), id(2), 0), Some(id(2)));
    assert_eq!(coordinator.on_request(Time(0), id(3), 1), None, "one is on its way");
    coordinator.expire(Time(0) + INITIAL_LEASE_DURATION);
    assert_eq!(coordinator.outbox, [(id(3), Ask::LeaseHolder { blob: BLOB, piece: 1, who: id(3) })]);
}

#[test]
fn a_request_is_dropped_once_the_piece_is_in_the_site() {
    let mut leases = Leases::new(id(1), (2..=9).map(id), BLOB);
    let piece = (0..).find(|piece| !leases.request(Time(0), *piece, id(200))).unwrap();
    leases.on_piece_in_site(Time(1), piece);
    assert!(leases.may_request(Time(1), piece) && leases.reserved_at(&id(200)) == 0);
}

#[test]
fn a_repeated_request_keeps_its_queue_position() {
    let mut coordinator = Leases::new(id(1), (2..=9).map(id), BLOB);
    [2, 3, 4, 3]
        .iter()
        .for_each(|peer| assert_eq!(coordinator.on_request(Time(0), id(*peer), 0), Some(id(2))));
    coordinator.on_release(Time(0), id(2), 0);
    assert_eq!(coordinator.on_request(Time(0), id(5), 0), Some(id(3)));
}

#[test]
fn pieces_are_split_evenly_among_coordinators() {
    let mut site = site(30);
    (0..400).for_each(|piece| request_all(&mut site, Time(0), piece));
    let assigned: Vec<usize> =
        site.values().map(|leases| leases.assignments.len()).filter(|assigned| *assigned > 0).collect();
    assert_eq!((assigned.len(), assigned.iter().sum::<usize>()), (COORDINATORS, 400));
    assert!(assigned.iter().all(|assigned| *assigned > 60), "{assigned:?}");
}

#[test]
fn a_silent_coordinator_is_skipped_until_it_responds() {
    let mut leases = Leases::new(id(1), (2..=9).map(id), BLOB);
    let piece = (0..).find(|piece| !leases.request(Time(0), *piece, id(200))).unwrap();
    assert!(!leases.may_request(Time(0), piece) && leases.reserved_at(&id(200)) == 1);
    let before = leases.coordinators().count();
    leases.expire(Time(0) + ANSWER_TIMEOUT);
    assert!(leases.may_request(Time(500), piece) && leases.reserved_at(&id(200)) == 0);
    assert_eq!(leases.coordinators().count(), before - 1);
    (2..=9).for_each(|peer| leases.restore_coordinator(&id(peer)));
    assert_eq!(leases.coordinators().count(), before);
}

#[test]
fn a_disconnected_coordinator_is_not_asked_again() {
    let mut leases = Leases::new(id(1), (2..=9).map(id), BLOB);
    for _ in 0..COORDINATORS {
        leases.request(Time(0), 0, id(200));
        for (coordinator, _) in std::mem::take(&mut leases.outbox) {
            leases.on_disconnect(Time(0), coordinator);
        }
    }
    assert!(leases.request(Time(0), 0, id(200)), "nobody else is there");
}

#[test]
fn a_coordinator_that_starts_late_is_restored() {
    let mut leases = Leases::new(id(1), (2..=9).map(id), BLOB);
    let before: std::collections::BTreeSet<NodeId> = leases.coordinators().collect();
    before.iter().for_each(|coordinator| leases.suspend_coordinator(coordinator));
    before.iter().for_each(|coordinator| leases.suspend_coordinator(coordinator));
    assert_eq!(leases.coordinators().count(), 0);
    (1..=9).for_each(|number| leases.restore_coordinator(&id(number)));
    assert_eq!((leases.coordinators().collect(), leases.coordinators().count()), (before, COORDINATORS));
}

#[test]
fn a_silent_or_disconnected_holder_loses_its_lease() {
    let mut coordinator = Leases::new(id(1), (2..=9).map(id), BLOB);
    assert_eq!(coordinator.on_request(Time(0), id(2), 7), Some(id(2)));
    assert_eq!(coordinator.on_request(Time(0), id(3), 7), Some(id(2)));
    let later = Time(0) + INITIAL_LEASE_DURATION;
    coordinator.expire(later);
    assert_eq!(coordinator.on_request(later, id(4), 7), Some(id(3)), "the first lease expired");
    coordinator.on_disconnect(later, id(3));
    assert_eq!(coordinator.on_request(later, id(5), 7), Some(id(4)), "the second holder disconnected");
}

proptest! {
    #[test]
    fn tables_stay_bounded_under_arbitrary_messages(
        messages in prop::collection::vec((0_u8..9, 1_u8..40, 0_u32..20), 0..300),
    ) {
        let mut leases = Leases::new(id(1), (2..=9).map(id), BLOB);
        for (now, (what, from, piece)) in (0_u64..).zip(messages) {
            let now = Time(now * 50);
            let from = id(from);
            match what {
                0 => { leases.on_request(now, from, piece); }
                1 => leases.on_release(now, from, piece),
                2 => leases.on_holder(now, from, piece, id(1)),
                3 => leases.on_holder(now, from, piece, from),
                4 => leases.on_piece_received(now, piece),
                5 => leases.on_disconnect(now, from),
                6 => leases.on_queued(now, from, piece),
                7 => leases.on_piece_in_site(now, piece),
                _ => { leases.request(now, piece, from); }
            }
            prop_assert!(leases.own.len() <= 20 && leases.others.len() <= 20 && leases.assignments.len() <= 20);
            prop_assert!(leases.assignments.values().all(|assignment| assignment.next.len() <= NEXT_MAX));
            let waiting: Vec<u32> = leases.assignments.keys().copied().filter(|piece| leases.holders.get(piece).is_none()).collect();
            prop_assert!(leases.waiting.len() == waiting.len() && waiting.iter().all(|piece| leases.waiting.contains(piece)));
            prop_assert!(leases.waiting.is_empty() || waiting.len() < leases.assignments.len(), "a queue implies an active lease");
            prop_assert!(leases.holders.iter().all(|(piece, holder)| !leases.assignments[piece].next.contains(holder)));
        }
    }
}

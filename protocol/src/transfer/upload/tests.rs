//! Tests grants, referrals and send order.

use std::assert_matches;

use super::*;
use crate::identity::PublicKey;
use crate::transfer::groups::GroupSet;
use proptest::prelude::*;

fn peer(number: u8) -> NodeId {
    PublicKey([number; 32])
}

fn wanted(piece: u32, tried: &[NodeId], role: HolderRole) -> PieceRequest<'_> {
    PieceRequest {
        piece: (Digest([7; 32]), piece),
        blob_bytes: 10 << 20,
        share: Share::of(GroupSet::all(1000), GroupSet::NONE, 1000).unwrap(),
        bytes: 1000,
        tried,
        insist: false,
        role,
    }
}

#[test]
fn an_origin_asked_by_eleven_at_once_sends_one_copy_and_refers_ten() {
    let mut upload = Upload::new(None);
    let decisions: Vec<UploadDecision> =
        (1..=11).map(|n| upload.request(Time(0), peer(n), wanted(0, &[], HolderRole::Origin))).collect();
    assert_eq!(decisions[0], UploadDecision::Queued);
    assert!(decisions[1..].iter().all(|decision| *decision == UploadDecision::Refer(vec![peer(1)])));
    assert!(upload.next(Time(0)).is_some() && upload.next(Time(0)).is_none());
}

#[test]
fn a_small_blob_is_sent_directly_while_the_uplink_keeps_up() {
    let mut upload = Upload::new(None);
    let small = PieceRequest { blob_bytes: SMALL_BYTES_MAX, ..wanted(0, &[], HolderRole::Origin) };
    let ask = |upload: &mut Upload, at, from| upload.request(Time(at), peer(from), small);
    let served = (1..100).take_while(|from| ask(&mut upload, 0, *from) == UploadDecision::Queued).count();
    assert_eq!(served, 16);
    assert_eq!(ask(&mut upload, 5, 50), UploadDecision::Busy, "it may have room in a moment");
    assert_matches!(ask(&mut upload, 50, 50), UploadDecision::Refer(_), "the uplink is slow");
    (1..=16).for_each(|from| upload.on_report(Time(51), peer(from), Digest([7; 32]), &[0]));
    assert_eq!(ask(&mut upload, 52, 50), UploadDecision::Queued);
}

#[test]
fn the_first_pieces_of_a_large_blob_leave_a_few_at_a_time_to_different_peers() {
    let mut upload = Upload::new(None);
    for number in 0..30_u8 {
        let first = wanted(u32::from(number), &[], HolderRole::Origin);
        assert_eq!(upload.request(Time(0), peer(number % 10), first), UploadDecision::Queued);
    }
    assert_eq!(upload.next_deadline(), None);
    let left: Vec<Serve> = std::iter::from_fn(|| upload.next(Time(0))).collect();
    let to: BTreeSet<NodeId> = left.iter().map(|serve| serve.peer).collect();
    assert_eq!((left.len(), to.len()), (8, 8));
    let waits = upload.next_deadline().unwrap();
    assert!(waits > Time(0) && upload.next(waits).is_some(), "the wait must time out");
    upload.on_report(waits, left[0].peer, left[0].piece.0, &[left[0].piece.1]);
    assert!(std::iter::from_fn(|| upload.next(waits)).count() >= 3);
}

#[test]
fn a_failed_referral_causes_one_new_copy() {
    let mut upload = Upload::new(None);
    upload.request(Time(0), peer(1), wanted(0, &[], HolderRole::Origin));
    let tried = [peer(1)];
    assert_eq!(
        upload.request(Time(9), peer(2), wanted(0, &tried, HolderRole::Origin)),
        UploadDecision::Queued
    );
    let third = upload.request(Time(9), peer(3), wanted(0, &tried, HolderRole::Origin));
    assert_eq!(third, UploadDecision::Refer(vec![peer(2)]));
    let insisting = PieceRequest { insist: true, ..wanted(0, &[], HolderRole::Origin) };
    assert_eq!(upload.request(Time(9), peer(4), insisting), UploadDecision::Queued);
}

#[test]
fn a_disconnect_revokes_only_undelivered_grants() {
    let mut upload = Upload::new(None);
    upload.request(Time(0), peer(1), wanted(0, &[], HolderRole::Origin));
    upload.on_disconnect(peer(1));
    assert_eq!(upload.request(Time(1), peer(2), wanted(0, &[], HolderRole::Origin)), UploadDecision::Queued);
    let serve = upload.next(Time(1)).unwrap();
    upload.sent(serve, true);
    upload.on_disconnect(peer(2));
    let third = upload.request(Time(2), peer(3), wanted(0, &[], HolderRole::Origin));
    assert_eq!(third, UploadDecision::Refer(vec![peer(2)]));
    let later = Time(3) + GRANT_TTL;
    assert_eq!(upload.request(later, peer(3), wanted(0, &[], HolderRole::Origin)), UploadDecision::Queued);
}

#[test]
fn small_blobs_are_queued_and_sent_together() {
    let mut upload = Upload::new(None);
    for number in 0..1_000_u32 {
        let piece = (Digest::of(&number.to_le_bytes()), 0);
        upload.request(
            Time(0),
            peer(1),
            PieceRequest { piece, blob_bytes: 1_000, ..wanted(0, &[], HolderRole::Origin) },
        );
    }
    assert_eq!(upload.waiting(), 256);
    assert_eq!(std::iter::from_fn(|| upload.next(Time(0))).count(), 16);
    upload.on_disconnect(peer(1));
    assert_eq!(upload.sending, 0);
}

#[test]
fn one_greedy_peer_does_not_delay_a_modest_one() {
    let mut upload = Upload::new(None);
    for piece in 0..100 {
        upload.request(Time(0), peer(1), wanted(piece, &[], HolderRole::Relay));
    }
    assert_eq!(upload.waiting(), WAITING_PER_PEER_MAX);
    upload.request(Time(0), peer(2), wanted(500, &[], HolderRole::Relay));
    let first_two = [upload.next(Time(0)).unwrap().peer, upload.next(Time(0)).unwrap().peer];
    assert_eq!(first_two, [peer(1), peer(2)]);
}

#[test]
fn sets_no_deadline_while_every_peer_is_at_its_send_limit() {
    let mut upload = Upload::new(Some(TokenBucket::new(10_000_000, Time(0))));
    for piece in 0..3 {
        upload.request(Time(0), peer(1), wanted(piece, &[], HolderRole::Relay));
    }
    let serves: Vec<Serve> = std::iter::from_fn(|| upload.next(Time(0))).collect();
    assert_eq!(
        (serves.len(), upload.next_deadline()),
        (SENDING_PER_PEER_MAX, None),
        "or the driver would spin"
    );
    upload.sent(serves[0], true);
    assert!(upload.next(Time(0)).is_some());
}

#[test]
fn the_cap_paces_what_is_served() {
    let mut upload = Upload::new(Some(TokenBucket::new(10_000, Time(0))));
    for piece in 0..30 {
        upload.request(Time(0), peer(1), wanted(piece, &[], HolderRole::Relay));
    }
    let mut now = Time(0);
    let mut served = 0;
    while upload.waiting() > 0 {
        while let Some(serve) = upload.next(now) {
            upload.sent(serve, true);
            upload.on_report(now, serve.peer, serve.piece.0, &[serve.piece.1]);
            served += 1;
        }
        now = upload.next_deadline().unwrap_or(now);
    }
    assert_eq!(served, 30);
    assert!((2700..=3000).contains(&now.0), "30,000 bytes at 10,000 a second took {now:?}");
}

proptest! {
    #[test]
    fn tables_stay_within_their_bounds_whatever_happens(
        steps in prop::collection::vec((0_u8..8, 1_u8..20, 0_u32..40), 0..400),
    ) {
        let mut upload = Upload::new(None);
        let mut in_flight = Vec::new();
        for (now, (what, from, piece)) in (0_u64..).zip(steps) {
            let name = (Digest([7; 32]), piece);
            match what {
                0..=2 => { upload.request(Time(now), peer(from), wanted(piece, &[], HolderRole::Origin)); }
                3 => in_flight.extend(upload.next(Time(now))),
                4 => if let Some(serve) = in_flight.pop() { upload.sent(serve, piece % 2 == 0); },
                5 => upload.cancel(peer(from), name),
                6 => upload.forget(peer(from), name.0),
                _ => upload.on_disconnect(peer(from)),
            }
            prop_assert!(upload.sending <= SENDING_MAX * PIECE_WEIGHT && upload.askers.len() <= ASKERS_MAX);
            prop_assert_eq!(upload.sending, upload.askers.values().map(|a| a.sending.len() * PIECE_WEIGHT).sum::<usize>());
            prop_assert_eq!(upload.grants.len(), upload.grant_order.len());
            let with_work = upload.askers.values().filter(|asker| !asker.waiting.is_empty()).count();
            prop_assert_eq!(with_work, upload.round_robin.len());
        }
    }
}

#[test]
fn sends_no_second_copy_while_the_uplink_is_backlogged() {
    let mut upload = Upload::new(None);
    let small =
        PieceRequest { blob_bytes: SMALL_BYTES_MAX, insist: true, ..wanted(0, &[], HolderRole::Origin) };
    assert_eq!(upload.request(Time(0), peer(1), small), UploadDecision::Queued);
    let serve = upload.next(Time(0)).unwrap();
    upload.sent(serve, true);
    assert_eq!(upload.request(Time(3_000), peer(2), small), UploadDecision::Busy);
    upload.on_report(Time(4_000), peer(1), small.piece.0, &[0]);
    assert_eq!(upload.request(Time(4_000), peer(2), small), UploadDecision::Queued, "the uplink is idle");
}

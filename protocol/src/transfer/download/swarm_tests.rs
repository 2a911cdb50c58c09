//! Tests properties of whole swarms in virtual time.

use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::prelude::*;

use super::model::{Behaviour, Swarm, healthy, id};
use super::peer::PARTIAL_OFFERS_MAX;
use super::*;
use crate::transfer::groups::{GroupSet, group_values};
use crate::transfer::piece_hashes::PIECE_BYTES;

#[test]
fn a_publisher_sends_about_one_copy_to_eleven_that_ask_at_once() {
    for bytes in [600_000, 4 << 20] {
        for seed in 0..5 {
            let mut swarm = Swarm::new(bytes, &healthy(11), seed, None);
            swarm.announce_publisher();
            let took = swarm.run(Span::seconds(60)).unwrap();
            let wasted: u64 = swarm.members.values().map(|member| member.wasted).sum();
            println!(
                "{bytes} bytes, seed {seed}: {} permille in {took:?}, {wasted} wasted",
                swarm.permille_from(0)
            );
            assert!(swarm.permille_from(0) <= 1050, "{} permille", swarm.permille_from(0));
            assert!(took < Span::seconds(4), "{took:?}");
            assert_eq!(wasted, 0);
        }
    }
}

#[test]
fn a_small_blob_reaches_all_nodes_in_a_few_round_trips() {
    for bytes in [20_000, 250_000] {
        let mut swarm = Swarm::new(bytes, &healthy(16), 1, None);
        swarm.announce_publisher();
        let took = swarm.run(Span::seconds(60)).unwrap();
        println!("{bytes} bytes: {} permille in {took:?}", swarm.permille_from(0));
        assert!(took <= swarm.delay.times(30), "{took:?}");
    }
}

#[test]
fn under_caps_the_publisher_still_sends_about_one_copy_and_little_is_wasted() {
    // Down to one piece per six seconds per node, which the first requesters cannot anticipate.
    for (bytes, rate) in [(2 << 20, 500_000), (1 << 20, 64_000), (300_000, 10_000)] {
        let mut swarm = Swarm::new(bytes, &healthy(11), 3, Some(rate));
        swarm.announce_publisher();
        let took = swarm.run(Span::seconds(600)).unwrap();
        let wasted: u64 = swarm.members.values().map(|member| member.wasted).sum();
        let one_copy = Span::seconds(bytes as u64 / rate);
        println!("{bytes} at {rate}: {} permille in {took:?}, {wasted} wasted", swarm.permille_from(0));
        assert!(swarm.permille_from(0) <= 2000, "{} permille", swarm.permille_from(0));
        assert!(took < Span(one_copy.0 * 4 + 20_000), "{took:?}, one copy takes {one_copy:?}");
        assert!(wasted < bytes as u64, "{wasted} bytes wasted by eleven");
    }
}

#[test]
fn a_publisher_with_a_budget_keeps_to_it_while_others_can_serve() {
    for (seed, rate) in [(1, None), (2, Some(500_000)), (3, Some(64_000))] {
        let mut swarm = Swarm::new(2 << 20, &healthy(11), seed, rate);
        swarm.set_budget(1_050);
        swarm.announce_publisher();
        let took = swarm.run(Span::seconds(1200)).unwrap();
        let report = swarm.member(id(0)).serving.upload.egress.reports()[0];
        println!("seed {seed} at {rate:?}: {} permille in {took:?}, {report:?}", swarm.permille_from(0));
        assert!(swarm.permille_from(0) <= 1050 && report.beyond_bytes == 0, "{report:?}");
        assert_eq!(report.sent_bytes, swarm.member(id(0)).uploaded);
    }
}

/// Returns the thousandths of the blob that entered each site, and the elapsed time. `aware` enables site logic.
fn with_sites(sites: usize, size: usize, bytes: usize, rate: Option<u64>, aware: bool) -> (Vec<u64>, Span) {
    let mut swarm = Swarm::new(bytes, &healthy(sites * size - 1), 7, rate);
    swarm.set_sites(size, aware);
    swarm.announce_publisher();
    let took = swarm.run(Span::seconds(1200)).unwrap();
    let permille = |site: usize| swarm.crossed.get(&site).copied().unwrap_or(0) * 1000 / bytes as u64;
    let copies: Vec<u64> = (0..sites).map(permille).collect();
    println!("{bytes} bytes at {rate:?}, aware {aware}: {copies:?} permille enter, in {took:?}");
    (copies, took)
}

#[test]
fn about_one_copy_enters_each_site() {
    for rate in [None, Some(500_000)] {
        let (copies, took) = with_sites(5, 4, 1 << 20, rate, true);
        assert!(copies.iter().all(|copies| *copies <= 1_063), "{copies:?}: one piece of 16 may come twice");
        let (blind, blindly) = with_sites(5, 4, 1 << 20, rate, false);
        assert!(blind.iter().sum::<u64>() > 2 * copies.iter().sum::<u64>());
        // A lease costs a round trip, and this model has the same latency inside and between sites.
        assert!(took.0 <= blindly.0 * 2, "{took:?}, without sites {blindly:?}");
    }
}

#[test]
fn site_members_do_not_wait_for_outside_peers_they_may_not_ask() {
    // Guards against a deadlock in which a lagging member and an outside holder are each skipped for the other.
    for seed in 0..12 {
        let mut swarm = Swarm::new(1 << 20, &healthy(19), seed, Some(500_000));
        swarm.set_sites(4, true);
        swarm.announce_publisher();
        let took = swarm.run(Span::seconds(60)).unwrap();
        assert!(took < Span::seconds(6), "{took:?} with seed {seed}");
    }
}

#[test]
fn waits_on_referral_even_when_connection_limit_is_reached() {
    let content = vec![3; 2 * PIECE_BYTES as usize];
    let hashes = Arc::new(PieceHashes::of(&content).unwrap());
    let blob = hashes.blob();
    let bytes = hashes.bytes();
    let mut download = Download::new(id(0), blob, bytes, PieceSet::none(2), Some(hashes), 1);
    let mut out = Vec::new();
    let have =
        |pieces: &PieceSet| Answer::Have(crate::transfer::wire::Have::new(blob, bytes, pieces, Vec::new()));
    for number in 1..=REFERRED_MAX + 1 {
        let peer = id(number);
        let hinted = number == 1;
        let pieces = if hinted { PieceSet::all(2) } else { PieceSet::none(2) };
        download.handle(Time(0), DownloadEvent::PeerFound { peer, hinted }, &mut out);
        download.handle(Time(0), DownloadEvent::Answered { peer, answer: have(&pieces) }, &mut out);
    }
    out.clear();
    let stranger = id(100);
    let answer = Answer::Refer { blob, piece: 0, peers: vec![stranger] };
    download.handle(Time(10), DownloadEvent::Answered { peer: id(1), answer }, &mut out);
    assert!(!download.peers.contains_key(&stranger) && out.is_empty(), "{out:?}");
    while download.next_deadline().is_some_and(|deadline| deadline < Time(60_000)) && out.is_empty() {
        download.handle(download.next_deadline().unwrap(), DownloadEvent::Wake, &mut out);
    }
    assert!(!out.is_empty(), "the wait must time out");
}

#[test]
fn small_blobs_delay_contacting_new_peers_except_on_referral() {
    for (pieces, at_once) in [(4_u32, false), (5, true)] {
        let content = vec![3; pieces as usize * PIECE_BYTES as usize];
        let hashes = Arc::new(PieceHashes::of(&content).unwrap());
        let blob = hashes.blob();
        let bytes = hashes.bytes();
        let mut download = Download::new(id(0), blob, bytes, PieceSet::none(pieces), Some(hashes), 1);
        let mut out = Vec::new();
        download.handle(Time(0), DownloadEvent::PeerFound { peer: id(1), hinted: true }, &mut out);
        let all = PieceSet::all(pieces);
        let have = crate::transfer::wire::Have::new(blob, bytes, &all, vec![id(2), id(3)]);
        download.handle(
            Time(1),
            DownloadEvent::Answered { peer: id(1), answer: Answer::Have(have) },
            &mut out,
        );
        download.handle(Time(2), DownloadEvent::PeerFound { peer: id(4), hinted: false }, &mut out);
        let asks =
            |out: &[Action], who| out.contains(&Action::Send { peer: id(who), ask: Ask::Subscribe { blob } });
        assert!([2, 3, 4].into_iter().all(|who| asks(&out, who) == at_once));
        let piece = download.requested_from.keys().next().copied().unwrap();
        let answer = Answer::Refer { blob, piece, peers: vec![id(2)] };
        download.handle(Time(3), DownloadEvent::Answered { peer: id(1), answer }, &mut out);
        assert!(asks(&out, 2) && asks(&out, 3) == at_once);
        while download.next_deadline().is_some_and(|deadline| deadline <= Time(300)) {
            download.handle(download.next_deadline().unwrap(), DownloadEvent::Wake, &mut out);
        }
        assert!(asks(&out, 3) && asks(&out, 4));
    }
}

#[test]
fn respects_the_limit_on_requests_in_flight() {
    let content = vec![3; 20 * PIECE_BYTES as usize];
    let hashes = Arc::new(PieceHashes::of(&content).unwrap());
    let blob = hashes.blob();
    let bytes = hashes.bytes();
    let none = PieceSet::none(hashes.pieces());
    let mut download = Download::new(id(0), blob, bytes, none, Some(hashes), 1).with_requests_max(3);
    let mut out = Vec::new();
    for peer in [id(1), id(2)] {
        download.handle(Time(0), DownloadEvent::PeerFound { peer, hinted: true }, &mut out);
        let have = crate::transfer::wire::Have::new(blob, bytes, &PieceSet::all(20), Vec::new());
        download.handle(Time(0), DownloadEvent::Answered { peer, answer: Answer::Have(have) }, &mut out);
    }
    let requested = |out: &[Action]| {
        let is_request = |action: &&Action| matches!(action, Action::Send { ask: Ask::Request { .. }, .. });
        out.iter().filter(is_request).count()
    };
    assert_eq!(requested(&out), 3);
}

#[test]
fn corrupt_peers_are_reported_and_the_swarm_completes() {
    let mut behaviours = healthy(7);
    behaviours[1] = Behaviour::Corrupts;
    behaviours[2] = Behaviour::Corrupts;
    for seed in 0..10 {
        let mut swarm = Swarm::new(2 << 20, &behaviours, seed, None);
        swarm.announce_publisher();
        swarm.run(Span::seconds(120)).unwrap();
        let named: BTreeSet<NodeId> =
            swarm.members.values().flat_map(|member| member.corrupt.iter().copied()).collect();
        assert!(named.iter().all(|named| [id(1), id(2)].contains(named)), "{named:?}");
        assert!(!named.is_empty(), "somebody was served by a liar");
    }
}

#[test]
fn a_referral_to_a_banned_peer_counts_as_tried_at_once() {
    let hashes = Arc::new(PieceHashes::of(&vec![3; 2 * PIECE_BYTES as usize]).unwrap());
    let blob = hashes.blob();
    let bytes = hashes.bytes();
    let mut download = Download::new(id(0), blob, bytes, PieceSet::none(2), Some(hashes), 1);
    let mut out = Vec::new();
    for (peer, pieces) in [(id(1), PieceSet::all(2)), (id(2), PieceSet::none(2))] {
        download.handle(Time(0), DownloadEvent::PeerFound { peer, hinted: true }, &mut out);
        let have = crate::transfer::wire::Have::new(blob, bytes, &pieces, Vec::new());
        download.handle(Time(0), DownloadEvent::Answered { peer, answer: Answer::Have(have) }, &mut out);
    }
    let wrong = Answer::Piece { blob, piece: 0, data: vec![4; PIECE_BYTES as usize] };
    download.handle(Time(1), DownloadEvent::Answered { peer: id(2), answer: wrong }, &mut out);
    out.clear();
    let answer = Answer::Refer { blob, piece: 0, peers: vec![id(2)] };
    download.handle(Time(1), DownloadEvent::Answered { peer: id(1), answer }, &mut out);
    let tried = out.iter().find_map(|action| match action {
        Action::Send { peer, ask: Ask::Request { tried, .. } } if *peer == id(1) => Some(tried.clone()),
        _ => None,
    });
    assert_eq!(tried, Some(vec![id(2)]));
}

#[test]
fn wrong_piece_hashes_are_blamed_on_their_sender() {
    let content = vec![1; 200_000];
    let hashes = PieceHashes::of(&content).unwrap();
    let mut download = Download::new(id(1), hashes.blob(), hashes.bytes(), PieceSet::none(4), None, 1);
    let mut out = Vec::new();
    download.handle(Time(0), DownloadEvent::PeerFound { peer: id(2), hinted: true }, &mut out);
    let have = crate::transfer::wire::Have::new(hashes.blob(), hashes.bytes(), &PieceSet::all(4), Vec::new());
    let answer = Answer::Have(have);
    download.handle(Time(1), DownloadEvent::Answered { peer: id(2), answer }, &mut out);
    let mut values = hashes.values().to_vec();
    values[0][0] ^= 1;
    out.clear();
    let answer = Answer::Hashes { blob: hashes.blob(), page: 0, values };
    download.handle(Time(2), DownloadEvent::Answered { peer: id(2), answer }, &mut out);
    assert!(out.contains(&Action::Corrupt { peer: id(2) }));
}

fn behaviour() -> impl Strategy<Value = Behaviour> {
    prop_oneof![
        3 => Just(Behaviour::Healthy),
        3 => (1000_u64..4000).prop_map(|at| Behaviour::Dies(Time(at))),
        1 => Just(Behaviour::Mute),
        1 => Just(Behaviour::Corrupts),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn everything_completes_while_one_full_holder_lives(
        behaviours in prop::collection::vec(behaviour(), 1..12), pieces in 1_usize..20, seed: u64, budget: bool,
    ) {
        let behaviours: Vec<Behaviour> = std::iter::once(Behaviour::Healthy).chain(behaviours).collect();
        let mut swarm = Swarm::new(pieces * PIECE_BYTES as usize - 17, &behaviours, seed, None);
        if budget {
            swarm.set_budget(1_000);
        }
        swarm.announce_publisher();
        // A mute receiver serves nothing but still downloads.
        if let Err(why) = swarm.run(Span::seconds(600)) { prop_assert!(false, "{}", why); }
    }

    #[test]
    fn hostile_answers_neither_panic_nor_grow_tables(
        answers in prop::collection::vec((0_usize..100, 0_u8..10, 0_u32..80, prop::collection::vec(0_usize..200, 0..9)), 0..200),
        seed: u64,
    ) {
        let content = vec![5; 70 * PIECE_BYTES as usize];
        let hashes = Arc::new(PieceHashes::of(&content).unwrap());
        let blob = hashes.blob();
        let none = PieceSet::none(hashes.pieces());
        let known = seed.is_multiple_of(2).then(|| hashes.clone());
        let mut download = Download::new(id(0), blob, hashes.bytes(), none, known, seed);
        let mut out = Vec::new();
        for (now, (from, kind, piece, names)) in (0_u64..).zip(answers) {
            let names: Vec<NodeId> = names.into_iter().map(id).collect();
            let event = match kind {
                0 => DownloadEvent::PeerFound { peer: id(from), hinted: piece % 2 == 0 },
                1 => {
                    let mut pieces = PieceSet::none(hashes.pieces());
                    pieces.insert(piece);
                    let have = crate::transfer::wire::Have::new(blob, hashes.bytes(), &pieces, names);
                    DownloadEvent::Answered { peer: id(from), answer: Answer::Have(have) }
                }
                2 => DownloadEvent::Answered { peer: id(from), answer: Answer::Refer { blob, piece, peers: names } },
                3 => DownloadEvent::Answered { peer: id(from), answer: Answer::News { blob, gained: vec![piece, piece / 2], partial: vec![PartialPiece { piece: piece / 3, here: GroupSet::NONE.with(2) }] } },
                4 => DownloadEvent::Answered { peer: id(from), answer: Answer::Piece { blob, piece, data: vec![5; 65_536] } },
                5 => DownloadEvent::Answered { peer: id(from), answer: Answer::Hashes { blob, page: 0, values: hashes.values().to_vec() } },
                6 => DownloadEvent::Answered { peer: id(from), answer: Answer::News { blob, gained: Vec::new(), partial: vec![PartialPiece { piece, here: GroupSet::NONE.with(1) }] } },
                7 => DownloadEvent::Answered { peer: id(from), answer: Answer::NoMore { blob, piece } },
                8 => {
                    let data = vec![5; 16_384].into();
                    let values = group_values(u64::from(piece) * u64::from(PIECE_BYTES), &[5; 65_536]);
                    let group = u8::try_from(now % 4).unwrap();
                    DownloadEvent::Answered { peer: id(from), answer: Answer::Group { blob, piece, group, values, data } }
                }
                _ => DownloadEvent::Lost { peer: id(from) },
            };
            download.handle(Time(now * 50), event, &mut out);
            prop_assert!(download.peers.len() <= PEERS_MAX && download.banned.len() <= BANNED_MAX);
            let mut available = vec![0; 70];
            for peer in download.peers.values() {
                prop_assert!(peer.requests.len() <= REQUESTS_PER_PEER && peer.partial_offers.len() <= PARTIAL_OFFERS_MAX);
                prop_assert!(peer.partial_offers.keys().all(|piece| !peer.pieces.contains(*piece)));
                peer.pieces.iter().for_each(|piece| available[piece as usize] += 1);
            }
            prop_assert_eq!(&download.availability, &available);
            let asked: BTreeSet<u32> = download.peers.values().flat_map(|peer| peer.requests.keys().copied()).collect();
            prop_assert_eq!(download.in_flight_outside, download.peers.values().map(|peer| peer.requests.len()).sum());
            prop_assert_eq!(&asked, &download.requested_from.keys().copied().collect::<BTreeSet<_>>());
            prop_assert_eq!(download.claimed.held() as usize, download.held.held() as usize + asked.len());
        }
    }
}

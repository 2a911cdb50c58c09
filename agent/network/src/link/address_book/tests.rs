//! Tests of the address book.

use groundswell_protocol::identity::PublicKey;
use proptest::prelude::*;

use super::*;

fn node(byte: u8) -> NodeId {
    PublicKey([byte; 32])
}

fn address(text: &str) -> Multiaddr {
    text.parse().unwrap()
}

fn quic(port: u16) -> Multiaddr {
    address(&format!("/ip4/10.0.0.1/udp/{port}/quic-v1"))
}

#[test]
fn larger_key_defers_only_during_the_head_start() {
    let small = node(2);
    let large = node(7);
    let now = Instant::now();
    for (own, other, waits) in [(large, small, true), (small, large, false)] {
        let mut book = AddressBook::new(own);
        assert!(!book.defers_to(&other, now), "nothing is known of it");
        book.learn(other, std::iter::once(quic(1)), AddressSource::Beacon, now);
        assert_eq!(book.defers_to(&other, now), waits);
        assert!(!book.defers_to(&other, now + HEAD_START));
        book.record_dial(&other, now, false, 0);
        assert!(!book.defers_to(&other, now), "it did not call");
    }
}

#[test]
fn hostile_addresses_are_left_out() {
    let other = groundswell_config::addresses::peer_of(node(9));
    let now = Instant::now();
    let mut book = AddressBook::new(node(1));
    let hostile = [
        "/ip4/0.0.0.0/udp/1/quic-v1".to_owned(),
        "/ip4/10.0.0.1/udp/0/quic-v1".to_owned(),
        "/ip4/224.0.0.1/tcp/1".to_owned(),
        "/unix/socket".to_owned(),
        format!("/ip4/10.0.0.1/tcp/1/p2p/{other}"),
        format!("/dns/{}/tcp/1", "a".repeat(400)),
    ];
    book.learn(node(2), hostile.iter().map(|text| address(text)), AddressSource::Beacon, now);
    assert!(book.addresses(&node(2)).is_empty());
    book.learn(node(1), std::iter::once(quic(1)), AddressSource::Beacon, now);
    assert!(book.addresses(&node(1)).is_empty(), "this node does not dial itself");
}

#[test]
fn addresses_per_node_are_bounded_and_quic_comes_first() {
    let mut book = AddressBook::new(node(1));
    let many = [address("/ip4/10.0.0.1/tcp/1")].into_iter().chain((1..100).map(quic));
    book.learn(node(2), many, AddressSource::Beacon, Instant::now());
    let kept = book.addresses(&node(2));
    assert_eq!(kept.len(), ADDRESSES_MAX);
    assert_eq!(kept[0], quic(1));
    assert_eq!(kept[ADDRESSES_MAX - 1], address("/ip4/10.0.0.1/tcp/1"));
}

#[test]
fn nodes_are_bounded_and_bootstrap_peers_stay() {
    let now = Instant::now();
    let mut book = AddressBook::new(node(1));
    book.add_bootstrap(node(2), quic(1), now);
    for number in 0..=u32::try_from(NODES_MAX).unwrap() {
        let mut key = [0; 32];
        key[..4].copy_from_slice(&number.to_le_bytes());
        book.learn(PublicKey(key), std::iter::once(quic(2)), AddressSource::Beacon, now);
    }
    assert_eq!(book.entries.len(), NODES_MAX);
    assert_eq!(book.addresses(&node(2)), [quic(1)]);
}

#[test]
fn a_new_address_is_tried_at_once_and_a_repeated_one_changes_nothing() {
    let now = Instant::now();
    let mut book = AddressBook::new(node(1));
    book.learn(node(2), std::iter::once(quic(1)), AddressSource::Beacon, now);
    for _ in 0..10 {
        book.record_dial(&node(2), now, false, 0);
    }
    let soon = now + Duration::from_secs(1);
    book.learn(node(2), std::iter::once(quic(1)), AddressSource::Beacon, soon);
    assert!(book.due(soon, 9, 0, |_| true).0.is_empty());
    book.learn(node(2), std::iter::once(quic(2)), AddressSource::Beacon, soon);
    assert_eq!(book.due(soon, 9, 0, |_| true).0, [node(2)]);
}

#[test]
fn frequent_address_changes_are_ignored() {
    let mut book = AddressBook::new(node(1));
    let now = Instant::now();
    for port in 1..100 {
        book.learn(node(2), std::iter::once(quic(port)), AddressSource::Beacon, now);
    }
    assert_eq!(book.addresses(&node(2)), [quic(8)]);
}

#[test]
fn larger_key_dials_later() {
    let now = Instant::now();
    let mut book = AddressBook::new(node(5));
    book.learn(node(2), std::iter::once(quic(1)), AddressSource::Beacon, now);
    book.learn(node(7), std::iter::once(quic(1)), AddressSource::Beacon, now);
    let (due, next) = book.due(now, 9, 0, |_| true);
    assert_eq!((due, next), (vec![node(7)], Some(now + HEAD_START)));
}

fn learn_port(book: &mut AddressBook, about: u8, port: u16, source: AddressSource) -> Vec<Multiaddr> {
    book.learn(node(about), std::iter::once(quic(port)), source, Instant::now());
    book.addresses(&node(about))
}

#[test]
fn hint_never_replaces_a_configured_or_self_reported_address() {
    let mut book = AddressBook::new(node(1));
    book.add_bootstrap(node(2), quic(1), Instant::now());
    assert_eq!(learn_port(&mut book, 2, 9, AddressSource::Hint), [quic(1)]);
    for source in [AddressSource::Hint, AddressSource::SelfReported, AddressSource::Beacon] {
        assert_eq!(learn_port(&mut book, 3, 5, source), [quic(5)], "each replaces a hint");
    }
    assert_eq!(learn_port(&mut book, 3, 9, AddressSource::Hint), [quic(5)]);
    assert_eq!(learn_port(&mut book, 3, 9, AddressSource::SelfReported), [quic(5)]);
    assert_eq!(learn_port(&mut book, 3, 6, AddressSource::Beacon), [quic(6)]);
    assert_eq!(learn_port(&mut book, 4, 7, AddressSource::SelfReported), [quic(7)]);
    assert_eq!(learn_port(&mut book, 4, 9, AddressSource::Hint), [quic(7)]);
}

#[test]
fn a_hint_is_corrected_by_another_only_after_it_was_tried_and_keeps_its_backoff() {
    let now = Instant::now();
    let mut book = AddressBook::new(node(1));
    assert_eq!(learn_port(&mut book, 3, 5, AddressSource::Hint), [quic(5)]);
    assert_eq!(learn_port(&mut book, 3, 6, AddressSource::Hint), [quic(5)]);
    book.record_dial(&node(3), now, false, 0);
    assert_eq!(learn_port(&mut book, 3, 6, AddressSource::Hint), [quic(6)]);
    assert!(book.due(now, 9, 0, |_| true).0.is_empty());
}

#[test]
fn hints_are_not_shared_and_never_evict() {
    let mut book = AddressBook::new(node(1));
    book.add_bootstrap(node(2), quic(1), Instant::now());
    learn_port(&mut book, 3, 1, AddressSource::Hint);
    learn_port(&mut book, 4, 1, AddressSource::SelfReported);
    learn_port(&mut book, 5, 1, AddressSource::Beacon);
    assert_eq!(book.shareable_nodes(0).copied().collect::<Vec<_>>(), [node(2), node(4), node(5)]);
    for number in 0..u32::try_from(NODES_MAX).unwrap() {
        let mut key = [0; 32];
        key[..4].copy_from_slice(&number.to_le_bytes());
        book.learn(PublicKey(key), std::iter::once(quic(2)), AddressSource::Beacon, Instant::now());
    }
    let before: Vec<_> = book.entries.keys().copied().collect();
    learn_port(&mut book, 200, 1, AddressSource::Hint);
    assert!(book.entries.keys().eq(&before));
}

#[test]
fn unadmitted_nodes_keep_only_configured_addresses() {
    let now = Instant::now();
    let mut book = AddressBook::new(node(1));
    book.add_bootstrap(node(2), quic(1), now);
    book.learn(node(2), std::iter::once(quic(2)), AddressSource::Beacon, now);
    book.learn(node(3), std::iter::once(quic(3)), AddressSource::Beacon, now);
    book.retain_admitted(|_| false);
    assert_eq!(book.addresses(&node(2)), [quic(1)]);
    assert!(book.addresses(&node(3)).is_empty());
}

proptest! {
    #[test]
    fn waits_grow_and_stay_within_their_bounds(failures: u32, random: u64) {
        let wait = backoff(failures, false, random);
        prop_assert!(wait >= RETRY_FIRST * 3 / 4 && wait <= RETRY_MAX * 25);
        prop_assert!(backoff(failures % LONG_ABSENCE_FAILURES, false, random) <= RETRY_MAX * 5 / 4);
        prop_assert!(backoff(failures, true, random) <= RETRY_MAX * 5 / 4);
        prop_assert!(backoff(0, false, random) <= Duration::from_millis(300));
    }

    #[test]
    fn no_more_than_the_limit_are_due(limit in 0usize..5, random: u64) {
        let now = Instant::now();
        let mut book = AddressBook::new(node(0));
        for byte in 1..20 {
            book.learn(node(byte), std::iter::once(quic(1)), AddressSource::Beacon, now);
        }
        prop_assert_eq!(book.due(now, limit, random, |_| true).0.len(), limit);
    }
}

#[test]
fn bootstrap_peers_take_turns() {
    let mut now = Instant::now();
    let mut book = AddressBook::new(node(1));
    book.add_bootstrap(node(2), quic(2), now);
    book.add_bootstrap(node(3), quic(3), now);
    for expected in [node(2), node(3), node(2)] {
        now += Duration::from_secs(60);
        assert_eq!(book.due_bootstrap_peers(now).next(), Some(expected));
        book.record_dial(&expected, now, false, 0);
    }
}

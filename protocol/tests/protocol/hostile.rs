//! Malformed and forged input from peers: nothing panics, encodings are canonical, and refusals give the right reason.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::extension::Extension;
use groundswell_protocol::facts::health::HealthNumbers;
use groundswell_protocol::facts::{
    BadFact, Ballot, BallotValue, Beacon, Fact, Heads, KeySignature, RolloutId, SignedFact, Statement, Vote,
    VoteState,
};
use groundswell_protocol::identity::{KeyPair, PublicKey, Signature};
use groundswell_protocol::node::event::Blame;
use groundswell_protocol::node::{Event, Input, InputVerdict, Record, Refusal, Via};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::codec;
use groundswell_protocol::wire::frame::{BadFrame, Entry, Frame};
use proptest::prelude::*;

use crate::fleet::effects::Effect;
use crate::fleet::fixtures::{Fixtures, key};
use crate::fleet::{Fleet, gossip};
use crate::vectors::{frames, statements};

/// A fleet of four with one rollout in progress.
fn fleet_with_rollout() -> (Fleet, RolloutId) {
    let mut fleet = Fleet::new(4);
    fleet.run_until(Span::seconds(60), Fleet::all_can_sign);
    let rollout = fleet.publish(0, 1, "1.0");
    fleet.run_until(Span::seconds(60), |f| f.rollout(3, rollout).is_some());
    (fleet, rollout)
}

fn verdict(fleet: &mut Fleet, frame: &[u8]) -> InputVerdict {
    let from = fleet.machines[1].id;
    let effects = fleet.input(0, Input::Received { from, via: Via::Gossip, frame }).unwrap();
    let verdict = effects.verdict.expect("every frame gets a verdict");
    let refused = effects.list.iter().any(|effect| matches!(effect, Effect::Report(Event::Refused { .. })));
    assert_eq!(refused, matches!(verdict, InputVerdict::Refused(_)), "a refusal is an event");
    verdict
}

fn refusal(fleet: &mut Fleet, signed: SignedFact) -> Refusal {
    let before = fleet.summary_entries(0);
    let found = verdict(fleet, &Frame::Gossip(signed).encode());
    assert_eq!(fleet.summary_entries(0), before, "a refusal changes nothing");
    match found {
        InputVerdict::Refused(why) => why,
        other => panic!("expected a refusal, got {other:?}"),
    }
}

fn vote(rollout: RolloutId, node: PublicKey) -> Statement {
    let numbers = HealthNumbers::default();
    let state = VoteState::Trying;
    Statement::Vote(Vote {
        rollout,
        node,
        state,
        attempt: 1,
        beat: 0,
        numbers,
        readings: None,
        note: String::new(),
        check: None,
        trial: None,
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_bytes_never_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..400),
        tag in 0_u8..10,
        format in 1_u8..4,
        extensions in prop::collection::vec((0_u16..4, any::<Option<u8>>(), prop::collection::vec(any::<u8>(), 0..9)), 0..4),
    ) {
        let fleet = FleetId(Digest([0; 32]));
        if let Ok(frame) = Frame::decode(&bytes) {
            prop_assert_eq!(frame.encode(), bytes.clone());
        }
        if let Ok(record) = Record::decode(&bytes) {
            prop_assert_eq!(record.encode(), bytes.clone());
        }
        let body = [&[tag, 1][..], &[0; 32], &bytes].concat();
        if let Ok((_, statement)) = Fact::read_body(&body, Some(fleet)) {
            prop_assert_eq!(statement.body(fleet).to_vec(), body.clone());
        }
        let extension = |(number, needs, value): (u16, Option<u8>, Vec<u8>)| Extension {
            number,
            needs: needs.map(|minor| AgentVersion::new(0, minor.into(), 0)),
            value,
        };
        let extensions: Vec<Extension> = extensions.into_iter().map(extension).collect();
        let extended = codec::encode(&(bytes.clone(), extensions));
        let other = [&[tag, format][..], &[0; 32], &extended].concat();
        let signatures = vec![KeySignature { key: PublicKey([1; 32]), signature: Signature([2; 64]) }];
        for body in [body, other] {
            let _ = Fact::read(fleet, SignedFact { body: body.into(), signatures: signatures.clone().into() });
        }
    }

    #[test]
    fn mutated_frames_round_trip_or_fail_to_decode(
        which in any::<prop::sample::Index>(),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        cut in any::<prop::sample::Index>(),
        cuts in any::<bool>(),
    ) {
        let fixtures = Fixtures::new(3);
        let all = frames(&fixtures);
        let (_, frame) = &all[which.index(all.len())];
        let mut bytes = frame.encode();
        for (position, value) in changes {
            let position = position.index(bytes.len());
            bytes[position] = value;
        }
        if cuts {
            bytes.truncate(cut.index(bytes.len()));
        }
        if let Ok(frame) = Frame::decode(&bytes) {
            prop_assert_eq!(frame.encode(), bytes, "one frame, one encoding");
        }
    }
}

/// Sends intact, truncated and mutated frames of every type to a node during a rollout.
#[test]
fn a_node_survives_whatever_a_peer_sends() {
    let (mut fleet, rollout) = fleet_with_rollout();
    let fixtures = fleet.fixtures.clone();
    let mut generator = groundswell_protocol::node::entropy::Generator::new(
        &groundswell_protocol::node::Entropy([3; 32]),
        "hostile",
    );
    let mut seeds: Vec<Vec<u8>> = frames(&fixtures).into_iter().map(|(_, frame)| frame.encode()).collect();
    seeds.push(gossip(&fixtures.release(1, "1.0").1));
    let resume = Instruction::Flow { counter: 1, pause: false };
    seeds.push(Frame::Gossip(fixtures.command(rollout, resume)).encode());
    let below = |generator: &mut groundswell_protocol::node::entropy::Generator, bound: usize| {
        usize::try_from(generator.below(bound as u64)).unwrap()
    };
    for round in 0..4000 {
        let mut bytes = seeds[below(&mut generator, seeds.len())].clone();
        for _ in 0..below(&mut generator, 4) {
            let position = below(&mut generator, bytes.len());
            bytes[position] = u8::try_from(generator.below(256)).unwrap();
        }
        if round % 3 == 0 {
            bytes.truncate(below(&mut generator, bytes.len() + 1));
        }
        let via = if round % 2 == 0 { Via::Gossip } else { Via::Direct };
        let from = fleet.machines[1].id;
        fleet.input(0, Input::Received { from, via, frame: &bytes });
    }
    fleet.advance(Span::seconds(120));
    assert!(fleet.has_converged(), "and the fleet still agrees");
}

#[test]
fn invalid_facts_are_refused_with_the_right_reason_and_blame() {
    let (mut fleet, rollout) = fleet_with_rollout();
    let fixtures = fleet.fixtures.clone();
    let id = fixtures.nodes[1].public();
    let good = fixtures.sign_as_node(1, vote(rollout, id)).signed;

    let other = Fact::sign(FleetId(Digest([9; 32])), vote(rollout, id), &[&fixtures.nodes[1]]).signed;
    assert_eq!(refusal(&mut fleet, other), Refusal::OtherFleet);

    let mut tag = good.clone();
    tag.body[0] = 5;
    assert_eq!(refusal(&mut fleet, tag), Refusal::BadFact);
    let mut version = good.clone();
    version.body[1] = 2;
    assert_eq!(refusal(&mut fleet, version), Refusal::BadFact);
    let mut padded = good.clone();
    padded.body.push(0);
    assert_eq!(refusal(&mut fleet, padded), Refusal::BadFact);

    let mut corrupted = good.clone();
    corrupted.signatures[0].signature.0[40] ^= 1;
    assert_eq!(refusal(&mut fleet, corrupted), Refusal::Unsigned);
    let mut unsigned = good.clone();
    unsigned.signatures.clear();
    assert_eq!(refusal(&mut fleet, unsigned), Refusal::Unsigned);
    let mut doubled = good.clone();
    let again = doubled.signatures[0];
    doubled.signatures.push(again);
    assert_eq!(refusal(&mut fleet, doubled), Refusal::Unsigned);
    let stranger = Fact::sign(fixtures.fleet, vote(rollout, id), &[&fixtures.nodes[2]]).signed;
    assert_eq!(refusal(&mut fleet, stranger), Refusal::Unsigned);

    let outsider = key("outsider");
    let seat = Fact::sign(fixtures.fleet, vote(rollout, outsider.public()), &[&outsider]).signed;
    assert_eq!(refusal(&mut fleet, seat), Refusal::NoSeat);
    let value = BallotValue::Open(6);
    let high = fixtures.sign_as_node(1, Statement::Ballot(Ballot { rollout, juror: id, say: value })).signed;
    assert_eq!(refusal(&mut fleet, high), Refusal::OutOfRange);
    let nobody = fixtures.sign_as_node(1, vote(RolloutId(Digest([5; 32])), id)).signed;
    assert_eq!(refusal(&mut fleet, nobody), Refusal::MissingParent);
    let beacon = Beacon {
        rests: false,
        node: outsider.public(),
        boot: 1,
        incarnation: 1,
        count: 1,
        heads: Heads::default(),
        active: Vec::new(),
        installed: Vec::new(),
        addresses: Vec::new(),
        needs_agent: AgentVersion::FIRST,
        clock: None,
        behind: Vec::new(),
    };
    let beacon = Fact::sign(fixtures.fleet, Statement::Beacon(beacon), &[&outsider]).signed;
    assert_eq!(refusal(&mut fleet, beacon), Refusal::NotAMember);

    for why in
        [Refusal::OtherFleet, Refusal::BadFact, Refusal::Unsigned, Refusal::NoSeat, Refusal::OutOfRange]
    {
        assert_eq!(why.blame(), Blame::Peer);
    }
    for why in [Refusal::MissingParent, Refusal::NotAMember, Refusal::Collected] {
        assert_eq!(why.blame(), Blame::Nobody);
    }
    assert_eq!(
        verdict(&mut fleet, &gossip(&fixtures.sign_as_node(1, vote(rollout, id)))),
        InputVerdict::Accepted
    );
    assert_eq!(
        verdict(&mut fleet, &gossip(&fixtures.sign_as_node(1, vote(rollout, id)))),
        InputVerdict::Known
    );
}

#[test]
fn documents_need_their_thresholds_and_sorted_signatures() {
    let (mut fleet, _) = fleet_with_rollout();
    let fixtures = fleet.fixtures.clone();
    let (_, good) = fixtures.release(2, "2.0");
    let wrong = Fact::sign(fixtures.fleet, good.statement.clone(), &[&fixtures.operator]);
    assert_eq!(refusal(&mut fleet, wrong.signed), Refusal::Unsigned);
    let both = Fact::sign(fixtures.fleet, good.statement.clone(), &[&fixtures.operator, &fixtures.release]);
    let mut unsorted = both.signed.clone();
    unsorted.signatures.reverse();
    assert_eq!(refusal(&mut fleet, unsorted), Refusal::Unsigned);
    let many: Vec<KeyPair> = (0..17).map(|n| key(&format!("signer {n}"))).collect();
    let many: Vec<&KeyPair> = many.iter().collect();
    assert_eq!(
        Fact::read(fixtures.fleet, Fact::sign(fixtures.fleet, good.statement.clone(), &many).signed)
            .unwrap_err(),
        BadFact::Signatures
    );
    // Signatures do not carry over to another body.
    let mut moved = good.signed.clone();
    moved.body = fixtures.release(3, "3.0").1.signed.body;
    assert_eq!(refusal(&mut fleet, moved), Refusal::Unsigned);
    assert_eq!(
        verdict(&mut fleet, &gossip(&both)),
        InputVerdict::Accepted,
        "other keys' signatures do no harm"
    );
    assert_eq!(good.id, both.id, "a fact's id excludes its signatures");
}

#[test]
fn frames_are_bounded() {
    assert_eq!(Frame::decode(&[]), Err(BadFrame::Malformed));
    assert_eq!(Frame::decode(&[2, 0, 0, 0, 0]), Err(BadFrame::Version(2)));
    let huge = vec![1; groundswell_protocol::bounds::MESSAGE_MAX + 1];
    assert_eq!(Frame::decode(&huge), Err(BadFrame::TooLarge));
    let mut endless = Frame::Want { keys: Vec::new() }.encode();
    let end = endless.len();
    endless[end - 8..].fill(255);
    assert_eq!(Frame::decode(&endless), Err(BadFrame::Malformed), "a length beyond the bytes");
    let entry = |key| Entry { key, rank: 0, id: 0 };
    let rollout = RolloutId(Digest([1; 32]));
    let refused = [
        Frame::Want { keys: vec![2, 1] },
        Frame::Want { keys: (0..513).collect() },
        Frame::Summary { first: 5, last: 4, entries: vec![], beacon: None, yours: None },
        Frame::Summary { first: 5, last: 9, entries: vec![entry(4)], beacon: None, yours: None },
        Frame::Summary { first: 0, last: 9, entries: vec![entry(4), entry(3)], beacon: None, yours: None },
        Frame::Seen { entries: (0..257).map(entry).collect() },
        Frame::Missed { rollout, seats: 0, ranks: (0..129).collect() },
        Frame::Missed { rollout, seats: 0, ranks: vec![1, 1] },
    ];
    for frame in refused {
        assert_eq!(Frame::decode(&frame.encode()), Err(BadFrame::Malformed), "{frame:?}");
    }
    let mut trailing = Frame::Want { keys: vec![1] }.encode();
    trailing.push(0);
    assert_eq!(Frame::decode(&trailing), Err(BadFrame::Malformed));
}

#[test]
fn a_census_too_large_for_gossip_is_refused_there() {
    let (mut fleet, _) = fleet_with_rollout();
    let nodes: Vec<PublicKey> = (0..500).map(|n| key(&format!("many {n}")).public()).collect();
    let fixtures = fleet.fixtures.clone();
    let (census, _) = fixtures.next_census(2, 1, &nodes, &fixtures.enrol);
    assert_eq!(verdict(&mut fleet, &gossip(&census)), InputVerdict::Refused(Refusal::BadFrame));
}

fn bytes<const N: usize>(text: &str) -> [u8; N] {
    hex::decode(text).unwrap().try_into().unwrap()
}

/// RFC 8032, section 7.1: tests 1 to 3.
#[test]
fn signatures_match_the_rfc_8032_vectors() {
    let vectors = [
        (
            "9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60",
            "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a",
            "",
            "e5564300c360ac729086e2cc806e828a84877f1eb8e5d974d873e065224901555fb8821590a33bacc61e39701cf9b46bd25bf5f0595bbe24655141438e7a100b",
        ),
        (
            "4ccd089b28ff96da9db6c346ec114e0f5b8a319f35aba624da8cf6ed4fb8a6fb",
            "3d4017c3e843895a92b70aa74d1b7ebc9c982ccf2ec4968cc0cd55f12af4660c",
            "72",
            "92a009a9f0d4cab8720e820b5f642540a2b27b5416503f8fb3762223ebdb69da085ac1e43e15996e458f3613d0f11d8c387b2eaeb4302aeeb00d291612bb0c00",
        ),
        (
            "c5aa8df43f9f837bedb7442f31dcb7b166d38535076f094b85ce3a2e0b4458f7",
            "fc51cd8e6218a1a38da47ed00230f0580816ed13ba3303ac5deb911548908025",
            "af82",
            "6291d657deec24024827e69c3abe01a30ce548a284743a445e3680d7db5ac3ac18ff9b538d16f290ae67f760984dc6594a7c15e9716ed28dc027beceea1ec40a",
        ),
    ];
    for (seed, public, message, signature) in vectors {
        let pair = KeyPair::from_seed(&bytes(seed));
        let message = hex::decode(message).unwrap();
        assert_eq!(pair.public(), PublicKey(bytes(public)));
        assert_eq!(pair.sign(&message), Signature(bytes(signature)));
        assert!(pair.public().verify(&message, &Signature(bytes(signature))));
        let mut corrupted = Signature(bytes(signature));
        corrupted.0[0] ^= 1;
        assert!(!pair.public().verify(&message, &corrupted));
    }
}

/// The points of small order, and encodings that are not canonical (Chalkias, Garillot, Nikolaenko,
/// "Taming the many EdDSAs", 2020, appendix C): under such keys a signature of zeros fits any message.
#[test]
fn small_order_keys_never_verify() {
    let points = [
        "0100000000000000000000000000000000000000000000000000000000000000",
        "0000000000000000000000000000000000000000000000000000000000000000",
        "0000000000000000000000000000000000000000000000000000000000000080",
        "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
        "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a",
        "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac03fa",
        "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05",
        "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc85",
        "0100000000000000000000000000000000000000000000000000000000000080",
        "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
        "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
        "edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
    ];
    for point in points {
        let key = PublicKey(bytes(point));
        for commitment in points {
            let mut signature = [0; 64];
            signature[..32].copy_from_slice(&bytes::<32>(commitment));
            for message in [&b"one"[..], b"two", b"three", b"four"] {
                assert!(!key.verify(message, &Signature(signature)), "{point} signs");
            }
        }
    }
}

#[test]
fn every_statement_round_trips() {
    let fixtures = Fixtures::new(3);
    for (name, fact) in statements(&fixtures) {
        let read = Fact::read(fixtures.fleet, fact.signed.clone()).unwrap();
        assert_eq!((read.id, read.rank, &read.key), (fact.id, fact.rank, &fact.key), "{name}");
        assert_eq!(read.statement, fact.statement, "{name}");
        let record = Record::Fact(fact.signed);
        assert_eq!(Record::decode(&record.encode()).unwrap(), record);
    }
}

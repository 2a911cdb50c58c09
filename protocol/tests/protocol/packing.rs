//! The short forms of a rollout's facts: what is packed or listed comes out unchanged, and no bytes do harm.

use groundswell_protocol::bounds::{FACTS_PER_FRAME_MAX, FRAME_MAX, STATEMENT_MAX};
use groundswell_protocol::facts::{Beacon, Fact, KeySignature, RolloutId, SignedFact, Statement};
use groundswell_protocol::identity::Signature;
use groundswell_protocol::rollout::roster::Roster;
use groundswell_protocol::wire::listing::{self, Listed, Register};
use groundswell_protocol::wire::packed::Packer;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::fleet::fixtures::{Fixtures, key};
use crate::large::beacon;

const NODES: usize = 6;

pub(crate) fn roster_of(fixtures: &Fixtures, manifest: &Fact) -> Roster {
    let Statement::Manifest(signed) = &manifest.statement else { unreachable!() };
    let Statement::Census(census) = &fixtures.census.statement else { unreachable!() };
    Roster::draw(RolloutId(manifest.id), signed, census)
}

/// Half of the members are jurors.
fn with_packer(check: impl FnOnce(&Fixtures, Packer<'_>)) {
    let fixtures = Fixtures::with_electors(NODES, NODES / 2);
    let (rollout, manifest) = fixtures.release(1, "1.0");
    check(&fixtures, Packer { fleet: fixtures.fleet, rollout, roster: &roster_of(&fixtures, &manifest) });
}

fn with_body(fixtures: &Fixtures, author: usize, body: Vec<u8>) -> SignedFact {
    let signature = KeySignature { key: fixtures.nodes[author].public(), signature: Signature([9; 64]) };
    SignedFact { body: body.into(), signatures: vec![signature].into() }
}

fn assert_round_trip(packer: Packer<'_>, mut facts: Vec<SignedFact>) {
    let packed = packer.pack(facts.iter());
    assert!(packed.others.is_empty());
    assert!(packed.batches.iter().all(|batch| batch.len() <= FRAME_MAX));
    let mut unpacked = Vec::from_iter(packed.batches.iter().flat_map(|batch| packer.unpack(batch).unwrap()));
    for list in [&mut facts, &mut unpacked] {
        list.sort_by_key(|fact| (fact.body.clone(), fact.signatures.clone()));
    }
    assert_eq!(unpacked, facts);
}

#[test]
fn a_beacon_takes_little_more_than_its_signature() {
    with_packer(|fixtures, packer| {
        let signed = |node: usize| {
            let addresses =
                vec![format!("/ip4/10.0.0.{node}/udp/7946/quic-v1"), format!("/ip4/10.0.0.{node}/tcp/7946")];
            let beacon = Beacon { addresses, ..beacon(fixtures.nodes[node].public(), 3) };
            fixtures.sign_as_node(node, Statement::Beacon(beacon)).signed
        };
        let facts = Vec::from_iter((0..NODES).map(signed));
        let bytes = |facts: &[SignedFact]| packer.pack(facts.iter()).batches.concat().len();
        let further = (bytes(&facts) - bytes(&facts[..1])) / (NODES - 1);
        assert!(further <= 64 + 16, "{further} bytes");
        assert_round_trip(packer, facts);
    });
}

#[test]
fn many_facts_and_the_largest_ones_are_split_into_frames() {
    with_packer(|fixtures, packer| {
        assert_round_trip(packer, vec![with_body(fixtures, 0, Vec::new()); 2 * FACTS_PER_FRAME_MAX + 1]);
        let largest = |first: u8| (first..=u8::MAX).cycle().take(STATEMENT_MAX).collect();
        assert_round_trip(packer, (0..20).map(|first| with_body(fixtures, 5, largest(first))).collect());
    });
}

#[test]
fn what_no_member_or_juror_has_signed_alone_is_left_as_it_is() {
    with_packer(|fixtures, packer| {
        let stranger = key("stranger");
        let facts = [
            fixtures.census.signed.clone(),
            Fact::sign(fixtures.fleet, Statement::Beacon(beacon(stranger.public(), 1)), &[&stranger]).signed,
            with_body(fixtures, 0, vec![0; STATEMENT_MAX + 1]),
        ];
        let packed = packer.pack(facts.iter());
        assert_eq!((packed.batches.len(), packed.others.len()), (0, facts.len()));
    });
}

#[test]
fn batches_and_listings_beyond_their_bounds_are_refused() {
    with_packer(|fixtures, packer| {
        let one = packer.pack([with_body(fixtures, 0, Vec::new())].iter()).batches.concat();
        assert!(packer.unpack(&one.repeat(FACTS_PER_FRAME_MAX)).is_some());
        assert_eq!(packer.unpack(&one.repeat(FACTS_PER_FRAME_MAX + 1)), None);
        // It claims 16,383 bytes, and has steps for that many zeros.
        let bomb = [&one[..65], &[0xff, 0x7f], &[0x7f; 255], &[0x7e]].concat();
        assert_eq!(packer.unpack(&bomb), None);
    });
    assert!(listing::decode(&vec![0; 3 * listing::ENTRIES_MAX]).is_some());
    assert_eq!(listing::decode(&vec![0; 3 * listing::ENTRIES_MAX + 3]), None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Bodies are made of what the steps look for: ids, parts of them, zeros and repeated bytes.
    #[test]
    fn any_bodies_come_out_unchanged(recipes in vec((0..NODES, vec((0..6_u8, 1..80_usize), 0..12)), 0..12)) {
        with_packer(|fixtures, packer| {
            let fact = |(author, parts): &(usize, Vec<(u8, usize)>)| {
                let mut body = Vec::new();
                for (kind, length) in parts {
                    let part = match kind {
                        0 => fixtures.nodes[*author].public().0,
                        1 => packer.fleet.0.0,
                        2 => packer.rollout.0.0,
                        other => [other - 3; 32],
                    };
                    body.extend(part.iter().cycle().take(*length));
                }
                with_body(fixtures, *author, body)
            };
            assert_round_trip(packer, recipes.iter().map(fact).collect());
        });
    }

    #[test]
    fn a_damaged_batch_is_refused_or_read_within_the_bounds(at: prop::sample::Index, byte: u8) {
        with_packer(|fixtures, packer| {
            let signed = |node: usize| {
                fixtures.sign_as_node(node, Statement::Beacon(beacon(fixtures.nodes[node].public(), 3))).signed
            };
            let facts = Vec::from_iter((0..NODES).map(signed));
            let batch = packer.pack(facts.iter()).batches.concat();
            let at = at.index(batch.len());
            let mut changed = batch.clone();
            changed[at] = byte;
            let read = packer.unpack(&changed).unwrap_or_default();
            assert!(read.iter().all(|fact| fact.body.len() <= STATEMENT_MAX));
            let shortened = packer.unpack(&batch[..at]).unwrap_or_default();
            assert!(shortened.len() < NODES && facts.starts_with(&shortened));
        });
    }

    #[test]
    fn a_listing_comes_out_unchanged(entries in vec((0..200_000_u32, 0..3_usize, any::<u64>()), 0..20)) {
        let registers = [Register::Vote, Register::Beacon, Register::Opening];
        let listed = |(author, register, rank): (u32, usize, u64)| Listed { author, register: registers[register], rank };
        let entries = Vec::from_iter(entries.into_iter().map(listed));
        prop_assert_eq!(listing::decode(&listing::encode(&entries)), Some(entries));
    }
}

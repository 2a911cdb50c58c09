//! The frames of fleets without a full mesh.

use groundswell_protocol::bounds::{FRAME_MAX, OFFER_ENTRIES_MAX, PUBLISHERS_MAX, VOTE_MARKS_MAX};
use groundswell_protocol::device::patch::Table;
use groundswell_protocol::lease::{Claim, Place};
use groundswell_protocol::wire::frame::{BadFrame, News};
use groundswell_protocol::wire::listing::{self, Listed, Register};
use groundswell_protocol::wire::packed::Packer;

use super::*;
use crate::packing::roster_of;

const ENTRY: Entry = Entry { key: 1 << 62 | 5, rank: 6, id: 7 };

pub(super) fn manifest(fixtures: &Fixtures) -> (&'static str, Fact) {
    ("manifest-large-fleet", fixtures.sign(Manifest { large_fleet: true, ..fixtures.manifest(1, "1.0") }).1)
}

pub(super) fn frames(fixtures: &Fixtures) -> Vec<(&'static str, Frame)> {
    let rollout = RolloutId(Digest::of(b"rollout"));
    let sketch = Table::of(&Fixtures::new(2).census.statement).unwrap().sketch();
    let patch = Table::of(&fixtures.census.statement).unwrap().patch(&fixtures.census, &sketch).unwrap();
    let news = News {
        rollout,
        nonce: 9,
        open: 3,
        is_halted: true,
        policy: 1,
        census: 2,
        clock: Some(4),
        your_vote: None,
    };
    let claim = Claim { zone: Some(Place { number: 1, of: 2 }), fleet: None, lasts_s: 600 };
    let (release, manifest) = fixtures.release(1, "1.0");
    let roster = roster_of(fixtures, &manifest);
    let ballots = [0, 1].map(|node| {
        let ballot =
            Ballot { rollout: release, juror: fixtures.nodes[node].public(), say: BallotValue::Open(2) };
        fixtures.sign_as_node(node, Statement::Ballot(ballot)).signed
    });
    let packer = Packer { fleet: fixtures.fleet, rollout: release, roster: &roster };
    let batch = packer.pack(ballots.iter()).batches.concat();
    let listing = listing::encode(&[
        Listed { author: 70, register: Register::Vote, rank: 1 << 40 | 3 << 32 | 1 << 31 },
        Listed { author: 2, register: Register::Beacon, rank: 1 << 32 | 9 },
        Listed { author: 0, register: Register::Opening, rank: 25 },
    ]);
    vec![
        ("packed-facts", Frame::PackedFacts { rollout: release, batch, confirm: true }),
        ("facts-offer", Frame::FactsOffer { rollout, listing: listing.clone() }),
        ("facts-request", Frame::FactsRequest { rollout, listing }),
        ("news-request", Frame::NewsRequest { rollout, nonce: 9 }),
        ("news", Frame::News(news)),
        ("votes-held", Frame::VotesHeld { rollout, first: 2, marks: vec![0, 0x2c01] }),
        ("offer", Frame::Offer { entries: vec![ENTRY] }),
        ("document-request", Frame::DocumentRequest { entry: ENTRY, sketch }),
        ("patch", Frame::Patch { entry: ENTRY, patch }),
        ("published", Frame::Published { rollout }),
        ("publisher-request", Frame::PublisherRequest { rollout }),
        ("publishers", Frame::Publishers { rollout, nodes: vec![fixtures.nodes[0].public()] }),
        ("first-lease-request", Frame::FirstLeaseRequest { round: 4, claim }),
        ("lease-pending", Frame::LeasePending { round: 4, wait_ms: 500 }),
        ("roll-call", Frame::RollCall),
        ("present", Frame::Present { is_on_trial: true }),
    ]
}

#[test]
fn lists_beyond_their_bounds_are_refused() {
    let rollout = RolloutId(Digest::of(b"rollout"));
    let too_long = [
        Frame::VotesHeld { rollout, first: 0, marks: vec![0; VOTE_MARKS_MAX as usize + 1] },
        Frame::PackedFacts { rollout, batch: vec![0; FRAME_MAX + 1], confirm: false },
        Frame::FactsOffer { rollout, listing: vec![0; FRAME_MAX + 1] },
        Frame::Offer { entries: vec![ENTRY; OFFER_ENTRIES_MAX + 1] },
        Frame::Publishers { rollout, nodes: vec![Fixtures::new(1).root.public(); PUBLISHERS_MAX + 1] },
    ];
    for frame in too_long {
        assert_eq!(Frame::decode(&frame.encode()), Err(BadFrame::Malformed));
    }
}

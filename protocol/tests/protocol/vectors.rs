//! Golden wire-format vectors for every statement and frame type. Released agents and stored data depend on these exact bytes.
//! `GROUNDSWELL_REWRITE=1` regenerates them.

mod evidence;
mod few_links;
mod gates;

use std::path::PathBuf;
use std::sync::Arc;

use bincode::Encode;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::HealthNumbers;
use groundswell_protocol::facts::{
    Ballot, BallotValue, Beacon, BeaconActive, BeaconInstalled, Fact, Failure, Heads, Propose, RolloutId,
    SkipReason, Statement, Vote, VoteState,
};
use groundswell_protocol::lease::{Answer, Claim, Place};
use groundswell_protocol::measure::{Missing, Objective, Reading, Readings, RuleState, Served};
use groundswell_protocol::trust::command::{Command, Instruction};
use groundswell_protocol::trust::manifest::{DeltaOffer, Manifest, Requirement, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::ProbeAction;
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::codec;
use groundswell_protocol::wire::frame::{Entry, Frame};

use crate::fleet::fixtures::{Fixtures, plan};
use crate::measure::rule;

/// One fact of each type, with every field set.
pub(crate) fn statements(fixtures: &Fixtures) -> Vec<(&'static str, Fact)> {
    let mut manifest = fixtures.manifest(7, "2.4.1");
    let digest = |text: &str| Digest::of(text.as_bytes());
    manifest.deltas = vec![DeltaOffer { from: digest("from"), blob: digest("blob"), bytes: 99 }];
    manifest.requires = vec![Requirement { component: ComponentName::new("base").unwrap(), min_sequence: 3 }];
    manifest.select =
        Select { zones: vec!["z".into()], rings: vec![], classes: vec!["c".into()], ..Select::default() };
    manifest.note = "Smaller, faster — naïve no more".into();
    let mut probes = plan().probes;
    probes.push(probes[0].clone());
    probes[1].action = ProbeAction::Http { port: 8080, path: "/health".into() };
    manifest.plan.probes = probes;
    let with_extensions = Manifest {
        needs_agent: AgentVersion::new(0, 2, 0),
        left_out: [0, 2].into_iter().collect(),
        ..manifest.clone()
    };
    let mut defined =
        Manifest { definition: Some("run = './server'".into()), rolls_back: true, ..with_extensions.clone() };
    defined.plan.traffic = vec![5, 100];
    defined.plan.keep_old_s = Some(60);
    let mut measured = manifest.clone();
    let plan = &mut measured.plan;
    plan.judge = 2;
    plan.without = vec!["disk".into()];
    plan.objective = Some(Objective { target: 999_000, over_s: 86_400, wait: true });
    plan.rules = [
        r#"metric = "latency_p95", compare = true, then = "hold""#,
        r#"metric = "queue", quantile = "p50", below = 2, optional = true"#,
        r#"metric = "lag", command = ["./lag"], above = 3, then = "warn""#,
        r#"metric = "up", query = "up", below = 1"#,
    ]
    .map(rule)
    .to_vec();
    let (_, later) = fixtures.sign(with_extensions);
    let (rollout, manifest) = fixtures.sign(manifest);
    let node = fixtures.nodes[0].public();
    let vote = Vote {
        rollout,
        node,
        state: VoteState::Failed(Failure::Recovered),
        attempt: 2,
        beat: 3,
        numbers: HealthNumbers {
            passed: 1,
            failed: 2,
            failed_in_a_row: 3,
            restarts: 4,
            slowest_micros: 5,
            after_ms: 6,
        },
        readings: None,
        note: "GET /health answered 500".into(),
        check: None,
        trial: None,
    };
    let beacon = Beacon {
        rests: false,
        node,
        boot: 4,
        incarnation: 0x0102_0304_0506_0708,
        count: 9,
        heads: Heads { policy: 1, census: 2, facts: 3 },
        active: vec![BeaconActive { rollout, open: 3, stop: true }],
        installed: vec![BeaconInstalled { rollout, healthy: true }],
        addresses: vec!["/ip4/127.0.0.1/udp/7946/quic-v1".into()],
        needs_agent: AgentVersion::FIRST,
        clock: None,
        behind: Vec::new(),
    };
    let later_beacon = Beacon { needs_agent: AgentVersion::new(0, 2, 0), ..beacon.clone() };
    let command = Command {
        rollout,
        policy: 1,
        instruction: Instruction::Flow { counter: 2, pause: true },
        note: "lunch".into(),
    };
    let command = Fact::sign(fixtures.fleet, Statement::Command(command), &[&fixtures.operator]);
    let skip = Vote { state: VoteState::Skip(SkipReason::NoSpace), ..vote.clone() };
    let reading =
        Reading { state: RuleState::NotKnown(Missing::NotExposed), value: -7, count: 8, before: Some(9) };
    let readings = Readings {
        build: 0,
        period: 5,
        rules: vec![reading],
        served: Some(Served { over_s: 60, bad: 1, total: 2 }),
    };
    let with_readings = Vote { readings: Some(Box::new(readings)), ..vote.clone() };
    let propose = Propose { rollout, term: 3, leader: node, open: 4 };
    let of_gates = gates::statements(fixtures, &vote, &beacon);
    let of_evidence = evidence::statements(fixtures, &vote);
    let mut by_old = measured.clone();
    by_old.plan.judge = groundswell_protocol::trust::plan::JUDGE_BY_OLD;
    by_old.plan.allow_refusals = true;
    by_old.changes = groundswell_protocol::trust::manifest::Changes::ByHooks;
    let mut all = vec![
        ("policy", fixtures.policy_fact.clone()),
        ("census", fixtures.census.clone()),
        ("manifest", manifest),
        ("manifest-extended", later),
        ("manifest-defined", fixtures.sign(defined).1),
        ("manifest-by-old", fixtures.sign(by_old).1),
        ("manifest-measured", fixtures.sign(measured).1),
        ("vote-readings", fixtures.sign_as_node(0, Statement::Vote(with_readings))),
        ("vote", fixtures.sign_as_node(0, Statement::Vote(vote))),
        ("vote-skip", fixtures.sign_as_node(0, Statement::Vote(skip))),
        (
            "ballot",
            fixtures.sign_as_node(
                0,
                Statement::Ballot(Ballot { rollout, juror: node, say: BallotValue::Open(5) }),
            ),
        ),
        ("propose", fixtures.sign_as_node(0, Statement::Propose(propose))),
        ("command", command),
        ("beacon", fixtures.sign_as_node(0, Statement::Beacon(beacon))),
        ("beacon-extended", fixtures.sign_as_node(0, Statement::Beacon(later_beacon))),
    ];
    all.extend(of_gates);
    all.extend(of_evidence);
    all
}

/// One frame of each type.
pub(crate) fn frames(fixtures: &Fixtures) -> Vec<(&'static str, Frame)> {
    let facts = statements(fixtures);
    let signed = |name: &str| {
        let found = facts.iter().find(|(of, _)| *of == name);
        found.map(|(_, fact)| fact.signed.clone()).unwrap()
    };
    let entry = Entry { key: 1 << 62 | 5, rank: 6, id: 7 };
    let beacon = Some(signed("beacon"));
    let digest = Digest::of(b"state");
    let claim = Claim {
        zone: Some(Place { number: 1, of: 2 }),
        fleet: Some(Place { number: 3, of: 4 }),
        lasts_s: 600,
    };
    vec![
        ("gossip", Frame::Gossip(signed("ballot"))),
        ("digest", Frame::Digest { digest, beacon: beacon.clone(), yours: None, equal: false }),
        ("digest-equal", Frame::Digest { digest, beacon: None, yours: beacon.clone(), equal: true }),
        ("summary", Frame::Summary { first: 0, last: u64::MAX, entries: vec![entry], beacon, yours: None }),
        ("want", Frame::Want { keys: vec![1, 2] }),
        ("facts", Frame::Facts { facts: vec![signed("vote")], confirm: true, last: true }),
        ("seen", Frame::Seen { entries: vec![entry] }),
        ("missed", Frame::Missed { rollout: RolloutId(Digest::of(b"rollout")), seats: 5, ranks: vec![1, 7] }),
        (
            "for-agents",
            Frame::ForAgents {
                version: AgentVersion::new(0, 2, 0),
                frame: Frame::Want { keys: vec![1, 2] }.encode(),
            },
        ),
        ("lease-request", Frame::LeaseRequest { round: 1 << 33 | 2, claim: Some(claim) }),
        ("lease-release", Frame::LeaseRequest { round: 1 << 33 | 3, claim: None }),
        ("lease-granted", Frame::LeaseAnswer { round: 4, answer: Answer::Granted }),
        ("lease-taken", Frame::LeaseAnswer { round: 4, answer: Answer::Taken { zone: 5, fleet: 6 } }),
        ("lease-full", Frame::LeaseAnswer { round: 4, answer: Answer::Full }),
        ("check-request", Frame::CheckRequest { rollout: RolloutId(Digest::of(b"rollout")) }),
    ]
}

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/vectors")
}

/// Whether to regenerate the golden files.
pub(crate) fn should_rewrite() -> bool {
    std::env::var_os("GROUNDSWELL_REWRITE").is_some_and(|value| value == "1")
}

fn wrapped_hex(bytes: &[u8]) -> String {
    let text = hex::encode(bytes);
    let lines: Vec<&str> =
        text.as_bytes().chunks(96).map(|line| std::str::from_utf8(line).unwrap()).collect();
    lines.join("\n") + "\n"
}

#[test]
fn wire_bytes_match_the_golden_vectors() {
    let fixtures = Fixtures::new(3);
    let bodies = statements(&fixtures).into_iter().chain([few_links::manifest(&fixtures)]);
    let bodies = bodies.map(|(name, fact)| (format!("fact-{name}"), codec::encode(&fact.signed)));
    let frames = frames(&fixtures).into_iter().chain(few_links::frames(&fixtures));
    let frames = frames.map(|(name, frame)| (format!("frame-{name}"), frame.encode()));
    for (name, bytes) in bodies.chain(frames) {
        let path = folder().join(format!("{name}.hex"));
        if should_rewrite() {
            std::fs::write(&path, wrapped_hex(&bytes)).unwrap();
        }
        let kept = std::fs::read_to_string(&path).unwrap_or_else(|_| panic!("{name}: no vector checked in"));
        assert_eq!(kept, wrapped_hex(&bytes), "{name}: the bytes on the wire changed");
        if name.starts_with("frame-") {
            assert_eq!(Frame::decode(&bytes).unwrap().encode(), bytes);
        }
    }
}

/// Mirrors of the codec's types, for bincode.
mod mirror {
    use bincode::Encode;

    #[derive(Encode)]
    pub(super) enum Say {
        _Term(u32),
        Open(u32),
    }

    #[derive(Encode)]
    pub(super) struct Ballot {
        pub(super) rollout: [u8; 32],
        pub(super) juror: [u8; 32],
        pub(super) say: Say,
    }

    #[derive(Encode)]
    pub(super) struct Signature {
        pub(super) key: [u8; 32],
        pub(super) signature: [u8; 64],
    }

    #[derive(Encode)]
    pub(super) struct Signed {
        pub(super) body: Vec<u8>,
        pub(super) signatures: Vec<Signature>,
    }

    #[derive(Encode)]
    pub(super) struct Entry {
        pub(super) key: u64,
        pub(super) rank: u64,
        pub(super) id: u64,
    }

    #[derive(Encode)]
    pub(super) enum Frame {
        Gossip(Signed),
        Digest { digest: [u8; 32], beacon: Option<Signed>, yours: Option<Signed>, equal: bool },
        Summary { first: u64, last: u64, entries: Vec<Entry>, beacon: Option<Signed>, yours: Option<Signed> },
        Want { keys: Vec<u64> },
        Facts { facts: Vec<Signed>, confirm: bool, last: bool },
        Seen { entries: Vec<Entry> },
        Missed { rollout: [u8; 32], seats: u64, ranks: Vec<u32> },
        ForAgents { version: [u16; 3], frame: Vec<u8> },
        LeaseRequest { round: u64, claim: Option<Claim> },
        LeaseAnswer { round: u64, answer: Answer },
        CheckRequest { rollout: [u8; 32] },
    }

    #[derive(Encode)]
    pub(super) struct Claim {
        pub(super) zone: Option<(u32, u32)>,
        pub(super) fleet: Option<(u32, u32)>,
        pub(super) lasts_s: u32,
    }

    #[derive(Encode)]
    pub(super) enum Answer {
        Granted,
        Taken { zone: u32, fleet: u32 },
        Full,
    }
}

fn bincode_bytes(value: &impl Encode) -> Vec<u8> {
    bincode::encode_to_vec(value, bincode::config::legacy()).unwrap()
}

#[test]
fn the_codec_is_byte_compatible_with_bincode() {
    let fixtures = Fixtures::new(3);
    let facts = statements(&fixtures);
    let fact = &facts.iter().find(|(name, _)| *name == "ballot").unwrap().1;
    let Statement::Ballot(ballot) = &fact.statement else { unreachable!() };
    let mirrored =
        mirror::Ballot { rollout: ballot.rollout.0.0, juror: ballot.juror.0, say: mirror::Say::Open(5) };
    assert_eq!(codec::encode(ballot), bincode_bytes(&mirrored));
    assert_eq!(fact.signed.body[34..], bincode_bytes(&mirrored), "a body is a header and the statement");

    let signed = |name: &str| {
        let fact = &facts.iter().find(|(of, _)| *of == name).unwrap().1.signed;
        let signatures = fact.signatures.iter();
        let signatures = signatures.map(|s| mirror::Signature { key: s.key.0, signature: s.signature.0 });
        mirror::Signed { body: fact.body.to_vec(), signatures: signatures.collect() }
    };
    let entry = || mirror::Entry { key: 1 << 62 | 5, rank: 6, id: 7 };
    let digest = Digest::of(b"state").0;
    let beacon = || Some(signed("beacon"));
    let mirrors = [
        mirror::Frame::Gossip(signed("ballot")),
        mirror::Frame::Digest { digest, beacon: beacon(), yours: None, equal: false },
        mirror::Frame::Digest { digest, beacon: None, yours: beacon(), equal: true },
        mirror::Frame::Summary {
            first: 0,
            last: u64::MAX,
            entries: vec![entry()],
            beacon: beacon(),
            yours: None,
        },
        mirror::Frame::Want { keys: vec![1, 2] },
        mirror::Frame::Facts { facts: vec![signed("vote")], confirm: true, last: true },
        mirror::Frame::Seen { entries: vec![entry()] },
        mirror::Frame::Missed { rollout: Digest::of(b"rollout").0, seats: 5, ranks: vec![1, 7] },
        mirror::Frame::ForAgents { version: [0, 2, 0], frame: Frame::Want { keys: vec![1, 2] }.encode() },
        mirror::Frame::LeaseRequest {
            round: 1 << 33 | 2,
            claim: Some(mirror::Claim { zone: Some((1, 2)), fleet: Some((3, 4)), lasts_s: 600 }),
        },
        mirror::Frame::LeaseRequest { round: 1 << 33 | 3, claim: None },
        mirror::Frame::LeaseAnswer { round: 4, answer: mirror::Answer::Granted },
        mirror::Frame::LeaseAnswer { round: 4, answer: mirror::Answer::Taken { zone: 5, fleet: 6 } },
        mirror::Frame::LeaseAnswer { round: 4, answer: mirror::Answer::Full },
        mirror::Frame::CheckRequest { rollout: Digest::of(b"rollout").0 },
    ];
    assert_eq!(frames(&fixtures).len(), mirrors.len());
    for ((name, frame), mirror) in frames(&fixtures).into_iter().zip(mirrors) {
        assert_eq!(frame.encode()[1..], bincode_bytes(&mirror), "{name}");
    }
}

#[test]
fn the_fleet_id_derives_from_the_first_policy() {
    let fixtures = Fixtures::new(1);
    let mut other = fixtures.policy.clone();
    assert_eq!(Arc::new(other.clone()).founds(), fixtures.fleet);
    other.name = "another".into();
    assert_ne!(other.founds(), fixtures.fleet);
}

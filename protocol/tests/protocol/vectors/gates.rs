//! The facts of windows, rings, budgets, lanes, pins and bundles: one for each extension, and each variant of a value.

use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{
    Ballot, BallotValue, Beacon, Fact, Statement, StopReason, Vote, VoteState,
};
use groundswell_protocol::trust::bundle::{Bundle, Part};
use groundswell_protocol::trust::command::{Command, Instruction};
use groundswell_protocol::trust::kill::Kill;
use groundswell_protocol::trust::lane::{Emergency, Lane};
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::manifest::{Manifest, ReleaseOrder};
use groundswell_protocol::trust::pin::{Keeps, Machines, Pin};
use groundswell_protocol::trust::plan::Rung;
use groundswell_protocol::trust::rings::{Check, CheckResult, Ring};
use groundswell_protocol::trust::schedule::{Days, Schedule, TimeZone, Window};
use groundswell_protocol::trust::unavailable::Unavailable;
use groundswell_protocol::version::AgentVersion;

use crate::fleet::fixtures::{Fixtures, key, web};
use crate::fleet::labelled::{MONDAY, named};

const ORDER: ReleaseOrder = ReleaseOrder { epoch: 1, sequence: 7 };
const BUDGETS: Unavailable = Unavailable { zone: Some(Rung::Nodes(1)), fleet: Some(Rung::Permille(100)) };

fn schedule() -> Schedule {
    let paris = "Europe/Paris".to_owned();
    let denver = "America/Denver".to_owned();
    Schedule {
        start: Some(MONDAY),
        windows: vec![
            Window { days: 0b1_1111, from_s: 9 * 3600, to_s: 16 * 3600, time_zone: Some(paris.clone()) },
            Window { days: 0b10_0000, from_s: 22 * 3600, to_s: 2 * 3600, time_zone: None },
        ],
        blackout: vec![Days { first: 20_830, last: 20_832 }],
        time_zone: Some(paris.clone()),
        zone_times: vec![("z".into(), denver.clone())],
        time_zones: vec![
            TimeZone { name: denver, offsets: vec![(0, -7 * 3600)] },
            TimeZone { name: paris, offsets: vec![(0, 3600), (1_806_195_600, 7200)] },
        ],
    }
}

fn rings() -> Vec<Ring> {
    let check = Check { command: vec!["./smoke".into(), "--quick".into()], timeout_s: 30 };
    vec![
        Ring { name: "staging".into(), approve: false, soak_s: 3600, check: Some(check), any_time: true },
        Ring { name: "r".into(), approve: true, soak_s: 0, check: None, any_time: false },
    ]
}

fn bundle() -> Bundle {
    let first = Part { component: named("base"), order: ReleaseOrder { epoch: 1, sequence: 3 } };
    Bundle { id: Digest::of(b"bundle"), parts: vec![first, Part { component: web(), order: ORDER }] }
}

/// `vote` and `beacon` have no extensions yet.
pub(super) fn statements(fixtures: &Fixtures, vote: &Vote, beacon: &Beacon) -> Vec<(&'static str, Fact)> {
    let manifest = |change: fn(&mut Manifest)| {
        let mut manifest = fixtures.manifest(ORDER.sequence, "2.4.1");
        change(&mut manifest);
        fixtures.sign(manifest).1
    };
    let of_operator = |statement| Fact::sign(fixtures.fleet, statement, &[&fixtures.operator]);
    let pin = |machines, component, keeps| {
        let reason = "an audit".to_owned();
        let until = MONDAY;
        let pin = Pin { register: 513, policy: 1, counter: 2, machines, component, keeps, reason, until };
        of_operator(Statement::Pin(Arc::new(pin)))
    };
    let rollout = vote.rollout;
    let node = vote.node;
    let version = || "2.4.1".to_owned();
    let approve = Command { rollout, policy: 1, instruction: Instruction::Approve(1), note: "go".into() };
    let keys = vec![key("emergency").public()];
    let emergency = Some(Emergency { keys, threshold: 1, outside_windows: true, trial_s: 10, bake_s: 5 });
    let (policy, _) =
        fixtures.next_policy((&fixtures.policy_fact, &fixtures.policy), &[&fixtures.root], |policy| {
            policy.limits = Some(ReleaseLimits { emergency, ..ReleaseLimits::default() });
        });
    let check = Some(Box::new(CheckResult { passed: true, note: "exit code 0".into() }));
    let checked = Vote { state: VoteState::Healthy, check, ..vote.clone() };
    let with_clock =
        Beacon { needs_agent: AgentVersion::new(0, 2, 0), clock: Some(MONDAY), ..beacon.clone() };
    let flag = "new".to_owned();
    let variant = Some("off".to_owned());
    let reason = "a bug".to_owned();
    let kill = Kill { register: 513, policy: 1, counter: 2, flag, variant, reason, is_lifted: false };
    let stop = Ballot { rollout, juror: node, say: BallotValue::Stop(StopReason::Bundle) };
    vec![
        ("manifest-schedule", manifest(|manifest| manifest.plan.schedule = schedule())),
        ("manifest-rings", manifest(|manifest| manifest.plan.rings = rings())),
        ("manifest-unavailable", manifest(|manifest| manifest.plan.unavailable = BUDGETS)),
        ("manifest-lane-low", manifest(|manifest| manifest.plan.lane = Lane::Low)),
        ("manifest-lane-high", manifest(|manifest| manifest.plan.lane = Lane::High)),
        ("manifest-lane-critical", manifest(|manifest| manifest.plan.lane = Lane::Critical)),
        ("manifest-uses", manifest(|manifest| manifest.uses = vec![named("base")])),
        ("manifest-bundle", manifest(|manifest| manifest.bundle = Some(bundle()))),
        ("policy-emergency", policy),
        ("pin-running", pin(Machines::All, None, Keeps::Running)),
        (
            "pin-at-most",
            pin(Machines::Ring("r".into()), Some(web()), Keeps::AtMost { order: ORDER, version: version() }),
        ),
        ("pin-skip", pin(Machines::One(node), Some(web()), Keeps::Skip { order: ORDER, version: version() })),
        ("command-approve", of_operator(Statement::Command(approve))),
        ("ballot-stop-bundle", fixtures.sign_as_node(0, Statement::Ballot(stop))),
        ("vote-check", fixtures.sign_as_node(0, Statement::Vote(checked))),
        ("beacon-clock", fixtures.sign_as_node(0, Statement::Beacon(with_clock))),
        ("kill", of_operator(Statement::Kill(Arc::new(kill)))),
    ]
}

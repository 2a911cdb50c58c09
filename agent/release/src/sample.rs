//! Status fixtures for tests: a fleet of twelve nodes and a rollout in three waves.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthNumbers, HealthReport};
use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::measure::compare::{Comparison, Verdict};
use groundswell_protocol::measure::condition::{AlertLevel, Condition, MetricValue, RuleCondition, Trend};
use groundswell_protocol::measure::panel::{Group, Point, RuleSummary, Summary};
use groundswell_protocol::measure::{Budget, Missing, Objective, Rule, RuleState, Served, Value};
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::record::{Installed, SlotRecord};
use groundswell_protocol::node::status::gates::{PinStatus, RingState, RingStatus};
use groundswell_protocol::node::status::{
    BallotStatus, ComponentStatus, MemberStatus, PlanStatus, RolloutStatus, Signing, Status, VoteStatus,
};
use groundswell_protocol::rollout::quorum::Quorum;
use groundswell_protocol::rollout::view::Tally;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::inventory::Description;
use groundswell_protocol::trust::manifest::{ComponentKind, ReleaseOrder};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::pin::{Keeps, Machines, Pin};
use groundswell_protocol::trust::policy::FleetId;
use groundswell_protocol::trust::rings::{Check, Ring};
use groundswell_protocol::version::AgentVersion;

const NOW: u64 = 1_800_000_000;
const DAY: u64 = 86_400;
const MEMBERS: u8 = 12;
const QUORUM: Quorum = Quorum::of(MEMBERS as u32);

/// The node with this number; its short name is the number four times.
pub fn node(number: u8) -> NodeId {
    PublicKey([number; 32])
}

/// A live rollout with no rank open yet.
pub fn rollout(component: &str, sequence: u64) -> RolloutStatus {
    let vote = |number: u8| VoteStatus {
        rank: u32::from(number),
        node: node(number),
        state: None,
        attempt: 1,
        numbers: HealthNumbers::default(),
        note: String::new(),
        readings: None,
        trial: None,
    };
    let ballot = |number: u8| BallotStatus { juror: node(number), term: 0, open: 0, stop: None, fresh: true };
    RolloutStatus {
        rollout: RolloutId(Digest::of(format!("{component} {sequence}").as_bytes())),
        component: ComponentName::new(component).expect("name"),
        kind: ComponentKind::Service,
        version: format!("1.{sequence}.0"),
        order: ReleaseOrder { epoch: 0, sequence },
        select: Default::default(),
        note: String::new(),
        bytes: 20_000_000,
        ending: None,
        stopped_why: None,
        paused: false,
        next_flow_counter: 1,
        members: u32::from(MEMBERS),
        targets: vec![1, 3, 12],
        open: 0,
        term: 2,
        leader: node(7),
        proposed: None,
        quorum: QUORUM,
        tally: Tally { hold_at: 2, stop_at: 2, fresh_jurors: 12, ..Tally::default() },
        allowed: 0,
        hold: Hold::None,
        signed_by: Vec::new(),
        outside_limits: None,
        migrates: false,
        watch: None,
        is_recalled: false,
        trial_wait: None,
        local_error: None,
        requires: Vec::new(),
        hold_left_ms: Some(3_000_000),
        my_rank: Some(5),
        my_stage: Stage::Staged,
        trial_left_ms: None,
        votes: (0..MEMBERS).map(vote).collect(),
        ballots: (0..MEMBERS).map(ballot).collect(),
        plan: PlanStatus { trial_s: 300, bake_s: 600, stage_s: 600, hold_s: 3600 },
        needs_agent: AgentVersion::FIRST,
        left_out: Vec::new(),
        measured: None,
        gates: Default::default(),
    }
}

/// Sets `open` on the rollout and all ballots, and assigns `votes` from rank 0.
pub fn opened(mut rollout: RolloutStatus, open: u32, votes: &[VoteState]) -> RolloutStatus {
    rollout.open = open;
    for ballot in &mut rollout.ballots {
        ballot.open = open;
    }
    for (vote, state) in rollout.votes.iter_mut().zip(votes) {
        vote.state = Some(*state);
    }
    rollout
}

/// A component with `version` active and healthy.
pub fn component(name: &str, version: &str) -> ComponentStatus {
    let slot = SlotRecord {
        rollout: rollout(name, 1).rollout,
        order: ReleaseOrder { epoch: 0, sequence: 1 },
        version: version.to_owned(),
        tree: Digest::of(version.as_bytes()),
        probes: Vec::new(),
    };
    let report =
        HealthReport { health: Health::Healthy, numbers: HealthNumbers::default(), note: String::new() };
    ComponentStatus {
        component: ComponentName::new(name).expect("name"),
        installed: Installed { active: Some(slot), ..Installed::default() },
        health: Some(report),
        condition: None,
    }
}

/// Node 5's view of a fleet of so many electors, none of which it hears or is linked with.
pub fn large_status(members: u8, rollouts: Vec<RolloutStatus>) -> Status {
    let mut status = status(rollouts);
    let mut member =
        MemberStatus { silent_ms: None, linked: false, agent: None, ..status.members[0].clone() };
    status.members.clear();
    for number in 0..members {
        member.enrolment.node = node(number);
        status.members.push(member.clone());
    }
    status.quorum = Quorum::of(u32::from(members).min(64));
    status
}

/// Node 5's view of the fleet.
pub fn status(rollouts: Vec<RolloutStatus>) -> Status {
    let member = |number: u8| MemberStatus {
        device: None,
        enrolment: Enrolment {
            node: node(number),
            zone: "a".to_owned(),
            ring: "production".to_owned(),
            class: "server".to_owned(),
            elector: true,
            description: Description::default(),
        },
        silent_ms: Some(400),
        linked: true,
        installed: Vec::new(),
        addresses: Vec::new(),
        agent: Some(AgentVersion::OWN),
    };
    Status {
        check_in: None,
        watch: None,
        fleet: FleetId(Digest::of(b"fleet")),
        fleet_name: "shop".to_owned(),
        node: node(5),
        boot: 1,
        signing: Signing::Yes,
        policy: 1,
        policy_expires: 4_000_000_000,
        census: 1,
        conflict: false,
        quorum: QUORUM,
        members: (0..MEMBERS).map(member).collect(),
        components: Vec::new(),
        rollouts,
        ended: Vec::new(),
        facts: 100,
        takes_all: false,
        needs_agent: Vec::new(),
        environments: Vec::new(),
        pins: Vec::new(),
        kills: Vec::new(),
        placement: Default::default(),
        behind: Vec::new(),
        clock: Default::default(),
    }
}

/// Three healthy machines of staging soak; nine of production need an approval.
pub fn ringed() -> RolloutStatus {
    let ring = |plan, first, end, state| RingStatus {
        plan,
        first,
        end,
        state,
        approved: false,
        soak_left_ms: None,
        checked_by: None,
        check: None,
    };
    let check = Some(Check { command: vec!["./smoke".to_owned(), "-q".to_owned()], timeout_s: 60 });
    let staging = Ring { name: "staging".to_owned(), soak_s: 3600, check, ..Ring::default() };
    let production = Ring { name: "production".to_owned(), approve: true, ..Ring::default() };
    let mut web = opened(rollout("web", 2), 3, &[VoteState::Healthy; 3]);
    web.gates.rings =
        vec![ring(staging, 0, 3, RingState::Complete), ring(production, 3, 12, RingState::Waiting)];
    web.gates.rings[0].soak_left_ms = Some(600_000);
    web.gates.expires = NOW + 30 * DAY;
    web.tally.good = 3;
    web
}

/// A pin that is in force for two more days. `register` is its number among the fleet's pins.
pub fn pin(register: u16, machines: Machines) -> PinStatus {
    let keeps = Keeps::Running;
    let reason = "the audit".to_owned();
    let pin = Pin {
        register,
        policy: 1,
        counter: 1,
        machines,
        component: None,
        keeps,
        reason,
        until: NOW + 2 * DAY,
    };
    PinStatus { pin, in_force: true, signed_by: Vec::new() }
}

fn rule(written: &str) -> Rule {
    toml::from_str(&written.replace(", ", "\n")).expect("a rule")
}

fn budget() -> Budget {
    let objective = Objective { target: 999_000, over_s: 30 * 86_400, wait: true };
    Budget::of(objective, &[Served { over_s: objective.over_s, bad: 600, total: 1_000_000 }], 0)
}

/// Moves `value` up or down by at most a tenth, the same way for the same `seed`.
fn scattered(value: Value, seed: u32) -> Value {
    let percent = Value::from(seed * 7 % 11);
    let noise = value * percent / 100;
    if seed.is_multiple_of(2) { value + noise } else { value - noise }
}

/// Four rules: a comparison that is worse, a limit that is pending, one without values, and one that is kept.
pub fn summary(canaries: u32, controls: u32) -> Summary {
    let measured = |written: &str, new: Value, old: Value| {
        let group = |value, ranks: std::ops::Range<u32>| Group {
            value: Some(value),
            machines: ranks.map(|rank| (rank, scattered(value, rank))).collect(),
        };
        let point = |step: u32| Point {
            at_ms: u64::from(step) * 30_000,
            open: match step {
                0..4 => 0,
                4..24 => 1,
                _ => canaries,
            },
            canaries: (step > 4).then(|| (scattered(new, step) + new * 2) / 3),
            controls: Some((scattered(old, step + 3) + old * 2) / 3),
        };
        RuleSummary {
            rule: rule(written),
            canaries: group(new, 0..canaries),
            controls: group(old, canaries..canaries + controls),
            pending: 0,
            firing: 0,
            not_known: 0,
            missing: None,
            comparison: None,
            trail: (0..40).map(point).collect(),
        }
    };
    let verdict = Verdict::Worse;
    let comparison = Comparison {
        verdict,
        canaries,
        controls,
        change: 380_000,
        odds: 240,
        liars: canaries / 4,
        missing: None,
    };
    let nobody = Group { value: None, machines: Vec::new() };
    let rules = vec![
        RuleSummary {
            comparison: Some(comparison),
            ..measured("metric = 'latency_p95', compare = true", 55_000, 40_000)
        },
        RuleSummary {
            pending: 2,
            ..measured("metric = 'error_ratio', above = '1%', for = '2m'", 11_000, 2_000)
        },
        RuleSummary {
            canaries: nobody.clone(),
            controls: nobody,
            not_known: canaries,
            missing: Some(Missing::NotExposed),
            trail: Vec::new(),
            ..measured("metric = 'queue', above = 100, then = 'hold'", 0, 0)
        },
        measured("metric = 'memory', above = '95%'", 120_000, 110_000),
    ];
    Summary { rules, budget: Some(budget()), is_counted_here: true, now_ms: 1_200_000 }
}

/// One rule in each state.
pub fn condition() -> Condition {
    let rules = [
        ("metric = 'memory', above = '95%'", RuleState::Ok, Some(120_000), None),
        ("metric = 'queue', above = 100", RuleState::NotKnown(Missing::NotExposed), None, None),
        ("metric = 'error_ratio', above = '1%', for = '2m'", RuleState::Pending, Some(13_000), Some(40_000)),
        ("metric = 'cpu', above = '80%', then = 'warn'", RuleState::Firing, Some(910_000), Some(400_000)),
        (
            "metric = 'disk', above = '85%', optional = true",
            RuleState::Unused(Missing::NotMeasured),
            None,
            None,
        ),
    ]
    .map(|(written, state, value, beyond_ms)| RuleCondition {
        rule: rule(written),
        state,
        value,
        beyond_ms,
    });
    let values = [("error_ratio", 13_000, "1.3 %"), ("cpu", 910_000, "91 %"), ("memory", 120_000, "12 %")]
        .map(|(metric, value, text)| MetricValue { metric: metric.to_owned(), value, text: text.to_owned() });
    Condition {
        score: 20,
        trend: Trend::Worsening,
        level: AlertLevel::Warning,
        rules: rules.into(),
        values: values.into(),
        budget: Some(budget()),
    }
}

/// A ring that waits. All but `dev` need an approval.
pub fn ring(name: &str, first: u32, end: u32) -> RingStatus {
    let plan = Ring { name: name.to_owned(), approve: name != "dev", ..Ring::default() };
    let state = RingState::Waiting;
    RingStatus { plan, first, end, state, approved: false, soak_left_ms: None, checked_by: None, check: None }
}

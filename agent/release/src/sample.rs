//! Status fixtures for tests: a fleet of twelve nodes and a rollout in three waves.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthNumbers, HealthReport};
use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::record::{Installed, SlotRecord};
use groundswell_protocol::node::status::{
    BallotStatus, ComponentStatus, MemberStatus, PlanStatus, RolloutStatus, Signing, Status, VoteStatus,
};
use groundswell_protocol::rollout::quorum::Quorum;
use groundswell_protocol::rollout::view::Tally;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::{ComponentKind, ReleaseOrder};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_protocol::version::AgentVersion;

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
    };
    let ballot = |number: u8| BallotStatus { juror: node(number), term: 0, open: 0, stop: None, fresh: true };
    RolloutStatus {
        rollout: RolloutId(Digest::of(format!("{component} {sequence}").as_bytes())),
        component: ComponentName::new(component).expect("name"),
        kind: ComponentKind::Service,
        version: format!("1.{sequence}.0"),
        order: ReleaseOrder { epoch: 0, sequence },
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

/// Node 5's view of the fleet.
pub fn status(rollouts: Vec<RolloutStatus>) -> Status {
    let member = |number: u8| MemberStatus {
        enrolment: Enrolment {
            node: node(number),
            zone: "a".to_owned(),
            ring: "production".to_owned(),
            class: "server".to_owned(),
            elector: true,
        },
        silent_ms: Some(400),
        linked: true,
        installed: Vec::new(),
        addresses: Vec::new(),
        agent: Some(AgentVersion::OWN),
    };
    Status {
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
        needs_agent: Vec::new(),
    }
}

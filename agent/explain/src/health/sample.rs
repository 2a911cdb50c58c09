//! A made-up fleet, for the tests of this crate and of those that show its results.

#![allow(clippy::unwrap_used)]

use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::{Trouble, TroubleKind};
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::facts::{TrialReport, VoteState, WatchState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, WatchStatus};
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::Replicas;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::sample;
use serde_json::json;

pub const NOW_MS: u64 = 1_800_000_000_000;

/// Five machines `m0` to `m4` that all report `web` as ready.
pub fn fleet() -> AgentStatus {
    let release = sample::rollout("web", 1);
    let mut node = sample::status(Vec::new());
    node.members.truncate(5);
    node.members.sort_by_key(|member| member.enrolment.node);
    node.node = node.members[0].enrolment.node;
    for (index, member) in node.members.iter_mut().enumerate() {
        member.enrolment.description.name = Some(format!("m{index}"));
        member.enrolment.ring = "live".to_owned();
    }
    let web = json!({
        "component": "web", "version": "2", "rollout": release.rollout, "is_on_trial": false, "state": "running",
        "health": "healthy", "note": "", "instances": 1, "restarts": 0, "traits": { "downtime": "down" },
        "figures": { "requests": 10_000_000 }, "recent": [{ "requests": 1 }, { "requests": 8, "errors": 20_000 }, { "requests": 8 }],
    });
    let reports = node.members.iter().map(|member| {
        json!({ "node": member.enrolment.node, "agent": AgentVersion::OWN, "started_unix_ms": 0, "components": [web],
                "resources": {}, "routes": [], "warnings": [], "receivers": [] })
    });
    let health = json!({ "reports": reports.collect::<Vec<_>>() });
    let agent = json!({ "version": AgentVersion::OWN, "pid": 1, "started_unix_ms": NOW_MS, "now_unix_ms": NOW_MS, "node": node,
                        "services": [], "transfers": [], "counters": {}, "health": health });
    AgentStatus::from_json(agent.to_string().as_bytes()).unwrap()
}

/// Makes `web` unhealthy on one machine, 40 s after its settings changed.
pub fn fail(agent: &mut AgentStatus, index: usize) {
    agent.health.reports[index].components[0].health = Some(Health::Unhealthy);
    let change = json!({ "component": "site", "unix_ms": NOW_MS - 100_000, "what": "switched from 1 to 2", "is_switch": true, "is_update": true });
    agent.health.troubles.push(Trouble {
        node: agent.health.reports[index].node,
        kind: TroubleKind::Unhealthy,
        component: ComponentName::new("web").ok(),
        since_unix_ms: NOW_MS - 60_000 + index as u64,
        why: "it fails".to_owned(),
        later_change: None,
        obstacle: None,
        uses: Vec::new(),
        change: serde_json::from_value(change).unwrap(),
    });
}

/// Returns the second release of `web`, which is done, and under watch on all its machines for an hour more.
pub fn watched() -> RolloutStatus {
    let mut web = sample::opened(sample::rollout("web", 2), 13, &[]);
    web.ending = Some(Ending::Done);
    web.my_stage = Stage::Confirmed;
    web.watch = Some(WatchStatus { left_ms: 3_600_000, rolls_back: true });
    for rank in 0..web.votes.len() {
        report_watch(&mut web, rank, VoteState::Healthy, WatchState::On);
    }
    web
}

/// Sets a machine's vote under watch. If that is a trouble, 9 of 9 requests have failed.
pub fn report_watch(rollout: &mut RolloutStatus, rank: usize, state: VoteState, watch: WatchState) {
    let vote = &mut rollout.votes[rank];
    vote.state = Some(state);
    vote.trial = Some(TrialReport { watch, ..TrialReport::default() });
    if watch.is_trouble() {
        "9 of 9 requests failed".clone_into(&mut vote.note);
    }
}

/// Gives every machine a further component, which is ready.
pub fn add_component(agent: &mut AgentStatus, name: &str) {
    for machine in &mut agent.health.reports {
        let mut report = machine.components[0].clone();
        report.component = ComponentName::new(name).unwrap();
        report.health = Some(Health::Healthy);
        machine.components.push(report);
    }
}

/// Makes a component unhealthy on one machine, later than all before. It uses the components `uses`.
pub fn add_trouble(agent: &mut AgentStatus, index: usize, name: &str, uses: &[&str]) {
    let trouble = json!({
        "node": agent.health.reports[index].node, "kind": "unhealthy", "component": name, "why": "it fails",
        "since_unix_ms": NOW_MS - 60_000 + agent.health.troubles.len() as u64, "uses": uses,
    });
    agent.health.troubles.push(serde_json::from_value(trouble).unwrap());
}

/// Returns the group of a component that is bound to these machines, none of which has reported its replica.
pub fn bound_group(name: &str, machines: &[NodeId]) -> GroupStatus {
    let release = sample::rollout(name, 1);
    GroupStatus {
        id: GroupId::of(&release.component, &release.select),
        component: release.component,
        audience: release.select,
        version: release.version,
        order: release.order,
        rules: Replicas::default(),
        is_done: true,
        yields_to: Vec::new(),
        scaled_to: None,
        failover: None,
        fixed: Some(machines.to_vec()),
        wanted: u16::try_from(machines.len()).unwrap(),
        grantors: Vec::new(),
        is_unheard: false,
        awaited: Vec::new(),
        has_majority: true,
        is_complete: true,
        replicas: Vec::new(),
        obstacles: Vec::new(),
        recommendation: None,
    }
}

/// Returns 100 machines, of which all but the last report `web` as ready.
pub fn large_fleet() -> AgentStatus {
    let mut agent = fleet();
    agent.node = sample::large_status(100, vec![sample::rollout("web", 1)]);
    let mut report = agent.health.reports[0].clone();
    agent.health.reports.clear();
    for number in 0..99 {
        report.node = sample::node(number);
        agent.health.reports.push(report.clone());
    }
    agent
}

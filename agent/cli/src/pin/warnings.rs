//! Says where a new pin will not do what an operator may expect of it.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::silence::{SILENT_AFTER_MS, is_silent};
use groundswell_explain::Wording;
use groundswell_explain::describe::gates::{takes_no_part, urgency};
use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{MemberStatus, Status};
use groundswell_protocol::trust::pin::{Keeps, Pin};
use groundswell_protocol::version::AgentVersion;
use groundswell_release::rollback::PastRelease;

/// Rollouts that get warnings of their own.
const ROLLOUTS_SHOWN: usize = 8;

/// `releases` are those of the pin's component, if it names a version.
pub(super) fn of(pin: &Pin, status: &Status, releases: &[PastRelease], wording: &Wording) -> Vec<String> {
    let is_pinned =
        |member: &&MemberStatus| pin.machines.include(&member.enrolment.node, &member.enrolment.ring);
    let pinned: Vec<&MemberStatus> = status.members.iter().filter(is_pinned).collect();
    let mut warnings = already_running(pin, &pinned, status, releases, wording);
    warnings.extend(rollouts(pin, &pinned, status, wording));
    let named = |members: &mut dyn Iterator<Item = &MemberStatus>| {
        let nodes: Vec<NodeId> = members.map(|member| member.enrolment.node).collect();
        (!nodes.is_empty()).then(|| wording.machines(&nodes))
    };
    let is_old = |member: &&MemberStatus| member.agent.is_some_and(|agent| agent < AgentVersion::EXTENSIBLE);
    if let Some(old) = named(&mut pinned.iter().copied().filter(is_old)) {
        warnings.push(format!(
            "agents before 0.2.0 know nothing of pins, so releases still reach {old}: update them"
        ));
    } else if let Some(old) = named(&mut status.members.iter().filter(is_old)) {
        warnings.push(format!(
            "agents before 0.2.0 know nothing of pins: as jurors, {old} take a pinned machine for a late one, and may stop a rollout that waits for it"
        ));
    }
    let is_silent = |member: &&MemberStatus| is_silent(status, member, SILENT_AFTER_MS);
    warnings.extend(named(&mut status.members.iter().filter(is_silent)).map(|silent| {
        format!("this agent does not hear {silent}: the pin arrives there only later, and pins set there meanwhile may replace it")
    }));
    warnings
}

fn already_running(
    pin: &Pin,
    pinned: &[&MemberStatus],
    status: &Status,
    releases: &[PastRelease],
    wording: &Wording,
) -> Vec<String> {
    // Trials have their own warning.
    let is_live = |id: RolloutId| status.rollouts.iter().any(|one| one.rollout == id && one.ending.is_none());
    let blocked: BTreeMap<RolloutId, &PastRelease> = releases
        .iter()
        .filter(|one| pin.blocks(&one.manifest.component, one.manifest.order) && !is_live(one.rollout))
        .map(|one| (one.rollout, one))
        .collect();
    let mut running: BTreeMap<RolloutId, Vec<NodeId>> = BTreeMap::new();
    for member in pinned {
        // This node's own beacon may be a minute old.
        let own = status.components.iter().filter_map(|one| Some(one.installed.active.as_ref()?.rollout));
        let ids: Vec<RolloutId> = match member.enrolment.node == status.node {
            true => own.collect(),
            false => member.installed.iter().map(|one| one.rollout).collect(),
        };
        for id in ids.into_iter().filter(|id| blocked.contains_key(id)) {
            running.entry(id).or_default().push(member.enrolment.node);
        }
    }
    let warning = |(id, nodes): (RolloutId, Vec<NodeId>)| {
        let component = &blocked[&id].manifest.component;
        let version = &blocked[&id].manifest.version;
        let back = match &pin.keeps {
            Keeps::AtMost { version, .. } => format!("swell rollback {component} {version}"),
            _ => format!("swell rollback {component}"),
        };
        format!(
            "{component} {version} already runs on {}, and a pin never goes back: run `{back}` first, and pin when that is done",
            wording.machines(&nodes)
        )
    };
    running.into_iter().map(warning).collect()
}

fn rollouts(pin: &Pin, pinned: &[&MemberStatus], status: &Status, wording: &Wording) -> Vec<String> {
    let pinned: BTreeSet<NodeId> = pinned.iter().map(|member| member.enrolment.node).collect();
    let mut warnings = Vec::new();
    for rollout in status.rollouts.iter().filter(|one| pin.blocks(&one.component, one.order)) {
        let name = format!("{} {}", rollout.component, rollout.version);
        let (begun, others): (Vec<_>, Vec<_>) = rollout
            .votes
            .iter()
            .filter(|vote| pinned.contains(&vote.node) && !takes_no_part(vote))
            .partition(|vote| matches!(vote.state, Some(VoteState::Trying | VoteState::Healthy)));
        let nodes: Vec<NodeId> = begun.iter().map(|vote| vote.node).collect();
        if rollout.ending.is_none() && !nodes.is_empty() {
            warnings.push(format!(
                "the trial of {name} has begun on {}, and a pin does not undo it: `swell rollout abort {}` takes it back everywhere",
                wording.machines(&nodes),
                rollout.component
            ));
        }
        let is_wanted = matches!(rollout.ending, None | Some(Ending::Done)) && !others.is_empty();
        if let Some(urgency) = urgency(rollout).filter(|_| is_wanted) {
            warnings.push(format!("it blocks the {urgency} {name}"));
        }
    }
    let more = warnings.len().saturating_sub(ROLLOUTS_SHOWN);
    warnings.truncate(ROLLOUTS_SHOWN);
    warnings.extend((more > 0).then(|| format!("and {more} more of this kind: see `swell rollout list`")));
    warnings
}

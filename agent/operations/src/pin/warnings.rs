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
use groundswell_release::rollback::PastRelease;

/// How many warnings about rollouts are shown.
const ROLLOUTS_SHOWN: usize = 8;

/// Returns all warnings about a pin. `releases` are those of the pin's component, if it names a version.
pub(super) fn of(pin: &Pin, status: &Status, releases: &[PastRelease], wording: &Wording) -> Vec<String> {
    let is_pinned =
        |member: &&MemberStatus| pin.machines.include(&member.enrolment.node, &member.enrolment.ring);
    let pinned: Vec<&MemberStatus> = status.members.iter().filter(is_pinned).collect();

    let mut warnings = already_running(pin, &pinned, status, releases, wording);
    warnings.extend(blocked_rollouts(pin, &pinned, status, wording));
    warnings.extend(silent_members(status, wording));
    warnings
}

/// Warns of members that the pin does not reach now.
fn silent_members(status: &Status, wording: &Wording) -> Option<String> {
    let members = status.members.iter().filter(|member| is_silent(status, member, SILENT_AFTER_MS));
    let silent = list_members(members, wording)?;
    Some(format!(
        "this agent does not hear {silent}: the pin arrives there only later, and pins set there meanwhile may replace it"
    ))
}

/// Returns the names of the members, or `None` if there are no members.
fn list_members<'a>(members: impl Iterator<Item = &'a MemberStatus>, wording: &Wording) -> Option<String> {
    let nodes: Vec<NodeId> = members.map(|member| member.enrolment.node).collect();
    if nodes.is_empty() { None } else { Some(wording.machines(&nodes)) }
}

/// Warns of releases that the pin blocks, but that pinned machines run already.
fn already_running(
    pin: &Pin,
    pinned: &[&MemberStatus],
    status: &Status,
    releases: &[PastRelease],
    wording: &Wording,
) -> Vec<String> {
    let mut blocked = BTreeMap::new();
    for release in releases {
        // Trials have their own warning.
        let is_live = status
            .rollouts
            .iter()
            .any(|rollout| rollout.rollout == release.rollout && rollout.ending.is_none());
        if !is_live && pin.blocks(&release.manifest.component, release.manifest.order) {
            blocked.insert(release.rollout, &release.manifest);
        }
    }

    let mut running: BTreeMap<RolloutId, Vec<NodeId>> = BTreeMap::new();
    for member in pinned {
        for rollout in installed_rollouts(member, status) {
            running.entry(rollout).or_default().push(member.enrolment.node);
        }
    }

    let mut warnings = Vec::new();
    for (rollout, manifest) in blocked {
        let Some(nodes) = running.get(&rollout) else { continue };
        let component = &manifest.component;
        let version = &manifest.version;
        let back = match &pin.keeps {
            Keeps::AtMost { version, .. } => format!("swell rollback {component} {version}"),
            _ => format!("swell rollback {component}"),
        };
        warnings.push(format!(
            "{component} {version} already runs on {}, and a pin never rolls a machine back: run `{back}` first, \
             and pin when that is done",
            wording.machines(nodes)
        ));
    }
    warnings
}

fn installed_rollouts(member: &MemberStatus, status: &Status) -> Vec<RolloutId> {
    if member.enrolment.node != status.node {
        return member.installed.iter().map(|installed| installed.rollout).collect();
    }
    // This node's own beacon may be a minute old.
    let active = status.components.iter().filter_map(|component| component.installed.active.as_ref());
    active.map(|slot| slot.rollout).collect()
}

/// Warns of trials that have begun on pinned machines, and of urgent releases that the pin blocks.
fn blocked_rollouts(pin: &Pin, pinned: &[&MemberStatus], status: &Status, wording: &Wording) -> Vec<String> {
    let pinned: BTreeSet<NodeId> = pinned.iter().map(|member| member.enrolment.node).collect();
    let mut warnings = Vec::new();
    for rollout in status.rollouts.iter().filter(|rollout| pin.blocks(&rollout.component, rollout.order)) {
        let name = format!("{} {}", rollout.component, rollout.version);
        let (begun, others): (Vec<_>, Vec<_>) = rollout
            .votes
            .iter()
            .filter(|vote| pinned.contains(&vote.node) && !takes_no_part(vote))
            .partition(|vote| matches!(vote.state, Some(VoteState::Trying | VoteState::Healthy)));
        let nodes: Vec<NodeId> = begun.iter().map(|vote| vote.node).collect();
        if rollout.ending.is_none() && !nodes.is_empty() {
            warnings.push(format!(
                "the trial of {name} has begun on {}, and a pin does not undo it: `swell rollout abort {}` rolls \
                 it back everywhere",
                wording.machines(&nodes),
                rollout.component
            ));
        }
        let is_wanted = matches!(rollout.ending, None | Some(Ending::Done)) && !others.is_empty();
        if is_wanted && let Some(urgency) = urgency(rollout) {
            warnings.push(format!("it blocks the {urgency} {name}"));
        }
    }

    let more = warnings.len().saturating_sub(ROLLOUTS_SHOWN);
    if more > 0 {
        warnings.truncate(ROLLOUTS_SHOWN);
        warnings.push(format!("and {more} more of this kind: see `swell rollout list`"));
    }
    warnings
}

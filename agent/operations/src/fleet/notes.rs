//! Warnings for the operator after a policy or census change.

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::census::{Census, Enrolment};
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::policy::{Policy, Role, RoleName};
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::bundle::FleetBundle;
use groundswell_units::formatting::truncated_join;

use crate::losses::meets_threshold;
use crate::moves::keeps_signatures;

/// How many members one note names.
const NAMED_MAX: usize = 32;

/// Lists members enrolled or retired outside the `own` fleet directory, which may indicate a stolen enrol key.
pub(super) fn foreign_census_changes(own: &FleetBundle, newest: &FleetBundle) -> Vec<String> {
    let (Some(own), Some(newest)) = (own.census(), newest.census()) else { return Vec::new() };
    let mut notes = Vec::new();
    let changes = [("enrolled", "retire", only_in(newest, own)), ("retired", "enrol", only_in(own, newest))];
    for (done, undo, nodes) in changes {
        if !nodes.is_empty() {
            notes.push(format!(
                "{done} from elsewhere: {}. If none of you did that, `swell fleet {undo}` undoes it",
                truncated_join(&nodes, " ", NAMED_MAX)
            ));
        }
    }

    let relabelled = relabelled(own, newest);
    if !relabelled.is_empty() {
        notes.push(format!(
            "given other labels from elsewhere: {}. `swell fleet show` has them",
            truncated_join(&relabelled, " ", NAMED_MAX)
        ));
    }
    notes
}

/// Returns the members of `census` that `other` lacks.
fn only_in(census: &Census, other: &Census) -> Vec<NodeId> {
    census.members.iter().map(|member| member.node).filter(|node| other.member(node).is_none()).collect()
}

fn relabelled(before: &Census, after: &Census) -> Vec<NodeId> {
    let mut nodes = Vec::new();
    for new in after.enrolments() {
        let old = before.member(&new.node).and_then(|member| before.enrolment(member));
        if old.is_some_and(|old| !have_same_labels(&old, &new)) {
            nodes.push(new.node);
        }
    }
    nodes
}

fn have_same_labels(old: &Enrolment, new: &Enrolment) -> bool {
    old.zone == new.zone
        && old.ring == new.ring
        && old.class == new.class
        && old.description.labels == new.description.labels
}

/// Says what it means that the emergency role has come or gone.
pub(super) fn emergency_role_change(before: &Policy, after: &Policy) -> Option<String> {
    let note = match (before.emergency(), after.emergency()) {
        (None, Some(_)) => {
            "`swell release build --lane critical` now works. With a release key, an emergency key skips the policy's \
             waves and times: keep the two apart, and back it up"
        }
        (Some(_), None) => "the emergency role has no key left, so there are no critical releases any more",
        _ => return None,
    };
    Some(note.to_owned())
}

/// Warns of standing orders where no agent says whether there are any.
pub(super) fn unknown_orders(before: &Role, after: &Role) -> Option<String> {
    let note = "kills, pins, moves and other orders end with the keys that signed them: hand this policy over with \
                `swell fleet sync` where the new keys are, which signs them again";
    (!keeps_signatures(before, after)).then(|| note.to_owned())
}

/// Lists running rollouts that the new policy stops or holds.
pub(super) fn blocked_rollouts(status: &Status, policy: &Policy) -> Vec<String> {
    let running = status.rollouts.iter().filter(|rollout| rollout.ending.is_none());
    running.filter_map(|rollout| why_blocked(rollout, policy)).collect()
}

fn why_blocked(rollout: &RolloutStatus, policy: &Policy) -> Option<String> {
    let is_signed = |role: &Role| meets_threshold(role, rollout.signed_by.iter().map(|signer| &signer.key));
    let name = format!("{} {}", rollout.component, rollout.version);
    let subject = Subject::new(&rollout.select.rings, Some(&rollout.component));
    if !is_signed(&policy.role_for(RoleName::Release, subject)) {
        return Some(format!(
            "{name} goes no further: too few of its signatures count. If it is good, release it again"
        ));
    }
    let lane = rollout.gates.lane;
    if !policy.allows_lane(lane, is_signed) {
        return Some(format!(
            "{name} is held: it is critical, and too few of its emergency signatures count. If it is good, release it again"
        ));
    }

    let limits = policy.limits.as_ref()?;
    let ladder = rollout.targets.iter().copied().map(Rung::Nodes).collect();
    let plan =
        Plan { ladder, trial_s: rollout.plan.trial_s, bake_s: rollout.plan.bake_s, lane, ..Plan::default() };
    let why = limits
        .check(rollout.kind, &plan, rollout.members)
        .and_then(|()| limits.check_approvals(is_signed))
        .err()?;
    Some(format!("{name} is held: {why}. Roll back the machines that run it with `swell rollout abort`"))
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::node::SignedBy;
    use groundswell_release::sample;
    use groundswell_release::testing::small_fleet;

    use super::*;

    #[test]
    fn warns_of_a_release_that_misses_the_new_threshold() {
        let mut policy = Policy::clone(small_fleet().1.newest_policy());
        let signed_by =
            vec![SignedBy { key: policy.roles.release.keys[0], role: "release".to_owned(), name: None }];
        let status = sample::status(vec![RolloutStatus { signed_by, ..sample::rollout("web", 1) }]);
        assert!(blocked_rollouts(&status, &policy).is_empty());
        policy.roles.release.threshold = 2;
        assert!(blocked_rollouts(&status, &policy)[0].starts_with("web 1.1.0 goes no further"));
    }
}

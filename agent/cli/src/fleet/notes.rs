//! Warnings for the operator after a policy or census change.

use groundswell_protocol::node::status::gates::PinStatus;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::census::{Census, Enrolment};
use groundswell_protocol::trust::directive::Demand;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::policy::{Policy, Role};
use groundswell_release::bundle::FleetBundle;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::formatting::{count, truncated_join, truncated_list};

/// Members named in one note.
const NAMED_MAX: usize = 32;

/// Lists members enrolled or retired outside the `own` fleet directory, which may indicate a stolen enrol key.
pub(super) fn of_census(own: &FleetBundle, newest: &FleetBundle) -> Vec<String> {
    let (Some(own), Some(newest)) = (own.census(), newest.census()) else { return Vec::new() };
    let note = |has: &Census, lacks: &Census, done: &str, undo: &str| {
        let nodes = has.members.iter().map(|one| one.node).filter(|node| lacks.member(node).is_none());
        let named: Vec<_> = nodes.collect();
        (!named.is_empty()).then(|| {
            format!(
                "{done} from elsewhere: {}. If none of you did that, `swell fleet {undo}` undoes it",
                truncated_join(&named, " ", NAMED_MAX)
            )
        })
    };
    let is_relabelled = |now: &Enrolment| {
        let before = own.member(&now.node).and_then(|member| own.enrolment(member));
        let labels = |one: Enrolment| (one.zone, one.ring, one.class, one.description.labels);
        before.is_some_and(|before| labels(before) != labels(now.clone()))
    };
    let relabelled: Vec<_> =
        newest.enrolments().into_iter().filter(is_relabelled).map(|one| one.node).collect();
    let relabelled = (!relabelled.is_empty()).then(|| {
        format!(
            "given other labels from elsewhere: {}. `swell fleet show` has them",
            truncated_join(&relabelled, " ", NAMED_MAX)
        )
    });
    [note(newest, own, "enrolled", "retire"), note(own, newest, "retired", "enrol"), relabelled]
        .into_iter()
        .flatten()
        .collect()
}

/// Says what it means that the emergency role has come or gone.
pub(super) fn of_emergency(was_there: bool, policy: &Policy) -> Option<String> {
    let note = match (was_there, policy.emergency().is_some()) {
        (false, true) => {
            "`swell release build --lane critical` now works. With a release key, an emergency key skips the policy's \
             waves and times: keep the two apart, and back it up"
        }
        (true, false) => "the emergency role has no key left, so there are no critical releases any more",
        _ => return None,
    };
    Some(note.to_owned())
}

/// Counts the pins that end early, because too few of their signatures count under the new policy.
pub(super) fn of_pins(status: &Status, policy: &Policy) -> Option<String> {
    let role = &policy.roles.operator;
    let is_lost = |pin: &&PinStatus| {
        let signers = pin.signed_by.iter().filter(|signer| role.keys.contains(&signer.key));
        pin.in_force && signers.count() < usize::from(role.threshold)
    };
    let reasons: Vec<String> =
        status.pins.iter().filter(is_lost).map(|one| format!("{:?}", one.pin.reason)).collect();
    (!reasons.is_empty()).then(|| {
        format!(
            "too few operator signatures count now for {} ({}), so releases may reach those machines: sign again with \
             `swell pin`",
            count(reasons.len() as u64, "pin"),
            truncated_list(&reasons, NAMED_MAX)
        )
    })
}

/// Names the flags whose kills end, as their pins would.
pub(super) fn of_kills(status: &Status, policy: &Policy) -> Option<String> {
    let role = &policy.roles.operator;
    let counted = |keys: &[_]| keys.iter().filter(|key| role.keys.contains(key)).count();
    let lost = status
        .kills
        .iter()
        .filter(|one| !one.kill.is_lifted && counted(&one.keys) < usize::from(role.threshold));
    let flags: Vec<String> = lost.map(|one| one.kill.flag.clone()).collect();
    (!flags.is_empty()).then(|| {
        format!(
            "too few operator signatures count now for the kill of {}, so those flags are live again: repeat `swell flag kill`",
            truncated_list(&flags, NAMED_MAX)
        )
    })
}

/// Drains and numbers of replicas end with the operator keys that signed them. So would a move, and the machine that a
/// replica has left would start it with its old state.
pub(super) fn of_directives(
    status: &Status,
    before: &Role,
    after: &Role,
) -> Result<Option<String>, CliError> {
    if after.threshold <= before.threshold && before.keys.iter().all(|key| after.keys.contains(key)) {
        return Ok(None);
    }
    let mut others = 0_u64;
    for directive in status.placement.directives.iter().filter(|directive| !directive.is_lifted) {
        let Demand::Move { group, order, component, .. } = &directive.demand else {
            others += 1;
            continue;
        };
        if status.placement.groups.iter().any(|one| one.id == *group && one.order == *order) {
            return Err(CliError::new(
                Code::Refused,
                "the keys were not changed",
                format!("only an operator's signature says where {component} was moved with its state"),
                format!(
                    "deploy {component} once more, with --force if it has not changed: that release names its machines"
                ),
            ));
        }
    }
    Ok((others > 0).then(|| {
        let orders = count(others, "order");
        format!("{orders} by `swell fleet drain` or `swell component scale` may have ended: see `swell status`, and repeat them")
    }))
}

/// Lists running rollouts that the new policy stops or holds.
pub(super) fn of_rollouts(status: &Status, policy: &Policy) -> Vec<String> {
    let note = |rollout: &RolloutStatus| {
        let is_signed = |role: &Role| {
            rollout.signed_by.iter().filter(|signer| role.keys.contains(&signer.key)).count()
                >= usize::from(role.threshold)
        };
        let name = format!("{} {}", rollout.component, rollout.version);
        if !is_signed(&policy.roles.release) {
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
        let plan = Plan {
            ladder,
            trial_s: rollout.plan.trial_s,
            bake_s: rollout.plan.bake_s,
            lane,
            ..Plan::default()
        };
        let why = limits
            .check(rollout.kind, &plan, rollout.members)
            .and_then(|()| limits.check_approvals(is_signed))
            .err()?;
        Some(format!("{name} is held: {why}. Machines that run it go back with `swell rollout abort`"))
    };
    // Agents before 0.2.0 do not report signers.
    status
        .rollouts
        .iter()
        .filter(|one| one.ending.is_none() && !one.signed_by.is_empty())
        .filter_map(note)
        .collect()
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
        let signed_by = vec![SignedBy { key: policy.roles.release.keys[0], role: "release".to_owned() }];
        let status = sample::status(vec![RolloutStatus { signed_by, ..sample::rollout("web", 1) }]);
        assert!(of_rollouts(&status, &policy).is_empty());
        policy.roles.release.threshold = 2;
        assert!(of_rollouts(&status, &policy)[0].starts_with("web 1.1.0 goes no further"));
    }
}

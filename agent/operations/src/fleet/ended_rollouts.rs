//! Builds a new policy's list of ended rollouts. Once a policy has this list, signatures of removed keys no longer
//! count.

use groundswell_explain::describe::release_name;
use groundswell_explain::watch;
use groundswell_protocol::bounds::ENDED_MAX;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{MemberStatus, RolloutStatus, Status};
use groundswell_protocol::trust::policy::{EndedRollout, RoleName};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_release::roles::KeyRole;

/// Roles that can start or stop a rollout.
const ROLLOUT_ROLES: [RoleName; 2] = [RoleName::Release, RoleName::Operator];
const WITHOUT_AGENT: &str = "the policy does not record how the latest rollouts ended, so new machines could refuse a \
                             done one, and an aborted one could go on: hand it over with \
                             `swell fleet rotate --agent AGENT`, which records that";

/// Whether an earlier rotation removed such a key. Up to 0.5.0, that did not always begin the list.
fn has_removed_key(bundle: &FleetBundle) -> bool {
    let newest = bundle.newest_policy();
    for earlier in (1..newest.version).filter_map(|version| bundle.policy(version)) {
        for role in ROLLOUT_ROLES {
            if earlier.role_with(role, |_| true).keys.iter().any(|key| !newest.lists(role, key)) {
                return true;
            }
        }
    }
    false
}

/// The list for the new policy, and warnings for the operator.
pub(super) struct PolicyEndings {
    pub(super) ended: Option<Vec<EndedRollout>>,
    pub(super) advice: Vec<String>,
}

impl PolicyEndings {
    /// Decides on the list for a policy that removes or limits the keys `remove`. The first such begins the list, and every
    /// later policy keeps it, or removed keys would count again.
    pub(super) fn for_rotation(
        remove: &[(KeyRole, PublicKey)],
        bundle: &FleetBundle,
        status: Option<&Status>,
    ) -> Self {
        let before = bundle.newest_policy().ended.clone();
        let removes_key = remove.iter().any(|(role, _)| ROLLOUT_ROLES.iter().any(|name| role == name));
        let must_revoke = removes_key || (before.is_none() && has_removed_key(bundle));

        if before.is_none() && !must_revoke {
            return Self { ended: None, advice: Vec::new() };
        }

        let Some(status) = status else {
            // Even an empty list voids the signatures. What it would undo besides is found, and refused, when the policy
            // is handed to an agent: see `crate::losses`.
            let mut advice = Vec::new();
            if must_revoke {
                advice.push(WITHOUT_AGENT.to_owned());
            }
            return Self { ended: Some(before.unwrap_or_default()), advice };
        };
        let ended = ended(status, before.unwrap_or_default());
        let advice = advice_on_omitted(status, &ended).into_iter().chain(advice_on_watches(status));
        Self { advice: advice.collect(), ended: Some(ended) }
    }
}

/// A release that the policy lists as done cannot be recalled.
fn advice_on_watches(status: &Status) -> Option<String> {
    let may_be_recalled = |rollout: &&RolloutStatus| {
        watch::seconds_left(rollout).is_some() && rollout.watch.is_some_and(|watch| watch.rolls_back)
    };
    let names: Vec<String> = status.rollouts.iter().filter(may_be_recalled).map(release_name).collect();
    (!names.is_empty()).then(|| {
        format!(
            "the policy makes these releases final, so their watch only raises an alarm from now on: {}",
            names.join(", ")
        )
    })
}

/// Refuses an agent that cannot read a release which an upgraded member can. The list would lack its outcome.
pub(super) fn check_knows_all_endings(status: &Status, names: &Admitted) -> Result<(), Problem> {
    for newer in &status.needs_agent {
        let can_read = |member: &&MemberStatus| member.agent.is_some_and(|agent| agent >= newer.needs);
        let Some(upgraded) = status.members.iter().find(can_read) else { continue };
        return Err(Problem::refused(
            "cannot rotate the policy",
            format!(
                "it must record how rollouts ended, and the agent that was asked is too old for {}",
                newer.name
            ),
            format!(
                "name an upgraded one with --agent, such as that of {}",
                names.name_or_id(&upgraded.enrolment.node)
            ),
        ));
    }
    Ok(())
}

/// Names the components whose completed release did not fit in the policy.
fn advice_on_omitted(status: &Status, ended: &[EndedRollout]) -> Option<String> {
    let done = status.rollouts.iter().filter(|rollout| rollout.ending == Some(Ending::Done));
    let omitted = done.filter(|rollout| ended.iter().all(|named| named.rollout != rollout.rollout.0));
    let names: Vec<&str> = omitted.map(|rollout| rollout.component.as_str()).collect();
    if names.is_empty() {
        return None;
    }
    Some(format!(
        "a policy names at most {ENDED_MAX} rollouts. Release these again if a removed key signed them: {}",
        names.join(", ")
    ))
}

/// Collects up to `ENDED_MAX` endings, preferring recent ones.
fn ended(status: &Status, before: Vec<EndedRollout>) -> Vec<EndedRollout> {
    let mut current: Vec<_> =
        status.rollouts.iter().filter_map(|rollout| Some((rollout.rollout, rollout.ending?))).collect();
    // New machines need those that are done; a stopped one that is left out stays stopped.
    current.sort_by_key(|(_, ending)| *ending != Ending::Done);
    let retired = status.ended.iter().rev().map(|ended| (ended.rollout, ended.ending));
    let known = current.into_iter().chain(retired).filter(|(_, ending)| *ending != Ending::Superseded);
    let known = known.map(|(id, ending)| EndedRollout { rollout: id.0, done: ending == Ending::Done });

    let mut list: Vec<EndedRollout> = Vec::new();
    for ended in known.chain(before) {
        if list.len() < ENDED_MAX && list.iter().all(|other| other.rollout != ended.rollout) {
            list.push(ended);
        }
    }
    list.sort_unstable();
    list
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::facts::{TrialReport, VoteState, WatchState};
    use groundswell_protocol::node::status::WatchStatus;
    use groundswell_protocol::node::{DocumentName, NewerDocument};
    use groundswell_protocol::version::AgentVersion;
    use groundswell_release::sample;
    use groundswell_release::testing::small_fleet;

    use super::*;

    #[test]
    fn components_that_do_not_fit_in_the_policy_are_named() {
        let done = |number: usize| {
            let mut rollout = sample::rollout(&format!("c{number}"), 1);
            rollout.rollout.0 = groundswell_protocol::digest::Digest::of(&number.to_le_bytes());
            rollout.ending = Some(Ending::Done);
            rollout
        };
        let status = sample::status((0..ENDED_MAX + 2).map(done).collect());
        let advice = advice_on_omitted(&status, &ended(&status, Vec::new())).unwrap();
        assert!(advice.ends_with(": c128, c129"), "{advice}");
    }

    #[test]
    fn a_watch_that_can_no_longer_roll_back_is_named() {
        let mut web = sample::opened(sample::rollout("web", 2), 1, &[VoteState::Healthy]);
        web.votes[0].trial = Some(TrialReport { watch: WatchState::On, ..TrialReport::default() });
        assert_eq!(advice_on_watches(&sample::status(vec![web.clone()])), None);
        web.watch = Some(WatchStatus { left_ms: 60_000, rolls_back: true });
        assert!(advice_on_watches(&sample::status(vec![web])).unwrap().contains(": web "));
    }

    #[test]
    fn a_removed_key_is_void_whatever_the_members_run() {
        let (_, bundle) = small_fleet();
        let done = RolloutStatus { ending: Some(Ending::Done), ..sample::rollout("web", 1) };
        let kept = EndedRollout { rollout: done.rollout.0, done: true };
        let mut status = sample::status(vec![done]);
        status.members[1].agent = Some(AgentVersion::FIRST);
        status.members[2].agent = None;
        let remove = [(RoleName::Release.into(), sample::node(9))];
        let endings = PolicyEndings::for_rotation(&remove, &bundle, Some(&status));
        assert_eq!((endings.ended, endings.advice), (Some(vec![kept]), Vec::new()));
    }

    #[test]
    fn an_agent_that_cannot_read_a_release_does_not_say_how_rollouts_ended() {
        let release = sample::rollout("web", 1);
        let name = DocumentName::Release {
            component: release.component,
            version: release.version,
            order: release.order,
            rollout: release.rollout,
        };
        let mut status = sample::status(Vec::new());
        status.needs_agent.push(NewerDocument { needs: AgentVersion::OWN, name });
        for member in &mut status.members {
            member.agent = Some(AgentVersion::PREVIOUS);
        }
        assert!(check_knows_all_endings(&status, &Admitted::default()).is_ok(), "no agent knows more");

        status.members[1].agent = Some(AgentVersion::OWN);
        let refusal = check_knows_all_endings(&status, &Admitted::default()).unwrap_err();
        assert!(refusal.todo.contains(&status.members[1].enrolment.node.short()));
    }

    #[test]
    fn a_removed_key_is_void_without_an_agent_too() {
        let (_, bundle) = small_fleet();
        let remove = [(RoleName::Operator.into(), sample::node(9))];
        let endings = PolicyEndings::for_rotation(&remove, &bundle, None);
        assert_eq!((endings.ended, endings.advice), (Some(Vec::new()), vec![WITHOUT_AGENT.to_owned()]));
        assert_eq!(PolicyEndings::for_rotation(&[], &bundle, None).ended, None);
    }
}

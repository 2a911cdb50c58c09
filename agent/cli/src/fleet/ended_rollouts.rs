//! Builds a new policy's list of ended rollouts. Once a policy has this list, signatures of removed keys no longer
//! count.

use groundswell_protocol::bounds::ENDED_MAX;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::policy::{EndedRollout, RoleName};
use groundswell_protocol::version::AgentVersion;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::roles::KeyRole;

use crate::agents::{OutdatedAgents, describe_members};

/// Roles that can start or stop a rollout.
const ROLLOUT_ROLES: [RoleName; 2] = [RoleName::Release, RoleName::Operator];
const WITHOUT_AGENT: &str = "removed keys can still stop what runs: run `swell fleet rotate --agent AGENT`, \
                             so that the policy can say what had ended";
const OUTDATED_LIST: &str = "the policy does not record how the latest rollouts ended, so an aborted one could go on: \
                             hand it over with `swell fleet rotate --agent AGENT`, which records that";

/// Whether an earlier rotation removed such a key. If it ran without an agent, the list can be added now.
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

/// What to do about agents before 0.2.0, which cannot read a policy that has the list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OldAgents {
    /// The list is not added while any may remain.
    Support,
    /// The list is added, and they wait until they are updated.
    Exclude,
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
        old_agents: OldAgents,
        names: &Admitted,
    ) -> Self {
        let before = bundle.newest_policy().ended.clone();
        let removes_key = remove.iter().any(|(role, _)| ROLLOUT_ROLES.iter().any(|name| role == name));
        let must_revoke = removes_key || (before.is_none() && has_removed_key(bundle));

        let Some(status) = status else {
            let mut advice = Vec::new();
            if must_revoke {
                let note = if before.is_some() { OUTDATED_LIST } else { WITHOUT_AGENT };
                advice.push(note.to_owned());
            }
            return Self { ended: before, advice };
        };
        if before.is_none() {
            if !must_revoke {
                return Self { ended: None, advice: Vec::new() };
            }
            if old_agents == OldAgents::Support
                && let Some(advice) = advice_on_old_agents(status, names)
            {
                return Self { ended: None, advice: vec![advice] };
            }
        }

        let ended = ended(status, before.unwrap_or_default());
        Self { advice: advice_on_omitted(status, &ended).into_iter().collect(), ended: Some(ended) }
    }
}

/// Says why the list cannot be added, if some member's agent may be too old for it.
fn advice_on_old_agents(status: &Status, names: &Admitted) -> Option<String> {
    let agents = OutdatedAgents::of(status, AgentVersion::EXTENSIBLE);
    let why = if !agents.older.is_empty() {
        format!(
            "agents before 0.2.0 run on {}, and would wait until they are updated",
            describe_members(&agents.older, names)
        )
    } else if !agents.unknown.is_empty() {
        format!("the agent has not met {}", describe_members(&agents.unknown, names))
    } else {
        return None;
    };
    Some(format!(
        "removed keys can still stop what runs, because {why}. Prevent that now with `swell fleet rotate --force`"
    ))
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
    fn force_revokes_a_key_despite_an_offline_member() {
        let (_, bundle) = small_fleet();
        let mut status = sample::status(Vec::new());
        status.members[2].agent = None;
        let remove = [(RoleName::Release.into(), sample::node(9))];
        let careful = PolicyEndings::for_rotation(
            &remove,
            &bundle,
            Some(&status),
            OldAgents::Support,
            &Admitted::default(),
        );
        assert!(careful.ended.is_none() && careful.advice[0].contains("--force"), "{:?}", careful.advice);
        assert!(
            PolicyEndings::for_rotation(
                &remove,
                &bundle,
                Some(&status),
                OldAgents::Exclude,
                &Admitted::default()
            )
            .ended
            .is_some()
        );
    }
}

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

/// Whether an earlier rotation removed such a key. If it ran without an agent, the list can be added now.
fn has_removed_key(bundle: &FleetBundle) -> bool {
    let newest = bundle.newest_policy();
    let mut earlier = (1..newest.version).filter_map(|version| bundle.policy(version));
    earlier.any(|policy| {
        let is_gone = |role: &RoleName| {
            policy.role(*role).keys.iter().any(|key| !newest.role(*role).keys.contains(key))
        };
        ROLLOUT_ROLES.iter().any(is_gone)
    })
}

/// The list for the new policy, and warnings for the operator.
pub(super) struct PolicyEndings {
    pub(super) ended: Option<Vec<EndedRollout>>,
    pub(super) advice: Vec<String>,
}

impl PolicyEndings {
    /// Once a policy has the list, every later one keeps it, or removed keys would count again. Agents before 0.2.0
    /// cannot read it, so it is not added while any may remain, unless `without_old_agents` is set.
    pub(super) fn for_rotation(
        remove: &[(KeyRole, PublicKey)],
        bundle: &FleetBundle,
        status: Option<&Status>,
        without_old_agents: bool,
        names: &Admitted,
    ) -> Self {
        let before = bundle.newest_policy().ended.clone();
        let removes = remove.iter().any(|(role, _)| ROLLOUT_ROLES.iter().any(|one| role == one))
            || before.is_none() && has_removed_key(bundle);
        let unchanged = |advice: &str| Self {
            ended: before.clone(),
            advice: removes.then(|| advice.to_owned()).into_iter().collect(),
        };
        let Some(status) = status else {
            return unchanged(
                "removed keys can still stop what runs: run `swell fleet rotate --agent AGENT`, so that the policy can \
                 say what had ended",
            );
        };
        let agents = OutdatedAgents::of(status, AgentVersion::EXTENSIBLE);
        let are_all_known_and_new = agents.older.is_empty() && agents.unknown.is_empty();
        if before.is_none() && !(removes && (without_old_agents || are_all_known_and_new)) {
            let why = match agents.older.is_empty() {
                true => format!("the agent has not met {}", describe_members(&agents.unknown, names)),
                false => format!(
                    "agents before 0.2.0 run on {}, and would wait until they are updated",
                    describe_members(&agents.older, names)
                ),
            };
            return unchanged(&format!(
                "removed keys can still stop what runs, because {why}. End that now with `swell fleet rotate --force`"
            ));
        }
        let ended = ended(status, before.unwrap_or_default());
        Self { advice: advice_on_omitted(status, &ended).into_iter().collect(), ended: Some(ended) }
    }
}

/// Names the components whose completed release did not fit in the policy.
fn advice_on_omitted(status: &Status, ended: &[EndedRollout]) -> Option<String> {
    let done = status.rollouts.iter().filter(|rollout| rollout.ending == Some(Ending::Done));
    let omitted = done.filter(|rollout| ended.iter().all(|named| named.rollout != rollout.rollout.0));
    let names: Vec<&str> = omitted.map(|rollout| rollout.component.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "a policy names at most {ENDED_MAX} rollouts. Release these again if a removed key signed them: {}",
            names.join(", ")
        )
    })
}

/// Collects up to `ENDED_MAX` endings, preferring recent ones.
fn ended(status: &Status, before: Vec<EndedRollout>) -> Vec<EndedRollout> {
    let mut here: Vec<_> =
        status.rollouts.iter().filter_map(|rollout| Some((rollout.rollout, rollout.ending?))).collect();
    // New machines need those that are done; a stopped one that is left out stays stopped.
    here.sort_by_key(|(_, ending)| *ending != Ending::Done);
    let retired = status.ended.iter().rev().map(|ended| (ended.rollout, ended.ending));
    let known = here.into_iter().chain(retired).filter(|(_, ending)| *ending != Ending::Superseded);
    let known = known.map(|(id, ending)| EndedRollout { rollout: id.0, done: ending == Ending::Done });
    let mut all: Vec<EndedRollout> = Vec::new();
    for ended in known.chain(before) {
        if all.len() < ENDED_MAX && all.iter().all(|other| other.rollout != ended.rollout) {
            all.push(ended);
        }
    }
    all.sort_unstable();
    all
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
        let careful =
            PolicyEndings::for_rotation(&remove, &bundle, Some(&status), false, &Admitted::default());
        assert!(careful.ended.is_none() && careful.advice[0].contains("--force"), "{:?}", careful.advice);
        assert!(
            PolicyEndings::for_rotation(&remove, &bundle, Some(&status), true, &Admitted::default())
                .ended
                .is_some()
        );
    }
}

//! What the signers of a permit count for, on this machine and for one component.

use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::holders::{describe_key, describe_limit};
use groundswell_release::signed::Signers;

#[derive(Default)]
pub(crate) struct Standing {
    /// The signers that `agent.toml` may allow. It cannot give a key more than the policy does.
    pub(crate) keys: Vec<PublicKey>,
    /// Why a signer has less to say than it may expect.
    pub(crate) objection: Option<String>,
}

impl Standing {
    /// Without a component, the permit is for the whole machine.
    pub(crate) fn of(
        signers: &Signers,
        bundle: &FleetBundle,
        node: NodeId,
        component: Option<&ComponentName>,
    ) -> Self {
        let policy = bundle.newest_policy();
        let environment = bundle.environment_of(&node);
        let subject = Subject::new(environment.as_slice(), component);

        let mut standing = Self::default();
        for key in signers.keys() {
            if let Some(limit) = policy.limit_of(key) {
                if let Err(beyond) = policy.check_limit(limit, subject) {
                    standing.objection =
                        Some(format!("{}, and {beyond}", describe_limit(policy, key, &limit.scope)));
                    continue;
                }
            } else if let Some(last) =
                last_policy_with(key, bundle).filter(|last| last.version < policy.version)
            {
                standing.objection =
                    Some(format!("the key {} was removed from the policy", describe_key(last, key)));
                // Machines that list a key without a name have always gone on accepting it.
                if last.named_key(key).is_some() {
                    continue;
                }
            }
            standing.keys.push(*key);
        }
        standing
    }

    /// Drops the keys of applications if the component would give them root.
    pub(crate) fn deny_root(&mut self, policy: &Policy, gives_root: impl Fn() -> bool) {
        for (key, limit) in policy.limited_keys() {
            if self.keys.contains(&key) && !limit.scope.applications.is_empty() && gives_root() {
                self.keys.retain(|other| *other != key);
                let limit = describe_limit(policy, &key, &limit.scope);
                self.objection =
                    Some(format!("{limit}, and a command there has the rights of root or of the agent"));
            }
        }
    }

    pub(crate) fn operator_count(&self, policy: &Policy) -> usize {
        let role = policy.role_with(RoleName::Operator, |_| true);
        role.keys.iter().filter(|key| self.keys.contains(key)).count()
    }

    pub(crate) fn are_operators(&self, policy: &Policy) -> bool {
        self.operator_count(policy) >= usize::from(policy.roles.operator.threshold)
    }
}

fn last_policy_with<'a>(key: &PublicKey, bundle: &'a FleetBundle) -> Option<&'a Policy> {
    let mut policies =
        (1..=bundle.newest_policy().version).rev().filter_map(|version| bundle.policy(version));
    policies.find(|policy| policy.has_unlimited(key) || policy.named_key(key).is_some()).map(AsRef::as_ref)
}

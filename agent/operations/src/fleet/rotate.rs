//! Creates and signs the next policy.

use std::collections::BTreeSet;
use std::path::PathBuf;

use groundswell_api::messages::AgentStatus;
use groundswell_application::Fleet;
use groundswell_explain::outline::Outline;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_protocol::trust::scope::NamedKey;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::{KeyStorage, NewKeys};
use groundswell_release::holders::Holder;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::keys::AnySigner;
use groundswell_release::policy::{Rotation, rotate};
use groundswell_release::problem::Problem;
use groundswell_release::roles::KeyRole;
use groundswell_release::{census, limits};
use groundswell_units::clock;
use serde::Serialize;

use super::ended_rollouts::{PolicyEndings, check_knows_all_endings};
use super::holder::{HolderChange, Removal, removed_keys};
use super::min_agent::MinAgent;
use super::renewal::Orders;
use super::store::Store;
use super::{departures, handover, notes};
use crate::catalog::{Agent, model};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::operation::{Operation, Plan};

const RENEW_CENSUS: &str =
    "no key here may enrol machines: have the member list signed again with `swell fleet enrol NODE`";
const ROOT_KEY_HERE: &str =
    "the new root key is stored with the others: move it to removable media that you lock away";

#[derive(Default)]
pub struct Rotate {
    /// Each of these roles gets a new key.
    pub new: Vec<KeyRole>,
    pub storage: KeyStorage,
    pub add: Vec<(KeyRole, PublicKey)>,
    pub remove: Vec<Removal>,
    pub holder: Option<HolderChange>,
    pub thresholds: Vec<(KeyRole, u8)>,
    pub raise_epoch: bool,
    pub expires_days: u32,
    /// A file with new limits.
    pub limits: Option<PathBuf>,
    pub no_limits: bool,
    pub min_agent: MinAgent,
}

pub struct Facts {
    store: Store,
    daemon: Option<Daemon>,
    signers: Vec<AnySigner>,
    known: Known,
}

/// The facts that the plan rests on.
struct Known {
    /// The newer of the directory's and the agent's.
    bundle: FleetBundle,
    names: Admitted,
    limits: Option<ReleaseLimits>,
    status: Option<AgentStatus>,
    /// What is deployed, if a holder is named and an agent answers.
    fleet: Option<Fleet>,
}

pub struct PolicyPlan {
    version: u32,
    /// It lacks the new keys, which do not exist yet.
    rotation: Rotation,
    new: Vec<KeyRole>,
    advice: Vec<String>,
}

#[derive(Serialize)]
pub struct Rotated {
    pub policy: u32,
    pub epoch: u32,
    pub bundle: PathBuf,
    pub new_keys: Vec<PathBuf>,
    /// The keys whose name or limit is new.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub named_keys: Vec<NamedKey>,
    pub handed_over: bool,
    /// Whether the census was signed again because one of its signers was removed.
    pub census_renewed: bool,
    /// Follow-up steps for the operator.
    pub advice: Vec<String>,
}

impl Plan for PolicyPlan {
    fn outline(&self) -> Outline {
        let Rotation { add, remove, thresholds, holder, .. } = &self.rotation;
        let mut steps = Vec::new();
        steps.extend(self.new.iter().map(|role| format!("the {} role gets a new key", role.as_str())));
        steps.extend(add.iter().map(|(role, key)| format!("the {} role gets the key {key}", role.as_str())));
        steps.extend(
            remove.iter().map(|(role, key)| format!("the {} role loses the key {key}", role.as_str())),
        );
        steps.extend(
            thresholds
                .iter()
                .map(|(role, number)| format!("the {} role gets the threshold {number}", role.as_str())),
        );
        steps.extend(
            holder.iter().map(|holder| format!("the keys of {} get their name and limit", holder.name)),
        );
        if self.rotation.limits.is_some() {
            steps.push("the limits for releases change".to_owned());
        }
        if self.rotation.raise_epoch {
            steps.push("a new epoch begins".to_owned());
        }
        let signs = vec![format!("policy {}", self.version)];
        Outline { steps, signs, warnings: self.advice.clone(), ..Outline::default() }
    }
}

impl Operation for Rotate {
    type Facts = Facts;
    type Plan = PolicyPlan;
    type Outcome = Rotated;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        let daemon = handover::connect(context)?;
        let store = Store::read(&context.directory)?;
        let bundle = handover::newest(daemon.as_ref(), store.bundle.clone())?;
        if let Some(daemon) = &daemon {
            // A member list that was signed without an agent goes over with the policy.
            departures::check(daemon, &bundle, context)?;
        }
        let limits = self.limits.as_deref().map(limits::read).transpose()?;
        let signers = context.all_keys(self.storage.root_keys.as_deref())?;

        let status = self.min_agent.ask(daemon.as_ref(), context)?;
        let fleet = match (&self.holder, &daemon, &status) {
            (Some(_), Some(daemon), Some(status)) => Some(model::read(Agent { daemon, node: &status.node })?),
            _ => None,
        };
        let known = Known { bundle, names: store.names.clone(), limits, status, fleet };
        Ok(Facts { store, daemon, signers, known })
    }

    fn plan(&self, facts: &Facts) -> Result<PolicyPlan, Problem> {
        self.plan_policy(&facts.known)
    }

    /// The new keys are made here, so this is also where it turns out which orders they can sign again.
    fn apply(&self, plan: &PolicyPlan, facts: &mut Facts, context: &Context) -> Result<Rotated, Problem> {
        let Facts { store, daemon, signers, known } = facts;
        store.lock()?;
        // Their files are removed again unless they are kept.
        let mut new_keys = NewKeys::default();
        let mut rotation = plan.rotation.clone();
        for role in &plan.new {
            let key = context.directory.add_key(*role, &self.storage, &mut new_keys)?;
            rotation.add.push((*role, key.public()));
            signers.push(Box::new(key));
        }
        let signers = signers.as_slice();
        let mut bundle = known.bundle.clone();
        rotate(&mut bundle, &rotation, clock::in_days(self.expires_days), &Vec::from_iter(signers))?;
        // A census under the new policy outranks anything that a removed enrol key signs.
        let census_renewal = census::renew(&mut bundle, signers);

        let (before, policy) = (known.bundle.newest_policy(), bundle.newest_policy());
        let status = known.status.as_ref().map(|status| &status.node);
        let mut advice = plan.advice.clone();
        advice.extend(notes::emergency_role_change(before, policy));
        if census_renewal.is_err() {
            advice.push(RENEW_CENSUS.to_owned());
        }
        advice.extend(notes::foreign_census_changes(&store.bundle, &bundle));
        let mut renewal = None;
        if let Some(status) = status {
            advice.extend(notes::blocked_rollouts(status, policy));
            let orders = Orders::gather(status, &bundle, context);
            renewal = Some(orders.plan(&bundle, signers, "the keys were not changed")?);
        } else {
            advice.extend(notes::unknown_orders(&before.roles.operator, &policy.roles.operator));
        }

        store.write(&bundle)?;
        let new_keys = new_keys.keep();
        if let (Some(renewal), Some(daemon)) = (renewal, daemon.as_ref()) {
            // The policy has every outcome that fits, and the advice names the others.
            advice.extend(renewal.apply(&bundle, signers, daemon)?);
        }
        Ok(Rotated {
            policy: policy.version,
            epoch: policy.epoch,
            bundle: context.directory.bundle_path(),
            new_keys,
            named_keys: policy
                .named_keys
                .iter()
                .filter(|named| !before.named_keys.contains(named))
                .cloned()
                .collect(),
            handed_over: daemon.is_some(),
            census_renewed: census_renewal.unwrap_or(false),
            advice,
        })
    }
}

impl Rotate {
    fn plan_policy(&self, known: &Known) -> Result<PolicyPlan, Problem> {
        let Known { bundle, names, limits, status, fleet } = known;
        let policy = bundle.newest_policy();
        let needs_agent =
            self.min_agent.resolve(policy.needs_agent, status.as_ref(), &BTreeSet::new(), names)?;
        let holder = self
            .holder
            .as_ref()
            .map(|change| change.holder(policy, &self.add, fleet.as_ref()))
            .transpose()?;
        let remove = removed_keys(&self.remove, policy)?;

        // A removed key's signatures become void, so the policy records how rollouts had ended.
        let status = status.as_ref().map(|status| &status.node);
        let PolicyEndings { ended, mut advice } =
            PolicyEndings::for_rotation(&revoked_keys(&remove, holder.as_ref(), policy), bundle, status);
        if let (Some(status), Some(_)) = (status, &ended) {
            check_knows_all_endings(status, names)?;
        }
        if let Some(change) = &self.holder {
            advice.extend(change.notes(bundle, fleet.as_ref()));
        }
        if self.new.contains(&RoleName::Root.into()) && self.storage.root_keys.is_none() {
            advice.push(ROOT_KEY_HERE.to_owned());
        }

        let changes_limits = self.no_limits || limits.is_some();
        let rotation = Rotation {
            add: self.add.clone(),
            remove,
            holder,
            thresholds: self.thresholds.clone(),
            raise_epoch: self.raise_epoch,
            needs_agent,
            ended,
            limits: changes_limits.then(|| limits.clone()),
        };
        Ok(PolicyPlan { version: policy.version.saturating_add(1), rotation, new: self.new.clone(), advice })
    }
}

/// Returns the keys that lose rights. One that is limited could otherwise go on signing under an earlier policy.
fn revoked_keys(
    removed: &[(KeyRole, PublicKey)],
    holder: Option<&Holder>,
    policy: &Policy,
) -> Vec<(KeyRole, PublicKey)> {
    let mut revoked = removed.to_vec();
    if let Some(holder) = holder.filter(|holder| holder.limits_present_key(policy)) {
        revoked.extend(holder.keys.iter().map(|key| (RoleName::Release.into(), *key)));
    }
    revoked
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::node;
    use groundswell_release::testing::small_fleet;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn once_a_release_or_operator_key_is_replaced_every_policy_voids_its_signatures(
            roles in prop::collection::vec(prop::sample::select(vec![RoleName::Release, RoleName::Operator, RoleName::Enrol]), 1..4),
        ) {
            let (keys, bundle) = small_fleet();
            let mut known = Known { bundle, names: Admitted::default(), limits: None, status: None, fleet: None };
            let mut must_void = false;
            for (role, number) in roles.into_iter().zip(1..) {
                let old = known.bundle.newest_policy().role(role).keys[0];
                let remove = vec![Removal::Key(role.into(), old)];
                let request = Rotate { add: vec![(role.into(), node(number))], remove, ..Rotate::default() };
                let plan = request.plan_policy(&known).unwrap();
                rotate(&mut known.bundle, &plan.rotation, 4_000_000_000, &[&keys.root]).unwrap();

                must_void |= role != RoleName::Enrol;
                let policy = known.bundle.newest_policy();
                prop_assert_eq!((policy.version, policy.ended.is_some()), (plan.version, must_void));
            }
        }
    }
}

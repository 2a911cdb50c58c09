//! Exchanges newer policies and censuses between a fleet directory and an agent.

use groundswell_explain::outline::Outline;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use serde::Serialize;

use super::renewal::{Orders, Renewal};
use super::store::Store;
use super::{departures, handover, notes};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::losses::Losses;
use crate::operation::{Operation, Plan};
use crate::risks::Risk;

pub struct SyncDocuments {
    /// Whether a directory without a bundle gets the agent's.
    pub trust_agent: bool,
    /// Whether a policy is handed over even if it stops a rollout, or makes new machines refuse a release.
    pub force: bool,
}

pub struct Facts {
    /// There is none while the directory has no bundle.
    store: Option<Store>,
    daemon: Daemon,
    keys: Vec<AnySigner>,
    /// The newer of the directory's and the agent's.
    bundle: FleetBundle,
    /// What the policy undoes, besides `orders`.
    losses: Losses,
    orders: Orders,
    accepts_lost_orders: bool,
}

pub struct SyncPlan {
    renewal: Renewal,
    /// What the operator lets the policy undo, besides orders.
    undone: Vec<String>,
    advice: Vec<String>,
}

#[derive(Serialize)]
pub struct Synced {
    pub policy: u32,
    pub census: Option<u32>,
    pub advice: Vec<String>,
}

impl SyncPlan {
    /// Names the orders that are signed again. Only the agent says that they were given.
    pub fn orders(&self) -> &[String] {
        &self.renewal.signs
    }
}

impl Plan for SyncPlan {
    fn outline(&self) -> Outline {
        Outline {
            steps: vec![
                "this directory and the agent give each other the documents that they lack".to_owned(),
            ],
            signs: self.renewal.signs.clone(),
            risks: [&self.renewal.losses[..], &self.undone[..]].concat(),
            warnings: self.advice.clone(),
            ..Outline::default()
        }
    }
}

impl Operation for SyncDocuments {
    type Facts = Facts;
    type Plan = SyncPlan;
    type Outcome = Synced;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        let daemon = context.daemon_for_new_directory()?;
        let (store, bundle) = if self.trust_agent && !context.directory.bundle_path().exists() {
            (None, daemon.bundle()?)
        } else {
            let store = Store::read(&context.directory)?;
            let bundle = handover::newest(Some(&daemon), store.bundle.clone())?;
            (Some(store), bundle)
        };
        departures::check(&daemon, &bundle, context)?;
        let status = daemon.status()?.node;
        Ok(Facts {
            keys: context.keys(RoleName::Operator).unwrap_or_default(),
            losses: Losses::find(&status, &bundle).without_standing_orders(),
            orders: Orders::gather(&status, &bundle, context),
            accepts_lost_orders: context.accepts(Risk::LostOrders),
            store,
            daemon,
            bundle,
        })
    }

    fn plan(&self, facts: &Facts) -> Result<SyncPlan, Problem> {
        let Facts { store, keys, bundle, losses, orders, .. } = facts;
        let mut refused = losses.clone();
        if self.force {
            refused = refused.without_releases();
        }
        if facts.accepts_lost_orders {
            refused = refused.without_aborts();
        }
        refused.check()?;

        let what = format!("policy {} was not handed to the agent", bundle.newest_policy().version);
        let renewal = orders.plan(bundle, keys, &what)?;
        let advice = match store {
            Some(store) => notes::foreign_census_changes(&store.bundle, bundle),
            None => vec![format!(
                "the agent reports that your fleet has the id {}: verify that",
                bundle.fleet().0
            )],
        };
        Ok(SyncPlan { renewal, undone: losses.iter().map(ToString::to_string).collect(), advice })
    }

    fn apply(&self, plan: &SyncPlan, facts: &mut Facts, context: &Context) -> Result<Synced, Problem> {
        let Facts { store, daemon, keys, bundle, .. } = facts;
        if let Some(store) = store {
            store.write(bundle)?;
        } else {
            let directory = &context.directory;
            std::fs::create_dir_all(directory.path())
                .map_err(|error| Problem::writing(directory.path(), &error))?;
            bundle.write(&directory.bundle_path())?;
        }

        let mut advice = plan.advice.clone();
        advice.extend(plan.renewal.apply(bundle, keys, daemon)?);
        advice.extend_from_slice(&plan.undone);
        let census = bundle.census().map(|census| census.version);
        Ok(Synced { policy: bundle.newest_policy().version, census, advice })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use groundswell_protocol::node::SignedBy;
    use groundswell_protocol::node::record::Ending;
    use groundswell_protocol::node::status::RolloutStatus;
    use groundswell_release::observer::Unobserved;
    use groundswell_release::policy::{Rotation, rotate};
    use groundswell_release::sample;
    use groundswell_release::testing::small_fleet;
    use proptest::prelude::*;

    use super::*;
    use crate::context::Choices;

    /// The directory's policy voids signatures. Each release is done or not, and signed by a key that stays or not.
    fn facts(releases: &[(bool, bool)], accepts_lost_orders: bool) -> Facts {
        let (keys, mut bundle) = small_fleet();
        let voiding = Rotation { ended: Some(Vec::new()), ..Rotation::default() };
        rotate(&mut bundle, &voiding, 4_000_000_000, &[&keys.root]).unwrap();

        let mut status = sample::status(Vec::new());
        for (index, &(is_done, key_stays)) in releases.iter().enumerate() {
            let key = if key_stays { keys.release.public() } else { sample::node(9) };
            status.rollouts.push(RolloutStatus {
                ending: is_done.then_some(Ending::Done),
                signed_by: vec![SignedBy { key, role: "release".to_owned(), name: None }],
                ..sample::rollout(&format!("web{index}"), 1)
            });
        }
        let context = Context::new(Choices::default(), Arc::new(Unobserved), None);
        Facts {
            store: None,
            daemon: Daemon::at(Path::new("never-asked.sock")).unwrap(),
            keys: Vec::new(),
            losses: Losses::find(&status, &bundle),
            orders: Orders::gather(&status, &bundle, &context),
            bundle,
            accepts_lost_orders,
        }
    }

    proptest! {
            #![proptest_config(ProptestConfig::with_cases(32))]

            #[test]
            fn only_force_lets_a_policy_void_releases_and_each_is_then_named(
                releases in prop::collection::vec(any::<(bool, bool)>(), 0..3),
                force: bool,
                accepts_lost_orders: bool,
            ) {
                let void = releases.iter().filter(|(_, key_stays)| !key_stays).count();
                let planned = SyncDocuments { trust_agent: false, force }.plan(&facts(&releases, accepts_lost_orders));
                let risks = planned.ok().map(|plan| plan.outline().risks.len());
                prop_assert_eq!(risks, (force || void == 0).then_some(void));
            }
    }
}

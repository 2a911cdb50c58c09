//! Signs standing orders again when the operator keys change, so that no killed flag comes back on, and no component goes
//! back to a machine that its data has left.

use groundswell_explain::Wording;
use groundswell_protocol::bounds::SIGNATURES_MAX;
use groundswell_protocol::facts::SignedFact;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys::{AnySigner, Signer, sign_statement};
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;
use groundswell_units::formatting::truncated_join;

use super::handover::name_sync;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::losses::{NAMED_MAX, StandingOrder};
use crate::risks::Risk;

/// An agent's orders that the newest policy of a bundle puts at risk.
pub(super) struct Orders {
    at_risk: Vec<StandingOrder>,
    /// The version of the agent's policy.
    policy: u32,
    wording: Wording,
    accepts_loss: bool,
}

/// What becomes of those orders.
#[derive(Debug)]
pub(super) struct Renewal {
    /// The version of the agent's policy.
    policy: u32,
    kept: Vec<StandingOrder>,
    /// Words for each order that is signed again.
    pub(super) signs: Vec<String>,
    /// The orders that end, each with the way to give it again.
    pub(super) losses: Vec<String>,
}

impl Orders {
    pub(super) fn gather(status: &Status, bundle: &FleetBundle, context: &Context) -> Self {
        Self {
            at_risk: StandingOrder::at_risk(status, bundle),
            policy: status.policy,
            wording: context.wording(status),
            accepts_loss: context.accepts(Risk::LostOrders),
        }
    }

    /// Keeps all that `keys` can sign. With the consent to lose orders it keeps only moves, since the others may be a thief's.
    /// Fails if an order would end without that consent.
    pub(super) fn plan(
        &self,
        bundle: &FleetBundle,
        keys: &[AnySigner],
        what: &str,
    ) -> Result<Renewal, Problem> {
        let newest = bundle.newest_policy();
        let can_sign = choose_signers(newest, RoleName::Operator, keys, "").is_ok();
        let is_kept = |order: &StandingOrder| can_sign && (order.is_move() || !self.accepts_loss);
        let (kept, mut dropped): (Vec<_>, Vec<_>) = self.at_risk.iter().cloned().partition(is_kept);
        // A move under earlier keys is worth signing again, but only a new policy that voids signatures ends it.
        if newest.ended.is_none() || self.policy >= newest.version {
            dropped.clear();
        }

        let losses: Vec<_> = dropped.iter().map(|order| order.loss(&self.wording)).collect();
        if !losses.is_empty() && !self.accepts_loss {
            let losses: Vec<&str> = losses.iter().map(|loss| loss.what.as_str()).collect();
            let why = format!(
                "too few of the new policy's operator keys are here to sign orders again: {}",
                truncated_join(&losses, "; ", NAMED_MAX)
            );
            let todo = format!("add those keys with --key, or let the orders end with {}", Risk::LostOrders);
            return Err(Problem::refused(what, why, todo));
        }
        Ok(Renewal {
            policy: self.policy,
            signs: kept.iter().map(|order| order.describe(&self.wording)).collect(),
            losses: losses.iter().map(ToString::to_string).collect(),
            kept,
        })
    }
}

impl Renewal {
    /// Hands a bundle that is on disk to the agent, with the orders signed again. Returns a note for each order.
    pub(super) fn apply(
        &self,
        bundle: &FleetBundle,
        keys: &[AnySigner],
        daemon: &Daemon,
    ) -> Result<Vec<String>, Problem> {
        self.submit(bundle, keys, daemon).map_err(name_sync)?;
        let mut notes: Vec<String> =
            self.signs.iter().map(|order| format!("{order} was signed again")).collect();
        notes.extend_from_slice(&self.losses);
        Ok(notes)
    }

    fn submit(&self, bundle: &FleetBundle, keys: &[AnySigner], daemon: &Daemon) -> Result<(), Problem> {
        // All is signed first, since the agent forgets the orders as soon as it has the policy.
        let (before, after) =
            if self.kept.is_empty() { Default::default() } else { self.sign_all(bundle, keys)? };
        for fact in &before {
            daemon.submit_fact(fact)?;
        }
        daemon.submit_documents(bundle)?;
        for fact in &after {
            daemon.submit_fact(fact)?;
        }
        Ok(())
    }

    /// Returns the facts that go to the agent before the policy, and those that go after it.
    fn sign_all(
        &self,
        bundle: &FleetBundle,
        keys: &[AnySigner],
    ) -> Result<(Vec<SignedFact>, Vec<SignedFact>), Problem> {
        let newest = bundle.newest_policy();
        let signers = choose_signers(newest, RoleName::Operator, keys, "cannot sign the orders again")?;
        let mut before = Vec::new();
        // An order that both the old and the new operators have signed is in force without a gap.
        if self.policy < newest.version
            && let Some(present) = bundle.policy(self.policy)
            && let Ok(mut both) = choose_signers(present, RoleName::Operator, keys, "")
        {
            both.retain(|old| signers.iter().all(|new| new.public() != old.public()));
            both.extend(&signers);
            if both.len() <= SIGNATURES_MAX {
                before = self.sign(bundle, present.version, 1, &both)?;
            }
        }
        Ok((before, self.sign(bundle, newest.version, 2, &signers)?))
    }

    fn sign(
        &self,
        bundle: &FleetBundle,
        policy: u32,
        steps: u32,
        signers: &[&AnySigner],
    ) -> Result<Vec<SignedFact>, Problem> {
        let mut facts = Vec::new();
        for order in &self.kept {
            facts.push(sign_statement(bundle.fleet(), order.restated(policy, steps), signers)?.signed);
        }
        Ok(facts)
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::facts::RolloutId;
    use groundswell_release::policy::{Rotation, rotate};
    use groundswell_release::sample;
    use groundswell_release::testing::small_fleet;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn an_order_is_signed_again_or_ends_with_consent(pauses in 0..3_u8, has_key: bool, accepts_loss: bool) {
            let (keys, mut bundle) = small_fleet();
            let voiding = Rotation { ended: Some(Vec::new()), ..Rotation::default() };
            rotate(&mut bundle, &voiding, 4_000_000_000, &[&keys.root]).unwrap();
            let pause = |number: u8| {
                StandingOrder::Pause { rollout: RolloutId(Digest::of(&[number])), title: number.to_string(), counter: 1 }
            };
            let wording = Wording::of(&sample::status(Vec::new()));
            let orders = Orders { at_risk: (0..pauses).map(pause).collect(), policy: 1, wording, accepts_loss };
            let signer: AnySigner = Box::new(if has_key { keys.operator } else { keys.release });

            let renewal = orders.plan(&bundle, &[signer], "");
            prop_assert_eq!(renewal.is_ok(), pauses == 0 || has_key || accepts_loss);
            if let Ok(renewal) = renewal {
                let counts = (renewal.kept.len(), renewal.losses.len());
                let all = usize::from(pauses);
                prop_assert_eq!(counts, if accepts_loss { (0, all) } else { (all, 0) });
            }
        }
    }
}

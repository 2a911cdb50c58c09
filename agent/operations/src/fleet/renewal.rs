//! Signs standing orders again when the operator keys change, so that no killed flag comes back on, and no component goes
//! back to a machine that its data has left.

use groundswell_protocol::bounds::SIGNATURES_MAX;
use groundswell_protocol::facts::SignedFact;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys::{AnySigner, Signer, sign_statement};
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;
use groundswell_terminal::prompt;
use groundswell_units::formatting::truncated_join;

use crate::context::Context;
use crate::daemon::Daemon;
use crate::losses::{NAMED_MAX, StandingOrder};
use crate::risks::Risk;

/// What becomes of the orders that the newest policy of a bundle puts at risk.
pub(super) struct Renewal<'a> {
    status: &'a Status,
    bundle: &'a FleetBundle,
    keys: &'a [AnySigner],
    context: &'a Context,
    /// `keys` sign these again.
    kept: Vec<StandingOrder>,
    dropped: Vec<StandingOrder>,
}

impl<'a> Renewal<'a> {
    /// Keeps all that `keys` can sign. With the consent to lose orders it keeps only moves, since the others may be a thief's.
    pub(super) fn plan(
        status: &'a Status,
        bundle: &'a FleetBundle,
        keys: &'a [AnySigner],
        context: &'a Context,
    ) -> Self {
        let can_sign = choose_signers(bundle.newest_policy(), RoleName::Operator, keys, "").is_ok();
        let is_kept =
            |order: &StandingOrder| can_sign && (order.is_move() || !context.accepts(Risk::LostOrders));
        let (kept, mut dropped): (_, Vec<_>) =
            StandingOrder::at_risk(status, bundle).into_iter().partition(is_kept);
        // A move under earlier keys is worth signing again, but only a new policy that voids signatures ends it.
        let newest = bundle.newest_policy();
        if newest.ended.is_none() || status.policy >= newest.version {
            dropped.clear();
        }
        Self { status, bundle, keys, context, kept, dropped }
    }

    /// Fails if an order would end without consent.
    pub(super) fn check(&self, what: &str) -> Result<(), Problem> {
        if self.dropped.is_empty() || self.context.accepts(Risk::LostOrders) {
            return Ok(());
        }
        let wording = self.context.wording(self.status);
        let losses: Vec<String> = self.dropped.iter().map(|order| order.loss(&wording).what).collect();
        let why = format!(
            "too few of the new policy's operator keys are here to sign orders again: {}",
            truncated_join(&losses, "; ", NAMED_MAX)
        );
        let todo = format!("add those keys with --key, or let the orders end with {}", Risk::LostOrders);
        Err(Problem::refused(what, why, todo))
    }

    /// Asks the operator whether these orders were given, since only the agent says so.
    pub(super) fn confirm(&self) -> Result<(), Problem> {
        if self.kept.is_empty() {
            return Ok(());
        }
        let orders = self.describe_kept().join(" and ");
        let question =
            format!("The agent reports {orders}. If that is true, sign it with the new operator keys?");
        Ok(prompt::confirm(
            &question,
            &format!("nothing was handed over, and {orders} was not signed again"),
        )?)
    }

    /// Hands the bundle to the agent, with the orders signed again. Returns a note for each order.
    pub(super) fn submit(&self, daemon: &Daemon) -> Result<Vec<String>, Problem> {
        // All is signed first, since the agent forgets the orders as soon as it has the policy.
        let (before, after) = if self.kept.is_empty() { Default::default() } else { self.sign_all()? };
        for fact in &before {
            daemon.submit_fact(fact)?;
        }
        daemon.submit_documents(self.bundle)?;
        for fact in &after {
            daemon.submit_fact(fact)?;
        }

        let wording = self.context.wording(self.status);
        let mut notes: Vec<String> =
            self.describe_kept().iter().map(|order| format!("{order} was signed again")).collect();
        notes.extend(self.dropped.iter().map(|order| order.loss(&wording).to_string()));
        Ok(notes)
    }

    /// Returns the facts that go to the agent before the policy, and those that go after it.
    fn sign_all(&self) -> Result<(Vec<SignedFact>, Vec<SignedFact>), Problem> {
        let newest = self.bundle.newest_policy();
        let signers = choose_signers(newest, RoleName::Operator, self.keys, "cannot sign the orders again")?;
        let mut before = Vec::new();
        // An order that both the old and the new operators have signed is in force without a gap.
        if self.status.policy < newest.version
            && let Some(present) = self.bundle.policy(self.status.policy)
            && let Ok(mut both) = choose_signers(present, RoleName::Operator, self.keys, "")
        {
            both.retain(|old| signers.iter().all(|new| new.public() != old.public()));
            both.extend(&signers);
            if both.len() <= SIGNATURES_MAX {
                before = self.sign(present.version, 1, &both)?;
            }
        }
        Ok((before, self.sign(newest.version, 2, &signers)?))
    }

    fn sign(&self, policy: u32, steps: u32, signers: &[&AnySigner]) -> Result<Vec<SignedFact>, Problem> {
        let mut facts = Vec::new();
        for order in &self.kept {
            facts.push(sign_statement(self.bundle.fleet(), order.restated(policy, steps), signers)?.signed);
        }
        Ok(facts)
    }

    fn describe_kept(&self) -> Vec<String> {
        let wording = self.context.wording(self.status);
        self.kept.iter().map(|order| order.describe(&wording)).collect()
    }
}

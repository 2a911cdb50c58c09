//! Signs moves again when the operator keys change, so that no component goes back to a machine that its data has left.

use groundswell_protocol::bounds::SIGNATURES_MAX;
use groundswell_protocol::facts::Statement;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys::{AnySigner, sign_statement};
use groundswell_release::signers::choose_signers;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::prompt;

use crate::context::Context;
use crate::daemon::Daemon;
use crate::moves;

/// The moves that must be signed again for the newest policy of a bundle.
pub(super) struct Renewal<'a> {
    status: &'a Status,
    bundle: &'a FleetBundle,
    moves: Vec<&'a Directive>,
    /// The names of their components.
    components: String,
}

impl<'a> Renewal<'a> {
    /// Returns `None` if no move needs that.
    pub(super) fn find(status: &'a Status, bundle: &'a FleetBundle) -> Option<Self> {
        let (names, moves): (Vec<_>, Vec<_>) = moves::at_risk(status, bundle).into_iter().unzip();
        let names: Vec<&str> = names.into_iter().map(ComponentName::as_str).collect();
        (!moves.is_empty()).then(|| Self { status, bundle, moves, components: names.join(", ") })
    }

    /// Returns the keys that sign under the newest policy.
    pub(super) fn signers<'k>(&self, keys: &'k [AnySigner]) -> Result<Vec<&'k AnySigner>, CliError> {
        let what = "the keys were not changed";
        choose_signers(self.bundle.newest_policy(), RoleName::Operator, keys, what).map_err(|problem| {
            let why = format!("the move of {} must be signed again, but {}", self.components, problem.why);
            let todo = format!(
                "add those keys with --key; or deploy {} once more, with --force if it has not changed: that \
                 release names its machines",
                self.components
            );
            CliError::new(Code::Refused, what, why, todo)
        })
    }

    /// Hands the bundle to the agent, with the moves signed again. Returns a note for each.
    pub(super) fn submit(
        &self,
        daemon: &Daemon,
        keys: &[AnySigner],
        context: &Context,
    ) -> Result<Vec<String>, CliError> {
        let signers = self.signers(keys)?;
        let newest = self.bundle.newest_policy().version;
        // A move that both the old and the new operators have signed is in force without a gap.
        if let Some(present) = self.bundle.policy(self.status.policy).filter(|policy| policy.version < newest)
            && let Ok(mut both) = choose_signers(present, RoleName::Operator, keys, "")
            && both.len() + signers.len() <= SIGNATURES_MAX
        {
            both.extend(&signers);
            self.sign(present.version, &both, daemon)?;
        }
        daemon.submit_documents(self.bundle)?;
        self.sign(newest, &signers, daemon)?;

        Ok(self.describe(context).iter().map(|moved| format!("{moved} was signed again")).collect())
    }

    /// Asks the operator whether these moves were made, since only the agent says so.
    pub(super) fn confirm(&self, context: &Context) -> Result<(), CliError> {
        let moves = self.describe(context).join(" and ");
        let question =
            format!("The agent reports {moves}. If that is true, sign it with the new operator keys?");
        Ok(prompt::confirm(&question, &format!("nothing was handed over, and {moves} was not signed again"))?)
    }

    fn describe(&self, context: &Context) -> Vec<String> {
        let wording = context.wording(self.status);
        let mut moves = Vec::new();
        for directive in &self.moves {
            if let Demand::Move { component, machines, .. } = &directive.demand {
                moves.push(format!("the move of {component} to {}", wording.machines(machines)));
            }
        }
        moves
    }

    fn sign(&self, policy: u32, signers: &[&AnySigner], daemon: &Daemon) -> Result<(), CliError> {
        for &before in &self.moves {
            let directive = Directive { policy, counter: before.counter.saturating_add(1), ..before.clone() };
            let fact = sign_statement(self.bundle.fleet(), Statement::Directive(directive.into()), signers)?;
            daemon.submit_fact(&fact.signed)?;
        }
        Ok(())
    }
}

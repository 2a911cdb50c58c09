//! Signs and submits a directive: an operator's standing order to the whole fleet, such as a drain or a silence.

use groundswell_protocol::bounds::DIRECTIVES_MAX;
use groundswell_protocol::facts::Statement;
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys::sign_statement;
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;
use groundswell_units::clock::unix_seconds;

use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::operator::{COUNTER_MAX, keys_and_documents};

pub struct DirectiveRequest<'a> {
    pub demand: Demand,
    /// Whether the directive ends the demand, instead of making it.
    pub is_lifted: bool,
    pub reason: &'a str,
}

impl DirectiveRequest<'_> {
    /// Signs the directive as an operator, and hands it to the agent. `what` is the headline of any error.
    pub(crate) fn submit(
        self,
        daemon: &Daemon,
        trust: &AgentTrust,
        what: &str,
        context: &Context,
    ) -> Result<Directive, Problem> {
        let agent = daemon.status()?;

        let (keys, bundle) = keys_and_documents(trust, daemon, agent.node.fleet, context)?;
        let policy = bundle.newest_policy();
        let signers = choose_signers(policy, RoleName::Operator, &keys, what)?;
        if agent.node.policy < policy.version {
            daemon.submit_bundle(&bundle)?;
        }

        let Some(directive) = self.place(policy.version, agent.node.placement.directives) else {
            let why = format!("the agent reports {DIRECTIVES_MAX} orders in force, or endless changes");
            return Err(Problem::refused(what, why, "lift some drains"));
        };
        let fact = sign_statement(bundle.fleet(), Statement::Directive(directive.clone().into()), &signers)?;
        daemon.submit_fact(&fact.signed)?;

        if !daemon.status()?.node.placement.directives.contains(&directive) {
            let why = "another operator gave an order at the same moment";
            return Err(Problem::refused(what, why, "see `swell status`, and repeat it"));
        }
        Ok(directive)
    }

    /// Finds a register and a counter for the directive, given those that the agent knows.
    fn place(self, policy: u32, mut known: Vec<Directive>) -> Option<Directive> {
        for directive in &mut known {
            // The register of a silence that has run out is free again.
            if let Demand::Silence { until, .. } = directive.demand
                && until <= unix_seconds()
            {
                directive.is_lifted = true;
            }
        }

        let Self { demand, is_lifted, reason } = self;
        let wanted =
            Directive { register: 0, policy, counter: 0, demand, is_lifted, reason: reason.to_owned() };
        wanted.place(&known).filter(|placed| placed.counter <= COUNTER_MAX)
    }
}

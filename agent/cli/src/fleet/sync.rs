//! `swell fleet sync`: exchanges newer policies and censuses between a fleet directory and an agent.

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_operations::fleet::agent::remember_first;
use groundswell_operations::fleet::sync::{SyncDocuments, Synced};
use groundswell_operations::operation::{Finished, Proposal};
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};

use super::lines::render_notes;
use crate::operate::{self, Command, DryRunArgs, Question};

/// Fetches newer policies and the member list from an agent, and submits those that it lacks
#[derive(Args, Debug)]
#[command(
    after_help = "Needs no key. Accepts only documents whose signatures chain back to the local bundle.
If the operator keys have changed and the new ones are here, it offers to sign kills, pins, moves and other orders again.
`--accept lost-orders` lets them end instead.

EXAMPLES:
  swell fleet sync
  swell fleet sync --agent ssh://web-1 --trust-agent    # without a bundle yet"
)]
pub struct SyncArgs {
    /// If there is no fleet bundle here yet, trust the agent's bundle
    #[arg(long)]
    trust_agent: bool,
    /// Hand over a policy even if it stops a rollout, or makes new machines refuse a release
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation before signing the orders that the agent reports
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    preview: DryRunArgs,
}

pub(super) fn run(args: &SyncArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let context = &if args.trust_agent { context.without_parents() } else { context.clone() };
    let request = SyncDocuments { trust_agent: args.trust_agent, force: args.force };
    operate::run(request, args.preview.consent_with(args.yes), context, screen)
}

impl Command for SyncDocuments {
    const ANNOUNCES: bool = false;

    fn question(proposal: &Proposal<Self>) -> Option<Question> {
        let orders = proposal.plan().orders().join(" and ");
        if orders.is_empty() {
            return None;
        }
        Some(Question {
            text: format!("The agent reports {orders}. If that is true, sign it with the new operator keys?"),
            otherwise: format!("nothing was handed over, and {orders} was not signed again"),
        })
    }

    fn report(finished: Finished<Self>, context: &Context, _: Screen) -> Result<CommandOutput, Problem> {
        let Synced { policy, census, advice } = &finished.outcome;
        let mut text = format!(
            "this directory and the agent have policy {policy}, member list {}\n",
            census.unwrap_or(0)
        );
        text += &render_notes(advice);
        text += &remember_first(context);
        Ok(CommandOutput::new(text, &finished.outcome))
    }
}

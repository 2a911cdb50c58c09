//! `swell rollout approve`: signs the approval of a ring, for all parts of a bundle.

use std::fmt::Write;

use clap::Args;
use groundswell_explain::commands::Order;
use groundswell_operations::context::Context;
use groundswell_operations::operation::{Operation, Plan};
use groundswell_operations::rollout::steer::{Approval, Facts, Steering};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::command::Instruction;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::count;
use serde::Serialize;

use super::command::{CommandArgs, heading};
use crate::operate::{self, Consent};

/// Approves a rollout for an environment that its plan lists under `approve`
#[derive(Args, Debug)]
#[command(
    after_help = "The environment still opens only when those before it are complete, have soaked and have passed \
their checks. An approval cannot be withdrawn, but the rollout can be paused or aborted.

EXAMPLES:
  swell rollout approve web --dry-run              # only show the evidence
  swell rollout approve web --reason 'change 4711'
  swell rollout approve web --ring production --key ann.key --key bob.key"
)]
pub struct ApproveArgs {
    #[command(flatten)]
    order: CommandArgs,
    /// The environment [default: the next that needs an approval]
    #[arg(long, value_name = "RING")]
    ring: Option<String>,
    /// Show what would be approved, and sign nothing; needs no key
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
struct ApproveReport<'a> {
    rollout: RolloutId,
    /// All parts of its bundle, or the rollout alone.
    rollouts: Vec<RolloutId>,
    ring: &'a str,
    instruction: Instruction,
    /// Verified release signers. Empty if the agent was trusted.
    signed_by: Vec<PublicKey>,
    /// Whether anything was signed that the agent did not know.
    news: bool,
    evidence: &'a [String],
    /// What must still happen before the ring's machines switch.
    remaining: &'a [String],
}

pub(super) fn run(args: &ApproveArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let request = args.order.request(Order::Approve(args.ring.clone()));
    if !args.dry_run {
        return operate::run(request, Consent::default(), context, screen);
    }
    let facts = request.gather_without_keys(context)?;
    let plan = request.plan(&facts)?;
    let approval = plan.approval.as_ref().expect("BUG: the order is an approval");
    let output = output(&facts, &plan, approval, "would be approved", false, screen);
    Ok(output.with_field("outline", &plan.outline()))
}

pub(super) fn output(
    facts: &Facts,
    plan: &Steering,
    approval: &Approval,
    verdict: &str,
    is_new: bool,
    screen: Screen,
) -> CommandOutput {
    let Approval { ring, evidence, remaining } = approval;
    let rollout = &facts.target().rollout;
    let machines = count(ring.end - ring.first, "machine");
    let mut text = heading(facts, screen);
    text.extend(evidence.iter().map(|line| format!("evidence  {line}\n")));
    let _ = writeln!(text, "environment {} ({machines}) {verdict}", screen.strong(&ring.plan.name));
    text.extend(remaining.iter().map(|line| format!("still     {line}\n")));
    if remaining.is_empty() && ring.first >= rollout.open {
        text.push_str("nothing else blocks it\n");
    }

    let report = ApproveReport {
        rollout: rollout.rollout,
        rollouts: facts.targets.iter().map(|target| target.rollout.rollout).collect(),
        ring: &ring.plan.name,
        instruction: plan.decision.instruction,
        signed_by: facts.signed_by(),
        news: is_new,
        evidence,
        remaining,
    };
    CommandOutput::new(text, &report)
}

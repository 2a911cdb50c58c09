//! `swell rollout pause`, `resume`, `promote` and `abort`: signed operator commands.

use clap::Args;
use groundswell_explain::commands::{Order, PromoteTarget};
use groundswell_operations::context::Context;
use groundswell_operations::operation::{Finished, Proposal};
use groundswell_operations::rollout::steer::{Facts, Steer};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::command::{Instruction, Waiver};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use serde::Serialize;

use super::{WhichArgs, approve};
use crate::operate::{self, Command, DryRunArgs, Question};
use crate::options::{TrustArgs, parse_note};
use crate::status::rollouts::rollout_line;

/// Arguments shared by the commands that sign.
#[derive(Args, Debug)]
pub(super) struct CommandArgs {
    #[command(flatten)]
    which: WhichArgs,
    /// The reason, recorded in the history
    #[arg(long, value_name = "TEXT", default_value = "", value_parser = parse_note)]
    reason: String,
    #[command(flatten)]
    own: TrustArgs,
}

impl CommandArgs {
    pub(super) fn request(&self, order: Order) -> Steer {
        Steer { which: self.which.selector(), order, reason: self.reason.clone(), trust: self.own.trust() }
    }
}

/// Pauses a rollout: no more machines are updated until it is resumed
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell rollout pause --reason 'waiting for the morning'
  swell rollout pause web
  swell rollout pause 2.0         # by version, if web has several rollouts")]
pub struct PauseArgs {
    #[command(flatten)]
    order: CommandArgs,
    #[command(flatten)]
    preview: DryRunArgs,
}

/// Resumes a paused rollout
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell rollout resume
  swell rollout resume web")]
pub struct ResumeArgs {
    #[command(flatten)]
    order: CommandArgs,
    #[command(flatten)]
    preview: DryRunArgs,
}

/// Opens a rollout to more machines without waiting for the jury
#[derive(Args, Debug)]
#[command(
    after_help = "Promoting skips soaks and checks, and with --to also approvals. Windows, pins and budgets still apply.

If too few jurors are reachable, it also signs a waiver: the remaining machines then begin without those jurors, \
and ignore the budget. Stops, pins and trials still apply.

EXAMPLES:
  swell rollout promote                            # to the next wave
  swell rollout promote web --to 20 --yes
  swell rollout promote web --to done              # marks it as done"
)]
pub struct PromoteArgs {
    #[command(flatten)]
    order: CommandArgs,
    /// How many machines, or `all`, or `done` [default: the next wave]
    #[arg(long, value_name = "N", value_parser = parse_target)]
    to: Option<PromoteTarget>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    preview: DryRunArgs,
}

/// Stops a rollout permanently, and rolls back every machine that runs it
#[derive(Args, Debug)]
#[command(after_help = "An abort cannot be undone. A fixed release needs a higher sequence.

EXAMPLES:
  swell rollout abort web --reason 'wrong build'
  swell rollout abort 3f2a91 --yes")]
pub struct AbortArgs {
    #[command(flatten)]
    order: CommandArgs,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    preview: DryRunArgs,
}

fn parse_target(text: &str) -> Result<PromoteTarget, &'static str> {
    match text {
        "all" => Ok(PromoteTarget::All),
        "done" => Ok(PromoteTarget::Done),
        number => match number.parse() {
            Ok(number) if number > 0 => Ok(PromoteTarget::Nodes(number)),
            _ => Err("expected a number of machines, `all` or `done`"),
        },
    }
}

pub(super) fn pause(args: &PauseArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    operate::run(args.order.request(Order::Pause), args.preview.consent(), context, screen)
}

pub(super) fn resume(args: &ResumeArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    operate::run(args.order.request(Order::Resume), args.preview.consent(), context, screen)
}

pub(super) fn promote(
    args: &PromoteArgs,
    context: &Context,
    screen: Screen,
) -> Result<CommandOutput, Problem> {
    let consent = args.preview.consent_with(args.yes);
    operate::run(args.order.request(Order::Promote(args.to)), consent, context, screen)
}

pub(super) fn abort(args: &AbortArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let consent = args.preview.consent_with(args.yes);
    operate::run(args.order.request(Order::Abort), consent, context, screen)
}

#[derive(Serialize)]
struct CommandReport {
    rollout: RolloutId,
    component: ComponentName,
    version: String,
    members: u32,
    /// Verified release signers. Empty if the agent was trusted.
    signed_by: Vec<PublicKey>,
    instruction: Instruction,
    #[serde(skip_serializing_if = "Option::is_none")]
    waiver: Option<Waiver>,
    news: bool,
    next: String,
}

impl Command for Steer {
    /// The question and the report have all of the plan.
    const ANNOUNCES: bool = false;

    fn question(proposal: &Proposal<Self>) -> Option<Question> {
        if !matches!(proposal.operation().order, Order::Promote(_) | Order::Abort) {
            return None;
        }
        let decision = &proposal.plan().decision;
        let paused = if proposal.facts().target().rollout.paused { " (it is paused)" } else { "" };
        // A prompt shows no colours.
        let heading = heading(proposal.facts(), Screen { json: false, colour: false });
        Some(Question {
            text: format!("{heading}{}{paused}: {}\nDo it?", decision.title, decision.effect),
            otherwise: "nothing was signed".to_owned(),
        })
    }

    fn report(finished: Finished<Self>, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let Finished { operation, facts, plan, outcome } = finished;
        if facts.verified_against.is_none() {
            operation.trust.warn_unverified(context);
        }
        if let Some(approval) = &plan.approval {
            let verdict = if outcome.is_new { "approved" } else { "was approved already" };
            return Ok(approve::output(&facts, &plan, approval, verdict, outcome.is_new, screen));
        }

        let decision = plan.decision;
        let verdict = if outcome.is_new { "accepted" } else { "known already" };
        let text = format!("{}{} {verdict}: {}\n", heading(&facts, screen), decision.title, decision.effect);
        let rollout = &facts.target().rollout;
        let report = CommandReport {
            rollout: rollout.rollout,
            component: rollout.component.clone(),
            version: rollout.version.clone(),
            members: rollout.members,
            signed_by: facts.signed_by(),
            instruction: decision.instruction,
            waiver: decision.waiver,
            news: outcome.is_new,
            next: decision.effect,
        };
        Ok(CommandOutput::new(text, &report))
    }
}

/// Returns a line for each rollout that is signed for and, if it was verified, a second one that says against what.
pub(super) fn heading(facts: &Facts, screen: Screen) -> String {
    let mut text = String::new();
    for target in &facts.targets {
        text += &format!("{}\n", rollout_line(&target.rollout, screen));
        if let Some(vouched) = &target.vouched
            && let Some(path) = &facts.verified_against
        {
            text += &format!("  {vouched}, verified against {}\n", path.display());
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_numbers_or_words() {
        assert_eq!(parse_target("7"), Ok(PromoteTarget::Nodes(7)));
        assert_eq!(parse_target("done"), Ok(PromoteTarget::Done));
        assert!(parse_target("0").is_err() && parse_target("most").is_err());
    }
}

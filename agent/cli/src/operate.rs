//! Takes an operation through a terminal: shows its plan, asks, applies it, and reports.

use clap::Args;
use groundswell_explain::outline::Outline;
use groundswell_operations::context::Context;
use groundswell_operations::operation::{Finished, Operation, Plan, Proposal};
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::{CommandOutput, Screen};

/// What the options say about going on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Consent {
    pub(crate) yes: bool,
    pub(crate) dry_run: bool,
}

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct DryRunArgs {
    /// Only show what would change
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl DryRunArgs {
    /// For a command without `--yes`.
    pub(crate) fn consent(self) -> Consent {
        self.consent_with(false)
    }

    pub(crate) fn consent_with(self, yes: bool) -> Consent {
        Consent { yes, dry_run: self.dry_run }
    }
}

pub(crate) struct Question {
    pub(crate) text: String,
    /// The headline of the error if it is not answered with yes, such as "nothing was done".
    pub(crate) otherwise: String,
}

/// How an operation appears on a terminal.
pub(crate) trait Command: Operation + Sized {
    /// Whether the plan is shown before it is applied. If not, the question or the report says all that matters.
    const ANNOUNCES: bool = true;
    /// Whether the report repeats the plan, which is then announced only to somebody who may be asked.
    const REPORT_HAS_PLAN: bool = false;

    /// Returns what must be confirmed. Without a terminal and without `--yes`, a question is a refusal.
    fn question(proposal: &Proposal<Self>) -> Option<Question> {
        let asks = proposal.plan().outline().has_downtime() && prompt::is_interactive();
        asks.then(|| Question { text: "Go on?".to_owned(), otherwise: "nothing was done".to_owned() })
    }

    /// Shows the plan before it is applied.
    fn announce(proposal: &Proposal<Self>, _: &Context, screen: Screen) -> Result<(), Problem> {
        let lines = proposal.plan().outline().lines();
        if Self::ANNOUNCES && !lines.is_empty() && (!screen.json || prompt::is_interactive()) {
            prompt::print_note(&lines.join("\n"));
        }
        Ok(())
    }

    /// Returns the result of `--dry-run`.
    fn preview(proposal: &Proposal<Self>, _: &Context, _: Screen) -> Result<CommandOutput, Problem> {
        let mut lines = proposal.plan().outline().lines();
        lines.push("nothing was changed, since this is a dry run".to_owned());
        Ok(CommandOutput::new(lines.join("\n") + "\n", &serde_json::json!({ "dry_run": true })))
    }

    fn report(finished: Finished<Self>, context: &Context, screen: Screen) -> Result<CommandOutput, Problem>;
}

pub(crate) fn run<C: Command>(
    command: C,
    consent: Consent,
    context: &Context,
    screen: Screen,
) -> Result<CommandOutput, Problem> {
    let mut proposal = Proposal::new(command, context)?;
    if consent.dry_run {
        return Ok(with_outline(C::preview(&proposal, context, screen)?, &proposal.plan().outline()));
    }

    if !consent.yes || !C::REPORT_HAS_PLAN {
        C::announce(&proposal, context, screen)?;
    }
    if !consent.yes
        && let Some(mut question) = C::question(&proposal)
    {
        prompt::confirm(&question.text, &question.otherwise)?;
        while !proposal.still_holds(context)? {
            prompt::print_note("The fleet has changed meanwhile, so the plan is now:");
            C::announce(&proposal, context, screen)?;
            question = C::question(&proposal).unwrap_or(question);
            prompt::confirm(&question.text, &question.otherwise)?;
        }
    }

    let outline = proposal.plan().outline();
    Ok(with_outline(C::report(proposal.finish(context)?, context, screen)?, &outline))
}

fn with_outline(output: CommandOutput, outline: &Outline) -> CommandOutput {
    output.with_field("outline", outline)
}

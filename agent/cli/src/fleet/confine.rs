//! `swell fleet confine`: keeps what is released today out of environments that come later.

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_operations::fleet::environments::confine::{Confine, Confinement};
use groundswell_operations::operation::{Finished, Plan, Proposal};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::{CommandOutput, Screen};
use serde_json::json;

use super::lines::{render_lines, render_notes};
use crate::operate::{self, Command, Consent, Question};
use crate::options::SecretsKeyArgs;

/// Limits applications to the environments that run them now, so that later environments start empty
#[derive(Args, Debug)]
#[command(after_help = "The running versions are signed again for those environments. They keep running.

EXAMPLES:
  swell fleet confine --dry-run
  swell fleet confine
  swell fleet confine shop jobs")]
pub struct ConfineArgs {
    /// The applications, or single components [default: all but the agent, kernels and security patches]
    #[arg(value_name = "APPLICATION", value_parser = ComponentName::new)]
    applications: Vec<ComponentName>,
    /// Only show what would be signed
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    secrets_key: SecretsKeyArgs,
}

pub(super) fn run(args: ConfineArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let request = Confine { applications: args.applications, secrets_key: args.secrets_key.key() };
    operate::run(request, Consent { yes: args.yes || screen.json, dry_run: args.dry_run }, context, screen)
}

impl Command for Confine {
    const ANNOUNCES: bool = false;

    fn question(proposal: &Proposal<Self>) -> Option<Question> {
        let steps = proposal.plan().outline().steps;
        if steps.is_empty() || !prompt::is_interactive() {
            return None;
        }
        Some(Question {
            text: render_lines(&steps) + "Sign that?",
            otherwise: "nothing was confined".to_owned(),
        })
    }

    fn preview(proposal: &Proposal<Self>, _: &Context, _: Screen) -> Result<CommandOutput, Problem> {
        Ok(output(proposal.plan(), "nothing was signed, since this is a dry run\n", &[]))
    }

    fn report(finished: Finished<Self>, _: &Context, _: Screen) -> Result<CommandOutput, Problem> {
        Ok(output(&finished.plan, "no later environment gets them\n", &finished.outcome))
    }
}

fn output(plan: &Confinement, conclusion: &str, notes: &[String]) -> CommandOutput {
    let conclusion = if plan.releases.is_empty() { "there is nothing to confine\n" } else { conclusion };
    let text = render_lines(&plan.outline().steps) + conclusion + &render_notes(notes);
    CommandOutput::new(text, &json!({ "releases": plan.releases, "notes": notes }))
}

//! `swell fleet confine`: keeps what is released today out of environments that come later.

use clap::Args;
use groundswell_application::ReissueStep;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::describe;
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::CommandOutput;
use serde_json::json;

use super::reissue::Reissuer;
use super::{Survey, refusal};
use crate::catalog::title_of;
use crate::context::Context;
use crate::secrets_key::SecretsKey;

const UNCONFINED: &str = "not everything was confined";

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
    secrets_key: SecretsKey,
}

pub fn run(args: &ConfineArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let daemon = context.daemon()?;
    let survey = Survey::of(&daemon, daemon.settled_status()?.node)?;
    let components = survey.model.to_confine(&args.applications);
    let steps = survey.model.plan_confinement(&components).map_err(|error| refusal(UNCONFINED, &error))?;
    if steps.is_empty() {
        return Ok(output("there is nothing to confine\n".to_owned(), &steps, &[]));
    }

    let reissuer = Reissuer {
        survey: &survey,
        renaming: None,
        secrets_key: &args.secrets_key,
        context,
        what: UNCONFINED,
    };
    let mut text = String::new();
    for step in &steps {
        text += &format!("{} stays in {}\n", title_of(&step.release.manifest), describe(&step.audience));
    }
    if args.dry_run {
        return Ok(output(text + "nothing was signed, since this is a dry run\n", &steps, &[]));
    }
    if !args.yes && !context.screen.json && prompt::is_interactive() {
        prompt::print_note(&std::mem::take(&mut text));
        prompt::confirm("Sign that?", "nothing was confined")?;
    }
    let notes = reissuer.run(&steps)?;
    Ok(output(text + "no later environment gets them\n", &steps, &notes))
}

fn output(mut text: String, steps: &[ReissueStep<'_>], notes: &[String]) -> CommandOutput {
    let mut releases = Vec::new();
    for ReissueStep { release, audience, .. } in steps {
        releases.push(json!({ "component": release.component(), "version": release.manifest.version, "select": audience }));
    }
    text.extend(notes.iter().map(|note| format!("note: {note}\n")));
    CommandOutput::new(text, &json!({ "releases": releases, "notes": notes }))
}

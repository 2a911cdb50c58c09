//! `swell fleet agent`: shows and changes the agent that the fleet directory remembers.

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::CommandOutput;
use serde_json::json;

/// Shows or sets the default agent for commands
#[derive(Args, Debug)]
#[command(
    after_help = "The default agent is stored in the fleet directory. Commands about one machine, like `component \
        stop`, never use it. While it does not answer, commands use another member that you have reached before; \
        --forget forgets those too.

EXAMPLES:
  swell fleet agent
  swell fleet agent ssh://web-2
  swell fleet agent --forget"
)]
pub struct AgentArgs {
    /// A member's agent, as for --agent; it must answer
    #[arg(value_name = "AGENT")]
    address: Option<String>,
    /// Forget the default agent
    #[arg(long, conflicts_with = "address")]
    forget: bool,
}

pub(super) fn run(args: &AgentArgs, context: &Context) -> Result<CommandOutput, Problem> {
    // This fails if there is no fleet directory.
    context.directory.read_bundle()?;
    if args.forget {
        context.forget_agent()?;
    } else if let Some(address) = args.address.clone().or_else(|| context.agent_of_options()) {
        context.remember_agent(&context.check_agent(&address)?)?;
    }
    let agent = context.remembered_agent()?;
    let text = agent.as_deref().unwrap_or("none is remembered; set one with `swell fleet agent ssh://HOST`");
    Ok(CommandOutput::new(format!("{text}\n"), &json!({ "agent": agent })))
}

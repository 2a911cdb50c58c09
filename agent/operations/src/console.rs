//! `swell console`: its options, and its start.

use std::process::ExitCode;
use std::rc::Rc;

use clap::Args;
use groundswell_api::runtime::runtime;
use groundswell_console::ConsoleOptions;
use groundswell_explain::explain_with;
use groundswell_release::problem::Problem;

use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::runner::operator::ConsoleOperator;

/// Monitors and controls the fleet on one screen
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell console")]
pub struct ConsoleArgs {
    #[command(flatten)]
    own: AgentTrust,
}

pub fn run(args: &ConsoleArgs, context: &Context) -> Result<ExitCode, Problem> {
    let client = context.client()?;
    let operator = ConsoleOperator::new(&args.own, context)?;
    let has_trusted = Rc::clone(&operator.has_trusted);
    let options = ConsoleOptions {
        client,
        runner: Some(operator.commands.clone()),
        operator: Box::new(operator),
        no_color: std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty()),
        explain: explain_with,
        names: context.names(),
    };
    let shown = runtime("show the console")?.block_on(groundswell_console::run(options));
    if has_trusted.get() {
        args.own.warn_unverified(context);
    }
    shown.map_err(|error| {
        Problem::local("cannot show the console", error.to_string(), "run it in a terminal")
    })?;
    Ok(ExitCode::SUCCESS)
}

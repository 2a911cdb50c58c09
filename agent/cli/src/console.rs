//! `swell console`: its options, and its start.

use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;
use groundswell_api::runtime::runtime;
use groundswell_console::ConsoleOptions;
use groundswell_explain::explain_with;
use groundswell_operations::context::Context;
use groundswell_release::problem::Problem;

use crate::options::TrustArgs;
use crate::unattended::operator;

/// Monitors and controls the fleet on one screen
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell console")]
pub struct ConsoleArgs {
    #[command(flatten)]
    own: TrustArgs,
}

pub(crate) fn run(args: &ConsoleArgs, context: &Context) -> Result<ExitCode, Problem> {
    let client = context.client()?;
    let options = ConsoleOptions {
        client,
        reconnect: Arc::new(context.silent_reconnector()),
        runner: Some(Arc::new(operator(&args.own, context)?)),
        no_color: std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty()),
        explain: explain_with,
        names: context.names(),
    };
    let shown = runtime("show the console")?.block_on(groundswell_console::run(options));
    shown.map_err(|error| {
        Problem::local("cannot show the console", error.to_string(), "run it in a terminal")
    })?;
    Ok(ExitCode::SUCCESS)
}

//! `swell console`: its options, and its start.

use std::process::ExitCode;
use std::rc::Rc;

use clap::Args;
use groundswell_console::ConsoleOptions;
use groundswell_explain::explain_with;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::runtime::runtime;

use crate::context::Context;
use crate::local_bundle::LocalBundleArgs;
use crate::operations::operator::ConsoleOperator;

/// Monitors and controls the fleet on one screen
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell console")]
pub struct ConsoleArgs {
    #[command(flatten)]
    own: LocalBundleArgs,
}

pub(crate) fn run(args: &ConsoleArgs, context: &Context) -> Result<ExitCode, CliError> {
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
        args.own.warn_unverified();
    }
    shown.map_err(|error| {
        CliError::new(Code::Local, "cannot show the console", error.to_string(), "run it in a terminal")
    })?;
    Ok(ExitCode::SUCCESS)
}

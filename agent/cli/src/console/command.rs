//! `swell console`: its options, and its start.

use std::cell::Cell;
use std::process::ExitCode;
use std::rc::Rc;

use clap::Args;
use groundswell_explain::explain;

use crate::console::{self, ConsoleOptions};
use crate::daemon::SocketArgs;
use crate::failure::{CliError, Code};
use crate::operator::{ConsoleOperator, OperatorArgs};
use crate::runtime::runtime;

/// Monitors and controls the fleet on one screen
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell console
  swell console --socket data/agent.sock")]
pub struct ConsoleArgs {
    #[command(flatten)]
    socket: SocketArgs,
    #[command(flatten)]
    operator: OperatorArgs,
}

pub fn run(args: &ConsoleArgs) -> Result<ExitCode, CliError> {
    let has_trusted = Rc::new(Cell::new(false));
    let operator = ConsoleOperator::new(&args.operator, &has_trusted)?;
    let options = ConsoleOptions {
        client: args.socket.client()?,
        operator: Box::new(operator),
        no_color: std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty()),
        explain,
    };
    let shown = runtime("show the console")?.block_on(console::run(options));
    if has_trusted.get() {
        args.operator.warn_unverified(false);
    }
    shown.map_err(|error| {
        CliError::new(Code::Local, "cannot show the console", error.to_string(), "run it in a terminal")
    })?;
    Ok(ExitCode::SUCCESS)
}

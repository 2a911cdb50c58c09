//! `swell busy`: asks one machine to postpone its switches to new versions.

use std::time::Duration;

use clap::Args;
use groundswell_api::messages::BusyRequest;
use groundswell_operations::context::Context;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::seconds;

use crate::options::{parse_note, parse_time};

/// Postpones version switches on this machine for a while
#[derive(Args, Debug)]
#[command(
    after_help = "A release waits at most for its plan's `busy` time, 4 hours by default. Rollbacks never wait. A \
service can mark itself busy by creating the file $CACHE_DIRECTORY/swell.busy.

EXAMPLES:
  swell busy 20m --reason 'a sale'
  swell busy off"
)]
pub struct BusyArgs {
    /// How long the machine is busy, or `off`
    #[arg(value_name = "TIME", value_parser = parse_time_or_off)]
    time: Duration,
    /// The reason, shown in `swell status`
    #[arg(long, value_name = "TEXT", default_value = "", value_parser = parse_note)]
    reason: String,
}

fn parse_time_or_off(text: &str) -> Result<Duration, &'static str> {
    if ["off", "0"].iter().any(|word| text.trim().eq_ignore_ascii_case(word)) {
        Ok(Duration::ZERO)
    } else {
        parse_time(text).map_err(|_| "write a time with its unit, like 90s, 1h30m or 30d")
    }
}

pub(crate) fn run(args: &BusyArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let request = BusyRequest {
        seconds: u32::try_from(args.time.as_secs()).unwrap_or(u32::MAX),
        reason: args.reason.clone(),
    };
    context.machine_daemon()?.request(async |client| client.set_busy(&request).await)?;
    let text = match request.seconds {
        0 => "this command no longer postpones switches\n".to_owned(),
        time => format!("switches are postponed for {}, as far as their plans allow\n", seconds(time)),
    };
    Ok(CommandOutput::new(text, &request))
}

//! `swell component logs`: what a component's programs and hooks print.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;

use clap::{Args, value_parser};
use groundswell_agent::component::logs::{LINES_DEFAULT, LINES_MAX, LogLine, LogRequest};
use groundswell_agent::control::Client;
use tokio::io::Interest;
use tokio::net::unix::pipe;

use super::Target;
use crate::cli::clock::local_time;
use crate::cli::failure::{CliError, Code};
use crate::cli::screen::{Screen, literal};

/// Shows what a component's programs and hooks print
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell component logs web
  swell component logs web -f -n 0                 # only what comes
  swell component logs web --json                  # one object a line")]
pub(in crate::cli) struct LogsArgs {
    #[command(flatten)]
    target: Target,
    /// Keep showing new lines, across restarts and switches
    #[arg(short, long)]
    follow: bool,
    /// How many past lines to show
    #[arg(short = 'n', long, value_name = "N", default_value_t = LINES_DEFAULT)]
    #[arg(value_parser = value_parser!(u32).range(..=i64::from(LINES_MAX)))]
    lines: u32,
}

pub(super) fn run(args: &LogsArgs, screen: Screen) -> Result<ExitCode, CliError> {
    args.target.socket.daemon()?.request(async |client| {
        tokio::select! {
            printed = print(client, args, screen) => printed,
            Ok(()) = output_closed() => Ok(()),
        }
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn print(client: &Client, args: &LogsArgs, screen: Screen) -> Result<(), CliError> {
    let which = LogRequest { lines: args.lines, follow: args.follow };
    let mut reader = client.logs(&args.target.component, which).await?;
    while let Some(line) = reader.next().await? {
        match writeln!(io::stdout(), "{}", render(&line, screen)) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
            Err(error) => {
                let todo = "check where the output goes";
                return Err(CliError::new(Code::Local, "cannot print the output", error.to_string(), todo));
            }
        }
    }
    if args.follow {
        let todo = "run this again once it is back";
        return Err(CliError::new(
            Code::Unreachable,
            "cannot follow the output",
            "the agent has stopped",
            todo,
        ));
    }
    Ok(())
}

/// Notices that `| head` has gone, even if no more lines come. Fails at once for a plain file.
async fn output_closed() -> io::Result<()> {
    // The checked call would make the output non-blocking.
    let output = pipe::Sender::from_owned_fd_unchecked(io::stdout().as_fd().try_clone_to_owned()?)?;
    output.ready(Interest::ERROR).await.map(drop)
}

fn render(line: &LogLine, screen: Screen) -> String {
    if screen.json {
        return serde_json::json!(line).to_string();
    }
    let time = line.unix_ms.map(|time| local_time(time) + " ").unwrap_or_default();
    let text = literal(&console::strip_ansi_codes(&line.text));
    format!("{} {text}", screen.faint(&format!("{time}{} |", literal(&line.source))))
}

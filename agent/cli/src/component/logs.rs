//! `swell logs`: what a component's programs and hooks print.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;

use clap::{Args, value_parser};
use groundswell_api::Client;
use groundswell_api::calls::permit::Order;
use groundswell_api::calls::{Call, Caller, message};
use groundswell_api::logs::{LINES_DEFAULT, LINES_MAX, LogLine, LogRequest};
use groundswell_protocol::trust::names::ComponentName;
use tokio::io::Interest;
use tokio::net::unix::pipe;

use crate::clock::local_time;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::failure::{CliError, Code};
use crate::members::Named;
use crate::orders::{find_member, permit, reader_key};
use crate::screen::{Screen, literal};

/// Shows what a component's programs and hooks print
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell logs web
  swell logs web -f -n 0                           # only what comes
  swell logs web --json                            # one object a line
  swell logs web --machine web-7                   # of another machine")]
pub struct LogsArgs {
    /// The component
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
    /// Keep showing new lines, across restarts and switches
    #[arg(short, long)]
    follow: bool,
    /// How many past lines to show
    #[arg(short = 'n', long, value_name = "N", default_value_t = LINES_DEFAULT)]
    #[arg(value_parser = value_parser!(u32).range(..=i64::from(LINES_MAX)))]
    lines: u32,
    /// Another member, by name or id. Its `log_readers` must allow your key
    #[arg(long, alias = "on", value_name = "MACHINE")]
    machine: Option<String>,
}

pub(crate) fn run(args: &LogsArgs, context: &Context) -> Result<ExitCode, CliError> {
    let daemon = match args.machine {
        Some(_) => context.daemon()?,
        None => context
            .machine_daemon()
            .map_err(|error| CliError { todo: error.todo + "; or name a member with --machine", ..error })?,
    };
    let remote = args.machine.as_ref().map(|machine| args.permit(machine, &daemon, context)).transpose()?;
    daemon.request(async |client| {
        let printing = async {
            match remote {
                Some((machine, call)) => print_remote(client, &machine, &call, context.screen).await,
                None => print(client, args, context.screen).await,
            }
        };
        tokio::select! {
            printed = printing => printed,
            Ok(()) = output_closed() => Ok(()),
        }
    })?;
    Ok(ExitCode::SUCCESS)
}

impl LogsArgs {
    fn permit(&self, machine: &str, daemon: &Daemon, context: &Context) -> Result<(Named, Call), CliError> {
        let (machine, key) =
            (find_member(machine, &daemon.status()?.node, context)?, reader_key(daemon, context)?);
        let order = Order::Logs { component: self.component.clone(), lines: self.lines, follow: self.follow };
        let call = permit(daemon, &machine, order, &[&key], &format!("cannot read the output on {machine}"))?;
        Ok((machine, call))
    }
}

fn unreadable(machine: &Named, error: &io::Error) -> CliError {
    CliError::of_call(format!("cannot read the output on {machine}"), error)
}

async fn print_remote(client: &Client, machine: &Named, call: &Call, screen: Screen) -> Result<(), CliError> {
    let failed = |error| unreadable(machine, &error);
    let mut answers = Caller::send(client, machine.node, message::encode(call, &[]).map_err(failed)?)
        .await
        .map_err(failed)?;
    while let (Some(lines), _) =
        message::read_answer::<Option<Vec<LogLine>>>(&mut answers).await.map_err(failed)?
    {
        for line in lines {
            if !print_line(&line, screen)? {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Returns whether anybody still reads.
fn print_line(line: &LogLine, screen: Screen) -> Result<bool, CliError> {
    match writeln!(io::stdout(), "{}", render(line, screen)) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(CliError::new(
            Code::Local,
            "cannot print the output",
            error.to_string(),
            "check where the output goes",
        )),
        written => Ok(written.is_ok()),
    }
}

async fn print(client: &Client, args: &LogsArgs, screen: Screen) -> Result<(), CliError> {
    let which = LogRequest { lines: args.lines, follow: args.follow };
    let mut reader = client.logs(&args.component, which).await?;
    while let Some(line) = reader.next().await? {
        if !print_line(&line, screen)? {
            return Ok(());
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

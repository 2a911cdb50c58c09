//! `swell logs`: shows what a component's programs and hooks print.
//!
//! This file reads the agent's own machine, and prints lines. [`fleet`] reads other machines.

mod fleet;
mod machine;
mod merger;
mod processes;
mod source;

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, value_parser};
use groundswell_api::Client;
use groundswell_api::logs::{LINES_DEFAULT, LINES_MAX, LogLine, LogRequest, pattern};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_terminal::prompt::print_labelled_note;
use groundswell_terminal::screen::Screen;
use groundswell_units::clock::local_time;
use groundswell_units::formatting::literal;
use tokio::io::Interest;
use tokio::net::unix::pipe;

use crate::catalog::Agent;
use crate::catalog::model::resolve;
use crate::context::Context;
use crate::members::Machine;
use crate::options::{AudienceArgs, parse_time};

/// The default of `--lines` with `--since`.
const LINES_SINCE: u32 = 10_000;

/// Shows a component's logs, from one machine or all
#[derive(Args, Debug)]
#[command(
    after_help = "Another machine's `log_readers` must allow your key. If a machine does not answer, the \
command reports it and exits with 1.

EXAMPLES:
  swell logs web
  swell logs web -f -n 0                           # only new lines
  swell logs web --machine web-7                   # from another machine
  swell logs web --machine all --since 10m --grep timeout -f
  swell logs web --json                            # one object per line"
)]
pub struct LogsArgs {
    /// The component, or an application with all its processes; NAME-main is its main process alone
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
    /// Keep showing new lines, across restarts and switches
    #[arg(short, long)]
    follow: bool,
    /// How many past lines to show [default: 100, or 10000 with --since]
    #[arg(short = 'n', long, value_name = "N", value_parser = value_parser!(u32).range(..=i64::from(LINES_MAX)))]
    lines: Option<u32>,
    /// Members by name or id, separated by commas; or `all` for every member that has the component [default: the
    /// agent's machine, or `all` if the fleet's default agent is used]
    #[arg(long, visible_alias = "on", value_name = "MACHINE", value_delimiter = ',')]
    machine: Vec<String>,
    /// Only lines newer than this, such as 90s, 10m or 2h
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<Duration>,
    /// Only lines that match this regular expression. It is case-sensitive only if it contains a capital letter
    #[arg(long, value_name = "PATTERN", allow_hyphen_values = true, value_parser = |text: &str| pattern(text).map(|_| text.to_owned()))]
    grep: Option<String>,
    #[command(flatten)]
    audience: AudienceArgs,
}

impl LogsArgs {
    fn request(&self) -> LogRequest {
        LogRequest {
            lines: self.lines.unwrap_or(if self.since.is_some() { LINES_SINCE } else { LINES_DEFAULT }),
            follow: self.follow,
            since_s: self.since.map(|since| since.as_secs().try_into().unwrap_or(u32::MAX)),
            grep: self.grep.clone().unwrap_or_default(),
        }
    }

    /// Prints a note if the default limit on lines has cut off a part of the time that `--since` asks for.
    fn note_if_cut(&self, shown: usize) {
        if self.since.is_some() && self.lines.is_none() && shown == LINES_SINCE as usize {
            print_labelled_note(&format!(
                "only the last {LINES_SINCE} lines of that time are shown; -n shows more"
            ));
        }
    }
}

pub fn run(args: &LogsArgs, context: &Context) -> Result<ExitCode, Problem> {
    if !args.machine.is_empty() || !args.audience.select().is_everybody() {
        return fleet::run(args, context);
    }
    let daemon = match context.machine_daemon() {
        Ok(daemon) => daemon,
        // With a remembered agent, `--machine` defaults to `all`.
        Err(_) if context.uses_remembered_agent() => return fleet::run(args, context),
        Err(error) => return Err(error),
    };
    let node = daemon.status()?.node;
    let components =
        resolve(&args.component, &args.audience.select(), Agent { daemon: &daemon, node: &node })?;
    daemon.request(async |client| match &components[..] {
        [only] => until_closed(print_local(client, only, args, context.screen)).await,
        several => until_closed(processes::print(client, node.node, several, args, context.screen)).await,
    })
}

/// Says in a line's source which process of an application it is from.
fn name_process(line: &mut LogLine, component: &ComponentName) {
    line.source = format!("{component}/{}", line.source);
}

fn agent_stopped() -> Problem {
    Problem::unreachable(
        "cannot follow the output",
        "the agent has stopped",
        "run this again once it is back",
    )
}

/// Runs `printing` until it ends, or until nobody reads standard output any more.
async fn until_closed(
    printing: impl Future<Output = Result<ExitCode, Problem>>,
) -> Result<ExitCode, Problem> {
    tokio::select! {
        printed = printing => printed,
        Ok(()) = output_closed() => Ok(ExitCode::SUCCESS),
    }
}

/// Whether anybody still reads standard output.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    Open,
    Closed,
}

/// The column that says which machine a line is from.
#[derive(Clone, Copy)]
struct MachineColumn<'a> {
    machine: &'a Machine,
    width: usize,
}

fn print_line(line: &LogLine, column: Option<MachineColumn<'_>>, screen: Screen) -> Result<Output, Problem> {
    match writeln!(io::stdout(), "{}", render(line, column, screen)) {
        Ok(()) => Ok(Output::Open),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Output::Closed),
        Err(error) => {
            let todo = "check where the output goes";
            Err(Problem::local("cannot print the output", error.to_string(), todo))
        }
    }
}

/// Prints the output on the agent's own machine.
async fn print_local(
    client: &Client,
    component: &ComponentName,
    args: &LogsArgs,
    screen: Screen,
) -> Result<ExitCode, Problem> {
    let request = args.request();
    let mut reader = client.logs(component, &request).await.map_err(|error| {
        let mut error = Problem::from(error);
        if error.kind == ProblemKind::NotFound {
            error.todo.push_str("; `--machine all` asks the other machines");
        }
        error
    })?;

    let mut shown = 0;
    while let Some(line) = reader.next().await? {
        shown += 1;
        if print_line(&line, None, screen)? == Output::Closed {
            return Ok(ExitCode::SUCCESS);
        }
    }

    if args.follow {
        return Err(agent_stopped());
    }
    args.note_if_cut(shown);
    Ok(ExitCode::SUCCESS)
}

/// Notices that `| head` has gone, even if no more lines come. Fails at once for a plain file.
async fn output_closed() -> io::Result<()> {
    // The checked call would make the output non-blocking.
    let output = pipe::Sender::from_owned_fd_unchecked(io::stdout().as_fd().try_clone_to_owned()?)?;
    output.ready(Interest::ERROR).await?;
    Ok(())
}

fn render(line: &LogLine, column: Option<MachineColumn<'_>>, screen: Screen) -> String {
    if screen.json {
        let mut json = serde_json::json!(line);
        if let Some(MachineColumn { machine, .. }) = column {
            json["machine"] = machine.to_string().into();
            json["node"] = serde_json::json!(machine.node);
        }
        return json.to_string();
    }
    let time = line.unix_ms.map(|time| local_time(time) + " ").unwrap_or_default();
    let name = match column {
        Some(MachineColumn { machine, width }) => format!("{:width$} ", literal(&machine.to_string())),
        None => String::new(),
    };
    let source = format!("{} |", literal(&line.source));
    let text = literal(&console::strip_ansi_codes(&line.text));
    format!("{}{name}{} {text}", screen.faint(&time), screen.faint(&source))
}

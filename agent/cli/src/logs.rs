//! `swell logs`: shows what a component's programs and hooks print.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, value_parser};
use groundswell_api::logs::{LINES_MAX, LogLine, pattern};
use groundswell_operations::component::logs::{Flow, LogSink, Logs, Origin, Reading};
use groundswell_operations::context::Context;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_terminal::failure::exit_code;
use groundswell_terminal::prompt::print_labelled_note;
use groundswell_terminal::screen::Screen;
use groundswell_units::clock::local_time;
use groundswell_units::formatting::literal;
use tokio::io::Interest;
use tokio::net::unix::pipe;

use crate::options::{AudienceArgs, parse_time};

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

pub(crate) fn run(args: LogsArgs, context: &Context, screen: Screen) -> Result<ExitCode, Problem> {
    let LogsArgs { component, follow, lines, machine, since, grep, audience } = args;
    let grep = grep.unwrap_or_default();
    let logs = Logs { component, machines: machine, audience: audience.select(), follow, lines, since, grep };
    Ok(match logs.read(&Printer(screen), context)? {
        Reading::Complete => ExitCode::SUCCESS,
        Reading::Partial => ExitCode::from(exit_code(ProblemKind::Failed)),
    })
}

struct Printer(Screen);

impl LogSink for Printer {
    async fn line(&self, line: &LogLine, origin: Option<Origin<'_>>) -> Result<Flow, Problem> {
        match writeln!(io::stdout(), "{}", render(line, origin, self.0)) {
            Ok(()) => Ok(Flow::Open),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Flow::Closed),
            Err(error) => {
                Err(Problem::local("cannot print the output", error, "check where the output goes"))
            }
        }
    }

    fn note(&self, remark: &str) {
        print_labelled_note(remark);
    }

    async fn closed(&self) {
        if output_closed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Notices that `| head` has gone, even if no more lines come. Fails at once for a plain file.
async fn output_closed() -> io::Result<()> {
    // The checked call would make the output non-blocking.
    let output = pipe::Sender::from_owned_fd_unchecked(io::stdout().as_fd().try_clone_to_owned()?)?;
    output.ready(Interest::ERROR).await?;
    Ok(())
}

fn render(line: &LogLine, origin: Option<Origin<'_>>, screen: Screen) -> String {
    if screen.json {
        let mut json = serde_json::json!(line);
        if let Some(Origin { machine, .. }) = origin {
            json["machine"] = machine.to_string().into();
            json["node"] = serde_json::json!(machine.node);
        }
        return json.to_string();
    }
    let time = line.unix_ms.map(|time| local_time(time) + " ").unwrap_or_default();
    let name = match origin {
        Some(Origin { machine, width }) => format!("{:width$} ", literal(&machine.to_string())),
        None => String::new(),
    };
    let source = format!("{} |", literal(&line.source));
    let text = literal(&console::strip_ansi_codes(&line.text));
    format!("{}{name}{} {text}", screen.faint(&time), screen.faint(&source))
}

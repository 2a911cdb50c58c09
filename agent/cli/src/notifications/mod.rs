//! `swell notifications`: an agent's receivers, and what waits for them.

mod silence;

use std::fmt::Write;

use clap::{Args, Subcommand};
use groundswell_api::receivers::ReceiverView;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::{CommandOutput, Screen, literal, table};
use groundswell_units::formatting::when;
use serde::Serialize;

use crate::context::Context;
use crate::daemon::Daemon;

/// Shows this agent's receivers and what waits for them; tests and silences them
#[derive(Args, Debug)]
#[command(after_help = "Exits with 1 if a receiver cannot be told.

EXAMPLES:
  swell notifications
  swell notifications test")]
pub struct NotificationsArgs {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Sends a test message from this agent, whatever the receiver's rules
    #[command(after_help = "PagerDuty gets an incident of severity info, which is resolved at once.

EXAMPLES:
  swell notifications test                         # to all receivers
  swell notifications test slack --agent ssh://web-1")]
    Test {
        /// A receiver [default: all]
        name: Option<String>,
    },
    Silence(silence::SilenceArgs),
}

#[derive(Serialize)]
struct Tested {
    name: String,
    delivered: bool,
    problem: Option<String>,
}

const NONE: &str = "add a [[receiver]] to its agent.toml, and run `swell reload`";

pub(crate) fn run(args: &NotificationsArgs, context: &Context) -> Result<CommandOutput, CliError> {
    match &args.verb {
        Some(Verb::Test { name }) => test(&context.machine_daemon()?, name.as_deref(), context.screen),
        Some(Verb::Silence(args)) => silence::run(args, context),
        None => {
            let agent = context.machine_daemon()?.status()?;
            let text = render(&agent.receivers, agent.now_unix_ms / 1000, context.screen);
            let is_well = agent.receivers.iter().all(|one| one.warning().is_none());
            Ok(CommandOutput::new(text, &serde_json::json!({ "receivers": agent.receivers }))
                .with_success(is_well))
        }
    }
}

fn render(receivers: &[ReceiverView], now: u64, screen: Screen) -> String {
    if receivers.is_empty() {
        return format!("this agent has no receivers: {NONE}\n");
    }
    let row = |one: &ReceiverView| {
        let last = one.last_sent_unix_ms.map_or_else(|| "-".to_owned(), |ms| when(ms / 1000, now));
        let [sent, others, dropped, waiting] =
            [one.sent, one.sent_by_others, one.dropped, one.waiting].map(|count| count.to_string());
        [one.name.clone(), one.kind.clone(), sent, last, others, dropped, waiting, one.rules.clone()]
    };
    let heading = ["RECEIVER", "KIND", "SENT", "LAST", "BY OTHERS", "GIVEN UP", "WAITING", "GETS"];
    let mut text = table(screen, heading, &receivers.iter().map(row).collect::<Vec<_>>());
    for one in receivers.iter().filter(|one| one.waiting > 0 || one.refused.is_some()) {
        let problem = one
            .problem
            .as_ref()
            .or(one.refused.as_ref())
            .map(|why| screen.bad(&literal(why)))
            .unwrap_or_default();
        let _ = writeln!(text, "\n{}  {problem}", screen.strong(&one.name));
        for message in &one.messages {
            let time = when(message.unix_ms / 1000, now);
            let title = literal(&message.title);
            let _ = writeln!(text, "  {title} ({time}) waits for {}", message.why);
        }
    }
    text
}

fn test(daemon: &Daemon, name: Option<&str>, screen: Screen) -> Result<CommandOutput, CliError> {
    let all: Vec<String> = daemon.status()?.receivers.into_iter().map(|one| one.name).collect();
    let chosen: Vec<&String> =
        all.iter().filter(|one| name.is_none_or(|name| name.trim().to_lowercase() == **one)).collect();
    if chosen.is_empty() {
        let why = if all.is_empty() {
            "this agent has none".to_owned()
        } else {
            format!("this agent has {}", all.join(", "))
        };
        return Err(CliError::new(Code::NotFound, "no such receiver", why, NONE));
    }
    let progress = ProgressDisplay::new(screen);
    let mut text = String::new();
    let mut results = Vec::new();
    for (done, name) in (0..).zip(&chosen) {
        progress.step(name, done, chosen.len() as u64);
        let problem =
            daemon.run(async |client| client.test_receiver(name).await).err().map(|error| error.why);
        let _ = writeln!(
            text,
            "{name}: {}",
            problem.as_ref().map_or_else(|| screen.good("delivered"), |why| screen.bad(&literal(why)))
        );
        results.push(Tested { name: (*name).clone(), delivered: problem.is_none(), problem });
    }
    let is_well = results.iter().all(|one| one.delivered);
    Ok(CommandOutput::new(text, &serde_json::json!({ "receivers": results })).with_success(is_well))
}

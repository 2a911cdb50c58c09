//! `swell notifications`: an agent's receivers, and what waits for them.

mod silence;

use std::fmt::Write;

use clap::{Args, Subcommand};
use groundswell_api::receivers::ReceiverView;
use groundswell_operations::context::Context;
use groundswell_operations::daemon::Daemon;
use groundswell_release::problem::Problem;
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::{literal, when};
use serde::Serialize;

/// Shows this agent's receivers and pending messages; tests and silences notifications
#[derive(Args, Debug)]
#[command(after_help = "Exits with 1 if a receiver cannot be notified.

EXAMPLES:
  swell notifications
  swell notifications test")]
pub struct NotificationsArgs {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Sends a test message from this agent, ignoring the receiver's filters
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
struct TestResult {
    name: String,
    delivered: bool,
    problem: Option<String>,
}

const HOW_TO_ADD: &str = "add a [[receiver]] to its agent.toml, and run `swell reload`";

pub(crate) fn run(
    args: &NotificationsArgs,
    context: &Context,
    screen: Screen,
) -> Result<CommandOutput, Problem> {
    match &args.verb {
        Some(Verb::Test { name }) => test(&context.machine_daemon()?, name.as_deref(), screen),
        Some(Verb::Silence(args)) => silence::run(args, context, screen),
        None => list(context, screen),
    }
}

fn list(context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let agent = context.machine_daemon()?.status()?;
    let text = render(&agent.receivers, agent.now_unix_ms / 1000, screen);
    let is_well = agent.receivers.iter().all(|receiver| receiver.warning().is_none());
    Ok(CommandOutput::new(text, &serde_json::json!({ "receivers": agent.receivers })).with_success(is_well))
}

fn render(receivers: &[ReceiverView], now: u64, screen: Screen) -> String {
    if receivers.is_empty() {
        return format!("this agent has no receivers: {HOW_TO_ADD}\n");
    }
    let rows: Vec<_> = receivers.iter().map(|receiver| row(receiver, now)).collect();
    let heading = ["RECEIVER", "KIND", "SENT", "LAST", "BY OTHERS", "GIVEN UP", "WAITING", "GETS"];
    let mut text = table(screen, heading, &rows);
    for receiver in receivers.iter().filter(|receiver| receiver.waiting > 0 || receiver.refused.is_some()) {
        let problem = receiver.problem.as_ref().or(receiver.refused.as_ref());
        let problem = problem.map(|why| screen.bad(&literal(why))).unwrap_or_default();
        let _ = writeln!(text, "\n{}  {problem}", screen.strong(&receiver.name));
        for message in &receiver.messages {
            let time = when(message.unix_ms / 1000, now);
            let title = literal(&message.title);
            let _ = writeln!(text, "  {title} ({time}) waits for {}", message.why);
        }
    }
    text
}

fn row(receiver: &ReceiverView, now: u64) -> [String; 8] {
    [
        receiver.name.clone(),
        receiver.kind.clone(),
        receiver.sent.to_string(),
        receiver.last_sent_unix_ms.map_or_else(|| "-".to_owned(), |ms| when(ms / 1000, now)),
        receiver.sent_by_others.to_string(),
        receiver.dropped.to_string(),
        receiver.waiting.to_string(),
        receiver.rules.clone(),
    ]
}

fn test(daemon: &Daemon, name: Option<&str>, screen: Screen) -> Result<CommandOutput, Problem> {
    let names = choose_receivers(daemon, name)?;
    let progress = ProgressDisplay::new(screen);
    let mut text = String::new();
    let mut results = Vec::new();
    for (done, name) in names.iter().enumerate() {
        progress.step(name, done as u64, names.len() as u64);
        let sent = daemon.run(async |client| client.test_receiver(name).await);
        let problem = sent.err().map(|error| error.why);
        let verdict = match &problem {
            Some(why) => screen.bad(&literal(why)),
            None => screen.good("delivered"),
        };
        let _ = writeln!(text, "{name}: {verdict}");
        results.push(TestResult { name: name.clone(), delivered: problem.is_none(), problem });
    }

    let is_well = results.iter().all(|result| result.delivered);
    Ok(CommandOutput::new(text, &serde_json::json!({ "receivers": results })).with_success(is_well))
}

/// Returns the name of the wanted receiver, or those of all. Fails if there is none.
fn choose_receivers(daemon: &Daemon, wanted: Option<&str>) -> Result<Vec<String>, Problem> {
    let known: Vec<String> = daemon.status()?.receivers.into_iter().map(|receiver| receiver.name).collect();
    let mut chosen = known.clone();
    if let Some(wanted) = wanted {
        chosen.retain(|name| *name == wanted.trim().to_lowercase());
    }
    if chosen.is_empty() {
        let why = if known.is_empty() {
            "this agent has none".to_owned()
        } else {
            format!("this agent has {}", known.join(", "))
        };
        return Err(Problem::not_found("no such receiver", why, HOW_TO_ADD));
    }
    Ok(chosen)
}

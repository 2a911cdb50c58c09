//! The `swell` command line, one file per subcommand.
//!
//! A subcommand takes its parsed arguments, calls the crate that does the work, and returns a `screen::CommandOutput`
//! or a [`CliError`]. This file prints the result and sets the exit code.

mod agents;
mod bench;
mod check;
mod clock;
mod component;
mod console;
mod copies;
mod daemon;
mod delta;
#[cfg(test)]
mod examples;
pub mod failure;
mod fleet;
mod history;
mod identity;
mod incident;
mod join;
mod machine;
mod maintenance;
mod manual;
mod members;
mod names;
mod notifications;
mod operator;
mod own_bundle;
mod picture;
mod pin;
mod progress;
mod prompt;
mod release;
mod reload;
mod remote;
mod rollback;
mod rollout;
mod run;
mod runtime;
mod screen;
mod secrets_key;
mod settings;
mod signers;
mod snapshot;
mod status;
mod web;

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use rustix::fs::Mode;
use rustix::process::umask;

pub use failure::{CliError, Code};
use screen::Screen;

const ABOUT: &str = "Server-less software updates for fleets.

Every machine runs an agent. A signed release spreads by gossip, its binary deltas travel from peer to \
peer, it goes live in canary waves, and the fleet itself decides, on evidence, to go on or to roll back.";

const AFTER_HELP: &str = "EXIT CODES:
  0  done
  1  the result is negative (a stopped rollout, a demo that failed its checks)
  2  the command line is wrong
  3  a file or signature is bad
  4  something named was not found
  5  the agent cannot be reached
  6  the fleet's rules refuse it
  7  the disk is full, or another local error

EXAMPLES:
  swell demo                                       # a whole fleet right here
  swell fleet init --name shop                     # keys, and a join token
  swell fleet admit --all --agent ssh://web-1      # sign the machines in
  swell release build --component web --release-version 1.2.0 --tree ./build
  swell rollout explain                            # why is it where it is?
  swell delta diff app-1.0 app-1.1                 # a delta, without any fleet";

#[derive(Parser, Debug)]
#[command(name = "swell", version, about = ABOUT, after_help = AFTER_HELP, arg_required_else_help = true)]
struct Cli {
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
    /// The agent to talk to: `ssh://[USER@]HOST[:PORT][/SOCKET]`, or a name from ~/.config/groundswell/agents.toml
    /// [default: $SWELL_AGENT]
    #[arg(long, global = true, value_name = "AGENT")]
    agent: Option<String>,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    #[command(subcommand)]
    Fleet(fleet::FleetVerb),
    #[cfg(target_os = "linux")]
    #[command(flatten)]
    Machine(machine::MachineVerb),
    Identity(identity::IdentityArgs),
    #[command(subcommand)]
    Release(release::ReleaseVerb),
    Status(status::StatusArgs),
    #[command(subcommand)]
    Component(component::ComponentVerb),
    #[command(subcommand)]
    Config(settings::config::ConfigVerb),
    #[command(subcommand)]
    Secret(settings::secret::SecretVerb),
    #[command(subcommand)]
    Flag(settings::flag::FlagVerb),
    Logs(component::logs::LogsArgs),
    Reload(reload::ReloadArgs),
    #[command(subcommand)]
    Maintenance(maintenance::MaintenanceVerb),
    #[command(subcommand)]
    Rollout(rollout::RolloutVerb),
    Rollback(rollback::RollbackArgs),
    Pin(pin::PinArgs),
    Unpin(pin::UnpinArgs),
    Pins(pin::list::PinsArgs),
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotVerb),
    #[command(subcommand)]
    Delta(delta::DeltaVerb),
    Console(console::ConsoleArgs),
    Web(web::WebArgs),
    History(history::HistoryArgs),
    Notifications(notifications::NotificationsArgs),
    Incident(incident::IncidentArgs),
    Completions(manual::CompletionsArgs),
    Manual(manual::ManualArgs),
    #[command(hide = true)]
    ControlBridge(remote::bridge::BridgeArgs),
}

/// Entry point of `swell`.
pub fn main() -> ExitCode {
    #[cfg(target_os = "linux")]
    if let Some(code) = machine::run_shim() {
        return code;
    }
    let cli = Cli::parse();
    // Never create world-writable files, whatever the inherited umask. Operators may share a group.
    umask(umask(Mode::WOTH) | Mode::WOTH);
    let screen = Screen::new(cli.json);
    match choose_agent(cli.agent, &cli.verb).and_then(|()| dispatch(cli.verb, screen)) {
        Ok(code) => code,
        Err(failure) => {
            failure.print(cli.json);
            ExitCode::from(failure.code as u8)
        }
    }
}

fn choose_agent(agent: Option<String>, verb: &Verb) -> Result<(), CliError> {
    let Some(agent) = agent else { return Ok(()) };
    let is_local = match verb {
        #[cfg(target_os = "linux")]
        Verb::Machine(verb) => verb.sets_up_this_machine(),
        verb => matches!(verb, Verb::Identity(_)),
    };
    if is_local {
        let why = "this command sets up the machine that it runs on";
        return Err(CliError::new(
            Code::Usage,
            "cannot use --agent",
            why,
            "run it there: ssh HOST swell ...",
        ));
    }
    daemon::AGENT_OPTION.get_or_init(|| agent);
    Ok(())
}

fn dispatch(verb: Verb, screen: Screen) -> Result<ExitCode, CliError> {
    let answer = match verb {
        Verb::Fleet(verb) => fleet::run(verb, screen)?,
        Verb::Config(verb) => settings::config::run(verb, screen)?,
        Verb::Secret(verb) => settings::secret::run(verb, screen)?,
        Verb::Flag(verb) => settings::flag::run(verb, screen)?,
        Verb::Identity(args) => identity::run(&args, screen)?,
        Verb::Reload(args) => reload::run(&args, screen)?,
        Verb::Maintenance(verb) => maintenance::run(verb, screen)?,
        Verb::Release(verb) => release::run(verb, screen)?,
        Verb::Status(args) => status::run(&args, screen)?,
        Verb::Rollout(verb) => rollout::run(verb, screen)?,
        Verb::Rollback(args) => rollback::run(&args, screen)?,
        Verb::Pin(args) => pin::pin(&args, screen)?,
        Verb::Unpin(args) => pin::unpin(&args, screen)?,
        Verb::Pins(args) => pin::list::run(&args, screen)?,
        Verb::Snapshot(verb) => snapshot::run(verb, screen)?,
        Verb::Delta(verb) => delta::run(verb, screen)?,
        Verb::Notifications(args) => notifications::run(&args, screen)?,
        Verb::Incident(args) => incident::run(&args, screen)?,
        Verb::Completions(args) => manual::completions(&args, &Cli::command()),
        Verb::Manual(args) => manual::write_pages(&args, Cli::command())?,
        #[cfg(target_os = "linux")]
        Verb::Machine(verb) => return machine::run(verb, screen),
        Verb::Logs(args) => return component::logs::run(&args, screen),
        Verb::ControlBridge(args) => return remote::bridge::run(&args),
        Verb::Component(verb) => return component::run(verb, screen),
        Verb::Web(args) => return web::run(&args, screen),
        Verb::History(args) => return history::run(&args, screen),
        Verb::Console(args) => return console::run(&args),
    };
    screen.print(&answer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_verb_shows_examples() {
        fn check(command: &clap::Command) {
            let verbs: Vec<_> = command.get_subcommands().filter(|verb| !verb.is_hide_set()).collect();
            if verbs.is_empty() {
                let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
                assert!(help.contains("EXAMPLES:"), "{} has no examples", command.get_name());
                assert!(command.get_about().is_some(), "{} has no description", command.get_name());
                for (line, next) in help.lines().zip(help.lines().skip(1)) {
                    let goes_on = next.trim_start().starts_with(char::is_lowercase);
                    let is_example = next.trim_start().starts_with("swell ");
                    assert!(
                        line.len() <= 80 || !goes_on || is_example,
                        "clap wraps a whole sentence: {line:?}"
                    );
                }
            }
            verbs.into_iter().filter(|verb| verb.get_name() != "help").for_each(check);
        }
        check(&Cli::command());
    }
}

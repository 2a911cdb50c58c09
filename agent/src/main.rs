//! The `swell` program: the operator's commands of [`groundswell_cli`], those that run an agent, and `swell delta`.

// Some commands exist only on Linux.
#![cfg_attr(not(target_os = "linux"), allow(unused))]

mod bench;
mod check;
mod delta;
#[cfg(test)]
mod examples;
mod join;
mod machine;
mod manual;
mod run;

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use groundswell_cli::screen::Screen;
use groundswell_cli::{CliError, Code, daemon};
use rustix::fs::Mode;
use rustix::process::umask;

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
    #[command(flatten)]
    Operator(Box<groundswell_cli::Verb>),
    #[cfg(target_os = "linux")]
    #[command(flatten)]
    Machine(machine::MachineVerb),
    #[command(subcommand)]
    Delta(delta::DeltaVerb),
    Completions(manual::CompletionsArgs),
    Manual(manual::ManualArgs),
}

fn main() -> ExitCode {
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
        Verb::Operator(verb) => matches!(**verb, groundswell_cli::Verb::Identity(_)),
        _ => false,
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
    match verb {
        Verb::Operator(verb) => groundswell_cli::run(*verb, screen),
        #[cfg(target_os = "linux")]
        Verb::Machine(verb) => machine::run(verb, screen),
        Verb::Delta(verb) => screen.print(&delta::run(verb, screen)?),
        Verb::Completions(args) => screen.print(&manual::completions(&args, &Cli::command())),
        Verb::Manual(args) => screen.print(&manual::write_pages(&args, Cli::command())?),
    }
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

//! The `swell` program: the operator's commands of [`groundswell_cli`], those that run an agent, and `swell delta`.
//!
//! `words` parses the command line, and `help` and `manual` describe it. `machine` dispatches the commands that need
//! Linux, to `join`, `leave` and `run`. `run` starts the agent, or hands `--check` to `check`.
//! `data_lock` tells them whether an agent is running.
//!
//! Whatever an agent puts on a machine, `swell leave` must remove, without the agent's help (`leave/`).

// Some commands exist only on Linux.
#![cfg_attr(not(target_os = "linux"), allow(unused))]

mod check;
mod data_lock;
mod delta;
#[cfg(test)]
mod examples;
mod help;
mod join;
mod leave;
mod machine;
mod manual;
#[cfg(all(test, target_os = "linux"))]
mod reference;
mod run;
#[cfg(test)]
mod spellings;
mod words;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use groundswell_cli::options::CommonArgs;
use groundswell_operations::context::Context;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::Screen;
use rustix::fs::Mode;
use rustix::process::umask;

#[derive(Parser, Debug)]
#[command(name = "swell", version, about = help::ABOUT, after_help = help::AFTER_HELP, arg_required_else_help = true)]
struct Cli {
    #[command(flatten)]
    common: CommonArgs,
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
    let cli = parse();
    // Never create world-writable files, whatever the inherited umask. Operators may share a group.
    umask(umask(Mode::WOTH) | Mode::WOTH);
    let screen = cli.common.screen();
    let context = cli.common.into_context();
    dispatch(cli.verb, &context, screen).unwrap_or_else(|problem| screen.print_error(&problem))
}

/// Parses the command line. Exits after printing help or a mistake.
fn parse() -> Cli {
    let mut command = Cli::command();
    if std::env::args_os().nth(1).is_none_or(|first| first != "help") {
        let overview = help::overview(&command);
        command = command.override_help(overview);
    }
    let matches = words::parse(command, std::env::args_os()).unwrap_or_else(|error| error.exit());
    Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
}

fn dispatch(verb: Verb, context: &Context, screen: Screen) -> Result<ExitCode, Problem> {
    match verb {
        Verb::Operator(verb) => groundswell_cli::run(*verb, context, screen),
        #[cfg(target_os = "linux")]
        Verb::Machine(verb) => machine::run(verb, context, screen),
        Verb::Delta(verb) => screen.print(&delta::run(verb, screen)?),
        Verb::Completions(args) => screen.print(&manual::completions(&args, &Cli::command())),
        Verb::Manual(args) => screen.print(&manual::write_pages(&args, Cli::command())?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Command;

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_verb_shows_examples() {
        fn check(command: &Command) {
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

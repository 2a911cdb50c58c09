//! `swell rollout`: inspects rollouts and sends operator commands.

mod approve;
mod command;
mod explain;
pub(crate) mod find;
mod gates;
mod list;
mod past;
mod picture;
mod rules;
mod show;
mod votes;

use clap::Subcommand;

use crate::failure::CliError;
use crate::screen::{CommandOutput, Screen};

/// Shows and controls rollouts
#[derive(Subcommand, Debug)]
pub enum RolloutVerb {
    List(list::ListArgs),
    Show(show::ShowArgs),
    Explain(explain::ExplainArgs),
    Pause(command::PauseArgs),
    Resume(command::ResumeArgs),
    Approve(approve::ApproveArgs),
    Promote(command::PromoteArgs),
    Abort(command::AbortArgs),
}

pub(crate) fn run(verb: RolloutVerb, screen: Screen) -> Result<CommandOutput, CliError> {
    match verb {
        RolloutVerb::List(args) => list::run(&args, screen),
        RolloutVerb::Show(args) => show::run(&args, screen),
        RolloutVerb::Explain(args) => explain::run(&args),
        RolloutVerb::Pause(args) => command::pause(&args, screen),
        RolloutVerb::Resume(args) => command::resume(&args, screen),
        RolloutVerb::Approve(args) => approve::run(&args, screen),
        RolloutVerb::Promote(args) => command::promote(&args, screen),
        RolloutVerb::Abort(args) => command::abort(&args, screen),
    }
}

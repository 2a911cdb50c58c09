//! `swell rollout`: inspects rollouts and sends operator commands.

mod approve;
pub mod command;
mod explain;
pub mod find;
mod gates;
mod list;
mod past;
mod picture;
mod rules;
mod show;
mod votes;
mod wait;

use std::process::ExitCode;

use clap::Subcommand;
use groundswell_release::problem::Problem;

use crate::context::Context;

/// Shows and controls rollouts
#[derive(Subcommand, Debug)]
pub enum RolloutVerb {
    List(list::ListArgs),
    Show(show::ShowArgs),
    Explain(explain::ExplainArgs),
    Wait(wait::WaitArgs),
    Pause(command::PauseArgs),
    Resume(command::ResumeArgs),
    Approve(approve::ApproveArgs),
    Promote(command::PromoteArgs),
    Abort(command::AbortArgs),
}

pub fn run(verb: RolloutVerb, context: &Context) -> Result<ExitCode, Problem> {
    let output = match verb {
        RolloutVerb::Wait(args) => return wait::run(&args, context),
        RolloutVerb::List(args) => list::run(&args, context),
        RolloutVerb::Show(args) => show::run(&args, context),
        RolloutVerb::Explain(args) => explain::run(&args, context),
        RolloutVerb::Pause(args) => command::pause(&args, context),
        RolloutVerb::Resume(args) => command::resume(&args, context),
        RolloutVerb::Approve(args) => approve::run(&args, context),
        RolloutVerb::Promote(args) => command::promote(&args, context),
        RolloutVerb::Abort(args) => command::abort(&args, context),
    };
    context.screen.print(&output?)
}

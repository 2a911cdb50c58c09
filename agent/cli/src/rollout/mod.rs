//! `swell rollout`: inspects rollouts and sends operator commands.

mod approve;
mod command;
mod explain;
mod gates;
mod list;
mod past;
mod picture;
mod rules;
mod show;
mod votes;
mod wait;

use clap::{Args, Subcommand};
use groundswell_operations::context::Context;
use groundswell_operations::rollout::find::RolloutSelector;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};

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

/// Selects a rollout.
#[derive(Args, Debug)]
pub(crate) struct WhichArgs {
    /// A component (its newest rollout), a version, or a prefix of a rollout id [default: the newest, preferring those
    /// in progress; commands that sign never guess among components or targets]
    #[arg(value_name = "ID")]
    id: Option<String>,
}

impl WhichArgs {
    pub(crate) fn selector(&self) -> RolloutSelector {
        self.id.as_deref().map(RolloutSelector::named).unwrap_or_default()
    }
}

pub(crate) fn run(verb: RolloutVerb, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    match verb {
        RolloutVerb::List(args) => list::run(&args, context, screen),
        RolloutVerb::Show(args) => show::run(&args, context, screen),
        RolloutVerb::Explain(args) => explain::run(&args, context),
        RolloutVerb::Wait(args) => wait::run(&args, context, screen),
        RolloutVerb::Pause(args) => command::pause(&args, context, screen),
        RolloutVerb::Resume(args) => command::resume(&args, context, screen),
        RolloutVerb::Approve(args) => approve::run(&args, context, screen),
        RolloutVerb::Promote(args) => command::promote(&args, context, screen),
        RolloutVerb::Abort(args) => command::abort(&args, context, screen),
    }
}

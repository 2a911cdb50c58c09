//! `swell delta`: deltas between files and directories, without any fleet.

mod apply;
mod diff;
mod engine;
mod inspect;
mod picture;

use clap::Subcommand;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};

/// Creates, applies and inspects deltas between files or directories
#[derive(Subcommand, Debug)]
pub(crate) enum DeltaVerb {
    Diff(diff::DiffArgs),
    Apply(apply::ApplyArgs),
    Inspect(inspect::InspectArgs),
}

pub(crate) fn run(verb: DeltaVerb, screen: Screen) -> Result<CommandOutput, Problem> {
    match verb {
        DeltaVerb::Diff(args) => diff::run(&args, screen),
        DeltaVerb::Apply(args) => apply::run(&args, screen),
        DeltaVerb::Inspect(args) => inspect::run(&args, screen),
    }
}

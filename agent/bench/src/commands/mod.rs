//! The arguments and the output of each benchmark.

mod agents;
mod caps;
mod courtesy;
mod delta;
mod scale;
mod setup;
mod transfer;

use std::io::Write;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::Screen;

#[derive(Subcommand, Debug)]
pub(crate) enum BenchVerb {
    Transfer(transfer::TransferArgs),
    Caps(caps::CapsArgs),
    Courtesy(courtesy::CourtesyArgs),
    Scale(scale::ScaleArgs),
    Delta(delta::DeltaArgs),
    #[command(hide = true)]
    Node(NodeArgs),
    #[command(hide = true)]
    Agents(agents::AgentsArgs),
}

/// Runs one node of a benchmark (internal)
#[derive(Args, Debug)]
pub(crate) struct NodeArgs {
    /// The node's task
    task: String,
}

pub(crate) fn run(verb: BenchVerb, screen: Screen) -> Result<ExitCode, Problem> {
    match verb {
        BenchVerb::Transfer(args) => screen.print(&transfer::run(&args, screen)?),
        BenchVerb::Caps(args) => screen.print(&caps::run(&args, screen)?),
        BenchVerb::Courtesy(args) => screen.print(&courtesy::run(&args, screen)?),
        BenchVerb::Scale(args) => screen.print(&scale::run(&args, screen)?),
        BenchVerb::Delta(args) => screen.print(&delta::run(&args, screen)?),
        BenchVerb::Node(args) => node(&args),
        BenchVerb::Agents(args) => agents::run(&args),
    }
}

fn node(args: &NodeArgs) -> Result<ExitCode, Problem> {
    match groundswell_api::runtime::runtime("run a node of a bench")?
        .block_on(crate::transfers::run_node(&args.task))
    {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(why) => {
            // The parent process may have exited.
            let _ = writeln!(std::io::stdout(), "failed: {why}");
            Ok(ExitCode::FAILURE)
        }
    }
}

//! `swell release`: builds, reviews, signs and publishes releases, one step for each command.
//!
//! `swell deploy` and `swell config publish` build through [`build`] too.

pub mod build;
pub mod build_args;
pub mod bundle;
mod export;
mod import;
pub mod overlays;
mod plan;
mod publish;
pub mod review;
mod show;
mod sign;

use clap::Subcommand;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};

use crate::catalog::newest_documents;
use crate::context::Context;
use crate::daemon::Daemon;

/// Builds, shows, signs and publishes releases
#[derive(Subcommand, Debug)]
pub enum ReleaseVerb {
    Build(Box<build_args::BuildArgs>),
    Bundle(bundle::BundleArgs),
    Show(show::ShowArgs),
    Sign(sign::SignArgs),
    Publish(publish::PublishArgs),
    Plan(plan::PlanArgs),
    Export(export::ExportArgs),
    Import(import::ImportArgs),
}

pub fn run(
    verb: ReleaseVerb,
    send_ahead: publish::SendAhead,
    context: &Context,
) -> Result<CommandOutput, Problem> {
    match verb {
        ReleaseVerb::Build(args) => build::run(&args, context),
        ReleaseVerb::Bundle(args) => bundle::run(&args, context),
        ReleaseVerb::Show(args) => show::run(&args, context),
        ReleaseVerb::Sign(args) => sign::run(&args, context),
        ReleaseVerb::Publish(args) => publish::run(&args, send_ahead, context),
        ReleaseVerb::Export(args) => export::run(&args, context),
        ReleaseVerb::Import(args) => import::run(&args, context),
        ReleaseVerb::Plan(args) => plan::run(&args, context),
    }
}

/// Returns the fleet's documents for a command that signs and seals nothing, so that the agent's will do where there is
/// no fleet directory.
fn fleet_documents(directory: &FleetDirectory, daemon: Option<&Daemon>) -> Result<FleetBundle, Problem> {
    match (directory.read_bundle(), daemon) {
        (Ok(local), Some(daemon)) => newest_documents(local, daemon),
        (Ok(local), None) => Ok(local),
        (Err(problem), _) if directory.bundle_path().exists() => Err(problem.into()),
        (Err(_), Some(daemon)) => daemon.bundle(),
        (Err(problem), None) => {
            let todo = "name the fleet directory with --dir or an agent with --agent; `swell fleet init` creates a \
                new fleet";
            Err(Problem { todo: todo.to_owned(), ..problem.into() })
        }
    }
}

pub fn render_unwatched(lines: &[String], screen: Screen) -> String {
    lines.iter().map(|line| format!("{} {line}\n", screen.warn("not watched:"))).collect()
}

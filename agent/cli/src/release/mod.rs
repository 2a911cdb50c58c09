//! `swell release`: builds, reviews, signs and publishes releases, one step for each command.

mod build;
mod bundle;
mod export;
mod import;
mod plan;
mod publish;
pub(crate) mod review;
mod sign;

use std::path::Path;

use clap::Subcommand;
use groundswell_operations::context::{Context, path_word};
use groundswell_protocol::version::AgentVersion;
use groundswell_release::problem::Problem;
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::review::SignatureReview;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::count;
use serde::Serialize;

/// Builds, shows, signs and publishes releases
#[derive(Subcommand, Debug)]
pub enum ReleaseVerb {
    Build(Box<build::BuildArgs>),
    Bundle(bundle::BundleArgs),
    Show(review::ShowArgs),
    Sign(sign::SignArgs),
    Publish(publish::PublishArgs),
    Plan(plan::PlanArgs),
    Export(export::ExportArgs),
    Import(import::ImportArgs),
}

pub(crate) fn run(verb: ReleaseVerb, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    match verb {
        ReleaseVerb::Build(args) => build::run(*args, context, screen),
        ReleaseVerb::Bundle(args) => bundle::run(&args, context, screen),
        ReleaseVerb::Show(args) => review::run(&args, context, screen),
        ReleaseVerb::Sign(args) => sign::run(args, context, screen),
        ReleaseVerb::Publish(args) => publish::run(args, context, screen),
        ReleaseVerb::Plan(args) => plan::run(&args, context, screen),
        ReleaseVerb::Export(args) => export::run(args, context, screen),
        ReleaseVerb::Import(args) => import::run(args, context, screen),
    }
}

pub(crate) fn render_unwatched(lines: &[String], screen: Screen) -> String {
    lines.iter().map(|line| format!("{} {line}\n", screen.warn("not watched:"))).collect()
}

/// Says how a release goes on that waits in `path` for more signatures. The last line is left open.
pub(crate) fn render_unsigned(path: &Path, signatures: &SignatureReview) -> String {
    format!(
        "waits   it has {}\nnext: another signer runs {}\nthen: swell release publish {}",
        signatures.missing().join(", and "),
        signatures.next_command(path),
        path_word(path)
    )
}

/// Describes the minimum agent version and the members that it excludes.
fn describe_min_agent(needs: AgentVersion, left_out: usize) -> String {
    format!("agents  {needs} or later; {} left out\n", count(left_out as u64, "member"))
}

/// Makes a command's output from one report for each release. A bundle's JSON lists them as `parts`.
fn output(text: String, set: &ReleaseSet, reports: &[impl Serialize]) -> CommandOutput {
    match set.bundle() {
        Some(bundle) => {
            CommandOutput::new(text, &serde_json::json!({ "bundle": bundle.id, "parts": reports }))
        }
        None => CommandOutput::new(text, &reports.first()),
    }
}

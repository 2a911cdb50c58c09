//! `swell release bundle`: makes one release of the releases of several components.

use std::fmt::Write;
use std::path::PathBuf;

use clap::Args;
use groundswell_operations::context::{Context, path_word};
use groundswell_operations::release::bundle;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen, render_warnings};

use super::describe_min_agent;
use crate::options::next;

/// Bundles releases of several components, which go live in order and roll back together
#[derive(Args, Debug)]
#[command(
    after_help = "Each part is rolled out after those that it needs or requires, and otherwise in the order given. \
The parts must have the same member list, environments and lane. Show, sign and publish the bundle like a release, \
instead of its parts.

EXAMPLES:
  swell release bundle schema-12.release web-2.0.release --out shop.release
  swell release sign shop.release
  swell release publish shop.release"
)]
pub struct BundleArgs {
    /// Release directories, one of each component
    #[arg(value_name = "DIR", required = true)]
    releases: Vec<PathBuf>,
    /// The output directory [default: the parts' components and versions, joined by +]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Exclude this member
    #[arg(long, value_name = "MACHINE")]
    leave_out: Vec<String>,
}

pub(super) fn run(args: &BundleArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let report = bundle::make(&args.releases, &args.leave_out, args.out.as_deref(), context)?;

    let path = report.directory.display();
    let mut text = format!("bundled {} in {path}\n", screen.strong(&report.name));
    for note in &report.notes {
        let _ = writeln!(text, "note    {note}");
    }
    text += &render_warnings(&report.warnings, screen);
    if report.left_out > 0 {
        text += &describe_min_agent(report.needs_agent, report.left_out);
    }
    text += &next(&format!("release sign {}", path_word(&report.directory)), context, screen);
    Ok(CommandOutput::new(text, &report))
}

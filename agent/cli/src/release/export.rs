//! `swell release export`: writes releases into one file, for machines without a network.

use std::path::PathBuf;

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_operations::operation::Finished;
use groundswell_operations::release::export::Export;
use groundswell_release::export::EXTENSION;
use groundswell_release::platforms;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::bytes;
use serde_json::json;

use crate::operate::{self, Command, DryRunArgs};

/// Writes releases into one file, for machines without a network
#[derive(Args, Debug)]
#[command(
    after_help = "The file holds the proof that the fleet has finished each release, or with --approve an operator's \
signature in its place.

EXAMPLES:
  swell release export web --out /media/stick
  swell release export web web-config --delta --out update.swell
  swell release export web-1.2.0.release --approve   # needs no agent"
)]
pub struct ExportArgs {
    /// Components (their newest completed releases), versions, rollout ids, or release directories
    #[arg(required = true, value_name = "RELEASE")]
    releases: Vec<String>,
    /// The file, or a directory for it [default: COMPONENT-VERSION.swell]
    #[arg(long, value_name = "PATH")]
    out: Option<PathBuf>,
    /// Export only the deltas. The file is small, but works only on machines that run a version that the release has a
    /// delta from
    #[arg(long)]
    delta: bool,
    /// Only the builds for these platforms [default: all]
    #[arg(long, value_name = "PLATFORM", value_delimiter = ',', value_parser = platforms::parse)]
    platform: Vec<String>,
    /// Approve the release as an operator, so that it counts as completed. If this reaches the fleet, all its machines
    /// install it without waves
    #[arg(long)]
    approve: bool,
    #[command(flatten)]
    preview: DryRunArgs,
}

pub(super) fn run(args: ExportArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let ExportArgs { releases, out, delta, platform, approve, preview } = args;
    operate::run(
        Export { releases, out, delta, platforms: platform, approve },
        preview.consent(),
        context,
        screen,
    )
}

impl Command for Export {
    /// The report says all that there is to say.
    const ANNOUNCES: bool = false;

    fn report(finished: Finished<Self>, _: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let Finished { operation, plan, outcome: size, .. } = finished;
        let path = &plan.path;
        let titles: Vec<&str> = plan.releases.iter().map(|release| release.title.as_str()).collect();
        let suffix = if operation.delta { ", deltas only" } else { "" };
        let mut text =
            format!("wrote {} with {}: {}{suffix}\n", path.display(), titles.join(", "), bytes(size));
        if path.extension().is_none_or(|extension| !extension.eq_ignore_ascii_case(EXTENSION)) {
            text += &format!("note: a watched directory finds only names that end in .{EXTENSION}\n");
        }
        for release in plan.releases.iter().filter(|release| release.is_bound) {
            let title = &release.title;
            text +=
                &format!("note: {title} stays with its data, so it only updates the machine that runs it\n");
        }
        text += &screen.faint("next, on the machine: swell release import FILE\n");

        let rollouts: Vec<_> = plan.releases.iter().map(|release| release.rollout).collect();
        let report = json!({ "file": path, "bytes": size, "rollouts": rollouts, "delta": operation.delta });
        Ok(CommandOutput::new(text, &report))
    }
}

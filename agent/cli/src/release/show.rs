//! `swell release show`: prints a release's review without signing it.

use std::path::PathBuf;

use clap::Args;
use groundswell_release::release_set::ReleaseSet;

use super::review::{Inspection, InspectionArgs, output, render_reviews};
use crate::failure::CliError;
use crate::screen::{CommandOutput, Screen};

/// Shows a release or a bundle: bytes, plan, census, what changed, who has signed
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell release show web-1.2.0.release
  swell release show web-1.2.0.release --socket data/agent.sock
  swell release show web-1.2.0.release --json")]
pub struct ShowArgs {
    /// The directory of the release or bundle
    #[arg(value_name = "DIR")]
    release: PathBuf,
    #[command(flatten)]
    inspection: InspectionArgs,
}

pub(super) fn run(args: &ShowArgs, screen: Screen) -> Result<CommandOutput, CliError> {
    let set = ReleaseSet::open(&args.release)?;
    let reviews = Inspection::of(&set, &args.inspection)?.reviews(&set)?;
    Ok(output(render_reviews(&set, &reviews, screen), &set, &reviews))
}

//! `swell release show`: prints a release's review without signing it.

use std::path::PathBuf;

use clap::Args;

use super::review::render_review;
use crate::cli::clock;
use crate::cli::failure::CliError;
use crate::cli::screen::{CommandOutput, Screen};
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::review::review;

/// Shows a release: bytes, plan, census, who has signed
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell release show web-1.2.0.release
  swell release show web-1.2.0.release --json")]
pub(in crate::cli) struct ShowArgs {
    /// The release directory
    #[arg(value_name = "DIR")]
    release: PathBuf,
    /// The fleet directory; its bundle is enough
    #[arg(long, value_name = "DIR", default_value = "fleet")]
    dir: PathBuf,
}

pub(super) fn run(args: &ShowArgs, screen: Screen) -> Result<CommandOutput, CliError> {
    let release = ReleaseDirectory::open(&args.release)?;
    let bundle = FleetDirectory::at(&args.dir).read_bundle()?;
    let review = review(&release, &bundle, clock::now())?;
    Ok(CommandOutput::new(render_review(&review, screen), &review))
}

//! `swell release show`: prints a release's review without signing it.

use std::path::PathBuf;

use clap::Args;
use groundswell_release::problem::Problem;
use groundswell_release::release_set::ReleaseSet;
use groundswell_terminal::screen::CommandOutput;

use super::review::{Inspection, Signers, output, render_reviews};
use crate::context::Context;

/// Shows a release or a bundle: its size, plan, member list, changes and signatures
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell release show web-1.2.0.release
  swell release show web-1.2.0.release --json")]
pub struct ShowArgs {
    /// The directory of the release or bundle
    #[arg(value_name = "DIR")]
    release: PathBuf,
}

pub(super) fn run(args: &ShowArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let set = ReleaseSet::open(&args.release)?;
    let reviews = Inspection::of(&set, context)?.reviews(&set)?;
    let text = render_reviews(&set, &reviews, Signers::Shown, context.screen, &context.names());
    Ok(output(text, &set, &reviews))
}

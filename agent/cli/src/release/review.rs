//! `swell release show`: prints a release's review without signing it.

use std::path::PathBuf;

use clap::Args;
use groundswell_operations::context::Context;

use groundswell_operations::release::review::{Emphasis, Inspection, Signers, paint_reviews};
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::review::Review;
use groundswell_terminal::screen::{CommandOutput, Screen};

use super::output;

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

pub(super) fn run(args: &ShowArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let set = ReleaseSet::open(&args.release)?;
    let reviews = Inspection::of(&set, context)?.reviews(&set)?;
    let text = render_reviews(&set, &reviews, screen, &context.names());
    Ok(output(text, &set, &reviews))
}

pub(super) fn render_reviews(
    set: &ReleaseSet,
    reviews: &[Review],
    screen: Screen,
    names: &Admitted,
) -> String {
    let paint = |emphasis: Emphasis, text: &str| match emphasis {
        Emphasis::Name => screen.strong(text),
        Emphasis::Good => screen.good(text),
        Emphasis::Warning => screen.warn(text),
    };
    paint_reviews(set, reviews, Signers::Shown, &paint, names)
}

//! `swell release sign`: signs a release and prints its review.

use std::path::PathBuf;

use clap::Args;
use groundswell_operations::context::{Context, path_word};
use groundswell_operations::operation::Finished;
use groundswell_operations::release::sign::Sign;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};

use super::output;
use super::review::render_reviews;
use crate::operate::{self, Command, DryRunArgs};
use crate::options::next;

/// Shows what a release or a bundle changes, and adds signatures to it
#[derive(Args, Debug)]
#[command(
    after_help = "Needs no network. If several people must sign, they sign the same copy of the directory in turn.
To review a release without signing it, use `swell release show`. Dependencies are checked against the releases in \
the same directory, and against the fleet's if an agent answers.

EXAMPLES:
  swell release sign web-1.2.0.release
  swell release sign web-1.2.0.release --key alice.key --key bob.key
  swell release sign web-1.2.0.release --signer ./token-signer"
)]
pub struct SignArgs {
    /// The directory of the release or bundle
    #[arg(value_name = "DIR")]
    release: PathBuf,

    /// Sign even if it and other releases wait for each other
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    preview: DryRunArgs,
}

pub(super) fn run(args: SignArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    operate::run(Sign { release: args.release, force: args.force }, args.preview.consent(), context, screen)
}

impl Command for Sign {
    /// The report says all that there is to say.
    const ANNOUNCES: bool = false;

    fn report(finished: Finished<Self>, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let Finished { operation, facts, outcome, .. } = finished;
        let reviews: Vec<_> = outcome.iter().map(|signed| signed.review.clone()).collect();
        let mut text = render_reviews(&facts.set, &reviews, screen, &context.names());
        text += &match outcome.iter().find(|signed| !signed.enough) {
            None => next(&format!("release publish {}", path_word(&operation.release)), context, screen),
            Some(lacking) => format!(
                "it has {}\nnext: another signer runs {}\n",
                lacking.review.signatures.missing().join(", and "),
                lacking.review.signatures.next_command(&operation.release)
            ),
        };
        Ok(output(text, &facts.set, &outcome))
    }
}

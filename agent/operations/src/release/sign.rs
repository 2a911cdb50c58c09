//! `swell release sign`: signs a release and prints its review.

use std::path::PathBuf;

use clap::Args;
use groundswell_protocol::identity::PublicKey;
use groundswell_release::contents;
use groundswell_release::problem::Problem;
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::review::Review;
use groundswell_release::sign::sign;
use groundswell_terminal::screen::CommandOutput;
use serde::Serialize;

use super::review::{Inspection, Signers, output, render_reviews};
use crate::catalog::surroundings::refuse_fatal;
use crate::context::{Context, path_word};
use crate::publishing::signers::fitting;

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
}

#[derive(Serialize)]
struct SignReport {
    added: Vec<PublicKey>,
    enough: bool,
    review: Review,
}

pub(super) fn run(args: &SignArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let mut set = ReleaseSet::open(&args.release)?;
    let inspection = Inspection::of(&set, context)?;
    // Do not sign a release whose census or index is damaged.
    inspection.reviews(&set)?;
    for release in set.releases() {
        release.blobs()?;
    }
    for release in set.releases() {
        contents::check_built(release)?;
    }
    refuse_fatal(&inspection.findings, "the release was not signed", args.force)?;

    let keys = context.release_keys(inspection.fleet.newest_policy())?;
    let mut added = Vec::new();
    for release in set.releases_mut() {
        let keys = fitting(
            &keys,
            release.manifest(),
            inspection.fleet.newest_policy(),
            "the release was not signed",
        )?;
        added.push(sign(release, &inspection.fleet, &keys)?.added);
    }

    let reviews = inspection.reviews(&set)?;
    let mut text = render_reviews(&set, &reviews, Signers::Shown, context.screen, &context.names());
    let lacking = reviews.iter().map(|review| &review.signatures).find(|signatures| !signatures.is_enough());
    text += &match lacking {
        None => context.next(&format!("release publish {}", path_word(&args.release))),
        Some(signatures) => format!(
            "it has {}\nnext: another signer runs {}\n",
            signatures.missing().join(", and "),
            signatures.next_command(&args.release)
        ),
    };

    let mut reports = Vec::new();
    for (added, review) in added.into_iter().zip(reviews) {
        reports.push(SignReport { added, enough: review.signatures.is_enough(), review });
    }
    Ok(output(text, &set, &reports))
}

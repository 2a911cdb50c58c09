//! `swell release sign`: signs a release and prints its review.

use std::fmt::Write;
use std::path::PathBuf;

use clap::Args;
use groundswell_protocol::identity::PublicKey;
use serde::Serialize;

use super::review::render_review;
use crate::cli::clock;
use crate::cli::failure::CliError;
use crate::cli::screen::{CommandOutput, Screen};
use crate::cli::signers::SignerArgs;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::review::{Review, review};
use groundswell_release::sign::sign;

/// Shows what a release changes, and adds signatures to it
#[derive(Args, Debug)]
#[command(
    after_help = "Needs no network. Where several must sign, they do so one after the other on one copy of the directory.
Look first without signing with `swell release show`.

EXAMPLES:
  swell release sign web-1.2.0.release --key fleet/keys/release.key
  swell release sign web-1.2.0.release --key alice.key --key bob.key
  swell release sign web-1.2.0.release --signer ./token-signer"
)]
pub(in crate::cli) struct SignArgs {
    /// The release directory
    #[arg(value_name = "DIR")]
    release: PathBuf,
    /// Key files of the release role, of an approval, or of the emergency role
    #[arg(long, value_name = "FILE", required_unless_present = "signer")]
    key: Vec<PathBuf>,
    #[command(flatten)]
    signers: SignerArgs,
    /// The fleet directory; its bundle is enough
    #[arg(long, value_name = "DIR", default_value = "fleet")]
    dir: PathBuf,
}

#[derive(Serialize)]
struct SignReport {
    added: Vec<PublicKey>,
    enough: bool,
    review: Review,
}

pub(super) fn run(args: &SignArgs, screen: Screen) -> Result<CommandOutput, CliError> {
    let mut release = ReleaseDirectory::open(&args.release)?;
    let bundle = FleetDirectory::at(&args.dir).read_bundle()?;
    // Do not sign a release whose census or index is damaged.
    review(&release, &bundle, clock::now())?;
    release.blobs()?;
    let keys = args.signers.read(&args.key, &[])?;
    let signing = sign(&mut release, &bundle, &keys)?;
    let review = review(&release, &bundle, clock::now())?;
    let mut text = render_review(&review, screen);
    let next = if signing.signatures.is_enough() {
        format!("next: swell release publish {}", args.release.display())
    } else {
        let (missing, command) = (signing.signatures.missing(), signing.signatures.next_command(&args.release));
        format!("it has {}\nnext: another signer runs {command}", missing.join(", and "))
    };
    let _ = writeln!(text, "{}", screen.faint(&next));
    let signed = SignReport { added: signing.added, enough: signing.signatures.is_enough(), review };
    Ok(CommandOutput::new(text, &signed))
}

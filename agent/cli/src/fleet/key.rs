//! `swell fleet key`: creates a standalone key or prints a public key.

use std::path::PathBuf;

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_protocol::identity::PublicKey;
use groundswell_release::keys::{self, Signer};
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use serde::Serialize;

use super::questions::{NewKeyArgs, ask_for_missing_passphrase};

/// Generates a key file, or prints a public key
#[derive(Args, Debug)]
#[command(
    after_help = "Give the public key to whoever holds the root key, for use in `fleet init --add`, `fleet rotate \
--add` and `--remove`, or an approval.

EXAMPLES:
  swell fleet key --new alice.key
  swell fleet key fleet/keys/release.key
  swell fleet key --signer ./token-signer"
)]
pub struct KeyArgs {
    /// The key file
    #[arg(value_name = "FILE", required_unless_present = "signer", conflicts_with = "signer")]
    file: Option<PathBuf>,
    /// Create the key; an existing file is never replaced
    #[arg(long, requires = "file")]
    new: bool,
}

#[derive(Serialize)]
struct KeyReport {
    key: PublicKey,
}

pub(super) fn run(args: &KeyArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let key = match &args.file {
        Some(file) if args.new => {
            let mut storage = NewKeyArgs::default().storage(context)?;
            ask_for_missing_passphrase(&mut storage, screen)?;
            let key = keys::generate()?;
            keys::write_locked(file, &key, storage.passphrase.as_deref())?;
            key.public()
        }
        Some(file) => keys::read_file(file)?.public(),
        None => {
            context.signing_programs(true)?.first().expect("BUG: clap asks for a file or a program").public()
        }
    };
    Ok(CommandOutput::new(format!("{key}\n"), &KeyReport { key }))
}

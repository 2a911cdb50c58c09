//! `swell fleet passphrase`: sets, changes or removes the passphrase of key files.

use std::path::PathBuf;

use clap::Args;
use groundswell_operations::context::{Context, read_passphrase};
use groundswell_protocol::identity::KeyPair;
use groundswell_release::keys;
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::CommandOutput;
use serde::Serialize;

/// The file name of an agent's own key.
const IDENTITY: &str = "identity.key";

/// Sets, changes or removes the passphrase of key files
#[derive(Args, Debug)]
#[command(after_help = "Copies and backups of a file keep their old passphrase.

EXAMPLES:
  swell fleet passphrase fleet/keys/release.key    # asks for both
  swell fleet passphrase fleet/keys/*.key --new-passphrase-file new.txt
  swell fleet passphrase fleet/keys/release.key --remove")]
pub struct LockArgs {
    /// The key files
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// A file with the new passphrase [default: prompt]
    #[arg(long, value_name = "FILE")]
    new_passphrase_file: Option<PathBuf>,
    /// Remove the passphrase
    #[arg(long, conflicts_with = "new_passphrase_file")]
    remove: bool,
}

#[derive(Serialize)]
struct PassphraseReport {
    keys: Vec<PathBuf>,
    locked: bool,
}

pub(super) fn run(args: &LockArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let is_identity = |path: &&PathBuf| path.file_name().is_some_and(|name| name == IDENTITY);
    if !args.remove
        && let Some(path) = args.files.iter().find(is_identity)
    {
        return Err(Problem::usage(
            format!("cannot lock {}", path.display()),
            "an agent starts unattended and cannot ask for a passphrase",
            "keep the machine's disk encrypted instead",
        ));
    }

    // All files are unlocked before the first is changed.
    let passphrases = context.passphrases()?;
    let unlock = |path: &PathBuf| keys::unlock(path, &passphrases);
    let opened: Vec<KeyPair> = args.files.iter().map(unlock).collect::<Result<_, _>>()?;
    let new = args.new_passphrase()?;
    for (path, key) in args.files.iter().zip(&opened) {
        keys::replace(path, key, new.as_deref())?;
    }

    let report = PassphraseReport { keys: args.files.clone(), locked: new.is_some() };
    let what = if report.locked { "locked with the new passphrase" } else { "no passphrase any more" };
    let text = report.keys.iter().map(|path| format!("{}: {what}\n", path.display())).collect();
    Ok(CommandOutput::new(text, &report))
}

impl LockArgs {
    /// Returns the new passphrase, or `None` with `--remove`.
    fn new_passphrase(&self) -> Result<Option<String>, Problem> {
        if self.remove {
            return Ok(None);
        }
        if let Some(path) = &self.new_passphrase_file {
            return Ok(Some(read_passphrase(path)?));
        }
        let what = "nothing was changed";
        let todo = "name a file with --new-passphrase-file, or use --remove";
        if !prompt::is_interactive() {
            return Err(Problem::usage(what, "there is no terminal to ask for the new passphrase", todo));
        }
        let new = prompt::new_passphrase("New passphrase: ")?;
        if new.is_none() {
            return Err(Problem::usage(what, "the new passphrase is empty", todo));
        }
        Ok(new)
    }
}

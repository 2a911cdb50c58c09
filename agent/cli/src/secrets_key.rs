//! The option that says which key protects secrets, and the keys of encrypted releases.

use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_release::encryption::source::{FileSource, KeySource, ProgramSource};
use groundswell_release::keys;
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt;

use crate::context::Context;

const VARIABLE: &str = "SWELL_SECRETS_KEY";

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct SecretsKeyArgs {
    /// The key that protects secrets: a file, or `command:PROGRAM` for a key service [default: $SWELL_SECRETS_KEY, else
    /// secrets.key in the fleet directory]
    #[arg(long, value_name = "KEY")]
    secrets_key: Option<String>,
}

pub(crate) fn open(written: &str, context: &Context) -> Result<Box<dyn KeySource>, Problem> {
    Ok(match written.strip_prefix("command:") {
        Some(command) => Box::new(ProgramSource::new(command)),
        None => Box::new(FileSource::open(Path::new(written), &context.passphrases()?)?),
    })
}

pub(crate) fn make(path: &Path) -> Result<(), Problem> {
    keys::write(path, &keys::generate()?)?;
    prompt::print_note(&format!("made the key {}: keep a copy, outside version control", path.display()));
    Ok(())
}

impl SecretsKeyArgs {
    /// `None` if none is named, and the fleet directory has none.
    pub(crate) fn existing(&self, context: &Context) -> Result<Option<Box<dyn KeySource>>, Problem> {
        let named =
            self.secrets_key.clone().or_else(|| std::env::var(VARIABLE).ok().filter(|text| !text.is_empty()));
        let usual = || {
            Some(context.directory.secrets_key_path())
                .filter(|path: &PathBuf| path.exists())
                .map(|path| path.display().to_string())
        };
        named.or_else(usual).map(|written| open(&written, context)).transpose()
    }

    pub(crate) fn needed(&self, context: &Context) -> Result<Box<dyn KeySource>, Problem> {
        self.existing(context)?.ok_or_else(|| {
            let why = format!("there is no {}", context.directory.secrets_key_path().display());
            Problem::not_found(
                "cannot decrypt the secrets",
                why,
                "name their key with --secrets-key, or the fleet directory with --dir",
            )
        })
    }

    pub(crate) fn existing_or_new(&self, context: &Context) -> Result<Box<dyn KeySource>, Problem> {
        if let Some(source) = self.existing(context)? {
            return Ok(source);
        }
        // Not in a folder that only happens to have the name.
        context.directory.read_bundle()?;
        make(&context.directory.secrets_key_path())?;
        self.needed(context)
    }
}

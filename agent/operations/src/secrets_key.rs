//! Finds the key that protects secrets, and the keys of encrypted releases.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use groundswell_protocol::identity::{KeyPair, PublicKey};
use groundswell_release::encryption::DataKey;
use groundswell_release::encryption::source::{FileSource, KeySource, ProgramSource, WrappedKey};
use groundswell_release::keys;
use groundswell_release::problem::Problem;

use crate::context::Context;

const VARIABLE: &str = "SWELL_SECRETS_KEY";

#[derive(Clone, Debug, Default)]
pub struct SecretsKey {
    secrets_key: Option<String>,
    /// A new key stays here until [`Self::save`].
    unsaved: Option<Arc<OnceLock<KeyPair>>>,
    handover: Option<Arc<Handover>>,
}

/// Opens what this process has encrypted for itself, and encrypts for the operators' key. So a build can seal values that
/// are at hand, with only the public half of that key.
#[derive(Clone, Debug)]
pub struct Handover {
    pub temporary: KeyPair,
    pub keeper: PublicKey,
}

impl KeySource for Handover {
    fn id(&self) -> String {
        self.keeper.to_string()
    }

    fn wrap(&self, key: &DataKey) -> Result<WrappedKey, Problem> {
        FileSource::of_public(self.keeper).wrap(key)
    }

    fn unwrap(&self, wrapped: &WrappedKey) -> Result<DataKey, Problem> {
        FileSource::of_key(self.temporary.clone()).unwrap(wrapped)
    }
}

impl From<Handover> for SecretsKey {
    fn from(handover: Handover) -> Self {
        Self { handover: Some(Arc::new(handover)), ..Self::default() }
    }
}

/// Opens a key as the operator wrote it: a file's path, a public key that only encrypts, or `command:PROGRAM`.
pub fn open(written: &str, context: &Context) -> Result<Box<dyn KeySource>, Problem> {
    if let Ok(public) = written.parse()
        && !Path::new(written).exists()
    {
        return Ok(Box::new(FileSource::of_public(public)));
    }
    Ok(match written.strip_prefix("command:") {
        Some(command) => Box::new(ProgramSource::new(command)),
        None => Box::new(FileSource::open(Path::new(written), &context.passphrases()?)?),
    })
}

/// Returns the key that `$SWELL_SECRETS_KEY` names.
fn named_by_variable() -> Option<String> {
    std::env::var(VARIABLE).ok().filter(|named| !named.is_empty())
}

/// Returns the file of the key that commands use without `--secrets-key`, or `None` if that key is no file.
pub(crate) fn usual_file(context: &Context) -> Option<PathBuf> {
    match named_by_variable() {
        Some(named) => Some(PathBuf::from(named)).filter(|path| path.exists()),
        None => Some(context.directory.secrets_key_path()),
    }
}

/// Generates a new key, and writes it to `path`.
pub fn make(path: &Path, context: &Context) -> Result<(), Problem> {
    write(path, &keys::generate()?, context)
}

fn write(path: &Path, key: &KeyPair, context: &Context) -> Result<(), Problem> {
    keys::write(path, key)?;
    context.observer.alert(&format!("made the key {}: keep a copy, outside version control", path.display()));
    Ok(())
}

fn write_into_directory(key: &KeyPair, context: &Context) -> Result<(), Problem> {
    let folder = context.directory.keys_path();
    let made = DirBuilder::new().recursive(true).mode(0o700).create(&folder);
    made.map_err(|error| Problem::writing(&folder, &error))?;
    write(&context.directory.secrets_key_path(), key, context)
}

impl SecretsKey {
    /// `written` is a file, or `command:PROGRAM`. Without it the usual key is meant.
    pub fn named(written: Option<String>) -> Self {
        Self { secrets_key: written, ..Self::default() }
    }

    /// Returns the option for building what the operator has yet to agree to. It and its clones write no new key.
    pub(crate) fn deferred(&self) -> Self {
        Self { unsaved: Some(Arc::default()), ..self.clone() }
    }

    /// Writes the key that was made since `deferred`, if any. Nothing that it protects may be published before.
    pub fn save(&self, context: &Context) -> Result<(), Problem> {
        let Some(key) = self.unsaved.as_ref().and_then(|unsaved| unsaved.get()) else { return Ok(()) };
        write_into_directory(key, context)
    }

    /// Opens the key that the option or the variable names, else that of the fleet directory, if there is one.
    pub fn existing(&self, context: &Context) -> Result<Option<Box<dyn KeySource>>, Problem> {
        if let Some(handover) = &self.handover {
            return Ok(Some(Box::new(Handover::clone(handover))));
        }
        if let Some(named) = &self.secrets_key {
            return open(named, context).map(Some);
        }
        if let Some(named) = named_by_variable() {
            return open(&named, context).map(Some);
        }

        if let Some(key) = self.unsaved.as_ref().and_then(|unsaved| unsaved.get()) {
            return Ok(Some(Box::new(FileSource::of_key(key.clone()))));
        }
        let path = context.directory.secrets_key_path();
        if !path.exists() {
            return Ok(None);
        }
        open(&path.display().to_string(), context).map(Some)
    }

    /// Opens the key, and fails if there is none.
    pub fn needed(&self, context: &Context) -> Result<Box<dyn KeySource>, Problem> {
        self.existing(context)?.ok_or_else(|| {
            let why = format!("there is no {}", context.directory.secrets_key_path().display());
            Problem::not_found(
                "cannot decrypt the secrets",
                why,
                "name their key with --secrets-key, or the fleet directory with --dir",
            )
        })
    }

    /// Opens the key. The directory of a fleet from 0.5.0 or earlier may have none yet, and then gets one.
    pub(crate) fn existing_or_new(&self, context: &Context) -> Result<Box<dyn KeySource>, Problem> {
        if let Some(source) = self.existing(context)? {
            return Ok(source);
        }
        // No key must be made in a folder that only happens to have a fleet directory's name.
        context.directory.read_bundle()?;
        let key = keys::generate()?;
        if let Some(unsaved) = &self.unsaved {
            unsaved.get_or_init(|| key);
        } else {
            write_into_directory(&key, context)?;
        }
        self.needed(context)
    }
}

//! Sets, rotates and encrypts anew the secrets in a folder of settings.

use std::path::Path;

use groundswell_release::disk::write_atomic;
use groundswell_release::encryption::source::{FileSource, KeySource};
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_settings::folder::File;
use groundswell_settings::overlay::Overlay;
use groundswell_settings::secrets::{self, About, Stored};
use serde::Serialize;

use super::folder::Settings;
use super::publish::{Edit, EditedFile};
use crate::secrets_key::{self, SecretsKey};

/// The file that holds a secret for one overlay.
#[derive(Clone, Copy)]
pub struct Secret<'a> {
    pub overlay: &'a Overlay,
    pub name: &'a str,
    pub file: &'a File,
}

impl Secret<'_> {
    pub fn about(self) -> Result<About, Problem> {
        secrets::about(self.file).map_err(unreadable)
    }

    /// Returns the id of the key that it is encrypted for, unless it is sealed for machines.
    pub fn key(self) -> Option<String> {
        Stored::read(self.file).ok().map(|stored| stored.key.by)
    }
}

pub fn all_secrets(settings: &Settings) -> impl Iterator<Item = Secret<'_>> {
    settings.folder.files().filter_map(|(overlay, path, file)| {
        let name = secrets::name_of(path)?;
        Some(Secret { overlay, name, file })
    })
}

fn unreadable(mistake: groundswell_settings::Mistake) -> Problem {
    Problem::bad_input(format!("cannot read {}", mistake.file), mistake.why, "see `swell secret set --help`")
}

/// Returns the key to encrypt new values for: the operator's, else that of the folder's secrets, else a new one.
fn source_for_writing(settings: &Settings, key: &SecretsKey) -> Result<Box<dyn KeySource>, Problem> {
    let context = &settings.context;
    let Some(key_in_use) = all_secrets(settings).find_map(Secret::key) else {
        return key.existing_or_new(context);
    };

    if let Some(source) = key.existing(context)? {
        if source.id() != key_in_use {
            context.observer.alert(
                "warning: other secrets here have another key, and a release needs one for all: see `swell secret rekey`",
            );
        }
        return Ok(source);
    }

    // Somebody who lacks the key can still encrypt for its public half.
    match key_in_use.parse() {
        Ok(public) => Ok(Box::new(FileSource::of_public(public))),
        Err(_) => key.needed(context),
    }
}

/// Encrypts new values, and collects them as an edit of the folder.
pub struct SecretWriter<'a> {
    settings: &'a Settings,
    source: Box<dyn KeySource>,
    edit: Edit,
}

impl<'a> SecretWriter<'a> {
    pub fn new(settings: &'a Settings, key: &SecretsKey) -> Result<Self, Problem> {
        let edit = Edit { files: Vec::new(), lines: Vec::new(), note: None, may_undo: true };
        Ok(Self { settings, source: source_for_writing(settings, key)?, edit })
    }

    /// Without `rotate_every_s`, the secret is due as often as before. With 0 it is never due.
    pub fn set(
        &mut self,
        overlay: &Overlay,
        name: &str,
        value: Vec<u8>,
        is_generated: bool,
        rotate_every_s: Option<u64>,
    ) -> Result<(), Problem> {
        let path = secrets::path_of(name);
        let old = self.settings.folder.overlays.get(overlay).and_then(|files| files.get(&path));
        let interval_s = rotate_every_s.or_else(|| secrets::about(old?).ok()?.rotate_every_s);
        let about = about(interval_s.filter(|seconds| *seconds > 0), is_generated)?;
        let stored = Stored::new(value, about, self.source.as_ref())?;

        let origin = old.map_or_else(|| overlay.path(&path), |old| old.origin.clone());
        let file = File { origin, bytes: stored.to_bytes(), is_executable: false };
        self.edit.lines.push(format!("secret {name} for {overlay}: value {:.8}", stored.about.id));
        self.edit.files.push(EditedFile { overlay: overlay.clone(), name: path, file });
        self.edit.may_undo &= is_generated;
        Ok(())
    }

    pub fn generate(&mut self, overlay: &Overlay, name: &str) -> Result<(), Problem> {
        self.set(overlay, name, secrets::generate()?.into_bytes(), true, None)
    }

    pub fn finish(self) -> Edit {
        self.edit
    }
}

/// Returns the description of a value that is set now.
pub fn about(rotate_every_s: Option<u64>, is_generated: bool) -> Result<About, Problem> {
    Ok(About { rotate_every_s, is_generated, ..About::now()? })
}

/// The request to give secrets new values.
pub struct Rotation<'a> {
    /// Without names, all secrets are meant.
    pub names: &'a [String],
    /// Without it, all overlays are meant.
    pub overlay: Option<Overlay>,
    pub only_due: bool,
    pub values: NewValues,
}

/// Where a rotation gets its values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NewValues {
    /// They are generated, which will do only for secrets that were generated before.
    AsBefore,
    /// The operator gives one for each secret.
    Given,
    OneFile,
}

pub struct Chosen<'a> {
    pub secrets: Vec<Secret<'a>>,
    /// Names the secrets that are due, and that lack a new value.
    pub warning: Option<String>,
}

impl Rotation<'_> {
    /// Chooses the secrets to rotate now.
    ///
    /// A secret that was not generated needs a value from the operator. Lacking that is an error, but among those that are
    /// due only a warning, as long as others can be rotated.
    pub fn choose<'a>(&self, all: Vec<Secret<'a>>, now: u64) -> Result<Chosen<'a>, Problem> {
        let mut secrets = Vec::new();
        let mut without_value = Vec::new();
        for secret in self.named(all)? {
            let old = secret.about()?;
            let is_due = old.due_unix_s().is_some_and(|due| due <= now);
            if self.only_due && !is_due {
                continue;
            }
            if old.is_generated || self.values != NewValues::AsBefore {
                secrets.push(secret);
            } else {
                without_value.push(secret.name);
            }
        }

        let what = "nothing was rotated";
        if self.values == NewValues::OneFile && secrets.len() > 1 {
            let why = "one file would become the value of several secrets";
            return Err(Problem::usage(what, why, "name one secret, and its overlay"));
        }
        if without_value.is_empty() {
            return Ok(Chosen { secrets, warning: None });
        }
        let why =
            format!("{} was not generated here, so its new value must be given", without_value.join(", "));
        if secrets.is_empty() || !self.only_due {
            return Err(Problem::usage(what, why, "add --file, --from-command or --generate"));
        }
        Ok(Chosen { secrets, warning: Some(why) })
    }

    /// Keeps the secrets with the names and in the overlay that were given. Fails for a name that none has.
    fn named<'a>(&self, mut found: Vec<Secret<'a>>) -> Result<Vec<Secret<'a>>, Problem> {
        if let Some(overlay) = &self.overlay {
            found.retain(|secret| secret.overlay == overlay);
        }

        let known: Vec<&str> = found.iter().map(|secret| secret.name).collect();
        if let Some(name) = self.names.iter().find(|name| !known.contains(&name.as_str())) {
            let what = format!("cannot rotate {name}");
            let todo = match nearest(name, &known) {
                Some(near) => format!("did you mean {near}?"),
                None => "see `swell secret list`".to_owned(),
            };
            return Err(Problem::not_found(what, "there is no such secret here", todo));
        }

        if !self.names.is_empty() {
            found.retain(|secret| self.names.iter().any(|name| name == secret.name));
        }
        Ok(found)
    }
}

#[derive(Serialize)]
pub struct Rekeyed {
    /// How many were encrypted.
    pub secrets: usize,
    /// The new key's id.
    key: String,
}

/// Encrypts all secrets for the key `to`, which is `command:PROGRAM` or a file. A missing file is made.
pub fn rekey(settings: &Settings, from: &SecretsKey, to: &str) -> Result<Rekeyed, Problem> {
    let context = &settings.context;
    let old = from.needed(context)?;
    if !to.starts_with("command:") && !Path::new(to).exists() {
        secrets_key::make(Path::new(to), context)?;
    }
    let new = secrets_key::open(to, context)?;

    let mut files = Vec::new();
    for Secret { file, .. } in all_secrets(settings) {
        let stored = encrypt_again(file, old.as_ref(), new.as_ref())?;
        files.push((settings.path.join(&file.origin), stored.to_bytes()));
    }
    // No file is written until all secrets are encrypted.
    for (path, bytes) in &files {
        write_atomic(path, bytes, 0o644)?;
    }
    Ok(Rekeyed { secrets: files.len(), key: new.id() })
}

/// Encrypts a secret for the new key, and checks that this key can decrypt it.
fn encrypt_again(file: &File, old: &dyn KeySource, new: &dyn KeySource) -> Result<Stored, Problem> {
    let stored = Stored::read(file).map_err(unreadable)?;
    let value = match stored.value(&file.origin, old) {
        Ok(value) => value,
        // An earlier run may have been cut off after this secret.
        Err(problem) => stored.value(&file.origin, new).map_err(|_| problem)?,
    };
    let encrypted = Stored::new(value, stored.about, new)?;
    encrypted.value(&file.origin, new)?;
    Ok(encrypted)
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::KeyPair;
    use groundswell_release::keys;
    use proptest::prelude::*;

    use super::*;

    const NAMES: [&str; 4] = ["a", "b", "c", "d"];
    const NOW: u64 = 1_000;

    fn file(key: &KeyPair, is_generated: bool, is_due: bool) -> File {
        let rotate_every_s = Some(if is_due { NOW } else { NOW + 1 });
        let about = About { rotate_every_s, is_generated, ..About::default() };
        let stored = Stored::new(b"value".to_vec(), about, &FileSource::of_key(key.clone())).unwrap();
        File { origin: String::new(), bytes: stored.to_bytes(), is_executable: false }
    }

    proptest! {
        #[test]
        fn a_secret_that_was_given_is_neither_generated_anew_nor_skipped_in_silence(
            kinds in prop::collection::vec(any::<(bool, bool)>(), 0..=NAMES.len()),
            only_due: bool,
        ) {
            let key = keys::generate().unwrap();
            let overlay = Overlay::Base;
            let files: Vec<File> = kinds.iter().map(|&(is_generated, is_due)| file(&key, is_generated, is_due)).collect();
            let all = NAMES.into_iter().zip(&files).map(|(name, file)| Secret { overlay: &overlay, name, file });
            let rotation = Rotation { names: &[], overlay: None, only_due, values: NewValues::AsBefore };

            let meant = kinds.iter().filter(|(_, is_due)| *is_due || !only_due);
            let generated = meant.clone().filter(|(is_generated, _)| *is_generated).count();
            let lacks_value = meant.count() > generated;
            match rotation.choose(all.collect(), NOW) {
                Ok(chosen) => {
                    prop_assert_eq!(chosen.secrets.len(), generated);
                    prop_assert!(chosen.secrets.iter().all(|secret| secret.about().unwrap().is_generated));
                    prop_assert_eq!(chosen.warning.is_some(), lacks_value);
                }
                Err(_) => prop_assert!(lacks_value),
            }
        }
    }
}

//! Finds the operators' key for new secrets when its file is not at hand: the one that protects those in the fleet.

use std::collections::BTreeSet;

use groundswell_application::{Role, SEALED_VALUES_MARK};
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::encryption::source::{FileSource, KeySource};
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;
use groundswell_settings::secrets::Stored;
use groundswell_settings::variables::{Value, Variables};

use super::session::Session;
use crate::catalog::variables::Record;
use crate::secrets_key::SecretsKey;

/// The keys that protect released secrets.
pub(super) struct Keepers<'a> {
    /// These keys may release the new secrets.
    deployers: &'a [PublicKey],
    trusted: BTreeSet<String>,
    has_others: bool,
}

impl<'a> Keepers<'a> {
    pub(super) fn new(deployers: &'a [PublicKey], trusted: BTreeSet<String>) -> Self {
        Self { deployers, trusted, has_others: false }
    }

    /// Only releases by the deployers count, since a key for staging must not choose who can read production's secrets.
    pub(super) fn add(&mut self, release: &PastRelease, keepers: impl IntoIterator<Item = String>) {
        if release.signed.signatures.iter().all(|signature| self.deployers.contains(&signature.key)) {
            self.trusted.extend(keepers);
        } else {
            self.has_others |= keepers.into_iter().next().is_some();
        }
    }

    /// Returns the one key that was added, else the fleet's, else a new one. Its public half may be all that is known.
    pub(super) fn choose(
        mut self,
        session: &Session,
        secrets_key: &SecretsKey,
        what: &str,
    ) -> Result<Box<dyn KeySource>, Problem> {
        if self.trusted.is_empty() {
            self.add_fleet(session)?;
        }
        let why = match &Vec::from_iter(self.trusted)[..] {
            [] if self.has_others => {
                "the fleet's other secrets were signed by keys that may not release here"
            }
            // A new key would be lost with the scratch folder.
            [] if session.has_no_directory() => "no key for secrets is known here",
            [] => return secrets_key.existing_or_new(&session.context),
            [only] => match only.parse() {
                Ok(public) => return Ok(Box::new(FileSource::of_public(public))),
                Err(_) => "a key service protects the secrets",
            },
            _ => "several keys protect the fleet's secrets",
        };
        let todo = "give --secrets-key the public key that `swell fleet key fleet/secrets.key` prints, or command:PROGRAM";
        Err(Problem::not_found(what, format!("there are secrets to seal, and {why}"), todo))
    }

    /// Adds those of all variables and sealed values.
    fn add_fleet(&mut self, session: &Session) -> Result<(), Problem> {
        let all = Select::default();
        for release in
            session.model.components().flat_map(|component| session.model.installed(component, &all))
        {
            let are_variables = matches!(release.role(), Role::VariablesOf(_));
            if !are_variables && !release.is_sealed_values() {
                continue;
            }
            let record = Record::read(release.component(), session.agent(), &session.fleet)?;
            let Some(current) = record.current(release.audience()) else { continue };
            if are_variables {
                self.add(current, keepers_of_variables(&record.variables(release.audience())?));
            } else {
                self.add(current, keeper_of(&current.manifest));
            }
        }
        Ok(())
    }
}

pub(super) fn keepers_of_variables(variables: &Variables) -> BTreeSet<String> {
    let mut keepers = BTreeSet::new();
    for value in variables.values() {
        if let Value::Secret(stored) = value {
            keepers.insert(stored.key.by.clone());
        }
    }
    keepers
}

/// Returns the key that protects the sealed values of a Compose service.
pub(super) fn keeper_of(manifest: &Manifest) -> Option<String> {
    Some(stored_digests(manifest).next()?.key.by)
}

/// Returns the encrypted copies of the digest of sealed values. The first is for the operators' key.
pub(super) fn stored_digests(manifest: &Manifest) -> impl Iterator<Item = Stored> {
    let lines = manifest.definition.as_deref().unwrap_or_default().lines();
    lines.filter_map(|line| serde_json::from_str(line.strip_prefix(SEALED_VALUES_MARK)?).ok())
}

/// Opens the release keys that can decrypt. A signing program cannot, so only files count.
pub(super) fn release_keys(session: &Session) -> Result<Vec<FileSource>, Problem> {
    let passphrases = session.context.passphrases()?;
    let files = session.context.key_files(RoleName::Release).unwrap_or_default();
    Ok(files.iter().filter_map(|path| FileSource::open(path, &passphrases).ok()).collect())
}

#[cfg(test)]
mod tests {
    use groundswell_release::testing::{released, small_fleet};

    use super::*;

    #[test]
    fn only_those_who_may_release_here_choose_the_key_for_secrets() {
        let (keys, bundle) = small_fleet();
        let release = PastRelease::of(released(&bundle, "web", &keys.release).1, &bundle).unwrap();
        let found_by = |deployers: &[PublicKey]| {
            let mut keepers = Keepers::new(deployers, BTreeSet::new());
            keepers.add(&release, ["key".to_owned()]);
            (keepers.trusted.len(), keepers.has_others)
        };
        assert_eq!(found_by(&[release.signed.signatures[0].key]), (1, false));
        assert_eq!(found_by(&[]), (0, true));
    }
}

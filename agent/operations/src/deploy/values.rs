//! The sealed values of a Compose service, as settings that exist only while they are deployed.
//!
//! Their definition holds their digest, so that any checkout can tell whether they have changed. It is encrypted for the
//! operators' key, since a plain one would let every member try passwords. Somebody who has only the public half of that key
//! encrypts it for their own release keys too, and for no others, whose holders may not know the values.
//!
//! Values that are all plain need neither that key nor a digest. They are sealed for the release keys, which compare them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use groundswell_application::{SEALED_VALUES_MARK, VALUES_WITHOUT_DIGEST};
use groundswell_project::compose::Sealed;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::disk::parent;
use groundswell_release::encryption::source::{FileSource, KeySource};
use groundswell_release::keys;
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_settings::folder::Folder;
use groundswell_settings::secrets::{self, About, Stored};
use groundswell_settings::variables::sealing::Sealer;
use groundswell_settings::variables::{Readers, Value, Variables};

use super::UNDEPLOYED;
use super::keepers::{Keepers, keeper_of, release_keys, stored_digests};
use super::parts::Parts;
use crate::catalog::plain_values::{self, Opener};
use crate::catalog::predecessors::Predecessors;
use crate::catalog::variables::fetch_folder;
use crate::secrets_key::{Handover, SecretsKey};
use crate::settings::folder::SettingsFolder;

impl Parts<'_> {
    /// Adds a service's sealed values as the settings `component`, if they have changed. Returns their version.
    pub(super) fn add_values(
        &mut self,
        component: &ComponentName,
        values: &BTreeMap<String, Sealed>,
    ) -> Result<String, Problem> {
        let session = self.session;
        let before = session.predecessors(component, &self.audience);
        let deployers = plain_values::deployers(&session.fleet, &self.audience, component);
        let parts_before = self.contents.built.len();
        let folder = session.path(&format!("{component}.values"));
        let build_key = if values.values().all(|value| value.is_plain) {
            self.write_plain_values(component, values, &before, &deployers, &folder)?
        } else {
            self.write_secret_values(component, values, &before, &deployers, &folder)?
        };
        match build_key {
            Some(key) => {
                let settings = SettingsFolder::at(&folder, Some(component.clone())).open(&session.context)?;
                self.add_settings(&settings, key)?;
            }
            None => self.note_running_rollouts(component),
        }

        let version = match (self.contents.built.get(parts_before), before.in_force.first()) {
            (Some(part), _) => part.release.manifest.version.as_str(),
            (None, Some(release)) => release.manifest.version.as_str(),
            (None, None) => "",
        };
        Ok(version.to_owned())
    }

    /// Writes the settings into `folder`, and returns the key to build them with. Returns `None` if the fleet has them.
    fn write_plain_values(
        &self,
        component: &ComponentName,
        values: &BTreeMap<String, Sealed>,
        before: &Predecessors<'_>,
        deployers: &[PublicKey],
        folder: &Path,
    ) -> Result<Option<SecretsKey>, Problem> {
        let session = self.session;
        let mut wanted = Variables::new();
        for (name, sealed) in values {
            wanted.insert(name.clone(), Value::Plain(String::from_utf8_lossy(&sealed.value).into_owned()));
        }

        let opener =
            Opener::new(session.agent(), &session.fleet, &self.contents.secrets_key, &session.context)?;
        let mut same_trees = Vec::new();
        let mut earlier = Folder::default();
        for release in before.in_force.iter().rev() {
            let Some(released) = fetch_folder(release, session.agent()) else { continue };
            let mut opened = Variables::new();
            opener.open(&mut opened, &released, release);
            if opened == wanted && secrets::names(&released).len() == wanted.len() {
                same_trees.push(release.manifest.tree);
            }
            earlier = released;
        }
        let is_same = |manifest: &Manifest| same_trees.contains(&manifest.tree);
        if !self.needs_release(component, before, is_same) {
            return Ok(None);
        }

        let sealer = Sealer {
            fleet: session.fleet.fleet(),
            census: plain_values::census_of(&session.fleet, UNDEPLOYED)?,
            component,
            boundary: &self.audience,
            readers: &Readers::all_of(&self.audience),
            deployers,
            awaits_deployment: false,
        };
        let mut files = Folder::default();
        let keeper = plain_values::keeper(&files, &earlier, &self.contents.secrets_key, &session.context)?;
        for (name, sealed) in values {
            let text = String::from_utf8_lossy(&sealed.value);
            sealer.seal_plain(&mut files, name, &text, None, keeper.as_deref())?;
        }

        write_file(&folder.join(DEFINITION_FILE), VALUES_WITHOUT_DIGEST.as_bytes())?;
        files.write(folder)?;
        Ok(Some(self.contents.secrets_key.clone()))
    }

    /// Works like [`Self::write_plain_values`].
    fn write_secret_values(
        &mut self,
        component: &ComponentName,
        values: &BTreeMap<String, Sealed>,
        before: &Predecessors<'_>,
        deployers: &[PublicKey],
        folder: &Path,
    ) -> Result<Option<SecretsKey>, Problem> {
        let session = self.session;
        let keeper = self.keeper_of_values(&before.in_force, deployers)?;
        let mut own_keys = if keeper.can_unwrap() { Vec::new() } else { release_keys(session)? };
        own_keys.retain(|key| deployers.iter().any(|deployer| deployer.to_string() == key.id()));
        let mut readers: Vec<&dyn KeySource> = vec![keeper.as_ref()];
        for key in &own_keys {
            readers.push(key);
        }

        let digest = digest_of_values(values);
        let is_same = |manifest: &Manifest| {
            keeper_of(manifest) == Some(keeper.id())
                && digest_in(manifest, &readers).is_some_and(|other| other == digest.0)
        };
        if !self.needs_release(component, before, is_same) {
            return Ok(None);
        }
        let is_unreadable =
            |manifest: &Manifest| keeper_of(manifest).is_some() && digest_in(manifest, &readers).is_none();
        if before.in_force.iter().any(|release| is_unreadable(&release.manifest)) {
            self.contents.warnings.push(format!(
                "no key here can tell whether {component} has changed, so it is released again"
            ));
        }

        write_definition(folder, digest, &readers)?;
        if !keeper.can_unwrap()
            && let Ok(keeper) = keeper.id().parse()
        {
            let temporary = keys::generate()?;
            write_secrets(folder, values, &FileSource::of_key(temporary.clone()))?;
            return Ok(Some(Handover { temporary, keeper }.into()));
        }
        write_secrets(folder, values, keeper.as_ref())?;
        Ok(Some(self.contents.secrets_key.clone()))
    }

    /// Returns the operators' key, of which the public half may be all that is known.
    fn keeper_of_values(
        &self,
        before: &[PastRelease],
        deployers: &[PublicKey],
    ) -> Result<Box<dyn KeySource>, Problem> {
        let session = self.session;
        if let Some(own) = self.contents.secrets_key.existing(&session.context)? {
            return Ok(own);
        }
        let mut keepers = Keepers::new(deployers, BTreeSet::new());
        for release in before {
            keepers.add(release, keeper_of(&release.manifest));
        }
        keepers.choose(session, &self.contents.secrets_key, UNDEPLOYED)
    }
}

fn digest_of_values(values: &BTreeMap<String, Sealed>) -> Digest {
    let mut digests = Vec::new();
    for (name, sealed) in values {
        digests.extend(Digest::of_parts("value", &[name.as_bytes(), &[0], &sealed.value]).0);
        if sealed.is_plain {
            digests.push(0);
        }
    }
    Digest::of_parts("groundswell values", &[&digests])
}

fn digest_in(manifest: &Manifest, readers: &[&dyn KeySource]) -> Option<Vec<u8>> {
    stored_digests(manifest).find_map(|stored| readers.iter().find_map(|key| stored.value("", *key).ok()))
}

fn write_definition(folder: &Path, digest: Digest, readers: &[&dyn KeySource]) -> Result<(), Problem> {
    let mut definition = String::new();
    for key in readers {
        let stored = Stored::new(digest.0.to_vec(), About::now()?, *key)?;
        let line = serde_json::to_string(&stored).expect("BUG: a secret is plain data");
        definition += &format!("{SEALED_VALUES_MARK}{line}\n");
    }
    definition += "kind = \"config\"\n";
    write_file(&folder.join(DEFINITION_FILE), definition.as_bytes())
}

fn write_secrets(
    folder: &Path,
    values: &BTreeMap<String, Sealed>,
    key: &dyn KeySource,
) -> Result<(), Problem> {
    for (name, sealed) in values {
        let about = About { is_unmasked: sealed.is_unmasked, is_plain: sealed.is_plain, ..About::now()? };
        let stored = Stored::new(sealed.value.clone(), about, key)?;
        write_file(&folder.join(secrets::path_of(name)), &stored.to_bytes())?;
    }
    Ok(())
}

pub(super) fn write_file(path: &Path, content: &[u8]) -> Result<(), Problem> {
    fs::create_dir_all(parent(path)).map_err(|error| Problem::writing(path, &error))?;
    fs::write(path, content).map_err(|error| Problem::writing(path, &error))
}

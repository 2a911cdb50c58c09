//! The sealed values of a Compose service, as settings that exist only while they are deployed.
//!
//! Their definition holds their digest, so that any checkout can tell whether they have changed. It is encrypted for the
//! operators' key, since a plain one would let every member try passwords.

use std::collections::BTreeMap;

use groundswell_project::compose::Sealed;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::encryption::source::KeySource;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_settings::secrets::{self, About, Stored};
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::clock::unix_seconds;

use super::UNDEPLOYED;
use super::parts::Parts;
use crate::secrets_key::SecretsKeyArgs;
use crate::settings::folder::FolderArgs;

const DIGEST_MARK: &str = "# digest: ";

fn stored(value: Vec<u8>, is_unmasked: bool, key: &dyn KeySource) -> Result<Stored, Problem> {
    let about = About {
        id: secrets::generate()?,
        set_unix_s: unix_seconds(),
        rotate_every_s: None,
        is_generated: false,
        is_unmasked,
    };
    Stored::new(value, about, key)
}

fn digest_in(manifest: &Manifest, key: &dyn KeySource) -> Option<Vec<u8>> {
    let line = manifest.definition.as_deref()?.lines().find_map(|line| line.strip_prefix(DIGEST_MARK))?;
    serde_json::from_str::<Stored>(line).ok()?.value("", key).ok()
}

impl Parts<'_> {
    pub(super) fn add_values(
        &mut self,
        component: &ComponentName,
        values: &BTreeMap<String, Sealed>,
        named: &SecretsKeyArgs,
    ) -> Result<(), CliError> {
        let session = self.session;
        if session.has_no_directory() && named.existing(&session.context)?.is_none() {
            let why = "values of the Compose project are sealed, and there is no key for secrets here";
            return Err(CliError::new(
                Code::NotFound,
                UNDEPLOYED,
                why,
                "name secrets.key of the fleet directory with --secrets-key",
            ));
        }
        let key = named.existing_or_new(&session.context)?;
        let each = values
            .iter()
            .flat_map(|(name, one)| Digest::of_parts("value", &[name.as_bytes(), &[0], &one.value]).0);
        let digest = Digest::of_parts("groundswell values", &[&each.collect::<Vec<u8>>()]).0.to_vec();
        let before = session.predecessors(component, &self.audience);
        if self.is_there(component, &before, |other| {
            digest_in(other, key.as_ref()).is_some_and(|other| other == digest)
        }) {
            self.unchanged.retain(|one| one != component);
            return Ok(());
        }
        let line = serde_json::to_string(&stored(digest, false, key.as_ref())?)
            .expect("BUG: a secret is plain data");
        let mut files = vec![(
            DEFINITION_FILE.to_owned(),
            format!("{DIGEST_MARK}{line}\nkind = \"config\"\n").into_bytes(),
        )];
        for (name, Sealed { value, is_unmasked }) in values {
            files.push((
                secrets::path_of(name),
                stored(value.clone(), *is_unmasked, key.as_ref())?.to_bytes(),
            ));
        }
        let folder = session.path(&format!("{component}.values"));
        for (path, bytes) in files.iter().map(|(name, bytes)| (folder.join(name), bytes)) {
            let written = std::fs::create_dir_all(path.parent().unwrap_or(&folder))
                .and_then(|()| std::fs::write(&path, bytes));
            written.map_err(|error| Problem::writing(&path, &error))?;
        }
        let settings = FolderArgs::at(&folder, Some(component.clone())).open(&session.context)?;
        self.add_settings(&settings, |build| build.secrets_key = named.clone())
    }
}

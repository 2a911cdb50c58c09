//! Seals secrets for an environment's new name. Its present machines have their keys, but one that joins later gets a key
//! only if the secret's envelope names its environment.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::path::Path;

use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::encryption::DataKey;
use groundswell_release::encryption::envelope::{Envelope, Header};
use groundswell_release::problem::Problem;
use groundswell_release::refill::refill;
use groundswell_release::rollback::{PastRelease, Renaming};
use groundswell_settings::folder::Folder;
use groundswell_settings::overlay::Overlay;
use groundswell_settings::secrets::{name_of, path_of, unreadable};
use groundswell_settings::variables::{Readers, plain};

use super::reissue::Reissuer;
use crate::catalog::plain_values::Opener;
use crate::catalog::{Agent, definition_of};
use crate::rollback::secrets::write_settings;

impl Reissuer<'_> {
    /// Returns `plain`, which repeats `release`, unless it has secrets that are not for all of its machines.
    pub(super) fn reseal(
        &self,
        plain: ReleaseDirectory,
        release: &PastRelease,
        fleet: &FleetBundle,
        scratch: &Path,
        notes: &mut Vec<String>,
    ) -> Result<ReleaseDirectory, Problem> {
        let manifest = plain.manifest();
        let component = &manifest.component;
        let holders = self.agent().holders();
        if holders.is_encrypted(release) == Some(true) {
            if self.renaming.is_some() {
                notes.push(format!("{component} is encrypted for the former name: release it again before a further machine joins"));
            }
            return Ok(plain);
        }
        let is_settings = definition_of(manifest).is_some_and(|definition| definition.is_settings());
        if !is_settings {
            return Ok(plain);
        }
        let Some(census) = fleet.census() else { return Ok(plain) };
        let folder = holders.open(release).and_then(|files| files.folder());
        let Some(mut folder) = folder else {
            let why = format!("no machine that answers has the files of {component}");
            return Err(Problem::not_found(self.what, why, "start one, and repeat this command"));
        };
        if let Some(Renaming { from, to }) = self.renaming
            && folder.overlays.contains_key(&Overlay::Environment(from.clone()))
        {
            let why =
                format!("{component} has an overlay for the environment {from}, which {to} would not get");
            return Err(Problem::refused(
                self.what,
                why,
                "move its files out of the overlay, and publish that first",
            ));
        }
        if unreadable(&folder, (census, &manifest.select)).is_none() {
            return Ok(plain);
        }

        let plain_keys = self.open_plain(&folder, release, fleet)?;
        self.seal_for(&mut folder, manifest, census, plain_keys)?;
        let tree = write_settings(&folder, release.manifest.definition.as_deref(), scratch)?;
        refill(&plain, &tree, &scratch.join("release"))
    }

    fn agent(&self) -> Agent<'_> {
        Agent { daemon: self.daemon, node: &self.survey.node }
    }

    /// Returns the keys of plain variables by the paths of their files. Those need no key for secrets.
    fn open_plain(
        &self,
        folder: &Folder,
        release: &PastRelease,
        fleet: &FleetBundle,
    ) -> Result<BTreeMap<String, DataKey>, Problem> {
        let opener = Opener::new(self.agent(), fleet, self.secrets_key, self.context)?;
        let keys = opener.keys(folder, release);
        if let Some(name) = plain::envelopes(folder).keys().find(|name| !keys.contains_key(*name)) {
            return Err(opener.refusal(self.what, &format!("{name} of {}", release.manifest.component)));
        }
        Ok(keys.into_iter().map(|(name, key)| (path_of(&name), key)).collect())
    }

    fn seal_for(
        &self,
        folder: &mut Folder,
        manifest: &Manifest,
        census: &Census,
        mut plain_keys: BTreeMap<String, DataKey>,
    ) -> Result<(), Problem> {
        let source = LazyCell::new(|| self.secrets_key.needed(self.context));
        let Manifest { component, select, .. } = manifest;
        let readers = Readers::of_folder(folder).unwrap_or_else(|| Readers::all_of(select));
        let machines = self.survey.model.machines(select).filter(|machine| readers.include(machine));
        let recipients: Vec<_> = machines.map(|machine| machine.node).collect();
        for files in folder.overlays.values_mut() {
            for (path, file) in files.iter_mut().filter(|(path, _)| name_of(path).is_some()) {
                let Some(Envelope { binding, content, .. }) = Envelope::parse(&file.bytes) else { continue };
                let key = match (plain_keys.remove(path), &binding.header.kept) {
                    (Some(key), _) => key,
                    (None, Some(kept)) => source.as_ref().map_err(Problem::clone)?.unwrap(kept)?,
                    (None, None) => {
                        let why = format!("only its machines can open {}", file.origin);
                        return Err(Problem::refused(self.what, why, "publish it again first"));
                    }
                };
                if binding.header.is_taken_from_elsewhere(component, &key) {
                    let why = format!("{} was not sealed for {component}, but copied there", file.origin);
                    return Err(Problem::refused(self.what, why, "remove that secret first"));
                }
                let mut header = Header { census: census.version, ..binding.header };
                // The first is that of the release, and any other that of an overlay.
                if let Some(first) = header.audience.selects.first_mut() {
                    first.rings.clone_from(&select.rings);
                }
                let header = header.bound_to(component, &key);
                let whole = Envelope::make(header, &key, census, content, &|| {});
                file.bytes = Envelope::parse(&whole).expect("BUG: it was just made").only_for(&recipients);
            }
        }
        Ok(())
    }
}

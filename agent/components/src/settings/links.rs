//! The links through which a program finds its settings.
//!
//! Each version of a service has its own, in `components/SETTINGS/readers/`, so that old and new code can run side by
//! side with different settings. The shared ones are `current` and `secrets` in `components/SETTINGS/`.

use std::io;
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use groundswell_storage::access::replace_link;

use super::Offer;
use super::rendering::make_folder;
use crate::error::WorkError;
use crate::record::VersionRecord;
use crate::version::Version;
use crate::worker::Worker;

const FILES: &str = "current";
const SECRETS: &str = "secrets";
const READERS: &str = "readers";

#[derive(Clone, Debug)]
pub(crate) struct Links {
    components: PathBuf,
    /// The name of its folder among the readers.
    own: Option<String>,
}

impl Links {
    pub(super) fn shared(data: &Path) -> Self {
        Self { components: data.join("components"), own: None }
    }

    /// An existing unit has the shared path in its own files. So has a process that an earlier agent started, which
    /// another path would restart.
    pub(crate) fn of(
        data: &Path,
        reader: &ComponentName,
        version: Option<&VersionRecord>,
        definition: &Definition,
    ) -> Self {
        let own = version
            .filter(|version| version.trials > 0 && definition.has_process() && definition.unit.is_none());
        Self { own: own.map(|version| folder_name(reader, version.tree)), ..Self::shared(data) }
    }

    pub(super) fn are_shared(&self) -> bool {
        self.own.is_none()
    }

    fn folder(&self, settings: &ComponentName) -> PathBuf {
        let folder = self.components.join(settings.as_str());
        self.own.as_ref().map_or(folder.clone(), |own| folder.join(READERS).join(own))
    }

    pub(crate) fn files(&self, settings: &ComponentName) -> PathBuf {
        self.folder(settings).join(FILES)
    }

    /// Leads to a file for each secret.
    pub(crate) fn secrets(&self, settings: &ComponentName) -> PathBuf {
        self.folder(settings).join(SECRETS)
    }

    pub(super) fn point_at(&self, offer: &Offer) -> io::Result<()> {
        self.point(&offer.component, &offer.files, offer.secrets_folder.as_deref())
    }

    pub(super) fn point(
        &self,
        settings: &ComponentName,
        files: &Path,
        secrets: Option<&Path>,
    ) -> io::Result<()> {
        let (base, folder) = (self.components.join(settings.as_str()), self.folder(settings));
        if self.own.is_some() && !self.files(settings).is_symlink() {
            make_folder(&base.join(READERS), 0o711)?;
            make_folder(&folder, 0o711)?;
        }
        match secrets {
            Some(secrets) => replace_link(&self.secrets(settings), secrets)?,
            None => drop(std::fs::remove_file(self.secrets(settings))),
        }
        // Relative, so that the data folder can be moved.
        let up = Path::new(if self.own.is_some() { "../.." } else { "" });
        let inside = files.strip_prefix(std::path::absolute(base)?).map(|inside| up.join(inside));
        replace_link(&self.files(settings), inside.as_deref().unwrap_or(files))
    }
}

fn folder_name(reader: &ComponentName, tree: Digest) -> String {
    format!("{reader}@{:.16}", tree.to_string())
}

fn cannot_link(settings: &ComponentName, error: &io::Error) -> WorkError {
    WorkError::Blocked(format!("its link to {settings} cannot be made: {error}"))
}

impl Worker {
    pub(super) fn links_of(&self, tree: Digest, definition: &Definition) -> Links {
        Links::of(&self.context.data, &self.context.config.name, self.record.version(tree), definition)
    }

    /// Puts this version's own links right. They stay as they are while the settings are not in place.
    pub(crate) fn link_settings(&self, tree: Digest) -> Result<(), WorkError> {
        let definition = self.context.config.resolve(self.released(tree).as_ref());
        let links = self.links_of(tree, &definition);
        for name in definition.config.iter().filter(|_| !links.are_shared()) {
            let has_files = self.context.statuses.get(name).is_some_and(|status| status.borrow().has_files);
            let linked = match self.offer_for(tree, name) {
                Some(offer) => links.point_at(&offer),
                // A component of another kind has only its files.
                None if has_files => std::path::absolute(Links::shared(&self.context.data).files(name))
                    .and_then(|files| links.point(name, &files, None)),
                None => Ok(()),
            };
            linked.map_err(|error| cannot_link(name, &error))?;
        }
        Ok(())
    }

    /// A version without links of its own moves the shared ones, if they may lead to what another version keeps.
    pub(crate) fn link_shared_settings(&mut self, version: &Version) -> Result<(), WorkError> {
        if !version.links.are_shared() || !version.definition.has_process() {
            return Ok(());
        }
        for name in &version.definition.config {
            let is_kept =
                self.context.statuses.get(name).is_some_and(|status| !status.borrow().kept.is_empty());
            if let Some(offer) = self.offer_for(version.tree, name).filter(|_| is_kept) {
                // The settings' worker follows the status, and must not move them back.
                self.publish();
                version.links.point_at(&offer).map_err(|error| cannot_link(name, &error))?;
            }
        }
        Ok(())
    }

    /// For versions that may still run or be gone back to. The links of all others are removed.
    pub(super) fn tidy_links(&mut self, settings: &ComponentName) {
        let trees: Vec<Digest> = self.linked_trees().into_iter().chain(self.current()).collect();
        // One that fails is tried again before that version starts.
        trees.iter().for_each(|tree| drop(self.link_settings(*tree)));
        self.settings.taken.retain(|(tree, _), _| trees.contains(tree));
        let reader = &self.context.config.name;
        let folder = Links::shared(&self.context.data).folder(settings).join(READERS);
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_own = name.rsplit_once('@').is_some_and(|(of, _)| of == reader.as_str());
            if is_own && trees.iter().all(|tree| folder_name(reader, *tree) != name) {
                // What fails is tried again next time.
                let _ = std::fs::remove_dir_all(entry.path());
            }
        }
    }
}

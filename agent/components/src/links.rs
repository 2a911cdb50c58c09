//! The links through which a program finds its settings.
//!
//! Each version of a service has its own, in `components/SETTINGS/readers/`, so that old and new code can run side by
//! side with different settings. The shared ones are `current` and `secrets` in `components/SETTINGS/`.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use groundswell_config::ComponentConfig;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use groundswell_storage::access::replace_link;

use crate::error::WorkError;
use crate::offer::Offer;
use crate::record::ComponentRecord;
use crate::status::Statuses;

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
    pub(crate) fn shared(data: &Path) -> Self {
        Self { components: data.join("components"), own: None }
    }

    pub(crate) fn are_shared(&self) -> bool {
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

    pub(crate) fn point_at(&self, offer: &Offer) -> io::Result<()> {
        self.point(&offer.component, &offer.files, offer.secrets_folder.as_deref())
    }

    pub(crate) fn point(
        &self,
        settings: &ComponentName,
        files: &Path,
        secrets: Option<&Path>,
    ) -> io::Result<()> {
        let base = self.components.join(settings.as_str());
        let folder = self.folder(settings);
        if self.own.is_some() && !self.files(settings).is_symlink() {
            make_folder(&base.join(READERS), 0o711)?;
            make_folder(&folder, 0o711)?;
        }
        match secrets {
            Some(secrets) => replace_link(&self.secrets(settings), secrets)?,
            None => drop(fs::remove_file(self.secrets(settings))),
        }
        // Relative, so that the data folder can be moved.
        let up = Path::new(if self.own.is_some() { "../.." } else { "" });
        let inside = files.strip_prefix(std::path::absolute(base)?).map(|inside| up.join(inside));
        replace_link(&self.files(settings), inside.as_deref().unwrap_or(files))
    }
}

/// Returns the absolute path.
pub(crate) fn make_folder(path: &Path, mode: u32) -> io::Result<PathBuf> {
    fs::create_dir_all(path)?;
    fs::set_permissions(path, Permissions::from_mode(mode))?;
    std::path::absolute(path)
}

fn folder_name(reader: &ComponentName, tree: Digest) -> String {
    format!("{reader}@{:.16}", tree.to_string())
}

pub(crate) fn cannot_link(settings: &ComponentName, error: &io::Error) -> WorkError {
    WorkError::Blocked(format!("its link to {settings} cannot be made: {error}"))
}

/// A component as a reader of settings: which of them each of its versions is to have.
pub(crate) struct Reader<'a> {
    pub(crate) config: &'a ComponentConfig,
    pub(crate) record: &'a ComponentRecord,
    pub(crate) statuses: &'a Statuses,
    pub(crate) data: &'a Path,
}

impl Reader<'_> {
    /// An existing unit has the shared path in its own files. So has a process that an earlier agent started, which
    /// another path would restart.
    pub(crate) fn links(&self, tree: Digest, definition: &Definition) -> Links {
        let has_own = self.record.trials_of(tree) > 0
            && definition.has_process()
            && definition.runs.existing_unit().is_none();
        Links { own: has_own.then(|| folder_name(&self.config.name, tree)), ..Links::shared(self.data) }
    }

    /// What this version is to have of these settings.
    pub(crate) fn offer_for(&self, tree: Digest, settings: &ComponentName) -> Option<Arc<Offer>> {
        let status = self.statuses.get(settings)?;
        let status = status.borrow();
        let own = (&self.config.name, tree, self.record.trials_of(tree));
        let kept = status.kept.iter().find(|(kept, _)| (&kept.reader, kept.version, kept.trials) == own);
        kept.map(|(_, offer)| Arc::clone(offer)).or_else(|| status.offer.clone())
    }

    /// Puts this version's own links right. They stay as they are while the settings are not in place.
    pub(crate) fn link(&self, tree: Digest) -> Result<(), WorkError> {
        let definition = self.config.resolve(self.record.released(tree).as_ref());
        let links = self.links(tree, &definition);
        for name in definition.config.iter().filter(|_| !links.are_shared()) {
            let has_files = self.statuses.get(name).is_some_and(|status| status.borrow().has_files);
            let linked = match self.offer_for(tree, name) {
                Some(offer) => links.point_at(&offer),
                // A component of another kind has only its files.
                None if has_files => std::path::absolute(Links::shared(self.data).files(name))
                    .and_then(|files| links.point(name, &files, None)),
                None => Ok(()),
            };
            linked.map_err(|error| cannot_link(name, &error))?;
        }
        Ok(())
    }

    /// Puts the links of these versions right, and removes those of all others.
    pub(crate) fn keep_links_of(&self, trees: &[Digest], settings: &ComponentName) {
        // One that fails is tried again before that version starts.
        trees.iter().for_each(|tree| drop(self.link(*tree)));
        let reader = &self.config.name;
        let folder = Links::shared(self.data).folder(settings).join(READERS);
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_own = name.rsplit_once('@').is_some_and(|(of, _)| of == reader.as_str());
            if is_own && trees.iter().all(|tree| folder_name(reader, *tree) != name) {
                // What fails is tried again next time.
                let _ = fs::remove_dir_all(entry.path());
            }
        }
    }
}

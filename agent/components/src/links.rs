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
use groundswell_release::disk::parent;
use groundswell_running::service::systemd::refresh_masks;
use groundswell_settings::variables::read_by;
use groundswell_storage::access::replace_link;

use crate::error::WorkError;
use crate::offer::{Offer, OfferedVariables};
use crate::record::ComponentRecord;
use crate::status::Statuses;

const FILES: &str = "current";
const SECRETS: &str = "secrets";
const READERS: &str = "readers";

/// The place of one set of links: a version's own, or the shared ones.
#[derive(Clone, Debug)]
pub(crate) struct Links {
    components: PathBuf,
    /// The name of its folder among the readers, or `None` for the shared links.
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
        match &self.own {
            Some(name) => folder.join(READERS).join(name),
            None => folder,
        }
    }

    /// Returns the link to the files of these settings.
    pub(crate) fn files(&self, settings: &ComponentName) -> PathBuf {
        self.folder(settings).join(FILES)
    }

    /// Returns the link to a folder that has a file for each secret.
    pub(crate) fn secrets(&self, settings: &ComponentName) -> PathBuf {
        self.folder(settings).join(SECRETS)
    }

    pub(crate) fn point_at(&self, offer: &Offer) -> io::Result<()> {
        self.point(&offer.component, &offer.files, offer.secrets_folder.as_deref())?;
        if offer.secrets_folder.is_some() {
            refresh_masks(parent(&self.components));
        }
        Ok(())
    }

    /// Points the two links for these settings at `files` and `secrets`.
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

        if let Some(secrets) = secrets {
            replace_link(&self.secrets(settings), secrets)?;
        } else {
            // There may be no link to remove.
            let _ = fs::remove_file(self.secrets(settings));
        }

        // The link is relative where possible, so that the data folder can be moved.
        let up_to_base = Path::new(if self.are_shared() { "" } else { "../.." });
        let target = match files.strip_prefix(std::path::absolute(base)?) {
            Ok(inside) => up_to_base.join(inside),
            Err(_) => files.to_owned(),
        };
        replace_link(&self.files(settings), &target)
    }
}

/// Returns where the agent itself finds a secret of the current version of these settings.
pub fn secret_path(data: &Path, settings: &ComponentName, name: &str) -> PathBuf {
    Links::shared(data).secrets(settings).join(name)
}

/// Creates a folder with this mode, and returns its absolute path.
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
    /// Returns the links that this version uses.
    ///
    /// An existing unit uses the shared ones, since it has their path in its own files. So does a process that an
    /// earlier agent started, which another path would restart.
    pub(crate) fn links(&self, tree: Digest, definition: &Definition) -> Links {
        let has_own = self.record.trials_of(tree) > 0
            && definition.has_process()
            && definition.runs.existing_unit().is_none();
        Links { own: has_own.then(|| folder_name(&self.config.name, tree)), ..Links::shared(self.data) }
    }

    /// Returns what this version is to have of these settings: those that it keeps, or else the current ones.
    pub(crate) fn offer_for(&self, tree: Digest, settings: &ComponentName) -> Option<Arc<Offer>> {
        let status = self.statuses.get(settings)?;
        let status = status.borrow();
        let trials = self.record.trials_of(tree);
        for (kept, offer) in &status.kept {
            if kept.reader == self.config.name && kept.version == tree && kept.trials == trials {
                return Some(Arc::clone(offer));
            }
        }
        status.offer.clone()
    }

    /// Returns the component that has the variables of this version's application, should there be any.
    pub(crate) fn variables_source(&self, tree: Digest) -> Option<ComponentName> {
        read_by(&self.config.name, &self.config.resolve(Some(&self.record.released(tree)?)))
    }

    /// Returns the variables that this version is to have from `source`. Those of `agent.toml` win over them.
    pub(crate) fn variables(&self, tree: Digest, source: &ComponentName) -> OfferedVariables {
        let offer = self.offer_for(tree, source);
        let mut variables = offer.and_then(|offer| offer.variables.clone()).unwrap_or_default();
        for name in self.config.environment.keys() {
            variables.plain.remove(name);
            variables.secrets.remove(name);
        }
        variables
    }

    /// Updates this version's own links. They stay as they are while the settings are not in place.
    pub(crate) fn link(&self, tree: Digest) -> Result<(), WorkError> {
        let definition = self.config.resolve(self.record.released(tree).as_ref());
        let links = self.links(tree, &definition);
        if links.are_shared() {
            return Ok(());
        }
        for settings in &definition.config {
            self.link_settings(&links, tree, settings).map_err(|error| cannot_link(settings, &error))?;
        }
        Ok(())
    }

    fn link_settings(&self, links: &Links, tree: Digest, settings: &ComponentName) -> io::Result<()> {
        let has_files = self.statuses.get(settings).is_some_and(|status| status.borrow().has_files);
        if let Some(offer) = self.offer_for(tree, settings) {
            links.point_at(&offer)?;
        } else if has_files {
            // A component of another kind has only its files.
            let files = std::path::absolute(Links::shared(self.data).files(settings))?;
            links.point(settings, &files, None)?;
        }
        Ok(())
    }

    /// Updates the links of these versions, and removes those of all others.
    pub(crate) fn keep_links_of(&self, trees: &[Digest], settings: &ComponentName) {
        for tree in trees {
            // One that fails is tried again before that version starts.
            let _ = self.link(*tree);
        }

        let reader = &self.config.name;
        let folder = Links::shared(self.data).folder(settings).join(READERS);
        let Ok(entries) = fs::read_dir(folder) else { return };
        for entry in entries.filter_map(Result::ok) {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_own = name.rsplit_once('@').is_some_and(|(owner, _)| owner == reader.as_str());
            let is_in_use = trees.iter().any(|tree| folder_name(reader, *tree) == name);
            if is_own && !is_in_use {
                // What fails is tried again next time.
                let _ = fs::remove_dir_all(entry.path());
            }
        }
    }
}

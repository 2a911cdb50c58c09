//! Finds and reads the folder of settings that a command means.

use std::fmt::Display;
use std::fs::File;
use std::path::{Path, PathBuf};

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::{Definition, DefinitionSource, read_text};
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::encryption::release::KEYS_FILE;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_settings::check::{Findings, check};
use groundswell_settings::folder::{self, Folder, PUBLISHED_FILE};
use groundswell_settings::overlay::Overlay;
use groundswell_settings::unsealed;

use super::publish::Published;
use crate::context::{Context, option};
use crate::members::find_node;
use crate::release::overlays::name_machines;

/// Names a folder of settings.
#[derive(Clone, Debug)]
pub struct SettingsFolder {
    /// Without it, the working directory is meant, or the only folder of settings in it.
    pub tree: Option<PathBuf>,
    /// Without it, [`Settings::component`] finds the name.
    pub component: Option<ComponentName>,
}

/// A folder of settings that has been read, with its definition and its fleet.
pub struct Settings {
    pub path: PathBuf,
    pub folder: Folder,
    pub(super) definition: Definition,
    /// The command's context, with the fleet directory that goes with the folder.
    pub context: Context,
    /// The fleet's documents, if there is a fleet directory.
    pub fleet: Option<FleetBundle>,
    component: Option<ComponentName>,
    /// The lock that makes two commands on one folder take turns.
    _lock: Option<File>,
}

/// Returns whether the folder has a definition with `kind = "config"`.
fn is_settings(path: &Path) -> bool {
    let Ok(text) = read_text(&path.join(DEFINITION_FILE)) else { return false };
    let Ok(table) = text.parse::<toml::Table>() else { return false };
    table.get("kind").and_then(toml::Value::as_str) == Some("config")
}

/// Returns the folders of settings right inside `parent`, sorted. What cannot be read is left out.
fn folders_in(parent: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(parent) else { return Vec::new() };
    let mut paths: Vec<PathBuf> = entries.filter_map(Result::ok).map(|entry| entry.path()).collect();
    paths.retain(|path| is_settings(path));
    paths.sort();
    paths
}

/// Returns the working directory if it holds settings, or else the only folder of settings in it.
fn find_folder() -> Result<PathBuf, Problem> {
    if is_settings(Path::new(".")) {
        return Ok(".".into());
    }
    let folders = folders_in(Path::new("."));
    let found: Vec<&str> = folders.iter().filter_map(|path| path.file_name()?.to_str()).collect();
    let what = "cannot tell which settings are meant";
    match &found[..] {
        [only] => Ok(only.into()),
        [] => Err(Problem::not_found(
            what,
            "no directory here has a component.toml with kind = \"config\"",
            "write one, or name its directory with --tree",
        )),
        several => {
            Err(Problem::usage(what, format!("there are {}", several.join(", ")), "name one with --tree"))
        }
    }
}

/// Reads a folder of settings, or a release of one.
pub fn read(path: &Path) -> Result<Folder, Problem> {
    if !ReleaseDirectory::is_at(path) {
        return Folder::read_source(path);
    }

    let release = ReleaseDirectory::open(path)?;
    let mut folder = Folder::default();
    let tree = release.read_tree()?;
    let unusable = |why: &dyn Display| {
        Problem::bad_input(format!("cannot read {}", path.display()), why, "name a settings directory")
    };

    for entry in tree.entries().iter().filter(|entry| entry.path.as_str() != DEFINITION_FILE) {
        let origin = entry.path.as_str().to_owned();
        if origin == KEYS_FILE {
            return Err(unusable(&"it is encrypted"));
        }
        let is_executable = matches!(entry.kind, groundswell_delta::EntryKind::File { executable: true, .. });
        if let Some(bytes) = release.read_file(&tree, &origin)? {
            folder.insert(folder::File { origin, bytes, is_executable }).map_err(|why| unusable(&why))?;
        }
    }
    Ok(folder)
}

/// Locks the folder, waiting for another command if need be. A folder that cannot be locked is used without a lock.
fn lock(path: &Path, context: &Context) -> Option<File> {
    let folder = File::open(path).ok()?;
    if matches!(folder.try_lock(), Err(std::fs::TryLockError::WouldBlock)) {
        context.observer.alert(&format!("waiting for another command on {}", path.display()));
        folder.lock().ok()?;
    }
    Some(folder)
}

impl SettingsFolder {
    /// Returns the folders of settings right inside `project`.
    pub fn inside(project: &Path) -> Vec<Self> {
        folders_in(project).iter().map(|path| Self::at(path, None)).collect()
    }

    pub fn at(path: &Path, component: Option<ComponentName>) -> Self {
        Self { tree: Some(path.to_owned()), component }
    }

    /// Returns the folder for `swell flag`, which among several folders means the one called `flags`.
    pub fn for_flags(&self) -> Self {
        let flags = Path::new("flags");
        if self.tree.is_none() && is_settings(flags) && !is_settings(Path::new(".")) {
            return Self::at(flags, self.component.clone());
        }
        self.clone()
    }

    fn path(&self) -> Result<PathBuf, Problem> {
        match &self.tree {
            Some(path) => Ok(path.clone()),
            None => find_folder(),
        }
    }

    /// Locks and reads the folder, for a command that changes it.
    pub fn lock(&self, context: &Context) -> Result<Settings, Problem> {
        let path = self.path()?;
        if ReleaseDirectory::is_at(&path) {
            let what = format!("cannot change {}", path.display());
            return Err(Problem::usage(
                what,
                "it is a built release",
                "name the directory that it was built from",
            ));
        }
        let lock = lock(&path, context);
        Ok(Settings { _lock: lock, ..self.open_at(path, context)? })
    }

    /// Reads the folder, which may also be a built release.
    pub fn open(&self, context: &Context) -> Result<Settings, Problem> {
        self.open_at(self.path()?, context)
    }

    fn open_at(&self, path: PathBuf, context: &Context) -> Result<Settings, Problem> {
        let mut component = self.component.clone();
        let definition_path = path.join(DEFINITION_FILE);
        let definition = if ReleaseDirectory::is_at(&path) {
            let release = ReleaseDirectory::open(&path)?;
            let manifest = release.manifest();
            component.get_or_insert_with(|| manifest.component.clone());
            Definition::of(manifest)
        } else if path.is_dir() && !definition_path.exists() {
            None
        } else {
            Some(DefinitionSource::read(&definition_path, &path)?.definition)
        };
        let definition = definition.filter(Definition::is_settings).ok_or_else(|| {
            let what = format!("{} is not a settings directory", path.display());
            let why = "they have kind = \"config\" and no program";
            Problem::bad_input(what, why, "write kind = \"config\" into its component.toml")
        })?;

        let context = context.beside(&path).above(&path);
        let fleet = if context.has_directory() { Some(context.directory.read_bundle()?) } else { None };
        let mut folder = read(&path)?;
        name_machines(&mut folder, fleet.as_ref(), &context.directory);
        Ok(Settings { component, path, folder, definition, context, fleet, _lock: None })
    }
}

impl Settings {
    pub(crate) fn published_path(&self) -> PathBuf {
        self.path.join(PUBLISHED_FILE)
    }

    /// Returns the command that publishes this folder.
    pub fn publish_command(&self) -> String {
        let is_found = find_folder().is_ok_and(|found| found == self.path);
        format!("config publish{}", if is_found { String::new() } else { option("--tree", &self.path) })
    }

    /// Returns the component's name: from the options, the definition, the last publication, or else the folder.
    pub fn component(&self) -> Result<ComponentName, Problem> {
        if let Some(name) = self.component.as_ref().or(self.definition.name.as_ref()) {
            return Ok(name.clone());
        }
        if let Ok(Some(published)) = Published::read(&self.published_path()) {
            return Ok(published.component);
        }
        self.name_of_folder().ok_or_else(|| {
            let why = "the directory's name is not a valid component name";
            Problem::usage("cannot tell which component this is", why, "add --component")
        })
    }

    fn name_of_folder(&self) -> Option<ComponentName> {
        let path = self.path.canonicalize().ok()?;
        ComponentName::new(path.file_name()?.to_str()?).ok()
    }

    pub fn check(&self) -> Findings {
        let census = self.fleet.as_ref().and_then(FleetBundle::census);
        let everybody = Select::default();
        let mut findings =
            check(&self.folder, &self.definition, census.map(|census| (census.as_ref(), &everybody)));
        findings.mistakes.extend(unsealed::credentials(&self.folder, &self.path));
        findings
    }

    pub(super) fn find_node(&self, text: &str) -> Result<NodeId, Problem> {
        let directory = &self.context.directory;
        match &self.fleet {
            Some(fleet) => find_node(text, fleet, directory),
            None => find_node(text, &directory.read_bundle()?, directory),
        }
    }

    /// Gives the overlay of a machine that machine's id, in place of its name.
    pub fn resolve(&self, overlay: Overlay) -> Result<Overlay, Problem> {
        match overlay {
            Overlay::Machine(name) => Ok(Overlay::Machine(self.find_node(&name)?.to_string())),
            other => Ok(other),
        }
    }
}

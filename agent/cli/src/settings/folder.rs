//! Finds and reads the folder of settings that a command means.

use std::fs::File;
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::{ComponentName, is_label};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::{Definition, DefinitionSource, read_text};
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::encryption::release::KEYS_FILE;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_settings::check::{Findings, check};
use groundswell_settings::folder::{self, Folder, PUBLISHED_FILE};
use groundswell_settings::overlay::Overlay;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::prompt;

use crate::context::Context;
use crate::context::option;
use crate::members::find_nodes;
use crate::release::build_args::parse_component;
use crate::release::overlays::name_machines;

#[derive(Args, Clone, Debug)]
pub(crate) struct FolderArgs {
    /// The folder of settings [default: this one, or the only one in it]
    #[arg(long, value_name = "DIR")]
    tree: Option<PathBuf>,
    /// The component [default: as last published, else the folder's name]
    #[arg(long, value_parser = parse_component)]
    component: Option<ComponentName>,
}

#[derive(Args, Clone, Debug)]
#[group(multiple = false)]
pub(crate) struct OverlayArgs {
    /// Only for the machines of this ring: the overlay of that environment
    #[arg(long, alias = "environment", value_name = "RING", value_parser = parse_label)]
    ring: Option<String>,
    /// Only for the machines of this zone
    #[arg(long, value_name = "ZONE", value_parser = parse_label)]
    zone: Option<String>,
    /// Only for the machines of this class
    #[arg(long, value_name = "CLASS", value_parser = parse_label)]
    class: Option<String>,
    /// Only for this machine: its name, or the beginning of its id
    #[arg(long, value_name = "MACHINE")]
    machine: Option<String>,
}

fn parse_label(text: &str) -> Result<String, String> {
    let is_usable = is_label(text) && !text.contains('/') && !text.starts_with('.');
    is_usable
        .then(|| text.to_owned())
        .ok_or_else(|| "this cannot be the name of an overlay's folder".to_owned())
}

pub(crate) struct Settings {
    pub(crate) path: PathBuf,
    pub(crate) folder: Folder,
    pub(super) definition: Definition,
    /// With the fleet directory that goes with the folder.
    pub(super) context: Context,
    /// `None` without a fleet directory.
    pub(super) fleet: Option<FleetBundle>,
    component: Option<ComponentName>,
    /// Two commands on one folder take turns.
    _lock: Option<File>,
}

fn is_settings(path: &Path) -> bool {
    read_text(&path.join(DEFINITION_FILE))
        .ok()
        .and_then(|text| text.parse::<toml::Table>().ok())
        .is_some_and(|table| table.get("kind").and_then(toml::Value::as_str) == Some("config"))
}

fn find_folder() -> Result<PathBuf, Problem> {
    if is_settings(Path::new(".")) {
        return Ok(".".into());
    }
    let entries = std::fs::read_dir(".").into_iter().flatten().flatten();
    let mut found: Vec<String> = entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .filter(|name| is_settings(Path::new(name)))
        .collect();
    found.sort();
    let what = "cannot tell which settings are meant";
    match &found[..] {
        [one] => Ok(one.into()),
        [] => Err(Problem::not_found(
            what,
            "no folder here has a component.toml with kind = \"config\"",
            "write one, or name its folder with --tree",
        )),
        several => {
            Err(Problem::usage(what, format!("there are {}", several.join(", ")), "name one with --tree"))
        }
    }
}

/// A folder of settings, or a release of one.
pub(crate) fn read(path: &Path) -> Result<Folder, Problem> {
    if !ReleaseDirectory::is_at(path) {
        return Folder::read_source(path);
    }
    let release = ReleaseDirectory::open(path)?;
    let mut folder = Folder::default();
    let tree = release.read_tree()?;
    let unusable = |why: String| {
        Problem::bad_input(format!("cannot read {}", path.display()), why, "name a folder of settings")
    };
    for entry in tree.entries().iter().filter(|entry| entry.path.as_str() != DEFINITION_FILE) {
        let origin = entry.path.as_str().to_owned();
        if origin == KEYS_FILE {
            return Err(unusable("it is encrypted".to_owned()));
        }
        let is_executable = matches!(entry.kind, groundswell_delta::EntryKind::File { executable: true, .. });
        if let Some(bytes) = release.read_file(&tree, &origin)? {
            folder.insert(folder::File { origin, bytes, is_executable }).map_err(unusable)?;
        }
    }
    Ok(folder)
}

fn lock(path: &Path) -> Option<File> {
    let folder = File::open(path).ok()?;
    if matches!(folder.try_lock(), Err(std::fs::TryLockError::WouldBlock)) {
        prompt::print_note(&format!("waiting for another command on {}", path.display()));
        folder.lock().ok()?;
    }
    Some(folder)
}

impl FolderArgs {
    /// The folders of settings right inside `project`.
    pub(crate) fn inside(project: &Path) -> Vec<Self> {
        let entries = std::fs::read_dir(project).into_iter().flatten().flatten();
        let mut paths: Vec<PathBuf> =
            entries.map(|entry| entry.path()).filter(|path| is_settings(path)).collect();
        paths.sort();
        paths.iter().map(|path| Self::at(path, None)).collect()
    }

    pub(crate) fn at(path: &Path, component: Option<ComponentName>) -> Self {
        Self { tree: Some(path.to_owned()), component }
    }

    /// Of several folders, that with the name `flags` is meant.
    pub(super) fn for_flags(&self) -> Self {
        let named =
            Some(PathBuf::from("flags")).filter(|path| is_settings(path) && !is_settings(Path::new(".")));
        Self { tree: self.tree.clone().or(named), ..self.clone() }
    }

    /// For a command that changes the folder.
    pub(crate) fn lock(&self, context: &Context) -> Result<Settings, CliError> {
        let path = self.tree.clone().map_or_else(find_folder, Ok)?;
        if ReleaseDirectory::is_at(&path) {
            let what = format!("cannot change {}", path.display());
            return Err(CliError::new(
                Code::Usage,
                what,
                "it is a built release",
                "name the folder that it was built from",
            ));
        }
        let lock = lock(&path);
        Ok(Settings { _lock: lock, ..self.open_at(path, context)? })
    }

    pub(crate) fn open(&self, context: &Context) -> Result<Settings, CliError> {
        self.open_at(self.tree.clone().map_or_else(find_folder, Ok)?, context)
    }

    fn open_at(&self, path: PathBuf, context: &Context) -> Result<Settings, CliError> {
        let (definition, released) =
            match ReleaseDirectory::is_at(&path).then(|| ReleaseDirectory::open(&path)).transpose()? {
                Some(release) => {
                    let manifest = release.manifest();
                    (
                        manifest.definition.as_deref().and_then(|text| Definition::parse(text).ok()),
                        Some(manifest.component.clone()),
                    )
                }
                None if path.is_dir() && !path.join(DEFINITION_FILE).exists() => (None, None),
                None => (Some(DefinitionSource::read(&path.join(DEFINITION_FILE), &path)?.definition), None),
            };
        let definition = definition.filter(Definition::is_settings).ok_or_else(|| {
            let what = format!("{} is no folder of settings", path.display());
            let why = "they have kind = \"config\" and no program";
            CliError::new(Code::BadInput, what, why, "write kind = \"config\" into its component.toml")
        })?;
        let context = context.beside(&path);
        let fleet = context.has_directory().then(|| context.directory.read_bundle()).transpose()?;
        let mut folder = read(&path)?;
        name_machines(&mut folder, fleet.as_ref(), &context.directory);
        Ok(Settings {
            component: self.component.clone().or(released),
            path,
            folder,
            definition,
            context,
            fleet,
            _lock: None,
        })
    }
}

impl Settings {
    pub(crate) fn published_path(&self) -> PathBuf {
        self.path.join(PUBLISHED_FILE)
    }

    /// The command that publishes this folder.
    pub(super) fn publish_command(&self) -> String {
        let is_found = find_folder().is_ok_and(|found| found == self.path);
        format!("config publish{}", if is_found { String::new() } else { option("--tree", &self.path) })
    }

    pub(crate) fn component(&self) -> Result<ComponentName, CliError> {
        let published = || {
            super::publish::Published::read(&self.published_path()).ok().flatten().map(|one| one.component)
        };
        let of_folder = || ComponentName::new(self.path.canonicalize().ok()?.file_name()?.to_str()?).ok();
        self.component
            .clone()
            .or_else(|| self.definition.name.clone())
            .or_else(published)
            .or_else(of_folder)
            .ok_or_else(|| {
                CliError::new(
                    Code::Usage,
                    "cannot tell which component this is",
                    "the folder's name is no component's",
                    "add --component",
                )
            })
    }

    pub(super) fn check(&self) -> Findings {
        let census = self.fleet.as_ref().and_then(FleetBundle::census);
        let all = Select::default();
        check(&self.folder, &self.definition, census.map(|census| (census.as_ref(), &all)))
    }

    pub(super) fn find_node(&self, text: &str) -> Result<groundswell_protocol::identity::NodeId, Problem> {
        let fleet = self.fleet.clone().map_or_else(|| self.context.directory.read_bundle(), Ok)?;
        Ok(find_nodes(&[text.to_owned()], &fleet, &self.context.directory)?[0])
    }

    /// `None` if the options name none.
    pub(super) fn overlay(&self, args: &OverlayArgs) -> Result<Option<Overlay>, Problem> {
        let OverlayArgs { ring, zone, class, machine } = args.clone();
        let machine = machine
            .map(|text| self.find_node(&text))
            .transpose()?
            .map(|node| Overlay::Machine(node.to_string()));
        Ok(ring
            .map(Overlay::Environment)
            .or(zone.map(Overlay::Zone))
            .or(class.map(Overlay::Class))
            .or(machine))
    }
}

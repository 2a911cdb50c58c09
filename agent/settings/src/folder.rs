//! A folder of settings, in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::{Census, Enrolment, Labels};
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::contents::{holds_key, refuse_backup, refuse_keys};
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::disk::read_bounded;
use groundswell_release::ignoring::Ignoring;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::{DEFINITION_FILE, is_executable};

use crate::formats::{Document, Format, decode};
use crate::overlay::{Machine, Overlay};
use crate::{Mistake, secret_files};

/// Notes which release the folder was last published as.
pub const PUBLISHED_FILE: &str = ".published";
pub const FILE_BYTES_MAX: usize = 4 << 20;
const FILES_MAX: usize = 20_000;
/// Without the keys of sealed secrets, which grow with the fleet.
const BYTES_MAX: usize = 64 << 20;
const DEPTH_MAX: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// Where it was read, from the top of the folder.
    pub origin: String,
    pub bytes: Vec<u8>,
    pub is_executable: bool,
}

/// Without `component.toml`, which comes with the manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Folder {
    pub overlays: BTreeMap<Overlay, BTreeMap<String, File>>,
}

/// What version control, editors and file managers leave, and the note of the last publication.
fn is_left_out(name: &str) -> bool {
    let is_editors =
        name.ends_with('~') || name.starts_with(".#") || name.starts_with('.') && name.ends_with(".swp");
    is_editors
        || name.starts_with(".git")
        || name.starts_with("._")
        || [".hg", ".svn", ".idea", ".vscode", ".DS_Store", "Thumbs.db", PUBLISHED_FILE].contains(&name)
}

fn unusable(path: &Path, why: impl Into<String>, todo: &str) -> Problem {
    Problem::bad_input(format!("cannot use {}", path.display()), why, todo)
}

impl File {
    pub(crate) fn parse(&self, format: Format) -> Result<Document, Mistake> {
        decode(&self.bytes).and_then(|text| format.parse(text)).map_err(|why| Mistake::new(&self.origin, why))
    }
}

impl Folder {
    /// Reads the operators' folder: without what stays out of a release, and refusing what none may carry.
    pub fn read_source(top: &Path) -> Result<Self, Problem> {
        let folder = Self::read_without(top, Some(Ignoring::new(top)))?;
        folder.files().try_for_each(|(.., file)| refuse_backup(top, &file.origin))?;
        let keys = folder.files().filter(|(.., file)| holds_key(file.bytes.as_slice()).unwrap_or(false));
        refuse_keys(top, keys.map(|(.., file)| file.origin.clone()).collect())?;
        Ok(folder)
    }

    /// Reads the files of a release.
    pub fn read(top: &Path) -> Result<Self, Problem> {
        Self::read_without(top, None)
    }

    /// Follows symbolic links.
    fn read_without(top: &Path, mut ignoring: Option<Ignoring>) -> Result<Self, Problem> {
        let mut folder = Self::default();
        let mut unread = vec![String::new()];
        let mut files = 0;
        let mut total = 0;
        while let Some(within) = unread.pop() {
            let path = top.join(&within);
            let entered = ignoring.iter_mut().try_for_each(|one| one.enter(Path::new(&within)));
            entered.map_err(|error| Problem::reading(&path, &error))?;
            for entry in fs::read_dir(&path).map_err(|error| Problem::reading(&path, &error))? {
                let entry = entry.map_err(|error| Problem::reading(&path, &error))?;
                let path = entry.path();
                let inner = Path::new(&within).join(entry.file_name());
                if ignoring.as_ref().is_some_and(|one| one.leaves_out(&inner, path.is_dir())) {
                    continue;
                }
                let name = entry.file_name().into_string();
                let name = name.map_err(|_| unusable(&path, "its name is not UTF-8", "rename it"))?;
                let origin = format!("{within}{name}");
                if is_left_out(&name) || origin == DEFINITION_FILE || ReleaseDirectory::is_at(&path) {
                    continue;
                }
                let found = fs::metadata(&path).map_err(|error| Problem::reading(&path, &error))?;
                files += 1;
                if found.is_dir() {
                    check_folder(&path, &origin)?;
                    unread.push(origin + "/");
                } else {
                    let is_secret =
                        Overlay::split(&origin).is_ok_and(|(_, name)| secret_files::name_of(name).is_some());
                    let bytes = read_bounded(
                        &path,
                        if is_secret { secret_files::FILE_BYTES_MAX } else { FILE_BYTES_MAX },
                    )?;
                    total += bytes.len().min(secret_files::VALUE_BYTES_MAX * 4);
                    let file =
                        File { origin, bytes, is_executable: is_executable(found.permissions().mode()) };
                    folder.insert(file).map_err(|why| unusable(&path, why, "move it"))?;
                }
                if files > FILES_MAX || total > BYTES_MAX {
                    let why = format!("settings have at most {FILES_MAX} files and {} MiB", BYTES_MAX >> 20);
                    return Err(unusable(
                        top,
                        why,
                        "release large files as a component of the kind application",
                    ));
                }
            }
        }
        Ok(folder)
    }

    pub fn insert(&mut self, file: File) -> Result<(), String> {
        let (overlay, name) = Overlay::split(&file.origin)?;
        let name = name.to_owned();
        match self.overlays.entry(overlay).or_default().insert(name, file) {
            Some(other) => Err(format!("{} is for the same machines", other.origin)),
            None => Ok(()),
        }
    }

    /// Each with its overlay and its name inside that.
    pub fn files(&self) -> impl Iterator<Item = (&Overlay, &str, &File)> {
        let inside = self.overlays.iter();
        inside
            .flat_map(|(overlay, files)| files.iter().map(move |(name, file)| (overlay, name.as_str(), file)))
    }

    /// For each name, the files that apply to the machine, in their order.
    pub fn layers(&self, machine: &Machine) -> BTreeMap<&str, Vec<&File>> {
        let mut all: BTreeMap<&str, Vec<&File>> = BTreeMap::new();
        for (name, file) in
            machine.overlays().iter().filter_map(|overlay| self.overlays.get(overlay)).flatten()
        {
            all.entry(name).or_default().push(file);
        }
        all
    }

    /// Gives the overlays of machines their whole ids. Those that `find` does not know stay as they are.
    pub fn name_machines(&mut self, find: impl Fn(&str) -> Option<NodeId>) {
        for (overlay, files) in std::mem::take(&mut self.overlays) {
            let node = if let Overlay::Machine(name) = &overlay { find(name) } else { None };
            let overlay = node.map_or(overlay, |node| Overlay::Machine(node.to_string()));
            self.overlays.entry(overlay).or_default().extend(files);
        }
    }

    /// `top` must be an empty folder.
    pub fn write(&self, top: &Path) -> Result<(), Problem> {
        for (overlay, name, file) in self.files() {
            let path = top.join(overlay.path(name));
            let mode = fs::Permissions::from_mode(if file.is_executable { 0o755 } else { 0o644 });
            let written =
                path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(&path, &file.bytes));
            written
                .and_then(|()| fs::set_permissions(&path, mode))
                .map_err(|error| Problem::writing(&path, &error))?;
            // Whatever the umask, or the release would have private folders.
            for folder in path.ancestors().skip(1).take_while(|folder| *folder != top) {
                fs::set_permissions(folder, fs::Permissions::from_mode(0o755))
                    .map_err(|error| Problem::writing(folder, &error))?;
            }
        }
        Ok(())
    }

    /// One machine for each set of overlays. Without a census, one for each overlay alone.
    pub fn machines(&self, fleet: Option<(&Census, &Select)>) -> Vec<Machine> {
        let all: Vec<Machine> = match fleet {
            Some((census, select)) => {
                let chosen = census.members.iter().filter(|member| select.includes(census, member));
                let machine = |one: Enrolment| Machine {
                    node: Some(one.node),
                    labels: Labels { zone: one.zone, ring: one.ring, class: one.class },
                };
                chosen.filter_map(|member| census.enrolment(member)).map(machine).collect()
            }
            None => self.overlays.keys().chain([&Overlay::Base]).map(machine_of).collect(),
        };
        let mut seen = BTreeSet::new();
        all.into_iter().filter(|machine| seen.insert(self.overlays_of(machine))).collect()
    }

    pub(crate) fn overlays_of(&self, machine: &Machine) -> Vec<Overlay> {
        let applies = |overlay: &Overlay| *overlay != Overlay::Base && self.overlays.contains_key(overlay);
        machine.overlays().into_iter().filter(applies).collect()
    }
}

fn machine_of(overlay: &Overlay) -> Machine {
    let mut machine = Machine::default();
    match overlay.clone() {
        Overlay::Base => {}
        Overlay::Environment(name) => machine.labels.ring = name,
        Overlay::Zone(name) => machine.labels.zone = name,
        Overlay::Class(name) => machine.labels.class = name,
        Overlay::Machine(id) => machine.node = id.parse().ok(),
    }
    machine
}

fn check_folder(path: &Path, origin: &str) -> Result<(), Problem> {
    if origin.matches('/').count() > DEPTH_MAX {
        return Err(unusable(
            path,
            "its folders are nested too deeply",
            "look for a link that leads in a circle",
        ));
    }
    Ok(())
}

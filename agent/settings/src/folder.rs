//! A folder of settings in memory: reading it, writing it, and finding the files that apply to a machine.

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
use crate::overlay::{Machine, Overlay, PathError};
use crate::{Mistake, secret_files};

/// Notes which release the folder was last published as.
pub const PUBLISHED_FILE: &str = ".published";
/// Has the plain variables of an application, as JSON. Without an extension, it is not rewritten on its way.
pub(crate) const VARIABLES_FILE: &str = "application-variables";
pub const FILE_BYTES_MAX: usize = 4 << 20;
const FILES_MAX: usize = 20_000;
/// How large all files may be together.
const BYTES_MAX: usize = 64 << 20;
/// One file counts at most this much towards [`BYTES_MAX`]. That leaves out sealed secrets' keys, which grow with
/// the fleet.
const COUNTED_BYTES_MAX: usize = secret_files::VALUE_BYTES_MAX * 4;
const DEPTH_MAX: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// Where it was read, from the top of the folder.
    pub origin: String,
    pub bytes: Vec<u8>,
    pub is_executable: bool,
}

/// The files of a folder, by overlay and name. `component.toml` is not among them, since it comes with the manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Folder {
    pub overlays: BTreeMap<Overlay, BTreeMap<String, File>>,
}

/// Recognises what version control, editors and file managers leave, and the note of the last publication.
fn is_left_out(name: &str) -> bool {
    let is_editors =
        name.ends_with('~') || name.starts_with(".#") || name.starts_with('.') && name.ends_with(".swp");
    is_editors
        || name.starts_with(".git")
        || name.starts_with("._")
        || [".hg", ".svn", ".idea", ".vscode", ".DS_Store", "Thumbs.db", PUBLISHED_FILE].contains(&name)
}

fn unusable(path: &Path, why: impl std::fmt::Display, todo: &str) -> Problem {
    Problem::bad_input(format!("cannot use {}", path.display()), why, todo)
}

impl File {
    pub(crate) fn parse(&self, format: Format) -> Result<Document, Mistake> {
        let text = decode(&self.bytes).map_err(|why| Mistake::new(&self.origin, why))?;
        format.parse(text).map_err(|why| Mistake::new(&self.origin, why))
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

    /// Reads all files under `top` but those that `ignoring` leaves out. Follows symbolic links.
    fn read_without(top: &Path, mut ignoring: Option<Ignoring>) -> Result<Self, Problem> {
        let mut folder = Self::default();
        let mut unread = vec![String::new()];
        let mut files = 0;
        let mut total_bytes = 0;
        while let Some(within) = unread.pop() {
            let path = top.join(&within);
            if let Some(ignoring) = &mut ignoring {
                ignoring.enter(Path::new(&within)).map_err(|error| Problem::reading(&path, &error))?;
            }
            for entry in fs::read_dir(&path).map_err(|error| Problem::reading(&path, &error))? {
                let entry = entry.map_err(|error| Problem::reading(&path, &error))?;
                let path = entry.path();
                let inner = Path::new(&within).join(entry.file_name());
                if ignoring.as_ref().is_some_and(|ignoring| ignoring.leaves_out(&inner, path.is_dir())) {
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
                    check_depth(&path, &origin)?;
                    unread.push(origin + "/");
                } else {
                    let bytes = read_bounded(&path, size_limit(&origin))?;
                    total_bytes += bytes.len().min(COUNTED_BYTES_MAX);
                    let file =
                        File { origin, bytes, is_executable: is_executable(found.permissions().mode()) };
                    folder.insert(file).map_err(|why| unusable(&path, why, "move it"))?;
                }
                check_size(top, files, total_bytes)?;
            }
        }
        Ok(folder)
    }

    /// Puts a file into the overlay that its path names. Reports it as an error if that had one of the same name.
    pub fn insert(&mut self, file: File) -> Result<(), PathError> {
        let (overlay, name) = Overlay::split(&file.origin)?;
        let name = name.to_owned();
        match self.overlays.entry(overlay).or_default().insert(name, file) {
            Some(other) => Err(PathError::Taken { other: other.origin }),
            None => Ok(()),
        }
    }

    /// Returns every file, with its overlay and its name inside that.
    pub fn files(&self) -> impl Iterator<Item = (&Overlay, &str, &File)> {
        let inside = self.overlays.iter();
        inside
            .flat_map(|(overlay, files)| files.iter().map(move |(name, file)| (overlay, name.as_str(), file)))
    }

    /// Returns for each name the files that apply to the machine, in the order in which they are merged.
    pub fn layers(&self, machine: &Machine) -> BTreeMap<&str, Vec<&File>> {
        let mut layers: BTreeMap<&str, Vec<&File>> = BTreeMap::new();
        for (name, file) in
            machine.overlays().iter().filter_map(|overlay| self.overlays.get(overlay)).flatten()
        {
            layers.entry(name).or_default().push(file);
        }
        layers
    }

    /// Gives the overlays of machines their whole ids. Those that `find` does not know stay as they are.
    pub fn name_machines(&mut self, find: impl Fn(&str) -> Option<NodeId>) {
        for (overlay, files) in std::mem::take(&mut self.overlays) {
            let node = if let Overlay::Machine(name) = &overlay { find(name) } else { None };
            let overlay = node.map_or(overlay, |node| Overlay::Machine(node.to_string()));
            self.overlays.entry(overlay).or_default().extend(files);
        }
    }

    /// Writes all files under `top`, which must be an empty folder.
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

    /// Returns one machine for each combination of overlays in the fleet. Without a census, it makes one up for each
    /// overlay alone.
    pub fn machines(&self, fleet: Option<(&Census, &Select)>) -> Vec<Machine> {
        let machines: Vec<Machine> = match fleet {
            Some((census, select)) => {
                let chosen = census.members.iter().filter(|member| select.includes(census, member));
                let machine = |member: Enrolment| Machine {
                    node: Some(member.node),
                    labels: Labels { zone: member.zone, ring: member.ring, class: member.class },
                };
                chosen.filter_map(|member| census.enrolment(member)).map(machine).collect()
            }
            None => self.overlays.keys().chain([&Overlay::Base]).map(machine_of).collect(),
        };
        let mut seen = BTreeSet::new();
        machines.into_iter().filter(|machine| seen.insert(self.overlays_of(machine))).collect()
    }

    /// Returns this folder's overlays that apply to the machine, without the base.
    pub(crate) fn overlays_of(&self, machine: &Machine) -> Vec<Overlay> {
        let applies = |overlay: &Overlay| *overlay != Overlay::Base && self.overlays.contains_key(overlay);
        machine.overlays().into_iter().filter(applies).collect()
    }
}

/// Makes up a machine to which only this overlay applies.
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

fn check_depth(path: &Path, origin: &str) -> Result<(), Problem> {
    if origin.matches('/').count() > DEPTH_MAX {
        return Err(unusable(
            path,
            "its directories are nested too deeply",
            "look for a link that leads in a circle",
        ));
    }
    Ok(())
}

/// Returns how many bytes the file at this path in the folder may have.
fn size_limit(origin: &str) -> usize {
    let is_secret = Overlay::split(origin).is_ok_and(|(_, name)| secret_files::name_of(name).is_some());
    if is_secret { secret_files::FILE_BYTES_MAX } else { FILE_BYTES_MAX }
}

fn check_size(top: &Path, files: usize, bytes: usize) -> Result<(), Problem> {
    if files > FILES_MAX || bytes > BYTES_MAX {
        let why = format!("settings have at most {FILES_MAX} files and {} MiB", BYTES_MAX >> 20);
        return Err(unusable(top, why, "release large files as a component of the kind application"));
    }
    Ok(())
}

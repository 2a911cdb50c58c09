//! Translates what a service mounts: state, files of the project, paths of the machine, and secrets.

use std::path::{Path, PathBuf};
use std::{fs, io};

use groundswell_api::takeover::Origin;
use groundswell_release::definition::{Source, Volume};
use groundswell_release::disk::read_bounded;
use groundswell_release::problem::Problem;
use groundswell_settings::secrets::VALUE_BYTES_MAX;

use super::keys::Keys;
use super::sealing::Sealed;
use super::translation::Translation;
use super::{Compose, Translated};
use crate::{credential_files, files, git};

/// The folder of a release that holds the project's files. Those from N folders above the project are in `files-N`.
const FILES: &str = "files";
/// The files of credentials that frameworks read from a program's folder.
const READ_BY_PROGRAMS: [&str; 4] = [".env", ".flaskenv", ".streamlit/secrets.toml", "config/master.key"];

/// Where a mounted path lies, seen from the project.
struct Location<'a> {
    /// The lowest folder that holds both the project and the path.
    root: &'a Path,
    /// How many folders `root` is above the project.
    levels_up: usize,
    /// The path below `root`.
    relative: &'a Path,
}

impl<'a> Location<'a> {
    fn new(project: &'a Path, path: &'a Path) -> Self {
        let (levels_up, root) =
            project.ancestors().enumerate().find(|(_, root)| path.starts_with(root)).unwrap_or((0, project));
        Self { root, levels_up, relative: path.trim_prefix(root) }
    }

    /// Returns the folder of a release that stands for `root`.
    fn release_folder(&self) -> String {
        match self.levels_up {
            0 => FILES.to_owned(),
            levels => format!("{FILES}-{levels}"),
        }
    }

    /// Returns the path as a Compose file would have it, like `./data` or `../common.conf`.
    fn as_written(&self) -> String {
        let prefix = match self.levels_up {
            0 => "./".to_owned(),
            levels => "../".repeat(levels),
        };
        format!("{prefix}{}", self.relative.display())
    }
}

/// An item of a service's `volumes`.
struct Mount<'a> {
    keys: Keys<'a>,
    kind: String,
    source: Option<String>,
    target: String,
    is_read_only: bool,
    /// Whether it asks for SELinux labels.
    relabels: bool,
}

impl<'a> Mount<'a> {
    fn read(mut keys: Keys<'a>) -> Self {
        keys.skip(&["consistency"]);
        keys.table("volume").note_unused(&["nocopy"], "a new volume always gets what the image has there");
        let mut bind = keys.table("bind");
        if bind.flag("create_host_path") == Some(false) {
            bind.note(
                "create_host_path",
                "it has no effect: a directory that a machine lacks is made, and starts empty",
            );
        }
        if bind.text("propagation").is_some_and(|kind| kind != "rprivate") {
            bind.note(
                "propagation",
                "it has no effect: what the machine mounts there later shows after a restart",
            );
        }
        Self {
            kind: keys.text("type").unwrap_or_default(),
            source: keys.text("source"),
            target: keys.text("target").unwrap_or_default(),
            is_read_only: keys.flag("read_only") == Some(true),
            relabels: bind.text("selinux").is_some(),
            keys,
        }
    }
}

/// Returns the name of the volume that stands for a folder of data in the project.
fn state_name(release_folder: &str, relative: &Path) -> String {
    Volume::name_for(&Path::new(release_folder).join(relative).to_string_lossy())
}

impl Compose {
    /// Returns the name that an item of a service's `volumes` has if it is state.
    pub(super) fn volume_of(&self, mount: &serde_json::Value) -> Option<String> {
        let source = mount["source"].as_str()?;
        if !source.starts_with('/') {
            return Some(source.to_owned());
        }
        let location = Location::new(&self.folder, Path::new(source));
        Some(state_name(&location.release_folder(), location.relative))
    }

    /// Returns whether a mounted path is in or beside the project, and so no path of the machines.
    pub(super) fn is_in_project(&self, path: &Path) -> bool {
        path.starts_with(&self.folder) || self.source_files.is_relative(path)
    }

    /// Returns whether a file's content is sealed, so that it must not travel in the open with a folder that has it.
    fn is_private(&self, path: &Path) -> bool {
        let mut secrets = self.model["secrets"].as_object().into_iter().flatten();
        let is_secret = secrets.any(|(_, secret)| secret["file"].as_str().map(Path::new) == Some(path));
        is_secret
            || credential_files::in_file(path).is_some()
            || path.extension().is_some_and(|ending| ending == "env")
            || self.source_files.env_files.contains(path)
    }

    /// Adds the files that a service mounts to its tree.
    pub fn copy_mounted(&self, service: &Translated, tree: &Path) -> Result<(), Problem> {
        for path in &service.mounted {
            let location = Location::new(&self.folder, path);
            let copy = tree.join(location.release_folder());
            fs::create_dir_all(&copy).map_err(|error| Problem::writing(&copy, &error))?;
            crate::contents::copy_paths(location.root, vec![location.relative.to_owned()], &copy)?;
            // Docker follows a link that is mounted itself.
            if path.is_symlink() {
                replace_link_by_target(path, &copy.join(location.relative))?;
            }
            self.remove_private_files(location.root, &copy)
                .map_err(|error| Problem::writing(&copy, &error))?;
        }
        files::make_mount_points(&service.volumes, tree)
    }

    /// Removes the private files from a `copy` of the folder `original`.
    fn remove_private_files(&self, original: &Path, copy: &Path) -> io::Result<()> {
        files::walk(copy, &mut |file, metadata| {
            let Ok(relative) = file.strip_prefix(copy) else { return Ok(()) };
            if !metadata.is_dir() && self.is_private(&original.join(relative)) {
                fs::remove_file(file)?;
            }
            Ok(())
        })
    }
}

/// Replaces the `copy` of a link by a copy of what that link leads to.
fn replace_link_by_target(link: &Path, copy: &Path) -> Result<(), Problem> {
    let target = link.canonicalize().map_err(|error| Problem::reading(link, &error))?;
    fs::remove_file(copy).map_err(|error| Problem::writing(copy, &error))?;
    if target.is_dir() {
        crate::contents::copy_paths(&target, vec![".".into()], copy)?;
    } else {
        fs::copy(&target, copy).map_err(|error| Problem::writing(copy, &error))?;
    }
    Ok(())
}

/// Returns whether `path` is missing, or a folder with nothing but files like `.gitkeep`.
fn is_empty_or_missing(path: &Path) -> bool {
    let Ok(entries) = path.read_dir() else { return !path.exists() };
    entries.flatten().all(|entry| entry.file_name().to_string_lossy().starts_with(".git"))
}

/// Reads a file that is to be sealed, and refuses `key` if that fails.
fn read_to_seal(keys: &Keys<'_>, key: &str, path: &Path) -> Option<Vec<u8>> {
    match read_bounded(path, VALUE_BYTES_MAX) {
        Ok(value) => Some(value),
        Err(error) => {
            keys.refuse(key, format!("{} cannot be sealed: {error}", path.display()));
            None
        }
    }
}

impl Translation<'_> {
    pub(super) fn take_volumes(&mut self, keys: &mut Keys<'_>) {
        let mut copied = Vec::new();
        for table in keys.tables("volumes", "target") {
            let mut mount = Mount::read(table);
            let Some(source) = self.take_mount(&mut mount) else { continue };
            if let (Source::Files(_), Some(path)) = (&source, &mount.source) {
                copied.push((PathBuf::from(path), mount.target.clone()));
            }
            let relabels = mount.relabels && matches!(source, Source::Machine(_));
            self.volumes.push(Volume { relabels, ..Volume::new(source, &mount.target, mount.is_read_only) });
        }
        for (folder, target) in copied {
            for file in credential_files::below(&folder, &|path| credential_files::in_file(path).is_some()) {
                self.mount_credentials(keys, &folder, &target, &file);
            }
        }
    }

    /// Returns what to mount, or `None` if the mount is refused or becomes an option.
    fn take_mount(&mut self, mount: &mut Mount<'_>) -> Option<Source> {
        if !mount.target.starts_with('/') || mount.target.contains(':') {
            mount.keys.refuse("", "its path in the container must begin with /, and have no colon");
            return None;
        }
        match (mount.kind.as_str(), &mount.source) {
            ("volume", None) => Some(Volume::unnamed(&mount.target).source),
            ("volume", Some(name)) => Some(self.named_volume(&mount.keys, name)),
            ("bind", Some(path)) => self.bind_mount(mount, Path::new(path)),
            ("tmpfs", _) => {
                self.add_tmpfs(mount);
                None
            }
            _ => {
                mount.keys.refuse_all("its `type` must be volume, bind or tmpfs");
                None
            }
        }
    }

    fn add_tmpfs(&mut self, mount: &mut Mount<'_>) {
        let mut tmpfs = mount.keys.table("tmpfs");
        let mut settings = Vec::new();
        if let Some(size) = tmpfs.text("size") {
            settings.push(format!("size={size}"));
        }
        if let Some(mode) = tmpfs.number::<u32>("mode") {
            settings.push(format!("mode={mode:o}"));
        }
        if mount.is_read_only {
            settings.push("ro".to_owned());
        }
        let option = format!("--tmpfs={}:{}", mount.target, settings.join(","));
        self.options.push(option.trim_end_matches(':').to_owned());
    }

    /// Mounts a file that is left out of its folder's copy as a secret, if the program may read it. Warns of any other.
    fn mount_credentials(&mut self, keys: &Keys<'_>, folder: &Path, folder_target: &str, name: &str) {
        let file = folder.join(name);
        let target = format!("{}/{name}", folder_target.trim_end_matches('/'));
        let is_mounted = self.volumes.iter().any(|volume| volume.target == target);
        if !file.is_file() || is_mounted {
            return;
        }
        // The mounted folder may be the program's, or one like `.streamlit` within that.
        let is_this_file = |known: &&str| file.ends_with(known) && Path::new(known).ends_with(name);
        let is_needless =
            credential_files::in_file(&file).is_some_and(|found| found.is_needless(Path::new(name)));
        if is_needless && !READ_BY_PROGRAMS.iter().any(is_this_file) {
            let why = format!(
                "{} stays here, since every machine could read it; mount it by itself to have it sealed",
                Location::new(&self.project.folder, &file).as_written()
            );
            keys.note("volumes", why);
            return;
        }
        let Some(value) = read_to_seal(keys, "volumes", &file) else { return };
        let source = self.seal_file(&file, Sealed::masked(value));
        self.volumes.push(Volume::new(source, &target, true));
    }

    fn named_volume(&mut self, mount: &Keys<'_>, name: &str) -> Source {
        let mut volume = self.declared("volumes", name);
        let usual = Origin::usual(&self.project.name, name);
        let in_engine = volume.text("name");
        let origin = if volume.flag("external") == Some(true) {
            volume.note(
                "external",
                "it is copied into its service's state once, so no other project shares it",
            );
            Origin::External(in_engine.unwrap_or_else(|| name.to_owned()))
        } else {
            in_engine.map_or_else(|| usual.clone(), Origin::Named)
        };
        if origin != usual {
            self.origins += &origin.comment(name);
        }

        let driver = volume.text("driver");
        if volume.take("driver_opts").is_some() || driver.is_some_and(|driver| driver != "local") {
            volume.refuse(
                "",
                "a volume is a directory in its service's state; mount other storage on the machines, and name its \
                path",
            );
        }
        volume.note_unused(&["labels"], "a volume is a directory in its service's state");
        self.claim_state(mount, name)
    }

    /// Puts the volume `name` into this service's state, or shares it if another service owns it already.
    fn claim_state(&mut self, mount: &Keys<'_>, name: &str) -> Source {
        let machines = (self.fleet.machines)(&self.service.name);
        if machines > 1 && self.service.placement.may_have_home() {
            let todo = "choose one by `deploy.placement.constraints` or by an option like --label; or write `deploy.mode: global` if that is meant";
            mount.refuse(
                "",
                format!(
                    "each of {machines} machines would have its own volume {name}, with other data: {todo}"
                ),
            );
        }

        let mut owners = self.fleet.owners.borrow_mut();
        let owner = owners.entry(name.to_owned()).or_insert_with(|| self.service.component.clone());
        let owning_service = self.project.services.iter().find(|service| service.component == *owner);
        if owning_service.is_some_and(|other| !(self.fleet.runs_beside)(&other.name, &self.service.name)) {
            mount.refuse("", format!("it shares {name} with {owner}, so it needs the same machines"));
        }
        if *owner == self.service.component {
            Source::Own(name.to_owned())
        } else {
            Source::Shared(owner.clone(), name.to_owned())
        }
    }

    /// Decides what a bind mount becomes: a path of the machine, a secret, state, or files of the release.
    fn bind_mount(&mut self, mount: &Mount<'_>, path: &Path) -> Option<Source> {
        let project = &self.project.folder;
        if !self.project.is_in_project(path) {
            return Some(Source::Machine(path.to_owned()));
        }

        let location = Location::new(project, path);
        let shown = location.as_written();
        let volume = state_name(&location.release_folder(), location.relative);
        let is_known_state = self.fleet.owners.borrow().contains_key(&volume);
        let looks_like_file = path.extension().is_some_and(|ending| ending != "d");
        if !path.exists() && !is_known_state && (mount.is_read_only || looks_like_file) {
            mount.keys.refuse("", format!("{shown} is not there; make it, or take the mount out"));
            return None;
        }

        if path.is_file() && self.project.is_private(path) {
            let value = read_to_seal(&mount.keys, "", path)?;
            return Some(self.seal_file(path, Sealed::masked(value)));
        }

        let is_empty = is_empty_or_missing(path);
        let is_state = if mount.is_read_only {
            is_known_state && is_empty
        } else {
            is_known_state || is_empty || (path != location.root && self.is_data_folder(path, &mount.target))
        };
        if is_state {
            if !is_empty {
                let why = format!(
                    "{shown} is taken for data, so it stays here, and each machine keeps its own; with `:ro` its files travel"
                );
                mount.keys.note("", why);
            }
            self.origins += &Origin::Folder(shown).comment(&volume);
            return Some(self.claim_state(&mount.keys, &volume));
        }

        if !mount.is_read_only {
            let why = format!(
                "{shown} travels with the release, and cannot be written to; add `:ro`, or for data use a volume \
                 that is bound to no directory"
            );
            mount.keys.note("", why);
        }
        self.mounted.push(path.to_owned());
        let in_release = Path::new(&location.release_folder()).join(location.relative);
        Some(Source::Files(in_release.components().collect()))
    }

    /// Returns whether `path` is a folder that git ignores, or that is mounted on a `VOLUME` of the image.
    fn is_data_folder(&self, path: &Path, target: &str) -> bool {
        let is_image_volume =
            self.image.volumes().iter().any(|volume| volume == target.trim_end_matches('/'));
        path.is_dir() && (git::ignores(path) || is_image_volume)
    }

    fn seal_file(&mut self, path: &Path, sealed: Sealed) -> Source {
        self.seal(&path.file_name().unwrap_or_default().to_string_lossy(), sealed)
    }

    fn seal(&mut self, name: &str, sealed: Sealed) -> Source {
        Source::Secret(self.sealing.add("file", name.trim_start_matches('.'), sealed))
    }

    /// Translates `secrets` and `configs`. Both become sealed files.
    pub(super) fn take_secrets(&mut self, keys: &mut Keys<'_>) {
        for (kind, usual_folder) in [("secrets", "/run/secrets"), ("configs", "/")] {
            for mut used in keys.tables(kind, "source") {
                let name = used.text("source").unwrap_or_default();
                let target = Path::new(usual_folder).join(used.text("target").unwrap_or(name.clone()));
                used.note_unused(&["uid", "gid", "mode"], "every user in the container can read the file");
                if let Some(source) = self.seal_declared(kind, &name) {
                    self.volumes.push(Volume::new(source, &target.to_string_lossy(), true));
                }
            }
        }
    }

    /// Seals the value of a secret or a config, from wherever the top of the file says.
    fn seal_declared(&mut self, kind: &str, name: &str) -> Option<Source> {
        let mut declared = self.declared(kind, name);
        declared.skip(&["name"]);
        let file = declared.text("file").map(PathBuf::from);
        let content = declared.text("content");
        let variable = declared.text("environment");

        if let Some(file) = file {
            let value = read_to_seal(&declared, "file", &file)?;
            return Some(
                self.seal_file(&file, Sealed { is_unmasked: kind == "configs", ..Sealed::masked(value) }),
            );
        }
        if let Some(content) = content {
            return Some(self.seal(name, Sealed::masked(content)));
        }
        let Some(variable) = variable else {
            declared.refuse_all(
                "its value must be here, so that it can be sealed: give it a `file` or an `environment`",
            );
            return None;
        };
        let Some(value) = self.project.tool.variable(&self.project.folder, &variable) else {
            declared.refuse("environment", format!("{variable} is not set"));
            return None;
        };
        Some(self.seal(name, Sealed::masked(value)))
    }
}

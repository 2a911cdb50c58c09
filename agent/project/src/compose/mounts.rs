//! What a service mounts: state, files of the project, paths of the machine, and secrets.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use groundswell_release::definition::{Build, Source, Volume};
use groundswell_release::disk::read_bounded;
use groundswell_release::problem::Problem;
use groundswell_settings::secrets::VALUE_BYTES_MAX;

use super::keys::Keys;
use super::sealing::Sealed;
use super::translation::Translation;
use super::{Compose, Translated};
use crate::{files, git};

/// In a release: the project's files. Those from N folders above it are in `files-N`.
pub(super) const FILES: &str = "files";

/// The folder of a release that stands for the lowest one with both the project and `path`, and that one.
fn root_of<'a>(project: &'a Path, path: &Path) -> (String, &'a Path) {
    let (up, root) =
        project.ancestors().enumerate().find(|(_, root)| path.starts_with(root)).unwrap_or((0, project));
    (if up == 0 { FILES.to_owned() } else { format!("{FILES}-{up}") }, root)
}

/// The volume that stands for a folder of data in the project.
pub(super) fn state_name(top: &str, inner: &Path) -> String {
    Volume::name_for(&Path::new(top).join(inner).to_string_lossy())
}

impl Compose {
    /// The files whose content is sealed, and must not travel in the open with a folder that has them.
    fn private_files(&self) -> BTreeSet<PathBuf> {
        let secrets = self.model["secrets"].as_object().into_iter().flatten();
        secrets
            .filter_map(|(_, one)| Some(one["file"].as_str()?.into()))
            .chain(self.written.env_files.clone())
            .collect()
    }

    fn is_private(&self, path: &Path) -> bool {
        files::is_env_file(path)
            || path.extension().is_some_and(|ending| ending == "env")
            || self.private_files().contains(path)
    }

    /// Adds the files that a service mounts to its tree.
    pub fn copy_mounted(&self, service: &Translated, tree: &Path) -> Result<(), Problem> {
        for path in &service.mounted {
            let (name, root) = root_of(&self.folder, path);
            let inner = path.strip_prefix(root).unwrap_or(path);
            let copy = tree.join(name);
            std::fs::create_dir_all(&copy).map_err(|error| Problem::writing(&copy, &error))?;
            files::copy(root, &Build { files: Some(vec![inner.to_owned()]), ..Build::default() }, &copy)?;
            // Docker follows a link that is mounted itself.
            if path.is_symlink() {
                let real = path.canonicalize().map_err(|error| Problem::reading(path, &error))?;
                let link = copy.join(inner);
                let made = std::fs::remove_file(&link).and_then(|()| {
                    if real.is_dir() { Ok(()) } else { std::fs::copy(&real, &link).map(drop) }
                });
                made.map_err(|error| Problem::writing(&link, &error))?;
                if real.is_dir() {
                    files::copy(&real, &Build::default(), &link)?;
                }
            }
            let removed = files::walk(&copy, &mut |file, found| match file.strip_prefix(&copy) {
                Ok(inner) if !found.is_dir() && self.is_private(&root.join(inner)) => {
                    std::fs::remove_file(file)
                }
                _ => Ok(()),
            });
            removed.map_err(|error| Problem::writing(&copy, &error))?;
        }
        files::make_mount_points(&service.volumes, tree)
    }
}

impl Translation<'_> {
    pub(super) fn take_volumes(&mut self, keys: &mut Keys<'_>) {
        let mut folders = Vec::new();
        for mut mount in keys.tables("volumes", "target") {
            let kind = mount.text("type").unwrap_or_default();
            let source = mount.text("source");
            let target = mount.text("target").unwrap_or_default();
            let is_read_only = mount.flag("read_only") == Some(true);
            let mut bind = mount.table("bind");
            mount.skip(&["consistency"]);
            bind.skip(&["create_host_path"]);
            if bind.text("propagation").is_some_and(|kind| kind != "rprivate") {
                bind.note(
                    "propagation",
                    "it has no effect: what the machine mounts there later shows after a restart",
                );
            }
            let relabels = bind.text("selinux").is_some();
            mount
                .table("volume")
                .note_unused(&["nocopy"], "a new volume always gets what the image has there");
            let source = match (kind.as_str(), source) {
                _ if !target.starts_with('/') || target.contains(':') => {
                    mount.refuse("", "its path in the container must begin with /, and have no colon");
                    None
                }
                ("tmpfs", _) => {
                    let mut own = mount.table("tmpfs");
                    let limits = [
                        own.text("size").map(|size| format!("size={size}")),
                        own.number("mode").map(|mode: u32| format!("mode={mode:o}")),
                    ];
                    let limits: Vec<String> = limits.into_iter().flatten().collect();
                    self.options.push(
                        format!("--tmpfs={target}:{}", limits.join(",")).trim_end_matches(':').to_owned(),
                    );
                    None
                }
                ("volume", None) => Some(Volume::unnamed(&target).source),
                ("volume", Some(name)) => Some(self.named_volume(&mount, &name)),
                ("bind", Some(path)) => {
                    let source = self.bound(&mount, (Path::new(&path), &target), is_read_only);
                    folders.extend(
                        matches!(source, Some(Source::Files(_)))
                            .then(|| (PathBuf::from(path), target.clone())),
                    );
                    source
                }
                _ => {
                    mount.refuse_all("its `type` must be volume, bind or tmpfs");
                    None
                }
            };
            let relabels = relabels && matches!(source, Some(Source::Machine(_)));
            self.volumes.extend(
                source.map(|source| Volume { relabels, ..Volume::new(source, &target, is_read_only) }),
            );
        }
        // It is left out of the folder's copy, and the program may read it.
        for (file, target) in folders
            .into_iter()
            .map(|(path, target)| (path.join(".env"), format!("{}/.env", target.trim_end_matches('/'))))
        {
            if file.is_file() && self.volumes.iter().all(|other| other.target != target) {
                let source = self.sealed_file((keys, "volumes"), &file, false);
                self.volumes.extend(source.map(|source| Volume::new(source, &target, true)));
            }
        }
    }

    fn named_volume(&mut self, mount: &Keys<'_>, name: &str) -> Source {
        let mut volume = self.declared("volumes", name);
        if volume.flag("external") == Some(true) {
            volume.refuse_all("it is `external`, and here the agent makes each volume, in its service's state; remove that key, or mount a path of the machine for data that is there");
        }
        let driver = volume.text("driver");
        if volume.take("driver_opts").is_some() || driver.is_some_and(|driver| driver != "local") {
            volume.refuse("", "a volume is a folder in its service's state; mount other storage on the machines, and name its path");
        }
        volume.skip(&["name"]);
        volume.note_unused(&["labels"], "a volume is a folder in its service's state");
        self.state(mount, name)
    }

    fn state(&mut self, mount: &Keys<'_>, name: &str) -> Source {
        let own = self.name;
        let is_global =
            self.project.services.iter().any(|one| one.name == self.name && one.placement.is_global);
        let machines = (self.fleet.machines)(own);
        if machines > 1 && !is_global {
            let todo = "choose one by `deploy.placement.constraints` or by an option like --label; or write `deploy.mode: global` if that is meant";
            mount.refuse(
                "",
                format!(
                    "each of {machines} machines would have its own volume {name}, with other data: {todo}"
                ),
            );
        }
        let mut owners = self.fleet.owners.borrow_mut();
        let owner = owners.entry(name.to_owned()).or_insert_with(|| self.component.clone());
        let service = self.project.services.iter().find(|one| one.component == *owner);
        if service.is_some_and(|other| !(self.fleet.runs_beside)(&other.name, own)) {
            mount.refuse("", format!("it shares {name} with {owner}, so it needs the same machines"));
        }
        if owner == self.component {
            Source::Own(name.to_owned())
        } else {
            Source::Shared(owner.clone(), name.to_owned())
        }
    }

    fn bound(
        &mut self,
        mount: &Keys<'_>,
        (path, target): (&Path, &str),
        is_read_only: bool,
    ) -> Option<Source> {
        let project = &self.project.folder;
        if !path.starts_with(project) && !self.project.written.is_relative(path) {
            return Some(Source::Machine(path.to_owned()));
        }
        let (top, root) = root_of(project, path);
        let inner = path.strip_prefix(root).unwrap_or(path);
        let shown = format!(
            "{}{}",
            if root == project {
                "./".to_owned()
            } else {
                "../".repeat(project.components().count() - root.components().count())
            },
            inner.display()
        );
        let is_like_file = path.extension().is_some_and(|ending| ending != "d");
        let name = state_name(&top, inner);
        let is_state = self.fleet.owners.borrow().contains_key(&name);
        if !path.exists() && !is_state && (is_read_only || is_like_file) {
            mount.refuse("", format!("{shown} is not there; make it, or take the mount out"));
            return None;
        }
        if path.is_file() && self.project.is_private(path) {
            return self.sealed_file((mount, ""), path, false);
        }
        let has_nothing = path.read_dir().map_or(!path.exists(), |all| {
            all.flatten().all(|one| one.file_name().to_string_lossy().starts_with(".git"))
        });
        let is_data = || {
            path.is_dir()
                && !inner.as_os_str().is_empty()
                && (git::ignores(path)
                    || self.image.volumes().iter().any(|one| one == target.trim_end_matches('/')))
        };
        if is_state && (!is_read_only || has_nothing) || !is_read_only && (has_nothing || is_data()) {
            if !has_nothing {
                mount.note("", format!("{shown} is taken for data, so it stays here, and each machine keeps its own; with `:ro` its files travel"));
            }
            return Some(self.state(mount, &name));
        }
        if !is_read_only {
            mount.note("", format!("{shown} travels with the release, and cannot be written to; add `:ro`, or use a named volume for data"));
        }
        self.mounted.push(path.to_owned());
        Some(Source::Files(Path::new(&top).join(inner).components().collect()))
    }

    fn sealed_file(
        &mut self,
        (keys, key): (&Keys<'_>, &str),
        path: &Path,
        is_unmasked: bool,
    ) -> Option<Source> {
        let value = read_bounded(path, VALUE_BYTES_MAX)
            .map_err(|error| keys.refuse(key, format!("{} cannot be sealed: {error}", path.display())))
            .ok()?;
        Some(self.sealed_bytes(
            &path.file_name().unwrap_or_default().to_string_lossy(),
            Sealed { value, is_unmasked },
        ))
    }

    fn sealed_bytes(&mut self, name: &str, sealed: Sealed) -> Source {
        Source::Secret(self.sealing.add("file", name.trim_start_matches('.'), sealed))
    }

    pub(super) fn take_secrets(&mut self, keys: &mut Keys<'_>) {
        for (kind, usual_folder) in [("secrets", "/run/secrets"), ("configs", "/")] {
            for mut used in keys.tables(kind, "source") {
                let name = used.text("source").unwrap_or_default();
                let target = Path::new(usual_folder).join(used.text("target").unwrap_or(name.clone()));
                used.note_unused(&["uid", "gid", "mode"], "every user in the container can read the file");
                let mut declared = self.declared(kind, &name);
                declared.skip(&["name"]);
                let of_text = |text: String| Sealed { value: text.into(), is_unmasked: false };
                let source = match (
                    declared.text("file"),
                    declared.text("content"),
                    declared.text("environment"),
                ) {
                    (Some(file), ..) => {
                        self.sealed_file((&declared, "file"), Path::new(&file), kind == "configs")
                    }
                    (_, Some(content), _) => Some(self.sealed_bytes(&name, of_text(content))),
                    (.., Some(variable)) => {
                        let value = self.project.tool.variable(&self.project.folder, &variable);
                        value
                            .is_none()
                            .then(|| declared.refuse("environment", format!("{variable} is not set")));
                        value.map(|value| self.sealed_bytes(&name, of_text(value)))
                    }
                    _ => {
                        declared.refuse_all("its value must be here, so that it can be sealed: give it a `file` or an `environment`");
                        None
                    }
                };
                self.volumes
                    .extend(source.map(|source| Volume::new(source, &target.to_string_lossy(), true)));
            }
        }
    }
}

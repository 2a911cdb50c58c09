//! The folders and files that a container of its own is given.
//!
//! A named volume is a plain folder in the component's state, so snapshots cover it, and no command of the engine can
//! remove it.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use groundswell_application::volumes::may_share;
use groundswell_release::definition::{Source, Volume};
use groundswell_release::unfinished;
use groundswell_storage::access::{VOLUMES, create_private};
use groundswell_storage::beneath::{Bounds, Handle};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::engine::Engine;
use super::setup::Setup;
use super::{loading, unpacking};
use crate::service::Folders;
use crate::service::runner::Program;

/// The folder of secrets inside a container, as with Compose.
pub(super) const SECRETS: &str = "/run/secrets";
const PASSWD_BYTES_MAX: u64 = 1 << 20;
/// The name that a new volume has at first, if the image has no directory at its path.
const EMPTY: &str = ".empty";

/// What the engines' `cp` prints, in lower case, for a path that a container lacks.
const NO_SUCH_PATH: [&str; 3] = ["could not find the file", "no such file", "no such container:path"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    ReadOnly,
    Writable,
}

/// The ids that a new volume is given to.
#[derive(Clone, Copy)]
struct Owner {
    user: u32,
    group: Option<u32>,
}

/// A path of the machine, `source`, that appears at `target` in a container.
pub(super) struct Mount {
    pub(super) source: PathBuf,
    pub(super) target: String,
    pub(super) access: Access,
    /// Whether it gets the SELinux label without which containers cannot use it. That would spoil the machine's own
    /// folders.
    pub(super) relabels: bool,
}

impl Mount {
    /// Returns a mount of the agent's own files, which may be relabelled.
    pub(super) fn relabelled(source: PathBuf, target: &str, access: Access) -> Self {
        Self { source, target: target.to_owned(), access, relabels: true }
    }

    /// Returns the engine's option for this mount.
    ///
    /// Docker labels only with `--volume`, which takes no colon. `--mount` is a line of CSV, and makes no missing
    /// folder.
    pub(super) fn option(&self, engine: &Engine) -> String {
        let source = self.source.to_string_lossy();
        let target = &self.target;
        let is_writable = self.access == Access::Writable;
        if self.relabels && self.source.exists() && !source.contains(':') && !target.contains(':') {
            return format!("--volume={source}:{target}:{},z", if is_writable { "rw" } else { "ro" });
        }

        let [source, target] = [&*source, target].map(|path| path.replace('"', "\"\""));
        let access = if is_writable { "" } else { ",readonly" };
        let label = if self.relabels && engine.is_podman() { ",relabel=shared" } else { "" };
        format!("--mount=type=bind,\"source={source}\",\"target={target}\"{access}{label}")
    }
}

/// Returns where the component `owner` has its volume `name`. `data` is the agent's data folder.
pub fn volume_folder(data: &Path, owner: &str, name: &str) -> PathBuf {
    Folders::of(data, owner).state.join(VOLUMES).join(name)
}

/// Opens the directory of a component's volumes, and creates it if it is missing.
pub fn open_volumes(data: &Path, owner: &str) -> io::Result<Handle> {
    let state = Folders::of(data, owner).state;
    if !state.exists() {
        create_private(&state)?;
    }
    Bounds::of_component(data, owner).without_users_links().create_all(&state.join(VOLUMES))
}

/// Returns the owning component and the name of a named volume, or `None` for any other kind.
fn named_volume<'a>(setup: &'a Setup, volume: &'a Volume) -> io::Result<Option<(&'a str, &'a str)>> {
    let (owner, name) = match &volume.source {
        Source::Own(name) => (setup.component.as_str(), name),
        Source::Shared(owner, name) if may_share(owner.as_str(), &setup.component) => (owner.as_str(), name),
        Source::Shared(owner, _) => {
            return Err(io::Error::other(format!(
                "it shares no volume with {owner}: their names must begin with the same word"
            )));
        }
        _ => return Ok(None),
    };
    Ok(Some((owner, name.as_str())))
}

/// Returns the bounds for the machine's paths that a container mounts. The container may have left a link in any
/// directory that it can write to, for the engine to follow as root at its next start.
pub fn mount_bounds(program: &Program) -> Bounds {
    let mut writable = program.sandbox.writable.clone();
    for volume in program.container.iter().flat_map(|setup| &setup.container.volumes) {
        if let Source::Machine(path) = &volume.source
            && !volume.is_read_only
        {
            writable.push(path.clone());
        }
    }
    Bounds::default().allowing(&writable).written_by_root(&writable)
}

/// Returns the real path of something in `folder`, and fails if a link leads out of that.
fn resolve_within(folder: &Path, name: &Path) -> io::Result<PathBuf> {
    let path = folder.join(name);
    let missing = || io::Error::new(io::ErrorKind::NotFound, format!("{} does not exist", path.display()));
    Bounds::inside(folder).find(&path)?.ok_or_else(missing)?.real_path()
}

/// Returns the mounts of the container's volumes and secrets. `secrets` is the folder with a copy of each secret.
pub(super) fn mounts(setup: &Setup, program: &Program, secrets: &Path) -> io::Result<Vec<Mount>> {
    let volumes = &setup.container.volumes;
    let mut mounts = Vec::new();
    for volume in volumes {
        let Some(source) = prepare_source(setup, volume, program, secrets)? else { continue };
        let access = if volume.is_read_only { Access::ReadOnly } else { Access::Writable };
        let relabels = volume.relabels || !matches!(volume.source, Source::Machine(_));
        mounts.push(Mount { source, target: volume.target.clone(), access, relabels });
    }

    for name in &setup.secret_files {
        let has_volume =
            volumes.iter().any(|volume| matches!(&volume.source, Source::Secret(secret) if secret == name));
        if !has_volume {
            mounts.push(Mount::relabelled(
                secrets.join(name),
                &format!("{SECRETS}/{name}"),
                Access::ReadOnly,
            ));
        }
    }
    Ok(mounts)
}

/// Returns the path on the machine to mount for a volume, or `None` if the volume is left out.
fn prepare_source(
    setup: &Setup,
    volume: &Volume,
    program: &Program,
    secrets: &Path,
) -> io::Result<Option<PathBuf>> {
    let source = match &volume.source {
        Source::Own(_) | Source::Shared(..) => {
            let Some((owner, name)) = named_volume(setup, volume)? else { return Ok(None) };
            resolve_within(&open_volumes(&setup.data, owner)?.real_path()?, Path::new(name))?
        }
        Source::Files(path) => resolve_within(&program.slot, Path::new(path))?,
        Source::Secret(name) => secrets.join(name),
        // Not every machine has files like /etc/timezone.
        Source::Machine(path) if path.starts_with("/etc") && volume.is_read_only && !path.exists() => {
            return Ok(None);
        }
        Source::Machine(path) if !setup.container.machine_paths().any(|guarded| guarded == path) => {
            path.clone()
        }
        Source::Machine(path) => {
            let bounds = mount_bounds(program);
            match bounds.find(path)? {
                Some(found) => found.real_path()?,
                // A missing directory is created, as by `docker run --volume`.
                None => bounds.create_all(path)?.real_path()?,
            }
        }
    };
    Ok(Some(source))
}

/// Makes the named volumes that are missing, each with what the image has at its path.
///
/// That is copied out of a temporary container, for which `container` is an unused name.
pub(super) async fn make_missing(
    engine: &Engine,
    setup: &Setup,
    image_id: &str,
    image_path: &Path,
    container: &str,
) -> io::Result<()> {
    let mut missing = Vec::new();
    for volume in &setup.container.volumes {
        let Some((owner, name)) = named_volume(setup, volume)? else { continue };
        let volumes = open_volumes(&setup.data, owner)?;
        if volumes.child(name.as_ref()).is_err() {
            missing.push((volumes, name.to_owned(), volume.target.clone()));
        }
    }
    if missing.is_empty() {
        return Ok(());
    }

    let image_user = loading::open(image_path).await.map_err(io::Error::other)?.config.defaults.user;
    let user = setup.user.clone().or(image_user).unwrap_or_default();
    let create = [
        "create",
        &format!("--name={container}"),
        "--pull=never",
        "--network=none",
        "--entrypoint=none",
        "--",
        image_id,
    ];
    engine.run(&create).await.map_err(io::Error::other)?;

    let thread_engine = engine.clone();
    let name = container.to_owned();
    let made = tokio::task::spawn_blocking(move || {
        let owner = look_up_owner(&thread_engine, &name, &user);
        missing.iter().try_for_each(|(volumes, volume, target)| {
            make_volume(&thread_engine, &format!("{name}:{target}"), volumes, volume, owner)
                .map_err(|error| io::Error::other(format!("the volume {volume} cannot be made: {error}")))
        })
    });
    let made = made.await?;
    engine.remove(container).await.map_err(io::Error::other).and(made)
}

/// Passes `from`, which is `CONTAINER:PATH`, to `read` as a tar archive. Returns `None` if there is no such path.
fn copy_out<T>(
    engine: &Engine,
    from: &str,
    read: impl FnOnce(&mut tar::Archive<&mut dyn Read>) -> io::Result<T>,
) -> io::Result<Option<T>> {
    let mut command = engine.command().into_std();
    command.arg("cp");
    if !engine.is_podman() {
        command.arg("--follow-link");
    }
    command.args([from, "-"]);
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let found = child.stdout.as_mut().map(|output| read(&mut tar::Archive::new(output))).transpose();
    let ended = child.wait_with_output()?;
    if ended.status.success() {
        return found;
    }

    let stderr = String::from_utf8_lossy(&ended.stderr).to_lowercase();
    if NO_SUCH_PATH.iter().any(|words| stderr.contains(words)) {
        return Ok(None);
    }
    Err(io::Error::other(stderr.trim().to_owned()))
}

/// Returns the ids for `USER` or `USER:GROUP`. A name is looked up in the container's `/etc/passwd`.
fn look_up_owner(engine: &Engine, container: &str, user: &str) -> Option<Owner> {
    let (user, group) = user.split_once(':').unwrap_or((user, ""));
    if let Ok(id) = user.parse() {
        return Some(Owner { user: id, group: group.parse().ok() });
    }
    if user.is_empty() {
        return None;
    }

    let read = |archive: &mut tar::Archive<&mut dyn Read>| match archive.entries()?.next() {
        Some(file) => io::read_to_string(file?.take(PASSWD_BYTES_MAX)),
        None => Ok(String::new()),
    };
    let passwd = copy_out(engine, &format!("{container}:/etc/passwd"), read).ok()??;
    let line = passwd.lines().find(|line| line.split(':').next() == Some(user))?;
    let fields: Vec<&str> = line.split(':').collect();
    let [_name, _password, uid, gid, ..] = fields[..] else { return None };
    Some(Owner { user: uid.parse().ok()?, group: gid.parse().ok() })
}

/// Creates the volume `name` with the contents of `from`. It appears whole, or not at all. Unlike with Docker, a volume that
/// would be root's goes to the container's user.
///
/// A program of the component may be able to write to `volumes`, so all work goes through handles.
fn make_volume(
    engine: &Engine,
    from: &str,
    volumes: &Handle,
    name: &str,
    owner: Option<Owner>,
) -> io::Result<()> {
    let is_root = rustix::process::geteuid().is_root();
    let (temporary, _in_use) = unfinished::folder(&volumes.path())?;
    let scratch = volumes.beneath(Path::new(temporary.path().file_name().unwrap_or_default()))?;
    copy_out(engine, from, |archive| unpacking::unpack(archive, &scratch))?;
    let copied = scratch.names()?.into_iter().find(|name| scratch.beneath(name.as_ref()).is_ok());
    let new_name = copied.as_deref().unwrap_or(EMPTY.as_ref());
    if copied.is_none() {
        let empty = scratch.create_for(new_name, 0o700, None)?;
        // A rootless engine maps its users to ones that the agent cannot give files to.
        fs::set_permissions(empty.path(), fs::Permissions::from_mode(if is_root { 0o755 } else { 0o777 }))?;
    }
    let filled = scratch.beneath(new_name.as_ref())?;
    if let Some(Owner { user, group }) = owner
        && is_root
        && filled.metadata()?.uid() == 0
    {
        chown(filled.path(), Some(user), group)?;
    }

    groundswell_release::disk::sync_file_system(filled.open()?)?;
    let new = scratch.at(new_name);
    let folder = volumes.at(name);
    let is_renamed = renameat_with(CWD, &new, CWD, &folder, RenameFlags::NOREPLACE).is_ok();
    // Another container may have made it meanwhile.
    if is_renamed || folder.is_dir() {
        return Ok(());
    }
    fs::rename(&new, folder)
}

//! The folders and files that a container of its own is given.
//!
//! A named volume is a plain folder in the component's state, so snapshots cover it, and no command of the engine can
//! remove it.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use groundswell_release::definition::{Source, Volume};
use groundswell_release::unfinished;
use groundswell_storage::access::create_private;

use super::engine::Engine;
use super::loading;
use super::setup::Setup;
use crate::service::Folders;

/// Where Compose puts them.
pub(super) const SECRETS: &str = "/run/secrets";
const VOLUMES: &str = "volumes";
const PASSWD_BYTES_MAX: u64 = 1 << 20;

pub(super) struct Mount {
    pub(super) source: PathBuf,
    pub(super) target: String,
    pub(super) is_writable: bool,
    /// SELinux lets containers use it only with their label. The machine's own folders would be spoilt by that.
    pub(super) relabels: bool,
}

impl Mount {
    pub(super) fn own(source: PathBuf, target: &str, is_writable: bool) -> Self {
        Self { source, target: target.to_owned(), is_writable, relabels: true }
    }

    /// Docker labels only with `--volume`, which takes no colon. `--mount` is a line of CSV, and makes no missing folder.
    pub(super) fn option(&self, engine: &Engine) -> String {
        let source = self.source.to_string_lossy();
        let target = &self.target;
        if self.relabels && self.source.exists() && !source.contains(':') && !target.contains(':') {
            return format!("--volume={source}:{target}:{},z", if self.is_writable { "rw" } else { "ro" });
        }
        let [source, target] = [&*source, target].map(|path| path.replace('"', "\"\""));
        let access = if self.is_writable { "" } else { ",readonly" };
        let label = if self.relabels && engine.is_podman() { ",relabel=shared" } else { "" };
        format!("--mount=type=bind,\"source={source}\",\"target={target}\"{access}{label}")
    }
}

/// `None` unless it is state.
fn folder_of(setup: &Setup, volume: &Volume) -> io::Result<Option<PathBuf>> {
    let (owner, name) = match &volume.source {
        Source::Own(name) => (setup.component.as_str(), name),
        Source::Shared(owner, name)
            if owner.as_str().split('-').next() == setup.component.split('-').next() =>
        {
            (owner.as_str(), name)
        }
        Source::Shared(owner, _) => {
            return Err(io::Error::other(format!(
                "it shares no volume with {owner}: their names must begin with the same word"
            )));
        }
        _ => return Ok(None),
    };
    Ok(Some(Folders::of(&setup.data, owner).state.join(VOLUMES).join(name)))
}

/// The engine follows links with the rights of root, and a release or a container may have put one there.
fn inside(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let real =
        path.canonicalize().map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
    match real.starts_with(root.canonicalize()?) {
        true => Ok(real),
        false => Err(io::Error::other(format!("{} is a link that leads out of its folder", path.display()))),
    }
}

/// `secrets` is the folder with a copy of each.
pub(super) fn mounts(setup: &Setup, slot: &Path, secrets: &Path) -> io::Result<Vec<Mount>> {
    let mut all = Vec::new();
    for volume in &setup.own.volumes {
        let own = |source| Mount::own(source, &volume.target, !volume.is_read_only);
        all.push(match (&volume.source, folder_of(setup, volume)?) {
            (_, Some(folder)) => own(inside(folder.parent().unwrap_or(&folder), &folder)?),
            (Source::Files(path), _) => own(inside(slot, &slot.join(path))?),
            (Source::Secret(name), _) => own(secrets.join(name)),
            (Source::Machine(path), _) => {
                // Not every machine has /etc/timezone. Otherwise it is made, as by `docker run --volume`.
                match path.exists() {
                    false if path.starts_with("/etc") && volume.is_read_only => continue,
                    false if !volume.is_engine_socket() => fs::create_dir_all(path)?,
                    _ => {}
                }
                Mount { relabels: volume.relabels, ..own(path.clone()) }
            }
            (Source::Own(_) | Source::Shared(..), None) => continue,
        });
    }
    let is_placed = |name: &&String| {
        setup.own.volumes.iter().any(|one| matches!(&one.source, Source::Secret(own) if own == *name))
    };
    let others = setup.secret_files.iter().filter(|name| !is_placed(name));
    all.extend(others.map(|name| Mount::own(secrets.join(name), &format!("{SECRETS}/{name}"), false)));
    Ok(all)
}

/// Makes the volumes that are missing, each with what the image has at its path. `container` is a free name.
pub(super) async fn make_missing(
    engine: &Engine,
    setup: &Setup,
    (image, files): (&str, &Path),
    container: &str,
) -> io::Result<()> {
    let mut missing = Vec::new();
    for volume in &setup.own.volumes {
        let folder = folder_of(setup, volume)?.filter(|folder| folder.symlink_metadata().is_err());
        missing.extend(folder.map(|folder| (folder, volume.target.clone())));
    }
    if missing.is_empty() {
        return Ok(());
    }
    let of_image = loading::open(files).await.map_err(io::Error::other)?.config.defaults.user;
    let user = setup.user.clone().or(of_image).unwrap_or_default();
    let create = [
        "create",
        &format!("--name={container}"),
        "--pull=never",
        "--network=none",
        "--entrypoint=none",
        "--",
        image,
    ];
    engine.ask(&create).await.map_err(io::Error::other)?;
    let own = engine.clone();
    let name = container.to_owned();
    let made = tokio::task::spawn_blocking(move || {
        let owner = ids_of(&own, &name, &user);
        missing.iter().try_for_each(|(folder, target)| {
            make(&own, &format!("{name}:{target}"), folder, owner).map_err(|error| {
                io::Error::other(format!("the volume {} cannot be made: {error}", folder.display()))
            })
        })
    });
    let made = made.await?;
    engine.remove(container).await.map_err(io::Error::other).and(made)
}

/// Lets `read` have a path of a container as a tar file. `None` if it has no such path.
fn copy_out<T>(
    engine: &Engine,
    from: &str,
    read: impl FnOnce(&mut tar::Archive<&mut dyn Read>) -> io::Result<T>,
) -> io::Result<Option<T>> {
    let mut command = engine.command().into_std();
    command.arg("cp").args((!engine.is_podman()).then_some("--follow-link")).args([from, "-"]);
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let found = child.stdout.as_mut().map(|output| read(&mut tar::Archive::new(output))).transpose();
    let ended = child.wait_with_output()?;
    let complaint = String::from_utf8_lossy(&ended.stderr).to_lowercase();
    match ended.status.success() {
        true => found,
        false
            if ["could not find the file", "no such file", "no such container:path"]
                .iter()
                .any(|words| complaint.contains(words)) =>
        {
            Ok(None)
        }
        false => Err(io::Error::other(complaint.trim().to_owned())),
    }
}

/// Of `USER` or `USER:GROUP`, by the image's own list.
fn ids_of(engine: &Engine, container: &str, user: &str) -> Option<(u32, Option<u32>)> {
    let (user, group) = user.split_once(':').unwrap_or((user, ""));
    if let Ok(id) = user.parse() {
        return Some((id, group.parse().ok()));
    }
    let read = |archive: &mut tar::Archive<&mut dyn Read>| match archive.entries()?.next() {
        Some(file) => io::read_to_string(file?.take(PASSWD_BYTES_MAX)),
        None => Ok(String::new()),
    };
    let list =
        (!user.is_empty()).then(|| copy_out(engine, &format!("{container}:/etc/passwd"), read))?.ok()??;
    let fields: Vec<&str> =
        list.lines().find(|line| line.split(':').next() == Some(user))?.split(':').collect();
    Some((fields.get(2)?.parse().ok()?, fields.get(3)?.parse().ok()))
}

/// It appears whole, or not at all. Unlike Docker's, one that would be root's goes to the container's user.
fn make(engine: &Engine, from: &str, folder: &Path, owner: Option<(u32, Option<u32>)>) -> io::Result<()> {
    let volumes = folder.parent().unwrap_or(folder);
    let is_root = rustix::process::geteuid().is_root();
    volumes.parent().filter(|state| !state.exists()).map_or(Ok(()), create_private)?;
    fs::create_dir_all(volumes)?;
    let (scratch, _in_use) = unfinished::folder(volumes)?;
    copy_out(engine, from, |archive| {
        archive.set_preserve_permissions(true);
        archive.set_preserve_ownerships(is_root);
        archive.unpack(scratch.path())
    })?;
    let copied = fs::read_dir(scratch.path())?
        .flatten()
        .find(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let new = copied.map_or_else(|| scratch.path().join(".empty"), |entry| entry.path());
    if !new.exists() {
        fs::create_dir(&new)?;
        // A rootless engine maps its users to ones that the agent cannot give files to.
        fs::set_permissions(&new, fs::Permissions::from_mode(if is_root { 0o755 } else { 0o777 }))?;
    }
    if let Some((user, group)) =
        owner.filter(|_| is_root && new.metadata().is_ok_and(|found| found.uid() == 0))
    {
        chown(&new, Some(user), group)?;
    }
    groundswell_release::disk::sync_file_system(fs::File::open(&new)?)?;
    // Another container may have made it meanwhile.
    rustix::fs::renameat_with(
        rustix::fs::CWD,
        &new,
        rustix::fs::CWD,
        folder,
        rustix::fs::RenameFlags::NOREPLACE,
    )
    .or_else(|_| if folder.is_dir() { Ok(()) } else { fs::rename(&new, folder) })
}

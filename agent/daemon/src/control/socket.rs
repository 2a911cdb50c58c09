//! Creates the control socket file: owner-only, exclusive to one agent, and removed on exit.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use groundswell_release::disk::parent;
use groundswell_storage::failures::optional;
use rustix::fs::{FlockOperation, flock};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use tokio::net::UnixListener;

/// Longest socket path in bytes (`sun_path` without its NUL).
pub(super) const SOCKET_PATH_MAX: usize = 107;
const BACKLOG: i32 = 64;
/// How long to wait for another agent that is binding in the same directory.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Why the control API cannot listen. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    #[error("another agent answers on {}", .0.display())]
    InUse(PathBuf),
    #[error("{} exists and is not a socket: move it away, or choose another `socket`", .0.display())]
    NotASocket(PathBuf),
    #[error("the socket's path {} is too long: choose a `socket` of at most 96 bytes", .0.display())]
    TooLong(PathBuf),
    #[error("cannot listen on {0} for metrics: {1}: choose another `metrics` address")]
    Metrics(std::net::SocketAddr, io::Error),
    #[error("cannot listen on {0} for flags: {1}: choose another `flags` address")]
    Flags(std::net::SocketAddr, io::Error),
    #[error("cannot listen on {0} for DNS: {1}: choose another `dns` address")]
    Dns(std::net::SocketAddr, io::Error),
    /// A filesystem error.
    #[error("cannot make the socket {}: {error}: check that its directory exists and may be written to", path.display())]
    Local { path: PathBuf, error: io::Error },
}

/// A bound socket. Dropping it removes the file, if it is still ours.
pub(super) struct SocketFile {
    path: PathBuf,
    device_and_inode: (u64, u64),
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // Another agent may have taken the path since; its file is not ours to remove.
        if identity(&self.path).is_ok_and(|found| found == self.device_and_inode) {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// The socket is created under this name and then renamed.
fn temporary_path(path: &Path) -> PathBuf {
    path.with_file_name(format!(".swell-{}", std::process::id()))
}

/// Checks that both the path and its temporary name fit in `sun_path`.
pub fn check_length(path: &Path) -> Result<(), BindError> {
    let too_long = |path: &Path| path.as_os_str().len() > SOCKET_PATH_MAX;
    if too_long(path) || too_long(&temporary_path(path)) {
        Err(BindError::TooLong(path.to_owned()))
    } else {
        Ok(())
    }
}

/// Listens on `path`. The file appears there with mode 0600 and ready to answer, or not at all.
pub(super) fn bind(path: &Path) -> Result<(UnixListener, SocketFile), BindError> {
    let local = |error: io::Error| BindError::Local { path: path.to_owned(), error };
    let temporary = temporary_path(path);
    check_length(path)?;

    // Two agents that start at once would both find a stale socket and take it from each other.
    let _lock = lock_directory(path).map_err(local)?;
    refuse_if_taken(path)?;
    optional(std::fs::remove_file(&temporary)).map_err(local)?;

    let socket = match listen_and_rename(&temporary, path) {
        Ok(socket) => socket,
        Err(error) => {
            let _ = std::fs::remove_file(&temporary);
            return Err(local(error));
        }
    };
    let file = SocketFile { path: path.to_owned(), device_and_inode: identity(path).map_err(local)? };
    let listener = std::os::unix::net::UnixListener::from(socket);
    let listener = UnixListener::from_std(listener).map_err(local)?;
    Ok((listener, file))
}

fn listen_and_rename(temporary: &Path, path: &Path) -> io::Result<OwnedFd> {
    let socket = listen(temporary)?;
    std::fs::rename(temporary, path)?;
    Ok(socket)
}

/// Nobody can connect before the mode is set: a socket refuses connections until `listen`.
fn listen(path: &Path) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::net::bind(&socket, &SocketAddrUnix::new(path)?)?;
    std::fs::set_permissions(path, Permissions::from_mode(0o600))?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(socket)
}

/// Succeeds if `path` is free, or is a stale socket on which nobody listens.
fn refuse_if_taken(path: &Path) -> Result<(), BindError> {
    let local = |error: io::Error| BindError::Local { path: path.to_owned(), error };
    let kind = match std::fs::symlink_metadata(path) {
        Ok(metadata) => metadata.file_type(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(local(error)),
    };
    if !kind.is_socket() {
        return Err(BindError::NotASocket(path.to_owned()));
    }

    match probe(path) {
        Ok(()) => Err(BindError::InUse(path.to_owned())),
        // The backlog is full: the socket's owner is alive but busy.
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(BindError::InUse(path.to_owned())),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(local(error)),
    }
}

/// Connects without waiting, so that an agent that hangs cannot hang this one.
fn probe(path: &Path) -> io::Result<()> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    Ok(rustix::net::connect(&socket, &SocketAddrUnix::new(path)?)?)
}

fn lock_directory(path: &Path) -> io::Result<File> {
    let directory = File::open(parent(path))?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match flock(&directory, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => return Ok(directory),
            Err(rustix::io::Errno::WOULDBLOCK) if Instant::now() < deadline => {
                std::thread::sleep(Duration::from_millis(20));
            }
            // No agent holds it for this long, and any user who can list the directory can lock it.
            Err(rustix::io::Errno::WOULDBLOCK) => return Ok(directory),
            Err(error) => return Err(error.into()),
        }
    }
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    let metadata = std::fs::symlink_metadata(path)?;
    Ok((metadata.dev(), metadata.ino()))
}

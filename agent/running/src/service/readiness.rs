//! The socket on which a keeper receives its service's sd_notify(3) messages.

use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::UnixDatagram;

/// Longest notification that is read; more is cut off by the kernel.
const NOTIFICATION_MAX: usize = 4 * 1024;
/// Longest path of a Unix socket that every kernel and libc takes.
const SOCKET_PATH_MAX: usize = 100;
/// Length of the unguessable directory name.
const SECRET_LETTERS: usize = 16;

/// A service's notification socket, in a temporary directory.
#[derive(Debug)]
pub(super) struct NotifySocket {
    socket: UnixDatagram,
    path: PathBuf,
    // Held for its drop, which removes the socket.
    _directory: TempDir,
}

impl NotifySocket {
    /// Binds the socket below `directory`, or in the system's temporary directory if that path is too long.
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        let prefix = format!("notify-{}-", std::process::id());
        let mut outer = tempfile::Builder::new().prefix(&prefix).tempdir_in(directory)?;
        if outer.path().as_os_str().len() + SECRET_LETTERS + "//s".len() > SOCKET_PATH_MAX {
            // A deep state directory does not fit into a socket address.
            outer = tempfile::Builder::new().prefix("swell-notify-").tempdir()?;
        }
        // A service that drops privileges must reach the socket, but other users must not. So it is world-writable,
        // under a name that only the service knows.
        let inner =
            tempfile::Builder::new().prefix("").rand_bytes(SECRET_LETTERS).tempdir_in(outer.path())?.keep();
        let path = inner.join("s");
        // Everybody can read in /proc/net/unix by which path a socket was bound.
        let folder = std::fs::File::open(&inner)?;
        let socket = UnixDatagram::bind(format!("/proc/self/fd/{}/s", folder.as_raw_fd()))?;
        for (path, mode) in [(outer.path(), 0o711), (&inner, 0o711), (&path, 0o666)] {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?;
        }
        Ok(Self { socket, path, _directory: outer })
    }

    /// `NOTIFY_SOCKET` for the service.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Waits for the next message. Cancel-safe.
    pub(super) async fn receive(&self) -> Vec<u8> {
        let mut buffer = [0; NOTIFICATION_MAX];
        loop {
            match self.socket.recv(&mut buffer).await {
                Ok(length) => return buffer[..length].to_vec(),
                // Nothing that the peer does makes a bound datagram socket fail; do not spin if it does.
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    }
}

pub(super) fn is_ready_message(notification: &[u8]) -> bool {
    has_line(notification, "READY=1")
}

pub(super) fn has_line(notification: &[u8], wanted: &str) -> bool {
    notification.split(|byte| *byte == b'\n').any(|line| line == wanted.as_bytes())
}

/// Removes the sockets and secrets of killed keepers. `living` are the pids of running ones.
pub(super) fn remove_leftovers(directory: &Path, living: &[u32]) -> io::Result<()> {
    super::sandbox::secrets::remove_abandoned();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let Some(rest) = name.to_str().and_then(|name| name.strip_prefix("notify-")) else { continue };
        let keeper: Option<u32> = rest.split_once('-').and_then(|(keeper, _)| keeper.parse().ok());
        if !keeper.is_some_and(|keeper| living.contains(&keeper)) {
            super::record::accept_missing(std::fs::remove_dir_all(entry.path()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readiness_needs_an_exact_line() {
        assert!(is_ready_message(b"READY=1"));
        assert!(is_ready_message(b"STATUS=warm\nREADY=1\n"));
        for other in [&b""[..], b"READY=0", b"READY=11", b"NOT_READY=1", b"READY=1 "] {
            assert!(!is_ready_message(other));
        }
    }

    #[tokio::test]
    async fn socket_works_and_is_removed_on_drop_even_in_a_deep_directory() {
        let dir = tempfile::tempdir().expect("directory");
        let deep = dir.path().join("a".repeat(120));
        std::fs::create_dir(&deep).expect("deep directory");
        for directory in [dir.path(), &deep] {
            let socket = NotifySocket::open(directory).expect("socket");
            let path = socket.path().to_owned();
            let peer = UnixDatagram::unbound().expect("peer");
            peer.send_to(b"STATUS=still loading", &path).await.expect("send");
            assert_eq!(socket.receive().await, b"STATUS=still loading");
            drop(socket);
            assert!(!path.exists());
        }
    }

    #[test]
    fn only_the_sockets_of_keepers_that_are_gone_are_removed() {
        let dir = tempfile::tempdir().expect("directory");
        for name in ["notify-7-abc", "notify-8-abc", "notify-xyz", "output"] {
            std::fs::create_dir(dir.path().join(name)).expect("directory");
        }
        remove_leftovers(dir.path(), &[7]).expect("removed");
        let left = |name: &str| dir.path().join(name).exists();
        assert!(left("notify-7-abc") && left("output") && !left("notify-8-abc") && !left("notify-xyz"));
    }
}

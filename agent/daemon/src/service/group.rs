//! Watching processes and groups of them until they end, by pidfd.

use super::proc;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::net::unix::pipe::Receiver;

/// How long a killed process may take to vanish; longer means that the kernel holds it in a system call.
pub(super) const KILL_WAIT: Duration = Duration::from_secs(5);

/// A pidfd that is readable once its process has ended.
pub(super) type ExitWatch = AsyncFd<OwnedFd>;

/// Starts a keeper as the leader of a new process group. With it come a watch on its end and the pipe of its reports. Must
/// be called inside a tokio runtime.
///
/// # Errors
/// When it cannot be started or watched; nothing runs then.
pub(super) fn start_keeper(mut command: Command) -> io::Result<(Child, ExitWatch, Receiver)> {
    let (reader, writer) = io::pipe()?;
    // In a group of its own, so that no signal of a terminal reaches it.
    let mut child = command.stdin(writer).process_group(0).spawn()?;
    // This end of the pipe must be the child's alone.
    drop(command);
    let exit = watch_exit(Pid::from_child(&child));
    match exit.and_then(|exit| Ok((exit, Receiver::from_owned_fd(OwnedFd::from(reader))?))) {
        Ok((exit, reports)) => Ok((child, exit, reports)),
        Err(error) => {
            // What cannot be watched must not run.
            let _ = child.kill().and_then(|()| child.wait());
            Err(error)
        }
    }
}

/// Opens a watch on a process's end.
#[expect(
    deprecated,
    reason = "its successor is an unsafe function, which this workspace forbids; what that one demands, that \
              the descriptor stays open and the same for as long as it is watched, an owned descriptor that is \
              only ever lent out immutably fulfils"
)]
pub(super) fn watch_exit(pid: Pid) -> io::Result<ExitWatch> {
    AsyncFd::with_interest(pidfd_open(pid, PidfdFlags::empty())?, Interest::READABLE)
}

/// Watches on all processes of a group that still run.
pub(super) fn watch_members(group: Pid) -> Vec<ExitWatch> {
    let raw = group.as_raw_nonzero().get();
    let watch = |pid| {
        let watch = watch_exit(pid).ok()?;
        // The number may have gone to another process between the listing and the opening.
        proc::stat(pid).filter(|stat| stat.group == raw)?;
        Some(watch)
    };
    proc::group_members(group).into_iter().filter_map(watch).collect()
}

/// Waits until the watched process has ended.
pub(super) async fn ended(watch: &ExitWatch) {
    if watch.readable().await.is_err() {
        // Only when the runtime shuts down: it ends this task too.
        std::future::pending::<()>().await;
    }
}

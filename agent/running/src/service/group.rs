//! Spawns keepers, and waits for processes and process groups to exit, using pidfds.

use super::proc;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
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

/// Starts a keeper as the leader of a new process group. Also returns its exit watch and report pipe. Needs a tokio
/// runtime. On error nothing is left running.
pub(super) fn start_keeper(mut command: Command) -> io::Result<(Child, ExitWatch, Receiver)> {
    let (reader, writer) = io::pipe()?;
    // A separate group shields it from terminal signals.
    let mut child = command.stdin(writer).process_group(0).spawn()?;
    // Close our copy of the pipe's write end.
    drop(command);
    let exit = watch_exit(Pid::from_child(&child));
    match exit.and_then(|exit| Ok((exit, Receiver::from_owned_fd(OwnedFd::from(reader))?))) {
        Ok((exit, reports)) => Ok((child, exit, reports)),
        Err(error) => {
            // Never leave an unwatched process running.
            let _ = child.kill().and_then(|()| child.wait());
            Err(error)
        }
    }
}

#[expect(
    deprecated,
    reason = "its successor is an unsafe function, which this workspace forbids; what that one demands, that \
              the descriptor stays open and the same for as long as it is watched, an owned descriptor that is \
              only ever lent out immutably fulfils"
)]
pub(super) fn watch_exit(pid: Pid) -> io::Result<ExitWatch> {
    AsyncFd::with_interest(pidfd_open(pid, PidfdFlags::empty())?, Interest::READABLE)
}

/// Exit watches for the live members of a process group.
pub(super) fn watch_members(group: Pid) -> Vec<ExitWatch> {
    let raw = group.as_raw_nonzero().get();
    let watch = |pid| {
        let watch = watch_exit(pid).ok()?;
        // The pid may have been reused since it was listed.
        proc::stat(pid).filter(|stat| stat.group == raw)?;
        Some(watch)
    };
    proc::group_members(group).into_iter().filter_map(watch).collect()
}

pub(super) fn signal_all(members: &[ExitWatch], signal: Signal) {
    for member in members {
        let _ = pidfd_send_signal(member.get_ref(), signal);
    }
}

/// Kills the members of a process group, and waits until they are gone.
pub(super) async fn kill_members(group: Pid) {
    // Repeats to catch processes forked meanwhile.
    let rounds = async {
        while let members @ [_, ..] = &watch_members(group)[..] {
            signal_all(members, Signal::KILL);
            for member in members {
                wait_for_exit(member).await;
            }
        }
    };
    let _ = tokio::time::timeout(KILL_WAIT, rounds).await;
}

/// The processes below this one, each with its process group. They stay watched when their parents end.
pub struct Descendants(Vec<(i32, ExitWatch)>);

impl Descendants {
    pub fn watch() -> Self {
        let processes =
            proc::descendants(rustix::process::getpid()).into_iter().take(proc::GROUP_MEMBERS_MAX);
        Self(processes.filter_map(|(pid, stat)| Some((stat.group, watch_exit(pid).ok()?))).collect())
    }

    /// Waits until all have ended. Those outside the group that was `signalled` get SIGTERM first.
    pub async fn end(self, signalled: Option<Pid>) {
        for (group, watch) in &self.0 {
            if Pid::from_raw(*group) != signalled {
                // It may have ended already.
                let _ = pidfd_send_signal(watch.get_ref(), Signal::TERM);
            }
        }
        for (_, watch) in &self.0 {
            wait_for_exit(watch).await;
        }
        // The group may have members that were forked since, or that had lost their parent before.
        for member in signalled.map(watch_members).unwrap_or_default() {
            wait_for_exit(&member).await;
        }
    }
}

pub(super) async fn wait_for_exit(watch: &ExitWatch) {
    if watch.readable().await.is_err() {
        // Only when the runtime shuts down: it ends this task too.
        std::future::pending::<()>().await;
    }
}

//! A pidfd handle for signalling and awaiting a keeper, or a service that an agent before 0.2 started directly.
//!
//! The process need not be this agent's child, so orphans of an earlier agent are handled like any other.

use super::LISTEN_MAX;
use super::group::{ExitWatch, KILL_WAIT, signal_all, wait_for_exit, watch_exit, watch_members};
use super::keeper::KILL_NOW;
use super::proc;
use super::record::Records;
use super::shim::{KEEP_FLAG, SHIM_COMMAND};
use rustix::process::{Pid, PidfdGetfdFlags, Signal, WaitOptions, pidfd_getfd, pidfd_send_signal, waitpid};
use std::io;
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// The first descriptor of an inherited socket: sd_listen_fds(3).
pub(super) const FIRST_SOCKET: i32 = 3;

/// Dropping the handle leaves the process running.
#[derive(Debug)]
pub(super) struct ProcessHandle {
    pid: Pid,
    exit: ExitWatch,
    is_keeper: bool,
    records: Records,
}

impl ProcessHandle {
    /// Opens a process that an earlier agent has started. The caller must check *afterwards* that the pid still belongs
    /// to the recorded process.
    pub(super) fn open(pid: Pid, records: Records) -> io::Result<Self> {
        let exit = watch_exit(pid)?;
        let line = proc::command_line(pid);
        // An emulator puts two words of its own first.
        let is_keeper = line.windows(2).take(4).any(|words| words == [SHIM_COMMAND, KEEP_FLAG]);
        Ok(Self { pid, exit, is_keeper, records })
    }

    /// Wraps a keeper that was just started.
    pub(super) fn for_keeper(pid: Pid, exit: ExitWatch, records: Records) -> Self {
        Self { pid, exit, is_keeper: true, records }
    }

    /// The pid in the process record: the keeper's, if there is one.
    pub(super) fn pid(&self) -> u32 {
        self.pid.as_raw_nonzero().get().unsigned_abs()
    }

    /// When it was started, in clock ticks since the boot.
    pub(super) fn started_ticks(&self) -> u64 {
        proc::stat(self.pid).map_or(0, |stat| stat.started_ticks)
    }

    /// The pid of the service itself, for display.
    pub(super) fn service_pid(&self) -> u32 {
        if !self.is_keeper {
            return self.pid();
        }
        // The service is the keeper's oldest child, since it started all the others.
        let own = self.pid.as_raw_nonzero().get();
        let children = proc::descendants(self.pid).into_iter().filter(|(_, stat)| stat.parent == own);
        let first = children.min_by_key(|(pid, stat)| (stat.started_ticks, pid.as_raw_nonzero()));
        match first {
            Some((pid, _)) => pid.as_raw_nonzero().get().unsigned_abs(),
            None => self.pid(),
        }
    }

    /// Whether `pid` is this process, a member of its group or a descendant.
    pub(super) fn includes(&self, pid: Pid) -> bool {
        let own = self.pid.as_raw_nonzero().get();
        pid == self.pid
            || proc::stat(pid).is_some_and(|stat| stat.group == own)
            || proc::descendants(self.pid).iter().any(|(descendant, _)| *descendant == pid)
    }

    /// Waits until the process has ended. Cancel-safe.
    pub(super) async fn exited(&self) {
        wait_for_exit(&self.exit).await;
    }

    /// Duplicates the sockets that the process inherited, if the kernel allows.
    pub(super) fn listening_sockets(&self) -> impl Iterator<Item = TcpListener> {
        (FIRST_SOCKET..).take(LISTEN_MAX).filter_map(|descriptor| {
            let socket =
                pidfd_getfd(self.exit.get_ref().as_fd(), descriptor, PidfdGetfdFlags::empty()).ok()?;
            rustix::net::sockopt::socket_acceptconn(&socket).ok()?.then(|| TcpListener::from(socket))
        })
    }

    /// Sends SIGTERM to the process tree, and kills the rest after `grace`. Returns the
    /// wait status if the process was this agent's child.
    pub(super) async fn terminate(&self, grace: Duration) -> Option<i32> {
        if !self.is_keeper {
            self.terminate_group(grace).await;
            return self.reap().await;
        }
        self.signal(Signal::TERM);
        if timeout(grace, self.exited()).await.is_err() {
            self.signal(KILL_NOW);
            if timeout(KILL_WAIT, self.exited()).await.is_err() {
                self.signal(Signal::KILL);
            }
        }
        self.reap().await
    }

    /// Waits briefly for the exit, removes the record, and reaps the process if it is a child.
    pub(super) async fn reap(&self) -> Option<i32> {
        timeout(KILL_WAIT, self.exited()).await.ok()?;
        self.records.forget(self.pid());
        // An earlier agent's process is reaped by init.
        let (_, status) = waitpid(Some(self.pid), WaitOptions::NOHANG).ok()??;
        Some(status.as_raw())
    }

    /// Sends a signal, and ignores errors: the process may be gone already.
    fn signal(&self, signal: Signal) {
        let _ = pidfd_send_signal(self.exit.get_ref(), signal);
    }

    /// Terminates a service without a keeper, and its process group. The group id may be reused once the service exits,
    /// so the members' pidfds are opened first. Processes forked after that may be missed.
    async fn terminate_group(&self, grace: Duration) {
        let deadline = Instant::now() + grace;
        let mut members = watch_members(self.pid);
        signal_all(&members, Signal::TERM);
        let everybody = async {
            self.exited().await;
            for member in &members {
                wait_for_exit(member).await;
            }
        };
        let _ = timeout_at(deadline, everybody).await;
        if timeout(Duration::ZERO, self.exited()).await.is_err() {
            members.extend(watch_members(self.pid));
        }
        signal_all(&members, Signal::KILL);
    }
}

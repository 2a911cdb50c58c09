//! A process that is held by a pidfd: a keeper, or a service that an agent before version 0.2 started itself.
//!
//! Nothing here needs the process to be this agent's child, so one that an earlier agent left running is handled
//! like one that was started now.

use super::group::{ExitWatch, KILL_WAIT, ended, watch_exit, watch_members};
use super::keeper::KILL_NOW;
use super::proc;
use super::record::Records;
use super::serving::Serving;
use super::settings::LISTEN_MAX;
use super::shim::{KEEP_FLAG, SHIM_COMMAND};
use super::sockets::FIRST_SOCKET;
use rustix::process::{Pid, PidfdGetfdFlags, Signal, WaitOptions, pidfd_getfd, pidfd_send_signal, waitpid};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

/// A held process. Dropped, it runs on.
#[derive(Debug)]
pub(super) struct Held {
    pid: Pid,
    exit: ExitWatch,
    keeps: bool,
    records: Records,
}

impl Held {
    /// Takes hold of the process. The caller checks *afterwards* that it still is the recorded one.
    pub(super) fn hold(pid: Pid, records: Records) -> io::Result<Self> {
        let exit = watch_exit(pid)?;
        let line = proc::command_line(pid);
        let keeps = line.get(1).is_some_and(|word| word == SHIM_COMMAND)
            && line.get(2).is_some_and(|word| word == KEEP_FLAG);
        Ok(Self { pid, exit, keeps, records })
    }

    /// Takes hold of a keeper that was just started.
    pub(super) fn keeper(pid: Pid, exit: ExitWatch, records: Records) -> Self {
        Self { pid, exit, keeps: true, records }
    }

    /// The number that it is recorded by: the keeper's.
    pub(super) fn number(&self) -> u32 {
        self.pid.as_raw_nonzero().get().unsigned_abs()
    }

    /// Whether it is the keeper of what an earlier agent wrote down as serving.
    pub(super) fn keeps(&self, serving: &Serving) -> bool {
        self.keeps && self.number() == serving.keeper && self.started_ticks() == serving.started_ticks
    }

    /// When it was started, in clock ticks since the boot.
    pub(super) fn started_ticks(&self) -> u64 {
        proc::stat(self.pid).map_or(0, |stat| stat.started_ticks)
    }

    /// The process id of the service itself, for people.
    pub(super) fn service(&self) -> u32 {
        // All others below the keeper were started by the service, so after it.
        let own = self.pid.as_raw_nonzero().get();
        let children = proc::descendants(self.pid).into_iter().filter(|(_, stat)| stat.parent == own);
        let first = children.min_by_key(|(pid, stat)| (stat.started_ticks, pid.as_raw_nonzero()));
        match first.filter(|_| self.keeps) {
            Some((pid, _)) => pid.as_raw_nonzero().get().unsigned_abs(),
            None => self.number(),
        }
    }

    /// Whether a process belongs to it.
    pub(super) fn includes(&self, pid: Pid) -> bool {
        let own = self.pid.as_raw_nonzero().get();
        pid == self.pid
            || proc::stat(pid).is_some_and(|stat| stat.group == own)
            || proc::descendants(self.pid).iter().any(|(descendant, _)| *descendant == pid)
    }

    /// Waits until it has ended; may be dropped and called again.
    pub(super) async fn exited(&self) {
        ended(&self.exit).await;
    }

    /// Its listening socket of this address, where the kernel lets us have it: the socket lives on without a moment
    /// in which connections are refused. `index` is the address's place in the settings, which decides where they
    /// leave the port open.
    pub(super) fn listening_socket(&self, address: SocketAddr, index: usize) -> Option<TcpListener> {
        let descriptors = (FIRST_SOCKET..).take(LISTEN_MAX).enumerate();
        descriptors.filter(|(place, _)| address.port() != 0 || *place == index).find_map(|(_, descriptor)| {
            let flags = PidfdGetfdFlags::empty();
            let socket = pidfd_getfd(self.exit.get_ref().as_fd(), descriptor, flags).ok()?;
            let listens = rustix::net::sockopt::socket_acceptconn(&socket).ok()?;
            let listener = listens.then(|| TcpListener::from(socket))?;
            let own = listener.local_addr().ok()?;
            let same = own == address || address.port() == 0 && own.ip() == address.ip();
            same.then_some(listener)
        })
    }

    /// Asks it and all that it started to end, and kills what is left after `grace` or as soon as `hurry` is
    /// cancelled. Returns its wait status, if it was a child of this agent.
    pub(super) async fn end(&self, grace: Duration, hurry: &CancellationToken) -> Option<i32> {
        if !self.keeps {
            self.end_group(grace, hurry).await;
            return self.conclude().await;
        }
        self.signal(Signal::TERM);
        tokio::select! {
            _ = timeout(grace, self.exited()) => {}
            () = hurry.cancelled() => {}
        }
        if timeout(Duration::ZERO, self.exited()).await.is_err() {
            self.signal(KILL_NOW);
            if timeout(KILL_WAIT, self.exited()).await.is_err() {
                self.signal(Signal::KILL);
            }
        }
        self.conclude().await
    }

    /// For a process that has ended, or is about to: waits for it, reaps it if it was a child, and removes its record.
    pub(super) async fn conclude(&self) -> Option<i32> {
        timeout(KILL_WAIT, self.exited()).await.ok()?;
        self.records.forget(self.number());
        // That of an earlier agent is reaped by init.
        let (_, status) = waitpid(Some(self.pid), WaitOptions::NOHANG).ok()??;
        Some(status.as_raw())
    }

    /// A process that is gone already needs no signal, so a failure to send one is not an error.
    fn signal(&self, signal: Signal) {
        let _ = pidfd_send_signal(self.exit.get_ref(), signal);
    }

    /// Ends a service that has no keeper, with its process group. The group's number is not pinned once the service
    /// has ended, so its members are held by pidfd beforehand; what it forks after this moment and leaves behind is
    /// not found.
    async fn end_group(&self, grace: Duration, hurry: &CancellationToken) {
        let deadline = Instant::now() + grace;
        let mut members = watch_members(self.pid);
        signal_all(&members, Signal::TERM);
        let everybody = async {
            self.exited().await;
            for member in &members {
                ended(member).await;
            }
        };
        tokio::select! {
            _ = timeout_at(deadline, everybody) => {}
            () = hurry.cancelled() => {}
        }
        if timeout(Duration::ZERO, self.exited()).await.is_err() {
            members.extend(watch_members(self.pid));
        }
        signal_all(&members, Signal::KILL);
    }
}

fn signal_all(members: &[ExitWatch], signal: Signal) {
    for member in members {
        let _ = pidfd_send_signal(member.get_ref(), signal);
    }
}

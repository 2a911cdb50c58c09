//! Launches a version's process under a keeper, and tracks its readiness, output and exit.

use super::record::InstanceRecord;
use crate::service::error::ServiceError;
use crate::service::group::{kill_members, start_keeper};
use crate::service::handle::{FIRST_SOCKET, ProcessHandle};
use crate::service::keeper::{KeeperReport, KillReason};
use crate::service::output::{Origin, Output, OutputDirectory};
use crate::service::record::Records;
use crate::service::runner::{Program, Socket};
use crate::service::sandbox::keeper_command;
use crate::service::shim::RECORDS_VARIABLE;
use command_fds::{CommandFdExt, FdMapping};
use rustix::process::Pid;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::unix::pipe::Receiver;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// How long a keeper's last report may take once the keeper has ended.
const REPORT_WAIT: Duration = Duration::from_secs(1);

/// Starts the processes of one component.
#[derive(Debug)]
pub(super) struct Launcher {
    pub(super) component: String,
    /// The component's folder for records and output.
    pub(super) directory: PathBuf,
    pub(super) shim: PathBuf,
    pub(super) records: Records,
    pub(super) outputs: OutputDirectory,
}

/// A running version of the component, with its keeper.
#[derive(Debug)]
pub(super) struct Process {
    handle: ProcessHandle,
    output: Output,
    started: Instant,
    reported: watch::Receiver<ReportedState>,
}

/// The state reported by the keeper so far.
#[derive(Clone, Copy, Debug, Default)]
struct ReportedState {
    pid: Option<u32>,
    killed: Option<KillReason>,
    ready: bool,
    /// The service's wait status, and how many processes it left behind.
    ended: Option<(i32, usize)>,
}

/// How a process has ended.
#[derive(Clone, Debug)]
pub(super) struct ProcessExit {
    /// It has exited with 0 by itself, and has left nothing in the background.
    pub(super) is_clean: bool,
    /// The reason in words, such as "exit status: 1" or "signal: 9 (SIGKILL)".
    pub(super) exit: String,
    pub(super) code: Option<i32>,
    /// The last lines of its output.
    pub(super) last_lines: Vec<String>,
    pub(super) uptime: Duration,
}

impl Launcher {
    /// Spawns a keeper that runs `program` with these sockets and a new output file. Does not wait for the program.
    pub(super) fn start(
        &self,
        program: &Program,
        sockets: &[Arc<Socket>],
        origin: Origin,
    ) -> Result<Process, ServiceError> {
        let state_error = |source| ServiceError::StateDirectory { path: self.directory.clone(), source };
        std::fs::create_dir_all(self.records.directory()).map_err(state_error)?;
        let output = self.outputs.create_next(origin).map_err(state_error)?;

        let mut command = keeper_command(&self.shim, program, &self.directory)?;
        command.env(RECORDS_VARIABLE, self.records.directory());
        let started = pass_descriptors(&mut command, &output, sockets, program.nonblocking)
            .and_then(|()| start_keeper(command));
        let (child, exit, reports) =
            started.map_err(|source| ServiceError::Spawn { name: self.component.clone(), source })?;

        let handle = ProcessHandle::for_keeper(Pid::from_child(&child), exit, self.records.clone());
        let (sender, reported) = watch::channel(ReportedState::default());
        tokio::spawn(forward_reports(reports, sender));
        Ok(Process { handle, output, started: Instant::now(), reported })
    }
}

/// Gives the command its output file, and its sockets as in sd_listen_fds(3).
fn pass_descriptors(
    command: &mut Command,
    output: &Output,
    sockets: &[Arc<Socket>],
    nonblocking: bool,
) -> io::Result<()> {
    command.stdout(output.descriptor()?).stderr(output.descriptor()?);
    if !sockets.is_empty() {
        let names: Vec<&str> = sockets.iter().map(|socket| socket.spec.name.as_str()).collect();
        command.env("LISTEN_FDS", sockets.len().to_string()).env("LISTEN_FDNAMES", names.join(":"));
    }
    let mut mappings = Vec::new();
    for (child_fd, socket) in (FIRST_SOCKET..).zip(sockets) {
        // The version before may have changed the mode.
        socket.listener.set_nonblocking(nonblocking)?;
        mappings.push(FdMapping { parent_fd: socket.listener.try_clone()?.into(), child_fd });
    }
    command.fd_mappings(mappings).map(drop).map_err(io::Error::other)
}

/// Forwards a keeper's reports until it closes the pipe.
async fn forward_reports(reports: Receiver, sender: watch::Sender<ReportedState>) {
    let mut lines = BufReader::new(reports).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let Some(report) = KeeperReport::parse(&line) else { continue };
        sender.send_modify(|state| match report {
            KeeperReport::Started(pid) => state.pid = Some(pid),
            KeeperReport::Ready => state.ready = true,
            KeeperReport::Killed(reason) => state.killed = Some(reason),
            KeeperReport::Ended { status, left } => state.ended = Some((status, left)),
        });
    }
}

impl Process {
    /// Takes over a process that served when an earlier agent ended.
    pub(super) fn adopt(handle: ProcessHandle, output: Output) -> Self {
        let state =
            ReportedState { pid: Some(handle.service_pid()), ready: true, ..ReportedState::default() };
        Self { handle, output, started: Instant::now(), reported: watch::channel(state).1 }
    }

    pub(super) fn record(&self) -> InstanceRecord {
        InstanceRecord {
            keeper: self.handle.pid(),
            started_ticks: self.handle.started_ticks(),
            output: self.output.path().to_owned(),
        }
    }

    pub(super) fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// The service's pid, once it has been executed.
    pub(super) fn pid(&self) -> Option<u32> {
        self.reported.borrow().pid
    }

    /// Waits until the program has been executed and, if it notifies, is ready. Cancel-safe.
    pub(super) async fn running(&self, notifies: bool) {
        let mut reported = self.reported.clone();
        if reported.wait_for(|state| state.pid.is_some() && (state.ready || !notifies)).await.is_err() {
            // The keeper has exited, which `exited` reports.
            std::future::pending::<()>().await;
        }
    }

    /// Waits until the program has exited. Its descendants may still run. Cancel-safe.
    pub(super) async fn exited(&self) {
        let mut reported = self.reported.clone();
        if reported.wait_for(|state| state.ended.is_some()).await.is_err() {
            self.handle.exited().await;
        }
    }

    /// Sends SIGTERM to the process tree, and kills the rest after `grace`.
    pub(super) async fn terminate(self, grace: Duration) -> ProcessExit {
        let status = self.handle.terminate(grace).await;
        self.into_exit(status).await
    }

    /// Waits for the descendants of a process that has ended by itself.
    pub(super) async fn reap(self) -> ProcessExit {
        let status = self.handle.reap().await;
        self.into_exit(status).await
    }

    /// Kills what a killed keeper has left, and describes the exit. `keeper_status` is the keeper's own wait status.
    async fn into_exit(mut self, keeper_status: Option<i32>) -> ProcessExit {
        let _ = timeout(REPORT_WAIT, self.reported.wait_for(|report| report.ended.is_some())).await;
        let ReportedState { pid, ended, killed, .. } = *self.reported.borrow();

        // A keeper that was killed has taken only the main process with it, whose id is that of the group.
        let is_orderly = ended.is_some()
            && keeper_status.is_some_and(|status| ExitStatus::from_raw(status).code().is_some());
        if !is_orderly && let Some(group) = pid.and_then(|pid| Pid::from_raw(pid.try_into().ok()?)) {
            kill_members(group).await;
        }

        let exit = match (killed, ended, keeper_status) {
            (Some(reason), _, _) => reason.to_string(),
            (_, Some((0, left)), _) if left > 0 => format!(
                "{}, and {left} of its processes went on in the background, where they were killed: a service must \
                 stay in the foreground",
                ExitStatus::from_raw(0)
            ),
            (_, Some((status, _)), _) | (_, None, Some(status)) => ExitStatus::from_raw(status).to_string(),
            (_, None, None) => "exit status unknown: an earlier agent started it".to_owned(),
        };
        let code = ended.and_then(|(status, _)| ExitStatus::from_raw(status).code());
        let is_clean = killed.is_none() && ended == Some((0, 0));
        ProcessExit {
            is_clean,
            exit,
            code,
            last_lines: self.output.last_lines(),
            uptime: self.started.elapsed(),
        }
    }
}

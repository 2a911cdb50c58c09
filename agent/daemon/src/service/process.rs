//! Launches a version's process under a keeper, and tracks its readiness, output and exit.

use super::account::Account;
use super::environment::base_environment;
use super::error::ServiceError;
use super::group::start_keeper;
use super::handle::ProcessHandle;
use super::keeper::KeeperReport;
use super::output::{Output, OutputDirectory};
use super::ownership::chown_private_files;
use super::record::Records;
use super::serving::{ServingRecord, settings_digest};
use super::settings::{Readiness, ServiceSettings};
use super::shim::{NOTIFY_VARIABLE, RECORDS_VARIABLE, keeper_command};
use super::sockets::Sockets;
use command_fds::CommandFdExt;
use rustix::process::Pid;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::unix::pipe::Receiver;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

/// How long a keeper's last report may take once the keeper has ended.
const REPORT_WAIT: Duration = Duration::from_secs(1);

/// Starts the processes of one component.
#[derive(Debug)]
pub(super) struct Launcher {
    pub(super) settings: ServiceSettings,
    pub(super) sockets: Sockets,
    pub(super) records: Records,
    pub(super) outputs: OutputDirectory,
}

/// A running version of the component, with its keeper.
#[derive(Debug)]
pub(super) struct Process {
    handle: ProcessHandle,
    output: Output,
    slot: PathBuf,
    started: Instant,
    reported: watch::Receiver<ReportedState>,
}

/// The state reported by the keeper so far.
#[derive(Clone, Copy, Debug, Default)]
struct ReportedState {
    /// The service's process id, and when it was started.
    started: Option<(u32, Instant)>,
    ready: bool,
    /// The service's wait status, and how many processes it left behind.
    ended: Option<(i32, usize)>,
}

#[derive(Clone, Debug)]
pub(super) struct ProcessExit {
    /// "exit status: 1", "signal: 9 (SIGKILL)".
    pub(super) exit: String,
    /// The last lines of its output.
    pub(super) last_lines: Vec<String>,
    pub(super) uptime: Duration,
}

impl Launcher {
    /// Starts the version in `slot`. `serving_output` is the serving version's output file, which must not be deleted.
    pub(super) fn start(
        &mut self,
        slot: &Path,
        serving_output: Option<&Path>,
        is_restart: bool,
    ) -> Result<Process, ServiceError> {
        let program = self.program(slot)?;
        let name = self.settings.name.clone();
        self.sockets.listen()?;
        let account = self.settings.account.as_ref();
        self.settings
            .folders
            .create(account)
            .map_err(|(path, source)| ServiceError::StateDirectory { path, source })?;
        account.map_or(Ok(()), |account| grant_read_access(account, slot))?;
        std::fs::create_dir_all(self.records.directory()).map_err(|error| self.state_error(error))?;
        let output =
            self.outputs.create_next(serving_output, is_restart).map_err(|error| self.state_error(error))?;
        let spawn_error = |source| ServiceError::Spawn { name: name.clone(), source };
        let started = self.command(slot, &program, &output).and_then(start_keeper);
        let (child, exit, reports) = started.map_err(spawn_error)?;
        let handle = ProcessHandle::for_keeper(Pid::from_child(&child), exit, self.records.clone());
        let (sender, reported) = watch::channel(ReportedState::default());
        tokio::spawn(forward_reports(reports, sender));
        Ok(Process { handle, output, slot: slot.to_owned(), started: Instant::now(), reported })
    }

    /// Records the serving process, so that the next agent can adopt it.
    pub(super) fn record_serving(&self, process: &Process) {
        let serving = ServingRecord {
            keeper: process.handle.pid(),
            started_ticks: process.handle.started_ticks(),
            slot: process.slot.clone(),
            output: process.output.path().to_owned(),
            settings: settings_digest(&self.settings),
        };
        if let Err(error) = serving.write(&self.settings.state_directory) {
            tracing::warn!(%error, "an agent that starts now would replace the service instead of taking it over");
        }
    }

    pub(super) fn state_error(&self, source: io::Error) -> ServiceError {
        ServiceError::StateDirectory { path: self.settings.state_directory.clone(), source }
    }

    /// Resolves the program. One inside the slot is checked first, to give a clear error if the release lacks it.
    fn program(&self, slot: &Path) -> Result<PathBuf, ServiceError> {
        let name = &self.settings.run[0];
        if !name.contains('/') {
            return Ok(PathBuf::from(name));
        }
        let program = slot.join(name);
        let executable = std::fs::metadata(&program).and_then(|metadata| {
            let runs = metadata.is_file() && metadata.permissions().mode() & 0o111 != 0;
            runs.then_some(()).ok_or_else(|| io::Error::other("it is not an executable file"))
        });
        match executable {
            Ok(()) => Ok(program),
            Err(source) => Err(ServiceError::Program { program, source }),
        }
    }

    fn command(&self, slot: &Path, program: &Path, output: &Output) -> io::Result<Command> {
        let settings = &self.settings;
        let mut command = keeper_command(&settings.shim, program.as_os_str(), &settings.run[1..]);
        command.current_dir(slot).env_clear().envs(base_environment());
        command.envs(settings.account.iter().flat_map(Account::variables));
        command.envs(settings.folders.variables()).envs(&settings.environment);
        command.env("SWELL_COMPONENT", &settings.name).env("SWELL_SLOT", slot);
        command.env(RECORDS_VARIABLE, self.records.directory());
        Account::apply(settings.account.as_ref(), &mut command);
        if let Readiness::Notify { .. } = settings.ready {
            command.env(NOTIFY_VARIABLE, &settings.state_directory);
        }
        if self.sockets.count() > 0 {
            command.env("LISTEN_FDS", self.sockets.count().to_string());
            command.env("LISTEN_FDNAMES", self.sockets.names());
        }
        command.stdout(output.descriptor()?).stderr(output.descriptor()?);
        command.fd_mappings(self.sockets.mappings()?).map_err(io::Error::other)?;
        Ok(command)
    }
}

fn grant_read_access(account: &Account, slot: &Path) -> Result<(), ServiceError> {
    if let Some(folder) = account.inaccessible_ancestor(slot) {
        let (name, folder) = (account.name(), folder.display());
        return Err(ServiceError::Account {
            what: format!(
                "{name} may not enter {folder}, which contains its version: run `chmod o+x {folder}`"
            ),
        });
    }
    chown_private_files(slot, account)
        .map_err(|source| ServiceError::StateDirectory { path: slot.to_owned(), source })
}

/// Forwards a keeper's reports until it closes the pipe.
async fn forward_reports(reports: Receiver, sender: watch::Sender<ReportedState>) {
    let mut lines = BufReader::new(reports).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let Some(report) = KeeperReport::parse(&line) else { continue };
        sender.send_modify(|state| match report {
            KeeperReport::Started(pid) => state.started = Some((pid, Instant::now())),
            KeeperReport::Ready => state.ready = true,
            KeeperReport::Killed(_) => {}
            KeeperReport::Ended { status, left } => state.ended = Some((status, left)),
        });
    }
}

impl Process {
    /// Takes over the process that served when an earlier agent ended. Must be called inside a tokio runtime.
    pub(super) fn adopt(handle: ProcessHandle, slot: PathBuf, output: Output) -> Self {
        let now = Instant::now();
        let state = ReportedState { started: Some((handle.service_pid(), now)), ready: true, ended: None };
        let (_, reported) = watch::channel(state);
        Self { handle, output, slot, started: now, reported }
    }

    /// The service's pid.
    pub(super) fn pid(&self) -> u32 {
        self.reported.borrow().started.map_or_else(|| self.handle.service_pid(), |(pid, _)| pid)
    }

    pub(super) fn keeper_pid(&self) -> u32 {
        self.handle.pid()
    }

    pub(super) fn slot(&self) -> &Path {
        &self.slot
    }

    pub(super) fn started(&self) -> Instant {
        self.started
    }

    pub(super) fn output_path(&self) -> &Path {
        self.output.path()
    }

    /// The last lines of its output so far.
    pub(super) fn last_lines(&self) -> Vec<String> {
        self.output.last_lines()
    }

    /// Waits for readiness; false on timeout. Cancel-safe.
    pub(super) async fn ready(&self, readiness: Readiness) -> bool {
        let mut reported = self.reported.clone();
        match readiness {
            Readiness::Notify { within } => {
                let deadline = self.started + within;
                let notified = async { reported.wait_for(|state| state.ready).await.is_ok() };
                match timeout_at(deadline, notified).await {
                    Ok(true) => true,
                    Err(_) => false,
                    // The keeper has exited, which `exited` reports.
                    Ok(false) => std::future::pending().await,
                }
            }
            Readiness::Settle(time) => {
                let state = reported.wait_for(|report| report.started.is_some()).await.map(|report| *report);
                let started = state.ok().and_then(|state| state.started);
                let Some((_, started)) = started else { return std::future::pending().await };
                sleep_until(started + time).await;
                true
            }
        }
    }

    /// Waits until the process and all its descendants have exited. Cancel-safe.
    pub(super) async fn exited(&self) {
        self.handle.exited().await;
    }

    /// Sends SIGTERM to the process tree, and kills the rest after `grace` or when `kill_now` is cancelled.
    pub(super) async fn terminate(self, grace: Duration, kill_now: &CancellationToken) -> ProcessExit {
        let status = self.handle.terminate(grace, kill_now).await;
        self.into_exit(status).await
    }

    /// For a process that has ended by itself.
    pub(super) async fn reap(self) -> ProcessExit {
        let status = self.handle.reap().await;
        self.into_exit(status).await
    }

    async fn into_exit(mut self, keeper: Option<i32>) -> ProcessExit {
        let state =
            async { self.reported.wait_for(|report| report.ended.is_some()).await.map(|report| *report) };
        let ended = timeout(REPORT_WAIT, state).await.ok().and_then(|state| state.ok()?.ended);
        let exit = match (ended, keeper) {
            (Some((0, left)), _) if left > 0 => format!(
                "{}, and {left} of its processes went on in the background, where they were ended: a service must \
                 stay in the foreground",
                ExitStatus::from_raw(0)
            ),
            (Some((status, _)), _) | (None, Some(status)) => ExitStatus::from_raw(status).to_string(),
            (None, None) => "exit status unknown: an earlier agent started it".to_owned(),
        };
        ProcessExit { exit, last_lines: self.output.last_lines(), uptime: self.started.elapsed() }
    }
}

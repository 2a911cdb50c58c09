//! Starts and stops an agent process and its services.
//!
//! Services outlive their agent by design, and are recorded in `DATA/services/COMPONENT/processes/PID`.
//! [`kill_services`] uses those records so that no service outlives its data directory.

use std::fs::OpenOptions;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use groundswell_release::problem::Problem;
use groundswell_running::directory::readable_entries;
use groundswell_running::service::KILL_NOW;
use groundswell_running::service::proc::{ProcessStat, read_bounded};
use rustix::process::{Pid, Signal, kill_process};

/// Covers the services' grace period and the agent's final writes.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(6);
/// Time allowed for a keeper to kill its service.
const KEEPER_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A running agent. Dropping it kills the agent and its services.
#[derive(Debug)]
pub struct AgentProcess {
    child: Child,
    data: PathBuf,
    /// Leave the services running on drop.
    spare_services: bool,
}

impl AgentProcess {
    /// Starts `binary agent --config config`, appending its output to `log`. `data` must be the configured data
    /// directory.
    ///
    /// The agent gets its own process group, so Ctrl-C reaches only the parent, which then shuts it down gracefully.
    pub fn start(binary: &Path, config: &Path, data: &Path, log: &Path) -> Result<Self, Problem> {
        let output = OpenOptions::new().create(true).append(true).open(log);
        let output = output.map_err(|error| Problem::writing(log, &error))?;
        let errors = output.try_clone().map_err(|error| Problem::writing(log, &error))?;
        let mut command = Command::new(binary);
        command.arg("agent").arg("--config").arg(config);

        let child =
            command.stdin(Stdio::null()).stdout(output).stderr(errors).process_group(0).spawn().map_err(
                |error| {
                    Problem::local(
                        format!("cannot start {}", binary.display()),
                        error.to_string(),
                        "check the limits on processes and open files",
                    )
                },
            )?;
        Ok(Self { child, data: data.to_owned(), spare_services: false })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns how the agent ended, or `None` while it is running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        // If waiting fails, the child is gone and its status is unknown.
        self.child.try_wait().ok().flatten()
    }

    /// Sends SIGKILL and waits for the exit. The services keep running.
    pub fn kill(mut self) {
        // Dropping `self` does the killing.
        self.spare_services = true;
    }

    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = pid_of(self.child.id()) {
            // It may have exited already.
            let _ = kill_process(pid, signal);
        }
    }

    /// Waits for the agent to exit, and kills it after the shutdown timeout.
    pub fn wait_for_exit(&mut self) {
        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        while self.exit_status().is_none() {
            if Instant::now() >= deadline {
                self.kill_now();
                return;
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn kill_now(&mut self) {
        // Both fail only for a process that is gone already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for AgentProcess {
    fn drop(&mut self) {
        self.kill_now();
        if !self.spare_services {
            kill_services(&self.data);
        }
    }
}

fn pid_of(number: u32) -> Option<Pid> {
    i32::try_from(number).ok().and_then(Pid::from_raw)
}

/// Kills all services started from the data directory `data`. A process that merely reuses a recorded PID is left
/// alone.
pub fn kill_services(data: &Path) {
    let services = readable_entries(data.join("services"));
    let records = services.flat_map(|service| readable_entries(service.path().join("processes")));
    let records: Vec<PathBuf> = records.map(|record| record.path()).collect();

    // Let each keeper kill its service's processes first. Killing the keeper would orphan them.
    let deadline = Instant::now() + KEEPER_TIMEOUT;
    let mut running = signal_recorded(&records, KILL_NOW);
    while running > 0 && Instant::now() < deadline {
        thread::sleep(POLL_INTERVAL);
        running = records.iter().filter_map(|record| live_recorded_pid(record)).count();
    }
    signal_recorded(&records, Signal::KILL);
}

/// Signals each recorded process that is alive, and returns how many were reached.
fn signal_recorded(records: &[PathBuf], signal: Signal) -> usize {
    let mut reached = 0;
    for pid in records.iter().filter_map(|record| live_recorded_pid(record)) {
        if kill_process(pid, signal).is_ok() {
            reached += 1;
        }
    }
    reached
}

/// The PID recorded at `path`, if that process is alive and its start time matches.
fn live_recorded_pid(path: &Path) -> Option<Pid> {
    let number: u32 = path.file_name()?.to_str()?.parse().ok()?;
    let text = read_bounded(path).ok()?;
    let (_boot, started) = text.trim_end().split_once(' ')?;
    if started_ticks(number)?.to_string() != started {
        return None;
    }
    pid_of(number)
}

/// Returns the start time of a process, or `None` once it has exited, reaped or not.
fn started_ticks(pid: u32) -> Option<u64> {
    let stat = ProcessStat::parse(&read_bounded(Path::new(&format!("/proc/{pid}/stat"))).ok()?)?;
    (!stat.zombie).then_some(stat.started_ticks)
}

/// Returns the most memory that a process has had resident, or `None` if it is gone.
pub fn peak_resident_bytes(pid: u32) -> Option<u64> {
    status_bytes(pid, "VmHWM:")
}

/// Returns a process's memory without the program's code, which all agents share and whose size depends on the build.
pub(super) fn private_bytes(pid: u32) -> Option<u64> {
    status_bytes(pid, "RssAnon:")
}

fn status_bytes(pid: u32, field: &str) -> Option<u64> {
    let status = read_bounded(Path::new(&format!("/proc/{pid}/status"))).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kibibytes.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn record(data: &Path, pid: u32, started: u64) {
        let processes = data.join("services/web/processes");
        fs::create_dir_all(&processes).expect("directory");
        fs::write(processes.join(pid.to_string()), format!("boot {started}\n")).expect("record");
    }

    fn sleeper() -> Child {
        Command::new("sleep").arg("100").process_group(0).spawn().expect("sleep")
    }

    #[test]
    fn kills_recorded_processes_but_not_reused_pids() {
        let data = tempfile::tempdir().expect("directory");
        let mut ours = sleeper();
        let mut other = sleeper();
        record(data.path(), ours.id(), started_ticks(ours.id()).expect("runs"));
        record(data.path(), other.id(), 1);
        kill_services(data.path());
        assert!(!ours.wait().expect("ended").success());
        assert!(other.try_wait().expect("look").is_none(), "its record is of another process");
        other.kill().expect("kill");
        other.wait().expect("ended");
    }

    #[test]
    fn peak_memory_of_this_process_is_readable() {
        assert!(peak_resident_bytes(std::process::id()).expect("runs") > 100_000);
    }
}

//! A keeper that a test drives itself, and tests with an environment of their own.

use std::fs::Permissions;
use std::io::{self, BufRead, BufReader, PipeReader};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use groundswell_running::service::runner::Program;
use groundswell_running::service::sandbox::keeper_command;
use groundswell_running::service::{Account, KILL_NOW, RunAs, stamps};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::{NamedTempFile, TempDir};

use crate::support::{SWELL, read, set_mode, until};

pub(crate) struct Keeper {
    child: Child,
    reports: BufReader<PipeReader>,
    output: NamedTempFile,
}

impl Keeper {
    pub(crate) fn start(program: &Program) -> Self {
        let output = NamedTempFile::new().expect("a file");
        let log = || output.as_file().try_clone().expect("a descriptor");
        let (reader, writer) = io::pipe().expect("a pipe");
        let mut command = keeper_command(SWELL.as_ref(), program, &program.slot).expect("a command");
        let child = command.stdin(writer).stdout(log()).stderr(log()).spawn().expect("a keeper");
        Self { child, reports: BufReader::new(reader), output }
    }

    /// The next report other than `started`.
    pub(crate) fn report(&mut self) -> String {
        let mut lines = (&mut self.reports).lines().map_while(Result::ok);
        lines.find(|line| !line.starts_with("started")).unwrap_or_default()
    }

    pub(crate) fn output(&self) -> String {
        let stamped = read(self.output.path());
        let lines = stamped.split_inclusive('\n').map(|line| stamps::take_off(line.as_bytes()).1);
        lines.map(String::from_utf8_lossy).collect()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("a signal");
    }

    /// Waits for the end; returns the output as `Ok` if it succeeded.
    pub(crate) fn finish(mut self) -> Result<String, String> {
        until("its end", || self.child.try_wait().expect("a status").is_some());
        if self.child.wait().expect("a status").success() { Ok(self.output()) } else { Err(self.output()) }
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            self.signal(KILL_NOW);
            let _ = self.child.wait();
        }
    }
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

pub(crate) fn folder() -> TempDir {
    tempfile::Builder::new().permissions(Permissions::from_mode(0o755)).tempdir().expect("a folder")
}

/// Writes an executable file, and the folders above it.
pub(crate) fn write(path: &Path, text: &str) {
    crate::support::write(path, text);
    set_mode(path, 0o755);
}

pub(crate) fn shell(slot: &Path, script: &str) -> Program {
    Program {
        slot: slot.to_owned(),
        command: ["/bin/sh", "-c", script].map(String::from).into(),
        ..Program::default()
    }
}

/// `None` without root.
pub(crate) fn nobody() -> Option<Account> {
    RunAs { user: Some("nobody".to_owned()), group: None, no_new_privileges: true }.look_up_blocking().ok()
}

/// Runs the calling test again, with `variable` naming an empty folder. That run gets the folder; this one `None`.
pub(crate) fn rerun_with(variable: &str) -> Option<PathBuf> {
    if let Some(folder) = std::env::var_os("TEST_FOLDER") {
        return Some(folder.into());
    }
    let folder = folder();
    let output = Command::new(std::env::current_exe().expect("this program"))
        .args(["--include-ignored", "--exact", std::thread::current().name().expect("the test's name")])
        .envs([("TEST_FOLDER", folder.path()), (variable, folder.path())])
        .output()
        .expect("a second run");
    assert_contains(&String::from_utf8_lossy(&output.stdout), "ok. 1 passed");
    None
}

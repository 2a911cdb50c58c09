//! Runs external programs and measures their CPU time and memory.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use wait4::Wait4;

/// Only delays noticing the exit; it does not affect the measurements.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const STDERR_BYTES_MAX: u64 = 64 << 10;

/// Resource usage of a process, as reported by the kernel.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Usage {
    /// User plus system time.
    pub(super) cpu: Duration,
    /// Peak resident memory. Never below that of this process when it spawned the child.
    pub(super) memory_bytes: u64,
}

/// Runs a program with empty stdin, and kills it after `limit`. Stdout goes to `output` or is discarded. A non-zero
/// exit status is an error.
pub(super) fn run(command: &mut Command, output: Option<File>, limit: Duration) -> anyhow::Result<Usage> {
    let name =
        Path::new(command.get_program()).file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut stderr = tempfile::tempfile().context("no temporary file")?;
    let errors = stderr.try_clone().context("no temporary file")?;
    let output = output.map_or_else(Stdio::null, Stdio::from);
    let mut child = command
        .stdin(Stdio::null())
        .stdout(output)
        .stderr(errors)
        .spawn()
        .with_context(|| format!("{name} cannot be run"))?;

    let began = Instant::now();
    let cannot_wait = || format!("cannot wait for {name}");
    let ended = loop {
        if let Some(ended) = child.try_wait4().with_context(cannot_wait)? {
            break ended;
        }
        if began.elapsed() > limit {
            // It may have ended by itself meanwhile.
            let _ = child.kill();
            let _ = child.wait();
            bail!("{name} took longer than {} s", limit.as_secs());
        }
        thread::sleep(POLL_INTERVAL);
    };

    if !ended.status.success() {
        bail!("{name} {}{}", describe_exit(ended.status), last_line(&mut stderr));
    }
    Ok(Usage { cpu: ended.rusage.utime + ended.rusage.stime, memory_bytes: ended.rusage.maxrss })
}

fn describe_exit(status: ExitStatus) -> String {
    status.code().map_or_else(|| format!("was killed: {status}"), |code| format!("failed with code {code}"))
}

/// The last non-blank line prefixed with `: `, or an empty string.
fn last_line(stderr: &mut File) -> String {
    let mut bytes = Vec::new();
    let read =
        stderr.seek(SeekFrom::Start(0)).and_then(|_| stderr.take(STDERR_BYTES_MAX).read_to_end(&mut bytes));
    let text = String::from_utf8_lossy(&bytes);
    let line = text.lines().rev().find(|line| !line.trim().is_empty());
    match (read, line) {
        (Ok(_), Some(line)) => format!(": {}", line.trim()),
        _ => String::new(),
    }
}

/// Looks a program up in `PATH`.
pub(super) fn find_program(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|directory| directory.join(program)).find(|path| is_executable(path))
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
}

/// Whether two files hold the same bytes.
pub(super) fn are_equal(first: &Path, second: &Path) -> io::Result<bool> {
    const BUFFER_BYTES: usize = 256 << 10;
    let mut first = File::open(first)?;
    let mut second = File::open(second)?;
    let mut left = first.metadata()?.len();
    if left != second.metadata()?.len() {
        return Ok(false);
    }
    let mut first_buffer = vec![0; BUFFER_BYTES];
    let mut second_buffer = vec![0; BUFFER_BYTES];
    while left > 0 {
        let length = usize::try_from(left).map_or(BUFFER_BYTES, |left| left.min(BUFFER_BYTES));
        let these = &mut first_buffer[..length];
        let those = &mut second_buffer[..length];
        first.read_exact(these)?;
        second.read_exact(those)?;
        if these != those {
            return Ok(false);
        }
        left -= length as u64;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    fn shell(script: &str, limit: Duration) -> anyhow::Result<Usage> {
        run(Command::new("sh").args(["-c", script]), None, limit)
    }

    #[test]
    fn successful_program_reports_resource_usage() {
        let usage = shell("i=0; while [ $i -lt 20000 ]; do i=$((i+1)); done", LIMIT).expect("runs");
        assert!(usage.cpu > Duration::ZERO && usage.memory_bytes > 100_000);
    }

    #[test]
    fn failure_quotes_the_last_line_of_stderr() {
        let why = shell("echo once >&2; echo so it is >&2; exit 7", LIMIT).expect_err("fails").to_string();
        assert_eq!(why, "sh failed with code 7: so it is");
        let why =
            run(&mut Command::new("/nowhere/program"), None, LIMIT).expect_err("is not there").to_string();
        assert!(why.starts_with("program cannot be run"), "{why}");
    }

    #[test]
    fn program_is_killed_on_timeout() {
        let began = Instant::now();
        let why = shell("sleep 60", Duration::from_millis(50)).expect_err("too long").to_string();
        assert!(why.contains("longer") && began.elapsed() < Duration::from_secs(30), "{why}");
    }

    #[test]
    fn files_are_compared_to_the_last_byte() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = |name: &str| dir.path().join(name);
        let mut bytes = vec![7; 600_000];
        std::fs::write(path("one"), &bytes).expect("write");
        std::fs::write(path("same"), &bytes).expect("write");
        bytes[599_999] = 8;
        std::fs::write(path("other"), &bytes).expect("write");
        std::fs::write(path("short"), &bytes[..10]).expect("write");
        let equal = |other: &str| are_equal(&path("one"), &path(other)).expect("reads");
        assert_eq!((equal("same"), equal("other"), equal("short")), (true, false, false));
    }
}

//! Finds and runs the machine's own programs, such as dpkg and podman.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use groundswell_secrets::mask::mask_cut;
use tokio::process::Command;

pub const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The timeout for a command that only asks.
pub const QUICK: Duration = Duration::from_secs(60);
/// The timeout for a command that reads a whole archive.
pub(crate) const SLOW: Duration = Duration::from_secs(15 * 60);
const STDERR_BYTES_MAX: usize = 400;

/// Why a program gave no output.
#[derive(Debug, thiserror::Error)]
pub enum ToolError {
    #[error("cannot run {name}: {source}")]
    NotStarted { name: String, source: io::Error },
    #[error("{name} did not finish within {limit:?}")]
    TimedOut { name: String, limit: Duration },
    /// `stderr` is the end of its standard error, on one line and without secrets.
    #[error("{name} failed ({status}): {stderr}")]
    Failed { name: String, status: ExitStatus, stderr: String },
}

/// Looks for a system tool in the usual folders, which `PATH` may lack.
pub(super) fn find_in_system(name: &str) -> Option<PathBuf> {
    std::env::split_paths(SYSTEM_PATH).map(|folder| folder.join(name)).find(|path| path.is_file())
}

/// Returns the absolute path of an executable in `PATH`.
pub fn find(name: &str) -> Option<PathBuf> {
    let folders = std::env::var_os("PATH").unwrap_or_else(|| SYSTEM_PATH.into());
    std::env::split_paths(&folders).map(|folder| folder.join(name)).find(|path| {
        path.is_absolute()
            && path.metadata().is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
    })
}

/// Runs a command for at most `limit`, and returns its standard output.
pub async fn output(command: &mut Command, limit: Duration) -> Result<String, ToolError> {
    run(command.stdout(Stdio::piped()), limit).await
}

/// Like [`output`], for a command that reads `input`.
pub(crate) async fn output_for(
    command: &mut Command,
    input: Stdio,
    limit: Duration,
) -> Result<String, ToolError> {
    finish(command.stdin(input).stdout(Stdio::piped()), limit).await
}

/// Like [`output`], but standard output goes where the caller sent it.
pub async fn run(command: &mut Command, limit: Duration) -> Result<String, ToolError> {
    finish(command.stdin(Stdio::null()), limit).await
}

async fn finish(command: &mut Command, limit: Duration) -> Result<String, ToolError> {
    let name = Path::new(command.as_std().get_program()).display().to_string();
    command.stderr(Stdio::piped()).kill_on_drop(true);
    let output = tokio::time::timeout(limit, async { command.spawn()?.wait_with_output().await })
        .await
        .map_err(|_| ToolError::TimedOut { name: name.clone(), limit })?
        .map_err(|source| ToolError::NotStarted { name: name.clone(), source })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let tail = &output.stderr[output.stderr.len().saturating_sub(STDERR_BYTES_MAX)..];
    let stderr = String::from_utf8_lossy(tail);
    let stderr = mask_cut(&stderr, tail.len() == STDERR_BYTES_MAX).replace(char::is_control, " ");
    Err(ToolError::Failed { name, status: output.status, stderr: stderr.trim().to_owned() })
}

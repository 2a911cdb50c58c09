//! Finds and runs the machine's own programs, such as dpkg and podman.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use groundswell_secrets::mask::mask_cut;
use tokio::process::Command;

pub const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The timeout for a command that only asks.
pub const QUICK: Duration = Duration::from_secs(60);
/// The timeout for a command that reads a whole archive.
pub(crate) const SLOW: Duration = Duration::from_secs(15 * 60);
const STDERR_BYTES_MAX: usize = 400;

/// Returns the absolute path of an executable in `PATH`.
pub fn find(name: &str) -> Option<PathBuf> {
    let folders = std::env::var_os("PATH").unwrap_or_else(|| SYSTEM_PATH.into());
    std::env::split_paths(&folders).map(|folder| folder.join(name)).find(|path| {
        path.is_absolute()
            && path.metadata().is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
    })
}

/// Runs a command for at most `limit`, and returns its standard output. An error holds the end of its standard error.
pub async fn output(command: &mut Command, limit: Duration) -> Result<String, String> {
    run(command.stdout(Stdio::piped()), limit).await
}

/// Like [`output`], for a command that reads `input`.
pub(crate) async fn output_for(
    command: &mut Command,
    input: Stdio,
    limit: Duration,
) -> Result<String, String> {
    finish(command.stdin(input).stdout(Stdio::piped()), limit).await
}

/// Like [`output`], but standard output goes where the caller sent it.
pub async fn run(command: &mut Command, limit: Duration) -> Result<String, String> {
    finish(command.stdin(Stdio::null()), limit).await
}

async fn finish(command: &mut Command, limit: Duration) -> Result<String, String> {
    let name = Path::new(command.as_std().get_program()).display().to_string();
    command.stderr(Stdio::piped()).kill_on_drop(true);
    let output = tokio::time::timeout(limit, async { command.spawn()?.wait_with_output().await })
        .await
        .map_err(|_| format!("{name} did not finish within {limit:?}"))?
        .map_err(|error| format!("cannot run {name}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let tail = &output.stderr[output.stderr.len().saturating_sub(STDERR_BYTES_MAX)..];
    let stderr = String::from_utf8_lossy(tail);
    let stderr = mask_cut(&stderr, tail.len() == STDERR_BYTES_MAX).replace(char::is_control, " ");
    Err(format!("{name} failed ({}): {}", output.status, stderr.trim()))
}

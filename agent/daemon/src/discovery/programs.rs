//! Runs the programs that set up the machine's network.

use std::io;

use tokio::process::Command;

/// Returns what the program prints, or its complaint as an error.
pub(super) async fn run(program: &str, arguments: &[&str]) -> io::Result<String> {
    let output = Command::new(program).args(arguments).kill_on_drop(true).output().await;
    let output = output.map_err(|error| io::Error::other(format!("`{program}` cannot be run: {error}")))?;
    let said = String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        Ok(String::from_utf8_lossy_owned(output.stdout))
    } else {
        Err(io::Error::other(format!("`{program}` says: {}", said.trim())))
    }
}

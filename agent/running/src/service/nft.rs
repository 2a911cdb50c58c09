//! Runs `nft`.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use rustix::pipe::fcntl_setpipe_size;
use rustix::thread::{CapabilitySet, capabilities};
use tokio::process::Command;

use super::tool;

const NFT_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FirewallError {
    #[error("the agent may not change the firewall: run it as root, with CAP_NET_ADMIN")]
    NotPermitted,
    #[error("nft is not installed: install the package nftables")]
    NotInstalled,
    #[error("nftables does not work ({0}): use Linux 5.10 or later, and reboot if it was just upgraded")]
    Failed(String),
    #[error("another program keeps changing the agent's table: `nft monitor` names it")]
    Contested,
}

/// Returns the path of `nft`, if this process may use it. This starts no program.
pub fn find_nft() -> Result<PathBuf, FirewallError> {
    let may_administer =
        capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::NET_ADMIN));
    if !rustix::process::geteuid().is_root() || !may_administer {
        return Err(FirewallError::NotPermitted);
    }
    tool::find_in_system("nft").ok_or(FirewallError::NotInstalled)
}

/// Runs a script, and returns its output.
pub(crate) async fn nft(options: &[&str], script: &str) -> Result<String, FirewallError> {
    let mut command = Command::new(find_nft()?);
    command.args(options).args(["--file", "/dev/stdin"]);
    let input = filled_pipe(script).map_err(|error| FirewallError::Failed(error.to_string()))?;
    let output = tool::output_for(&mut command, input.into(), NFT_TIMEOUT).await;
    output.map_err(|error| FirewallError::Failed(error.to_string()))
}

/// The pipe holds the whole script before `nft` starts, which would apply half of it if the agent were killed. A file
/// in memory would not do, since SELinux gives `nft` /dev/null in its place.
fn filled_pipe(script: &str) -> io::Result<io::PipeReader> {
    let text = format!("{script}\n");
    let (reader, mut writer) = io::pipe()?;
    fcntl_setpipe_size(&writer, text.len())?;
    writer.write_all(text.as_bytes())?;
    Ok(reader)
}

//! The agent's table in nftables, which decides who may connect to the ports of releases.
//!
//! `rules` writes the table's text, `events` hears when the kernel's side changes, and this file runs `nft`.

mod events;
mod rules;

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::pipe::fcntl_setpipe_size;
use rustix::thread::{CapabilitySet, capabilities};
use tokio::process::Command;

pub use self::events::Events;
pub use self::rules::{Admitted, Destination, Rule, Ruleset, Source, is_container_bridge};
use crate::service::tool;

const WRITES_MAX: usize = 5;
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

/// Returns the name of the table. It differs between the agents of one machine.
pub fn table_name(data: &Path) -> String {
    let path = data.canonicalize().unwrap_or_else(|_| data.to_owned());
    let hash = blake3::hash(path.as_os_str().as_encoded_bytes());
    format!("groundswell_ports_{:.8}", hash.to_hex().as_str())
}

/// Returns the path of `nft`, if this process may use it. Unlike [`check`], this starts no program.
pub fn find_nft() -> Result<PathBuf, FirewallError> {
    let may_administer =
        capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::NET_ADMIN));
    if !rustix::process::geteuid().is_root() || !may_administer {
        return Err(FirewallError::NotPermitted);
    }
    let mut paths = std::env::split_paths(tool::SYSTEM_PATH).map(|folder| folder.join("nft"));
    paths.find(|path| path.is_file()).ok_or(FirewallError::NotInstalled)
}

/// Asks the kernel whether it would take a network policy, and changes nothing.
pub async fn check() -> Result<(), FirewallError> {
    let rule = Rule::new(Destination::AllAddresses, 1);
    let sample = Ruleset { rules: vec![rule], ..Ruleset::default() };
    nft(&["--check"], &sample.script("groundswell_check")).await.map(drop)
}

/// Replaces the table in one transaction, and returns what [`list`] gives for it. Without a rule, removes it.
pub async fn write(data: &Path, ruleset: &Ruleset) -> Result<Option<String>, FirewallError> {
    let script = ruleset.script(&table_name(data));
    // A firewall that is being reloaded may flush the table, or put an older one back, before it has been listed.
    for _ in 0..WRITES_MAX {
        nft(&[], &script).await?;
        if ruleset.is_empty() {
            return Ok(None);
        }
        if let Ok(listing) = list(data).await
            && rules::stamps(&listing) == rules::stamps(&script)
        {
            return Ok(Some(listing));
        }
    }
    Err(FirewallError::Contested)
}

pub async fn remove(data: &Path) -> Result<(), FirewallError> {
    write(data, &Ruleset::default()).await.map(drop)
}

/// Returns the table as the kernel has it, without the values of its counters.
pub async fn list(data: &Path) -> Result<String, FirewallError> {
    nft(&["--stateless"], &format!("list table inet {}", table_name(data))).await
}

pub async fn exists(data: &Path) -> bool {
    list(data).await.is_ok()
}

/// Returns the number of each counter with the packets that it has counted since the last call.
pub async fn take_counts(data: &Path) -> Result<Vec<(usize, u64)>, FirewallError> {
    let listing = nft(&[], &format!("reset counters table inet {}", table_name(data))).await?;
    Ok(rules::read_counts(&listing))
}

async fn nft(options: &[&str], script: &str) -> Result<String, FirewallError> {
    let mut command = Command::new(find_nft()?);
    command.args(options).args(["--file", "/dev/stdin"]);
    let input = filled_pipe(script).map_err(|error| FirewallError::Failed(error.to_string()))?;
    tool::output_for(&mut command, input.into(), NFT_TIMEOUT).await.map_err(FirewallError::Failed)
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

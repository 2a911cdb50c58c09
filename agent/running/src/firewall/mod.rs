//! The agent's table in nftables, which decides who may connect to the ports of releases.
//!
//! `rules` writes the table's text, `events` hears when the kernel's side changes, and this file loads it.

mod events;
mod rules;

use std::path::Path;

pub use self::events::Events;
pub use self::rules::{Admitted, Destination, Rule, Ruleset, Source, is_container_bridge};
use crate::service::nft::nft;
pub use crate::service::nft::{FirewallError, find_nft};

const WRITES_MAX: usize = 5;

/// Returns the name of the table. It differs between the agents of one machine.
pub fn table_name(data: &Path) -> String {
    let path = data.canonicalize().unwrap_or_else(|_| data.to_owned());
    let hash = blake3::hash(path.as_os_str().as_encoded_bytes());
    format!("groundswell_ports_{:.8}", hash.to_hex().as_str())
}

/// Whether this machine passes on the packets of others, such as containers and guests. Any user can read that.
pub fn is_router() -> bool {
    let is_on = |setting| match std::fs::read_to_string(Path::new("/proc/sys/net").join(setting)) {
        Ok(value) => value.trim() != "0",
        // A kernel may have no IPv6.
        Err(error) => error.kind() != std::io::ErrorKind::NotFound,
    };
    ["ipv4/ip_forward", "ipv6/conf/all/forwarding"].into_iter().any(is_on)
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

//! For `dns = "system"`: the table in nftables by which the agent lives beside other name servers.
//!
//! - Any socket on port 53 keeps other programs from opening that port on all addresses. So the agent listens on
//!   another port, and the table leads its queries there.
//! - musl asks all name servers at once, and believes the first that answers. The others must stay listed for when the
//!   agent is down, so the table turns their denial of a fleet's name into a refusal, which clients pass over.
//! - No table can overrule a firewall that drops the queries of containers. This one notices it, for `swell doctor`.
//!
//! It uses no NAT, which would make the kernel track all connections of the machine.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use groundswell_config::Dns;
use groundswell_running::beat;
use groundswell_running::firewall::is_container_bridge;
use serde_json::Value;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::programs::run;

/// Where the agent really listens. No service is assigned this port, and only root can open it.
pub(super) const ADDRESS: SocketAddr = SocketAddr::new(Dns::SYSTEM_IP, 253);
const TABLE: &str = "inet groundswell_dns";
/// How a name of the fleet ends in a packet.
const DOMAIN: u128 = u128::from_be_bytes(*b"\x05SWELL\x08INTERNAL\0");
const UPPER_CASE_MASK: u128 = u128::from_be_bytes([0xdf; 16]);
/// The name follows the headers of UDP and DNS.
const NAME_OFFSET: usize = 8 + 12;
/// The characters before `swell.internal` in a name of 80. nftables cannot search, so each length takes a rule.
const PREFIX_MAX: usize = 66;
/// Reloading a firewall often deletes all tables.
const REVIEW_EVERY: Duration = Duration::from_secs(1);

/// Deletes the table when it is dropped.
pub(super) struct PacketRules(());

impl PacketRules {
    pub(super) async fn install() -> io::Result<Self> {
        run("nft", &[&script()]).await?;
        Ok(Self(()))
    }

    /// Puts the table back whenever it is gone.
    pub(super) async fn keep(self) {
        let mut has_warned = false;
        loop {
            beat::wait(REVIEW_EVERY).await;
            if matches!(timeout(REVIEW_EVERY, are_in_force()).await, Ok(Ok(true))) {
                has_warned = false;
                continue;
            }
            if let Err(error) = run("nft", &[&script()]).await
                && !has_warned
            {
                tracing::warn!("Programs on this machine do not find names under swell.internal: {error}.");
                has_warned = true;
            }
        }
    }
}

impl Drop for PacketRules {
    fn drop(&mut self) {
        let _ = std::process::Command::new("nft").arg(removal()).output();
    }
}

/// Whether the agent's answer to an empty query comes from port 53. That is far cheaper to learn than running `nft`.
async fn are_in_force() -> io::Result<bool> {
    let socket = UdpSocket::bind((Dns::SYSTEM_IP, 0)).await?;
    let mut header = [0; 12];
    socket.send_to(&header, ADDRESS).await?;
    let (_, from) = socket.recv_from(&mut header).await?;
    Ok(from == Dns::System.address())
}

/// Returns the bridges whose latest query the machine's firewall has dropped.
pub(crate) async fn shut_out_bridges() -> Vec<String> {
    let listing = run("nft", &["--json", &format!("list table {TABLE}")]).await.unwrap_or_default();
    let mut shut_out = Vec::new();
    for bridge in shut_out_in(&serde_json::from_str(&listing).unwrap_or_default()) {
        // Its network may have been removed since.
        if run("ip", &["link", "show", "dev", &bridge]).await.is_ok() {
            shut_out.push(bridge);
        }
    }
    shut_out
}

fn shut_out_in(listing: &Value) -> Vec<String> {
    let delivered = seconds_left(listing, "delivered");
    let mut asked = seconds_left(listing, "asked");
    // A firewall is right to drop queries from anywhere else.
    asked.retain(|name, _| is_container_bridge(name));
    // The times of one query may be rounded to different seconds.
    asked.retain(|name, left| delivered.get(name).is_none_or(|other| other + 1 < *left));
    asked.into_keys().collect()
}

/// Returns the time until each element of a set expires. The more recent one has more.
fn seconds_left(listing: &Value, set: &str) -> BTreeMap<String, u64> {
    let mut objects = listing["nftables"].as_array().into_iter().flatten();
    let Some(found) = objects.find(|object| object["set"]["name"] == set) else { return BTreeMap::new() };
    let read =
        |entry: &Value| Some((entry["elem"]["val"].as_str()?.to_owned(), entry["elem"]["expires"].as_u64()?));
    found["set"]["elem"].as_array().into_iter().flatten().filter_map(read).collect()
}

pub(super) async fn exist() -> bool {
    run("nft", &[&format!("list table {TABLE}")]).await.is_ok()
}

pub(super) async fn remove() -> io::Result<()> {
    run("nft", &[&removal()]).await?;
    Ok(())
}

/// Only a table that exists can be deleted, so it is added first.
fn removal() -> String {
    format!("add table {TABLE}; delete table {TABLE}")
}

/// Replaces the table in one transaction.
fn script() -> String {
    let mut lines = vec![
        removal(),
        format!("define agent = {}", ADDRESS.ip()),
        format!("define port = {}", ADDRESS.port()),
        include_str!("packet_rules.nft").to_owned(),
    ];
    for prefix in 2..=PREFIX_MAX {
        let bit = (NAME_OFFSET + prefix) * 8;
        let has_domain = format!("@th,{bit},128 & {UPPER_CASE_MASK:#x} == {DOMAIN:#x}");
        lines.push(format!("add rule {TABLE} denials {has_domain} goto overrule"));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_bridge_is_shut_out_while_its_latest_query_is_lost() {
        let set = |name: &str, times: &[(&str, u64)]| {
            let element = |(name, left): &(&str, u64)| json!({ "elem": { "val": name, "expires": left } });
            json!({ "set": { "name": name, "elem": Vec::from_iter(times.iter().map(element)) } })
        };
        let asked =
            set("asked", &[("br-0123456789ab", 90), ("docker0", 90), ("br-lan", 90), ("podman0", 90)]);
        let delivered = set("delivered", &[("br-0123456789ab", 50), ("podman0", 89)]);
        assert_eq!(shut_out_in(&json!({ "nftables": [asked, delivered] })), ["br-0123456789ab", "docker0"]);
    }
}

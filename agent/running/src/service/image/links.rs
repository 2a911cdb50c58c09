//! Addresses that outlast an update, for the `links` of a container.
//!
//! A new container has a new address, and programs like nginx look a name up only once. So a link is a fixed address
//! that belongs to no machine, and nftables leads each new connection to a container that is ready. Every container has a
//! table of its own, so none waits for another. While none is ready, packets are dropped, and clients send them again.

use std::fmt::Write as _;
use std::net::Ipv4Addr;

use super::engine::{ContainerInfo, NetworkAddress};
use super::network::name_in_engine;
use super::setup::Setup;
use crate::service::identity::is_alive;
use crate::service::nft::{FirewallError, find_nft, nft};

/// Links get their addresses from 240.0.0.0/5, which is reserved and routed nowhere.
const LINK_NETWORK: u32 = 0xf000_0000;
const HOST_BITS: u32 = 27;

/// Returns whether links can have fixed addresses on this machine. Otherwise a link is a name like any other in its
/// network.
pub fn can_steer() -> bool {
    find_nft().is_ok()
}

/// Returns the fixed address of a name in a network. It is a hash, so client and server compute the same.
fn link_address(network: &str, name: &str) -> Ipv4Addr {
    let hash = blake3::hash(format!("{network} {}", name.to_lowercase()).as_bytes());
    let [a, b, c, d, ..] = *hash.as_bytes();
    (LINK_NETWORK | u32::from_be_bytes([a, b, c, d]) >> (32 - HOST_BITS)).into()
}

/// Returns the fixed addresses of the names, separated by commas.
fn address_list(network: &str, names: &[String]) -> String {
    names.iter().map(|name| link_address(network, name).to_string()).collect::<Vec<_>>().join(", ")
}

/// One container's table in nftables.
pub(super) struct LinkTable {
    table: String,
    /// The rules that drop packets to the container's links while no server takes them.
    client_chains: String,
    /// The rules that route connections to this container while it is ready.
    server_chains: String,
}

impl LinkTable {
    pub(super) fn new(container: &str) -> Self {
        Self { table: container.to_owned(), client_chains: String::new(), server_chains: String::new() }
    }

    /// Installs the rules for the container as a client. Returns the options that give its links their addresses. There
    /// are none if nftables cannot be used.
    pub(super) async fn add_links(&mut self, setup: &Setup) -> Vec<String> {
        let [network] = &setup.container.networks[..] else { return Vec::new() };
        let links = &setup.container.links;
        if links.is_empty() {
            return Vec::new();
        }

        let network = name_in_engine(setup, network);
        self.client_chains = format!(
            "chain waiting {{ type filter hook prerouting priority -90; ip daddr {{ {} }} drop; }}\n",
            address_list(&network, links)
        );
        if self.apply().await.is_err() {
            self.client_chains.clear();
            return Vec::new();
        }
        links.iter().map(|name| format!("--add-host={name}:{}", link_address(&network, name))).collect()
    }

    /// Routes new connections for the container's names to it.
    ///
    /// Several containers that are ready share them, roughly: each takes half of what reaches its chain `sometimes`,
    /// and the first chain `otherwise` takes the rest.
    pub(super) async fn start_routing(&mut self, setup: &Setup, container: &ContainerInfo) {
        if setup.container.names.is_empty() || !can_steer() {
            return;
        }
        let mut sometimes = String::new();
        let mut otherwise = String::new();
        let mut back = String::new();
        for NetworkAddress { network, ip, prefix_length } in container.addresses() {
            if !ip.is_ipv4() {
                continue;
            }
            let names = address_list(network, &setup.container.names);
            let condition = format!("ip saddr {ip}/{prefix_length} ip daddr {{ {names} }}");
            let _ = write!(sometimes, "{condition} numgen random mod 2 == 0 dnat to {ip}; ");
            let _ = write!(otherwise, "{condition} dnat to {ip}; ");
            // Its answers would go straight to the client, from an address that the client does not expect.
            let _ = write!(back, "ip daddr {ip} ct original ip daddr {{ {names} }} masquerade; ");
        }
        if back.is_empty() {
            return;
        }

        self.server_chains = format!(
            "chain sometimes {{ type nat hook prerouting priority -111; {sometimes}}}\n\
             chain otherwise {{ type nat hook prerouting priority -110; {otherwise}}}\n\
             chain back {{ type nat hook postrouting priority 99; {back}}}\n"
        );
        if let Err(why) = self.apply().await {
            crate::service::print_error(&format_args!("links to it will not work: {why}"));
        }
    }

    /// Routes no more connections to the container; those that it has go on. Returns whether that has changed the rules.
    pub(super) async fn stop_routing(&mut self) -> bool {
        if self.server_chains.is_empty() {
            return false;
        }
        // An empty chain stays, since the kernel stops translating once no such chain is left.
        self.server_chains = "chain idle { type nat hook prerouting priority -110; }\n".to_owned();
        self.apply().await.is_ok()
    }

    /// Writes the table again if it is gone, as after a reload of the machine's firewall.
    pub(super) async fn repair(&self) {
        if self.is_in_use() && nft(&[], &format!("list table ip {}", self.table)).await.is_err() {
            let _ = self.apply().await;
        }
    }

    pub(super) async fn remove(&mut self) {
        if self.is_in_use() {
            let _ = nft(&[], &format!("delete table ip {}", self.table)).await;
            *self = Self::new(&self.table);
        }
    }

    fn is_in_use(&self) -> bool {
        !self.client_chains.is_empty() || !self.server_chains.is_empty()
    }

    /// Replaces the table in the kernel, in one transaction.
    async fn apply(&self) -> Result<String, FirewallError> {
        let Self { table, client_chains, server_chains } = self;
        let script = format!(
            "add table ip {table}\ndelete table ip {table}\ntable ip {table} {{\n{client_chains}{server_chains}}}"
        );
        nft(&[], &script).await
    }
}

/// Removes the tables of killed wrappers, which would route connections to nowhere. `prefix` begins the names of one
/// component's tables.
pub(super) async fn remove_abandoned(prefix: &str) {
    for line in nft(&[], "list tables ip").await.unwrap_or_default().lines() {
        let owner = line.strip_prefix("table ip ").and_then(|name| name.strip_prefix(prefix));
        if owner.is_some_and(|owner| !is_alive(owner)) {
            let _ = nft(&[], &format!("delete {line}")).await;
        }
    }
}

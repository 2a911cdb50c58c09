//! Addresses that outlast an update, for the `links` of a container.
//!
//! A new container has a new address, and programs like nginx look a name up only once. So a link is a fixed address
//! that belongs to no machine, and nftables leads each new connection to a container that is ready. Every container has a
//! table of its own, so none waits for another. While none is ready, packets are dropped, and clients send them again.

use std::fmt::Write as _;
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use tokio::process::Command;

use super::engine::Inspected;
use super::network::name_of;
use super::setup::Setup;
use crate::service::sandbox::secrets::is_alive;
use crate::service::tool::{self, QUICK};

/// 240.0.0.0/5 is reserved, and routed nowhere.
const FIRST: u32 = 0xf000_0000;
const HOST_BITS: u32 = 27;

fn program() -> Option<PathBuf> {
    let mut all = std::env::split_paths(tool::SYSTEM_PATH).map(|folder| folder.join("nft"));
    all.find(|path| path.is_file()).filter(|_| rustix::process::geteuid().is_root())
}

/// Otherwise a link is a name like any other in its network.
pub fn can_steer() -> bool {
    program().is_some()
}

async fn nft(script: &str) -> Result<String, String> {
    let program = program().ok_or("nft is not installed")?;
    let (reader, mut writer) = io::pipe().map_err(|error| error.to_string())?;
    let script = script.to_owned();
    tokio::task::spawn_blocking(move || writeln!(writer, "{script}"));
    tool::output_for(Command::new(program).args(["-f", "-"]), reader.into(), QUICK).await
}

fn address(network: &str, name: &str) -> Ipv4Addr {
    let hash = blake3::hash(format!("{network} {}", name.to_lowercase()).as_bytes());
    let [a, b, c, d, ..] = *hash.as_bytes();
    (FIRST | u32::from_be_bytes([a, b, c, d]) >> (32 - HOST_BITS)).into()
}

fn set_of(network: &str, names: &[String]) -> String {
    names.iter().map(|name| address(network, name).to_string()).collect::<Vec<_>>().join(", ")
}

/// One container's table.
pub(super) struct Steering {
    table: String,
    /// As a client.
    waiting: String,
    /// As a server, while it is ready.
    leading: String,
}

impl Steering {
    pub(super) fn new(container: &str) -> Self {
        Self { table: container.to_owned(), waiting: String::new(), leading: String::new() }
    }

    /// Returns the options that give its links their addresses. There are none if nftables cannot be used.
    pub(super) async fn add_links(&mut self, setup: &Setup) -> Vec<String> {
        let ([network], links @ [_, ..]) = (&setup.own.networks[..], &setup.own.links[..]) else {
            return Vec::new();
        };
        let network = name_of(setup, network);
        self.waiting = format!(
            "chain waiting {{ type filter hook prerouting priority -90; ip daddr {{ {} }} drop; }}\n",
            set_of(&network, links)
        );
        if self.apply().await.is_err() {
            self.waiting.clear();
            return Vec::new();
        }
        links.iter().map(|name| format!("--add-host={name}:{}", address(&network, name))).collect()
    }

    /// From now on it gets connections for its names. Several that are ready take turns, roughly.
    pub(super) async fn lead_here(&mut self, setup: &Setup, container: &Inspected) {
        let mut sometimes = String::new();
        let mut otherwise = String::new();
        let mut back = String::new();
        let networks =
            container.addresses().into_iter().filter(|_| !setup.own.names.is_empty() && can_steer());
        for (network, own, prefix) in networks.filter(|(_, own, _)| matches!(own, IpAddr::V4(_))) {
            let names = set_of(network, &setup.own.names);
            let is_for_it = format!("ip saddr {own}/{prefix} ip daddr {{ {names} }}");
            let _ = write!(sometimes, "{is_for_it} numgen random mod 2 == 0 dnat to {own}; ");
            let _ = write!(otherwise, "{is_for_it} dnat to {own}; ");
            // Its answers would go straight to the client, from an address that the client does not expect.
            let _ = write!(back, "ip daddr {own} ct original ip daddr {{ {names} }} masquerade; ");
        }
        if back.is_empty() {
            return;
        }
        self.leading = format!(
            "chain sometimes {{ type nat hook prerouting priority -111; {sometimes}}}\n\
             chain otherwise {{ type nat hook prerouting priority -110; {otherwise}}}\n\
             chain back {{ type nat hook postrouting priority 99; {back}}}\n"
        );
        if let Err(why) = self.apply().await {
            crate::service::print_error(&format_args!("links to it will not work: {why}"));
        }
    }

    /// Connections that it has go on. Returns whether it had been getting new ones.
    pub(super) async fn lead_away(&mut self) -> bool {
        let was_leading = !std::mem::take(&mut self.leading).is_empty();
        // The kernel stops translating once no such chain is left.
        self.leading
            .extend(was_leading.then_some("chain idle { type nat hook prerouting priority -110; }\n"));
        was_leading && self.apply().await.is_ok()
    }

    /// A reload of the machine's firewall may have removed the table.
    pub(super) async fn repair(&self) {
        if self.is_in_use() && nft(&format!("list table ip {}", self.table)).await.is_err() {
            let _ = self.apply().await;
        }
    }

    pub(super) async fn remove(&mut self) {
        if self.is_in_use() {
            let _ = nft(&format!("delete table ip {}", self.table)).await;
            *self = Self::new(&self.table);
        }
    }

    fn is_in_use(&self) -> bool {
        !self.waiting.is_empty() || !self.leading.is_empty()
    }

    /// In one transaction.
    async fn apply(&self) -> Result<String, String> {
        let Self { table, waiting, leading } = self;
        nft(&format!(
            "add table ip {table}\ndelete table ip {table}\ntable ip {table} {{\n{waiting}{leading}}}"
        ))
        .await
    }
}

/// The tables of killed processes would lead connections to nowhere. `prefix` begins the names of a component's.
pub(super) async fn remove_abandoned(prefix: &str) {
    for line in nft("list tables ip").await.unwrap_or_default().lines() {
        if line
            .strip_prefix("table ip ")
            .and_then(|name| name.strip_prefix(prefix))
            .is_some_and(|owner| !is_alive(owner))
        {
            let _ = nft(&format!("delete {line}")).await;
        }
    }
}

//! Lists the machine's TCP listeners, and the connections that they have accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use groundswell_http::sockets::{self, Family, Socket};

#[derive(Debug, Default)]
pub(super) struct Sockets {
    pub(super) listeners: Vec<SocketAddr>,
    /// The inodes of their sockets, by local address.
    pub(super) connections: BTreeMap<SocketAddr, Vec<u32>>,
}

impl Sockets {
    pub(super) fn list() -> Self {
        let mut listing = Self::default();
        for family in [Family::V4, Family::V6] {
            let sockets = sockets::list(family);
            let listeners = sockets.iter().filter(|socket| socket.listens()).map(local_address);
            let ports: BTreeSet<u16> = listeners.clone().map(|local| local.port()).collect();
            listing.listeners.extend(listeners);
            for socket in &sockets {
                if socket.is_connected() && ports.contains(&socket.local.port()) {
                    listing.connections.entry(local_address(socket)).or_default().push(socket.inode);
                }
            }
        }
        listing
    }
}

fn local_address(socket: &Socket) -> SocketAddr {
    SocketAddr::new(socket.local.ip().to_canonical(), socket.local.port())
}

//! Hears from the kernel that a table, an interface or an address has changed, so that nothing has to poll.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::net::netlink::{self, SocketAddrNetlink};
use rustix::net::{AddressFamily, Protocol, SocketFlags, SocketType, bind, socket_with};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// `NFNLGRP_NFTABLES`, as a bit.
const TABLES: u32 = 1 << 6;
/// `RTMGRP_LINK`.
const INTERFACES: u32 = 1;
/// `RTMGRP_IPV4_IFADDR` and `RTMGRP_IPV6_IFADDR`.
const ADDRESSES: u32 = 0x110;
const MESSAGE_BYTES_MAX: usize = 32 << 10;
/// Where the kernel tells nothing, a change is assumed this often.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub struct Events {
    socket: Option<AsyncFd<OwnedFd>>,
    /// Only messages that contain this count.
    subject: Option<String>,
}

impl Events {
    pub fn of_table(name: String) -> Self {
        Self { socket: subscribe(Some(netlink::NETFILTER), TABLES).ok(), subject: Some(name) }
    }

    /// A container with a network of its own brings an interface.
    pub fn of_interfaces() -> Self {
        Self { socket: subscribe(None, INTERFACES).ok(), subject: None }
    }

    pub fn of_addresses() -> Self {
        Self { socket: subscribe(None, ADDRESSES).ok(), subject: None }
    }

    /// Waits until something may have changed. Cancel-safe.
    pub async fn next(&self) {
        let Some(socket) = &self.socket else { return tokio::time::sleep(POLL_INTERVAL).await };
        let mut buffer = vec![0; MESSAGE_BYTES_MAX];
        loop {
            let read = |socket: &OwnedFd| Ok(rustix::io::read(socket, &mut buffer[..])?);
            // An error means that messages were lost.
            let Ok(length) = socket.async_io(Interest::READABLE | Interest::ERROR, read).await else { break };
            let Some(subject) = &self.subject else { break };
            if String::from_utf8_lossy(&buffer[..length]).contains(subject) {
                break;
            }
        }
        while rustix::io::read(socket, &mut buffer[..]).is_ok() {}
    }
}

#[expect(
    deprecated,
    reason = "its successor is an unsafe function, which this workspace forbids; what that one demands, that \
              the descriptor stays open and the same for as long as it is watched, an owned descriptor that is \
              only ever lent out immutably fulfils"
)]
fn subscribe(protocol: Option<Protocol>, groups: u32) -> io::Result<AsyncFd<OwnedFd>> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol)?;
    bind(&socket, &SocketAddrNetlink::new(0, groups))?;
    AsyncFd::with_interest(socket, Interest::READABLE | Interest::ERROR)
}

//! Lists the machine's TCP listeners, and the connections that they have accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};

use groundswell_running::service::parse_ip;
use nix::libc;
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

/// Sockets that are read of each address family.
const SOCKETS_MAX: usize = 500_000;
// The kernel's numbers for TCP states.
const ESTABLISHED: u8 = 1;
const LISTEN: u8 = 10;
/// The type of a netlink message that asks for sockets, or describes one.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// The size of `nlmsghdr`, which begins with the message's length (`u32`) and its type (`u16`).
const HEADER_BYTES: usize = 16;
const MESSAGE_ALIGNMENT: usize = 4;
const RECEIVE_BYTES: usize = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct Sockets {
    pub(super) listeners: Vec<SocketAddr>,
    /// The inodes of their sockets, by local address.
    pub(super) connections: BTreeMap<SocketAddr, Vec<u64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Socket {
    local: SocketAddr,
    state: u8,
    inode: u64,
}

impl Sockets {
    pub(super) fn list() -> Self {
        let mut listing = Self::default();
        for (family, table) in [(libc::AF_INET, "/proc/net/tcp"), (libc::AF_INET6, "/proc/net/tcp6")] {
            let sockets = ask_kernel(family).unwrap_or_else(|| read_table(table));
            let listeners = sockets.iter().filter(|socket| socket.state == LISTEN).map(|socket| socket.local);
            let ports: BTreeSet<u16> = listeners.clone().map(|local| local.port()).collect();
            listing.listeners.extend(listeners);
            for socket in &sockets {
                if socket.state == ESTABLISHED && ports.contains(&socket.local.port()) {
                    listing.connections.entry(socket.local).or_default().push(socket.inode);
                }
            }
        }
        listing
    }
}

/// Builds the netlink request for the listening and established TCP sockets of an address family.
fn dump_request(family: i32) -> Option<Vec<u8>> {
    const REQUEST_BYTES: u32 = 72;
    let request = [
        // nlmsghdr, without sequence number and port.
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &u16::try_from(libc::NLM_F_REQUEST | libc::NLM_F_DUMP).ok()?.to_ne_bytes(),
        &[0; 8],
        // inet_diag_req_v2, for any address.
        &[u8::try_from(family).ok()?, u8::try_from(libc::IPPROTO_TCP).ok()?, 0, 0],
        &(1_u32 << ESTABLISHED | 1 << LISTEN).to_ne_bytes(),
        &[0; 48],
    ];
    Some(request.concat())
}

/// Lists sockets by sock_diag(7), which leaves out the many closed connections of a busy machine. Returns `None` where
/// that is not to be had.
fn ask_kernel(family: i32) -> Option<Vec<Socket>> {
    let request = dump_request(family)?;
    let protocol = Some(netlink::SOCK_DIAG);
    let link =
        net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol).ok()?;
    net::send(&link, &request, SendFlags::DONTWAIT).ok()?;

    let mut sockets = Vec::new();
    let mut buffer = vec![0; RECEIVE_BYTES];
    while sockets.len() < SOCKETS_MAX {
        // The kernel prepares each part while the one before is read.
        let (length, _) = net::recv(&link, &mut buffer[..], RecvFlags::DONTWAIT).ok()?;
        let mut rest = buffer.get(..length).filter(|part| !part.is_empty())?;
        while let Some(length) = bytes_at(rest, 0).map(|length| u32::from_ne_bytes(length) as usize) {
            let kind = u16::from_ne_bytes(bytes_at(rest, size_of::<u32>())?);
            let body = rest.get(HEADER_BYTES..length)?;
            if kind != SOCK_DIAG_BY_FAMILY {
                let error_code = bytes_at(body, 0).map(i32::from_ne_bytes);
                let is_complete = i32::from(kind) == libc::NLMSG_DONE && error_code == Some(0);
                return is_complete.then_some(sockets);
            }
            sockets.push(parse_message(family, body)?);
            rest = rest.get(length.next_multiple_of(MESSAGE_ALIGNMENT)..).unwrap_or_default();
        }
    }
    Some(sockets)
}

/// Parses an `inet_diag_msg`.
fn parse_message(family: i32, body: &[u8]) -> Option<Socket> {
    const STATE_AT: usize = 1;
    const PORT_AT: usize = 4;
    const ADDRESS_AT: usize = 8;
    const INODE_AT: usize = 68;

    let ip = match family {
        libc::AF_INET => IpAddr::from(bytes_at::<4>(body, ADDRESS_AT)?),
        _ => IpAddr::from(bytes_at::<16>(body, ADDRESS_AT)?).to_canonical(),
    };
    Some(Socket {
        local: SocketAddr::new(ip, u16::from_be_bytes(bytes_at(body, PORT_AT)?)),
        state: *body.get(STATE_AT)?,
        inode: u32::from_ne_bytes(bytes_at(body, INODE_AT)?).into(),
    })
}

fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

/// Lists sockets from a table such as /proc/net/tcp.
fn read_table(path: &str) -> Vec<Socket> {
    let Ok(file) = File::open(path) else { return Vec::new() };
    let lines = BufReader::new(file).lines().map_while(Result::ok);
    lines.take(SOCKETS_MAX).filter_map(|line| parse_row(&line)).collect()
}

/// Parses a row: number, local address, remote address, state, five other columns, inode.
fn parse_row(line: &str) -> Option<Socket> {
    let mut fields = line.split_ascii_whitespace();
    let (ip, port) = fields.nth(1)?.split_once(':')?;
    let state = u8::from_str_radix(fields.nth(1)?, 16).ok()?;
    if state != LISTEN && state != ESTABLISHED {
        return None;
    }
    let local = SocketAddr::new(parse_ip(ip)?.to_canonical(), u16::from_str_radix(port, 16).ok()?);
    Some(Socket { local, state, inode: fields.nth(5)?.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_kernels_answer_equals_its_table() {
        for (listen, family, table) in
            [("127.0.0.1:0", libc::AF_INET, "tcp"), ("[::]:0", libc::AF_INET6, "tcp6")]
        {
            let Ok(listener) = TcpListener::bind(listen) else {
                assert_eq!(table, "tcp6", "a machine without IPv6 has IPv4");
                continue;
            };
            let address = SocketAddr::from(([127, 0, 0, 1], listener.local_addr().unwrap().port()));
            let _both_ends = (TcpStream::connect(address).unwrap(), listener.accept().unwrap());
            let [answer, table] = [ask_kernel(family).unwrap(), read_table(&format!("/proc/net/{table}"))]
                .map(|mut listing| {
                    listing.retain(|socket| {
                        socket.local == address || socket.local == listener.local_addr().unwrap()
                    });
                    listing.dedup();
                    listing
                });
            assert_eq!((answer.len(), answer[1].local, &answer), (2, address, &table));
        }
    }
}

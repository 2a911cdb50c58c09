//! What the kernel knows of this machine's TCP sockets: who listens, and who is at the other end of a connection.
//!
//! sock_diag(7) finds one socket at once, and leaves out the many closed connections of a busy machine. The tables in
//! /proc are slow to read, but need no module of the kernel, and also show another network namespace.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;

use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};

/// The most sockets that [`list`] reads.
const SOCKETS_MAX: usize = 500_000;
const RECEIVE_BYTES: usize = 64 << 10;

// The kernel's numbers.
const TCP_ESTABLISHED: u8 = 1;
const TCP_LISTEN: u8 = 10;
const IPPROTO_TCP: u8 = 6;
const NLM_F_REQUEST: u16 = 1;
const NLM_F_DUMP: u16 = 0x300;
const NLMSG_DONE: u16 = 3;
/// The type of a message that asks for sockets, or describes one.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// The size of `nlmsghdr`, which begins with the message's length (`u32`) and its type (`u16`).
const HEADER_BYTES: usize = 16;
/// The size of an `nlmsghdr` with an `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
const MESSAGE_ALIGNMENT: usize = 4;

/// An address family, with the kernel's number for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    V4 = 2,
    V6 = 10,
}

/// A TCP socket. One of IPv6 shows an address of IPv4 in its mapped form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Socket {
    pub local: SocketAddr,
    pub remote: SocketAddr,
    pub user: u32,
    /// This is 0 while no process has the socket: before it is accepted, and after it is closed.
    pub inode: u32,
    state: u8,
}

impl Socket {
    pub fn listens(&self) -> bool {
        self.state == TCP_LISTEN
    }

    pub fn is_connected(&self) -> bool {
        self.state == TCP_ESTABLISHED
    }
}

/// Returns the socket's inode, if a descriptor that links to `target` in /proc/PID/fd is a socket.
pub fn inode_of(target: &str) -> Option<u32> {
    target.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
}

/// Asks the kernel for the socket at `local` that is connected to `remote`. Where it has none, it describes a listener
/// on that port. Returns `None` if it does not tell.
pub fn find(local: SocketAddr, remote: SocketAddr) -> Option<Socket> {
    let family = if local.is_ipv4() { Family::V4 } else { Family::V6 };
    let link = send_request(family, NLM_F_REQUEST, u32::MAX, local, remote)?;
    let mut buffer = [0_u8; 512];
    let length = rustix::io::read(&link, &mut buffer[..]).ok()?;
    let (kind, body, _) = split_message(buffer.get(..length)?)?;
    if kind == SOCK_DIAG_BY_FAMILY { parse_message(body) } else { None }
}

/// Lists the sockets that listen or are connected.
pub fn list(family: Family) -> Vec<Socket> {
    dump(family).unwrap_or_else(|| {
        let all = read_table("/proc/net", family).take(SOCKETS_MAX);
        all.filter(|socket| socket.listens() || socket.is_connected()).collect()
    })
}

/// Reads the sockets of a table in `folder`, which is `/proc/net` or `/proc/PID/net`. Listeners come first.
pub fn read_table(folder: &str, family: Family) -> impl Iterator<Item = Socket> + use<> {
    let name = if family == Family::V4 { "tcp" } else { "tcp6" };
    let file = File::open(format!("{folder}/{name}")).into_iter();
    let rows = file.flat_map(|file| BufReader::new(file).lines().map_while(Result::ok));
    rows.filter_map(|row| parse_row(&row))
}

/// Lists sockets by sock_diag(7). Returns `None` where that is not to be had.
fn dump(family: Family) -> Option<Vec<Socket>> {
    let states = 1 << TCP_ESTABLISHED | 1 << TCP_LISTEN;
    let any = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let link = send_request(family, NLM_F_REQUEST | NLM_F_DUMP, states, any, any)?;

    let mut sockets = Vec::new();
    let mut buffer = vec![0_u8; RECEIVE_BYTES];
    while sockets.len() < SOCKETS_MAX {
        // The kernel prepares each part while the one before is read.
        let length = rustix::io::read(&link, &mut buffer[..]).ok()?;
        let mut part = buffer.get(..length).filter(|part| !part.is_empty())?;
        while !part.is_empty() {
            let (kind, body, rest) = split_message(part)?;
            if kind != SOCK_DIAG_BY_FAMILY {
                let error_code = bytes_at(body, 0).map(i32::from_ne_bytes);
                return (kind == NLMSG_DONE && error_code == Some(0)).then_some(sockets);
            }
            sockets.push(parse_message(body)?);
            part = rest;
        }
    }
    Some(sockets)
}

/// Sends an `inet_diag_req_v2`, and returns the socket that has the answer. `states` has a bit for each wanted state.
fn send_request(
    family: Family,
    flags: u16,
    states: u32,
    local: SocketAddr,
    remote: SocketAddr,
) -> Option<OwnedFd> {
    let sequence_and_sender = [0; 8];
    let any_interface = [0; 4];
    let no_cookie = [0xff; 8];
    let fields: [&[u8]; 12] = [
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &flags.to_ne_bytes(),
        &sequence_and_sender,
        &[family as u8, IPPROTO_TCP, 0, 0],
        &states.to_ne_bytes(),
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &padded(local.ip()),
        &padded(remote.ip()),
        &any_interface,
        &no_cookie,
    ];

    let options = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let link =
        socket_with(AddressFamily::NETLINK, SocketType::DGRAM, options, Some(netlink::SOCK_DIAG)).ok()?;
    // The kernel has answered by the time that this returns.
    rustix::io::write(&link, &fields.concat()).ok()?;
    Some(link)
}

fn padded(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// Returns the type and the body of the first netlink message, and the messages after it.
fn split_message(bytes: &[u8]) -> Option<(u16, &[u8], &[u8])> {
    let length = u32::from_ne_bytes(bytes_at(bytes, 0)?) as usize;
    let kind = u16::from_ne_bytes(bytes_at(bytes, size_of::<u32>())?);
    let body = bytes.get(HEADER_BYTES..length)?;
    let rest = bytes.get(length.next_multiple_of(MESSAGE_ALIGNMENT)..).unwrap_or_default();
    Some((kind, body, rest))
}

/// Parses an `inet_diag_msg`.
fn parse_message(body: &[u8]) -> Option<Socket> {
    const LOCAL_PORT_AT: usize = 4;
    const REMOTE_PORT_AT: usize = 6;
    const LOCAL_IP_AT: usize = 8;
    const REMOTE_IP_AT: usize = 24;
    const USER_AT: usize = 64;
    const INODE_AT: usize = 68;

    let [family, state] = bytes_at::<2>(body, 0)?;
    let address = |ip_at, port_at| {
        let ip = if family == Family::V4 as u8 {
            IpAddr::from(bytes_at::<4>(body, ip_at)?)
        } else {
            IpAddr::from(bytes_at::<16>(body, ip_at)?)
        };
        Some(SocketAddr::new(ip, u16::from_be_bytes(bytes_at(body, port_at)?)))
    };
    Some(Socket {
        local: address(LOCAL_IP_AT, LOCAL_PORT_AT)?,
        remote: address(REMOTE_IP_AT, REMOTE_PORT_AT)?,
        user: u32::from_ne_bytes(bytes_at(body, USER_AT)?),
        inode: u32::from_ne_bytes(bytes_at(body, INODE_AT)?),
        state,
    })
}

fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

/// Parses a row of a table. Its heading is none.
fn parse_row(row: &str) -> Option<Socket> {
    let fields: Vec<&str> = row.split_ascii_whitespace().collect();
    let [_, local, remote, state, _, _, _, user, _, inode, ..] = fields[..] else { return None };
    Some(Socket {
        local: parse_address(local)?,
        remote: parse_address(remote)?,
        user: user.parse().ok()?,
        inode: inode.parse().ok()?,
        state: u8::from_str_radix(state, 16).ok()?,
    })
}

/// Parses an address as the tables hold it: words of 32 bits, each in the machine's own byte order, and the port.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (digits, port) = text.split_once(':')?;
    let word =
        |start: usize| Some(u32::from_str_radix(digits.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    let ip: IpAddr = match digits.len() {
        8 => Ipv4Addr::from(word(0)?).into(),
        32 => {
            let words = [word(0)?, word(8)?, word(16)?, word(24)?];
            Ipv6Addr::from(bytes_at::<16>(words.as_flattened(), 0)?).into()
        }
        _ => return None,
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_kernels_answer_equals_its_table() {
        for (listen, family) in [("127.0.0.1:0", Family::V4), ("[::]:0", Family::V6)] {
            let Ok(listener) = TcpListener::bind(listen) else {
                assert_eq!(family, Family::V6, "a machine without IPv6 has IPv4");
                continue;
            };
            let own = listener.local_addr().unwrap();
            let _client = TcpStream::connect((Ipv4Addr::LOCALHOST, own.port())).unwrap();
            let (accepted, peer) = listener.accept().unwrap();
            let local = accepted.local_addr().unwrap();

            let listings: [Vec<Socket>; 2] =
                [dump(family).unwrap(), read_table("/proc/net", family).collect()];
            let [answer, table] = listings.map(|mut listing| {
                listing.retain(|socket| {
                    (socket.listens() && socket.local == own)
                        || (socket.local == local && socket.remote == peer)
                });
                listing.dedup();
                listing
            });
            assert_eq!((answer.len(), &answer), (2, &table));
            assert!(answer[1].is_connected());

            let [local, peer] = [local, peer].map(|end| SocketAddr::new(end.ip().to_canonical(), end.port()));
            assert_eq!(find(local, peer), Some(answer[1]));
        }
    }
}

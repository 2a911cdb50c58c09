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
const ESTABLISHED: u8 = 1;
const LISTEN: u8 = 10;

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
        let mut all = Self::default();
        for (family, table) in [(libc::AF_INET, "/proc/net/tcp"), (libc::AF_INET6, "/proc/net/tcp6")] {
            let sockets = ask_kernel(family).unwrap_or_else(|| read_table(table));
            let listeners = sockets.iter().filter(|socket| socket.state == LISTEN).map(|socket| socket.local);
            let ports: BTreeSet<u16> = listeners.clone().map(|local| local.port()).collect();
            all.listeners.extend(listeners);
            for socket in
                sockets.iter().filter(|one| one.state == ESTABLISHED && ports.contains(&one.local.port()))
            {
                all.connections.entry(socket.local).or_default().push(socket.inode);
            }
        }
        all
    }
}

/// By sock_diag(7), which leaves out the many closed connections of a busy machine. `None` where that is not to be had.
fn ask_kernel(family: i32) -> Option<Vec<Socket>> {
    const SOCK_DIAG_BY_FAMILY: u16 = 20;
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
    let protocol = Some(netlink::SOCK_DIAG);
    let link =
        net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol).ok()?;
    net::send(&link, &request.concat(), SendFlags::DONTWAIT).ok()?;
    let mut sockets = Vec::new();
    let mut buffer = vec![0; 64 << 10];
    while sockets.len() < SOCKETS_MAX {
        // The kernel prepares each part while the one before is read.
        let (length, _) = net::recv(&link, &mut buffer[..], RecvFlags::DONTWAIT).ok()?;
        let mut rest = buffer.get(..length).filter(|part| !part.is_empty())?;
        while let Some(length) = bytes_at(rest, 0).map(|length| u32::from_ne_bytes(length) as usize) {
            let kind = u16::from_ne_bytes(bytes_at(rest, 4)?);
            let body = rest.get(16..length)?;
            if kind != SOCK_DIAG_BY_FAMILY {
                return (i32::from(kind) == libc::NLMSG_DONE && bytes_at(body, 0) == Some([0; 4]))
                    .then_some(sockets);
            }
            // inet_diag_msg
            let ip = match family {
                libc::AF_INET => IpAddr::from(bytes_at::<4>(body, 8)?),
                _ => IpAddr::from(bytes_at::<16>(body, 8)?).to_canonical(),
            };
            sockets.push(Socket {
                local: SocketAddr::new(ip, u16::from_be_bytes(bytes_at(body, 4)?)),
                state: *body.get(1)?,
                inode: u32::from_ne_bytes(bytes_at(body, 68)?).into(),
            });
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
    Some(sockets)
}

fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

fn read_table(path: &str) -> Vec<Socket> {
    let parse = |line: String| {
        let mut fields = line.split_ascii_whitespace();
        let (ip, port) = fields.nth(1)?.split_once(':')?;
        let state = u8::from_str_radix(fields.nth(1)?, 16)
            .ok()
            .filter(|state| [LISTEN, ESTABLISHED].contains(state))?;
        let local = SocketAddr::new(parse_ip(ip)?.to_canonical(), u16::from_str_radix(port, 16).ok()?);
        Some(Socket { local, state, inode: fields.nth(5)?.parse().ok()? })
    };
    let lines =
        File::open(path).into_iter().flat_map(|file| BufReader::new(file).lines().map_while(Result::ok));
    lines.take(SOCKETS_MAX).filter_map(parse).collect()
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
                .map(|mut all| {
                    all.retain(|socket| {
                        socket.local == address || socket.local == listener.local_addr().unwrap()
                    });
                    all.dedup();
                    all
                });
            assert_eq!((answer.len(), answer[1].local, &answer), (2, address, &table));
        }
    }
}

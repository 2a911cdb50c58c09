//! Splits a port's new connections between two listening sockets, by a classic BPF program in the kernel.
//!
//! The program returns the index of a socket in its `SO_REUSEPORT` group, which is the order of joining. When one socket
//! closes, the other gets everything, whatever the program says.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::time::Duration;

use groundswell_protocol::trust::traffic::TrafficBy;
use nix::libc::{self, sock_filter, sock_fprog};
use nix::sys::socket::{setsockopt, sockopt::AttachReusePortCbpf};
use nix::{setsockopt_impl, sockopt_impl};
use rustix::net::sockopt::{set_ip_ttl, set_ipv6_unicast_hops, set_socket_reuseport};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use super::binding;
use super::runner::SocketSpec;

/// Marks connections that must reach the new version. It counts only on the loopback interface, and unlike a socket mark
/// needs no privilege.
const PREVIEW_HOP_LIMIT: u8 = 83;
const PREVIEW_CONNECTIONS_MAX: usize = 64;
/// Offsets in the headers of IP packets.
const IPV4_TTL: i32 = 8;
const IPV4_SOURCE: i32 = 12;
const IPV6_HOP_LIMIT: i32 = 7;
const IPV6_SOURCE: i32 = 8;
/// Spreads neighbouring addresses evenly: 2^32 divided by the golden ratio.
const HASH_FACTOR: u32 = 0x9E37_79B1;

sockopt_impl!(MinTtl, SetOnly, libc::IPPROTO_IP, libc::IP_MINTTL, usize);
sockopt_impl!(MinHopLimit, SetOnly, libc::IPPROTO_IPV6, libc::IPV6_MINHOPCOUNT, usize);

/// Lets a second socket join the port. It gets no connection until [`steer`] says so.
pub(super) fn allow_joining(first: &TcpListener, second: &SocketSpec) -> io::Result<()> {
    set_socket_reuseport(first, true)?;
    if steer(first, 1, 0, TrafficBy::Random).is_ok() {
        return Ok(());
    }
    // The kernel takes a program only for a group, and makes the group only when a socket joins. That one drops all it
    // gets, so a client that hits this instant repeats its handshake and loses nothing.
    let temporary = listen_and_drop_packets(second)?;
    let steered = steer(first, 1, 0, TrafficBy::Random);
    // A child that is being started may hold a copy, which would keep its place in the group.
    temporary.shutdown(std::net::Shutdown::Both).and(steered)
}

fn listen_and_drop_packets(spec: &SocketSpec) -> io::Result<socket2::Socket> {
    let socket = socket2::Socket::from(binding::bind(spec)?);
    let drop_all = socket2::SockFilter::new(statement(libc::BPF_RET, 0).code, 0, 0, 0);
    // Newer kernels allow a filter on a TCP socket only with privileges.
    if socket.attach_filter(&[drop_all]).is_err() {
        require_highest_hop_limit(&socket, spec.address)?;
    }
    socket.listen(1)?;
    Ok(socket)
}

/// Drops all packets but those of a neighbour that sends with the highest hop limit, which usual clients do not.
fn require_highest_hop_limit(socket: &socket2::Socket, address: SocketAddr) -> io::Result<()> {
    let highest = usize::from(u8::MAX);
    setsockopt(socket, MinTtl, &highest)?;
    if address.is_ipv6() {
        setsockopt(socket, MinHopLimit, &highest)?;
    }
    Ok(())
}

/// Gives `percent` of new connections to the socket at `index`, 0 or 1. `member` is either socket.
pub(super) fn steer(member: &TcpListener, index: u32, percent: u8, by: TrafficBy) -> io::Result<()> {
    let mut code = program(index, percent, by);
    let len = u16::try_from(code.len()).map_err(io::Error::other)?;
    Ok(setsockopt(member, AttachReusePortCbpf, &sock_fprog { len, filter: code.as_mut_ptr() })?)
}

/// Returns the BPF program that picks the socket at `index` for `percent` of connections.
fn program(index: u32, percent: u8, by: TrafficBy) -> Vec<sock_filter> {
    // A connection from the preview port always goes to `index`.
    let mut code =
        if_ipv6(&[load_header(libc::BPF_B, IPV6_HOP_LIMIT)], &[load_header(libc::BPF_B, IPV4_TTL)]);
    code.extend([
        jump(libc::BPF_JEQ, PREVIEW_HOP_LIMIT.into(), 0, 3),
        load_extension(libc::SKF_AD_HATYPE),
        jump(libc::BPF_JEQ, libc::ARPHRD_LOOPBACK.into(), 0, 1),
        statement(libc::BPF_RET, index),
    ]);

    // Any other gets a 32-bit number: a random one, or a hash of the client's address.
    match by {
        TrafficBy::Random => code.push(load_extension(libc::SKF_AD_RANDOM)),
        TrafficBy::Client => code.extend(if_ipv6(&hash_words(IPV6_SOURCE, 4), &hash_words(IPV4_SOURCE, 1))),
    }

    // Its upper 16 bits are compared with the share.
    code.extend([
        statement(libc::BPF_ALU | libc::BPF_RSH, 16),
        jump(libc::BPF_JGE, (u32::from(percent) << 16) / 100, 1, 0),
        statement(libc::BPF_RET, index),
        statement(libc::BPF_RET, 1 - index),
    ]);
    code
}

/// Returns code that branches on the packet's IP version. That is decided for each packet, since `[::]` takes IPv4 too.
fn if_ipv6(then: &[sock_filter], otherwise: &[sock_filter]) -> Vec<sock_filter> {
    let length = |code: &[sock_filter]| u8::try_from(code.len()).expect("a few instructions");
    let test = [
        load_header(libc::BPF_B, 0),
        statement(libc::BPF_ALU | libc::BPF_RSH, 4),
        jump(libc::BPF_JEQ, 6, 0, length(then) + 1),
    ];
    [&test, then, &[jump(libc::BPF_JA, length(otherwise).into(), 0, 0)], otherwise].concat()
}

/// Hashes 32-bit words of the IP header.
fn hash_words(offset: i32, words: i32) -> Vec<sock_filter> {
    let mix = |word| {
        [
            statement(libc::BPF_MISC | libc::BPF_TAX, 0),
            load_header(libc::BPF_W, offset + 4 * word),
            statement(libc::BPF_ALU | libc::BPF_ADD | libc::BPF_X, 0),
            statement(libc::BPF_ALU | libc::BPF_MUL, HASH_FACTOR),
        ]
    };
    (0..words).flat_map(mix).collect()
}

fn load_header(size: u32, offset: i32) -> sock_filter {
    statement(libc::BPF_LD | libc::BPF_ABS | size, (libc::SKF_NET_OFF + offset).cast_unsigned())
}

fn load_extension(number: i32) -> sock_filter {
    statement(libc::BPF_LD | libc::BPF_ABS, (libc::SKF_AD_OFF + number).cast_unsigned())
}

fn jump(test: u32, value: u32, skip_if_true: u8, skip_if_false: u8) -> sock_filter {
    sock_filter { jt: skip_if_true, jf: skip_if_false, ..statement(libc::BPF_JMP | test, value) }
}

fn statement(code: u32, value: u32) -> sock_filter {
    sock_filter { code: u16::try_from(code).expect("an opcode"), jt: 0, jf: 0, k: value }
}

/// A port on loopback that reaches only the new version, for probes and people. The program needs no second socket.
#[derive(Debug)]
pub(super) struct PreviewPort {
    pub(super) address: SocketAddr,
    _relay: AbortOnDropHandle<()>,
}

impl PreviewPort {
    pub(super) async fn open(shared: SocketAddr) -> io::Result<Self> {
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        Ok(Self { address, _relay: AbortOnDropHandle::new(tokio::spawn(relay_all(listener, shared))) })
    }
}

async fn relay_all(listener: tokio::net::TcpListener, shared: SocketAddr) {
    let mut relays = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = relays.join_next() => {}
            accepted = listener.accept(), if relays.len() < PREVIEW_CONNECTIONS_MAX => match accepted {
                Ok((client, _)) => drop(relays.spawn(relay(client, shared))),
                // Out of descriptors.
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            },
        }
    }
}

/// Connects a client of the preview port to the shared port, with the hop limit that marks it.
async fn relay(mut client: TcpStream, shared: SocketAddr) -> io::Result<()> {
    let socket = if shared.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    match shared {
        SocketAddr::V4(_) => set_ip_ttl(&socket, PREVIEW_HOP_LIMIT.into())?,
        SocketAddr::V6(_) => set_ipv6_unicast_hops(&socket, Some(PREVIEW_HOP_LIMIT))?,
    }
    let mut service = socket.connect(connect_address(shared)).await?;
    tokio::io::copy_bidirectional(&mut client, &mut service).await.map(drop)
}

/// Maps a wildcard listen address to loopback.
pub fn connect_address(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::binding::listen;

    struct Pair([tokio::net::TcpListener; 2], TcpListener);

    impl Pair {
        /// `None` if the machine lacks the address, as without IPv6.
        fn open(address: &str) -> Option<Self> {
            let spec = SocketSpec {
                name: String::new(),
                address: address.parse().unwrap(),
                v6_only: false,
                joins: false,
            };
            let first = listen(&spec).ok()?;
            let spec = SocketSpec { address: first.local_addr().unwrap(), joins: true, ..spec };
            allow_joining(&first, &spec).unwrap();
            let second = listen(&spec).unwrap();
            let both = [first.try_clone().unwrap(), second].map(|socket| {
                socket.set_nonblocking(true).unwrap();
                tokio::net::TcpListener::from_std(socket).unwrap()
            });
            Some(Self(both, first))
        }

        /// The index of the socket that gets the connection.
        async fn index_of(&self, connecting: impl Future<Output = io::Result<TcpStream>>) -> u32 {
            let _client = connecting.await.unwrap();
            tokio::select! {
                _ = self.0[0].accept() => 0,
                _ = self.0[1].accept() => 1,
            }
        }
    }

    #[test]
    fn a_socket_that_requires_the_highest_hop_limit_neither_takes_nor_refuses_a_client() {
        let addresses = ["127.0.0.1:0", "[::ffff:127.0.0.1]:0", "[::1]:0"];
        for listener in addresses.into_iter().filter_map(|address| TcpListener::bind(address).ok()) {
            let address = listener.local_addr().unwrap();
            let socket = socket2::Socket::from(listener);
            require_highest_hop_limit(&socket, address).unwrap();
            let client = std::net::TcpStream::connect_timeout(&address, Duration::from_millis(200));
            assert_eq!(client.unwrap_err().kind(), io::ErrorKind::TimedOut, "{address}");
        }
    }

    #[tokio::test]
    async fn shares_are_within_two_points_over_ten_thousand_connections() {
        let pair = Pair::open("127.0.0.1:0").unwrap();
        for (percent, connections, allowed) in
            [(0, 500, 0..=0), (5, 10_000, 300..=700), (100, 500, 500..=500)]
        {
            steer(&pair.1, 1, percent, TrafficBy::Random).unwrap();
            let mut new = 0;
            for _ in 0..connections {
                new += pair.index_of(TcpStream::connect(pair.1.local_addr().unwrap())).await;
            }
            assert!(allowed.contains(&new), "{new} at {percent} %");
        }
    }

    #[tokio::test]
    async fn a_client_that_reached_the_new_version_stays_with_it() {
        for pair in ["127.0.0.1:0", "[::ffff:127.0.0.1]:0"].into_iter().filter_map(Pair::open) {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, pair.1.local_addr().unwrap().port()));
            let mut before = [0; 200];
            for percent in [5, 5, 25] {
                steer(&pair.1, 1, percent, TrafficBy::Client).unwrap();
                for (client, before) in (1..).zip(&mut before) {
                    let socket = TcpSocket::new_v4().unwrap();
                    socket.bind(([127, 0, 1, client], 0).into()).unwrap();
                    let index = pair.index_of(socket.connect(address)).await;
                    assert!(index >= std::mem::replace(before, index));
                }
                assert!(before.iter().sum::<u32>().abs_diff(2 * u32::from(percent)) <= 4);
            }
        }
    }

    #[tokio::test]
    async fn only_the_preview_port_reaches_a_version_without_a_share() {
        for pair in ["127.0.0.1:0", "[::1]:0"].into_iter().filter_map(Pair::open) {
            let address = pair.1.local_addr().unwrap();
            let preview = PreviewPort::open(address).await.unwrap();
            for by in [TrafficBy::Random, TrafficBy::Client].repeat(10) {
                steer(&pair.1, 1, 0, by).unwrap();
                assert_eq!(pair.index_of(TcpStream::connect(address)).await, 0);
                assert_eq!(pair.index_of(TcpStream::connect(preview.address)).await, 1);
            }
        }
    }
}

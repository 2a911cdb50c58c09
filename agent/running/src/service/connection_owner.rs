//! Finds the user at the other end of a TCP connection within this machine, by sock_diag(7).

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;

use groundswell_release::definition::FRONT_USER;
use nix::unistd::User;
use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};

use super::port_owner::user_in_tables;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
/// The length of an `nlmsghdr` with an `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// Offsets in an `nlmsghdr` with an `inet_diag_msg`.
const TYPE_OFFSET: usize = 4;
const STATE_OFFSET: usize = 17;
const USER_OFFSET: usize = 80;
const INODE_OFFSET: usize = 84;

/// Returns the user whose socket is connected from `peer` to `local`, for as long as a process has it open.
pub fn user_of_peer(peer: SocketAddr, local: SocketAddr) -> Option<u32> {
    let [peer, local] = [peer, local].map(|end| SocketAddr::new(end.ip().to_canonical(), end.port()));
    // The tables in /proc are slow to read, but need no module of the kernel.
    ask_kernel(peer, local).unwrap_or_else(|_| user_in_tables(peer, local))
}

/// Returns the id of the front's user. That may be made after a proxy has started.
pub fn front_user() -> Option<u32> {
    static FOUND: OnceLock<u32> = OnceLock::new();
    if let Some(user) = FOUND.get() {
        return Some(*user);
    }
    let user = User::from_name(FRONT_USER).ok()??;
    Some(*FOUND.get_or_init(|| user.uid.as_raw()))
}

fn ask_kernel(peer: SocketAddr, local: SocketAddr) -> io::Result<Option<u32>> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, Some(netlink::SOCK_DIAG))?;
    // The kernel has answered by the time that this returns.
    rustix::io::write(&socket, &request(peer, local))?;
    let mut answer = [0_u8; INODE_OFFSET + 4];
    let length = rustix::io::read(&socket, &mut answer[..])?;
    if length < answer.len() || !answer[TYPE_OFFSET..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes()) {
        return Err(io::ErrorKind::NotFound.into());
    }

    let number_at = |offset: usize| u32::from_ne_bytes(std::array::from_fn(|index| answer[offset + index]));
    // A closed socket may be shown as root's, and in place of one that is gone the kernel shows a listener on its port.
    if number_at(INODE_OFFSET) == 0 || answer[STATE_OFFSET] == TCP_LISTEN {
        return Ok(None);
    }
    Ok(Some(number_at(USER_OFFSET)))
}

fn request(peer: SocketAddr, local: SocketAddr) -> Vec<u8> {
    let family = if peer.is_ipv4() { AF_INET } else { AF_INET6 };
    let sequence_and_sender = [0; 8];
    let all_states = [0xff; 4];
    let any_interface = [0; 4];
    let no_cookie = [0xff; 8];
    let fields: [&[u8]; 12] = [
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_sender,
        &[family, IPPROTO_TCP, 0, 0],
        &all_states,
        &peer.port().to_be_bytes(),
        &local.port().to_be_bytes(),
        &padded(peer.ip()),
        &padded(local.ip()),
        &any_interface,
        &no_cookie,
    ];
    fields.concat()
}

fn padded(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn an_open_connection_has_its_user_and_a_closed_one_has_none() {
        let own = Some(rustix::process::geteuid().as_raw());
        // A machine may have no IPv6.
        for listener in ["127.0.0.1:0", "[::1]:0"].into_iter().flat_map(TcpListener::bind) {
            let local = listener.local_addr().unwrap();
            let client = TcpStream::connect(local).unwrap();
            let (_server, peer) = listener.accept().unwrap();
            assert_eq!(user_of_peer(peer, local), own);
            assert_eq!(user_in_tables(peer, local), own);
            assert_eq!(user_of_peer(local, SocketAddr::new(local.ip(), 1)), None, "a listener");

            drop(client);
            // The child of another test has the socket too, until it executes its program.
            let is_unowned = || user_of_peer(peer, local).or(user_in_tables(peer, local)).is_none();
            assert!((0..10_000).any(|_| is_unowned()));
        }
    }
}

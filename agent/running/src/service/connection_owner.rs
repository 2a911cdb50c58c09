//! Finds the user at the other end of a TCP connection within this machine, by sock_diag(7).

use std::net::SocketAddr;
use std::sync::OnceLock;

use groundswell_http::sockets;
use groundswell_release::definition::FRONT_USER;
use nix::unistd::User;

use super::port_owner::user_in_tables;

/// Returns the user whose socket is connected from `peer` to `local`, for as long as a process has it open.
pub fn user_of_peer(peer: SocketAddr, local: SocketAddr) -> Option<u32> {
    let [peer, local] = [peer, local].map(|end| SocketAddr::new(end.ip().to_canonical(), end.port()));
    let Some(socket) = sockets::find(peer, local) else { return user_in_tables(peer, local) };
    // A closed socket may be shown as root's, and in place of one that is gone the kernel shows a listener on its port.
    if socket.inode == 0 || socket.listens() {
        return None;
    }
    Some(socket.user)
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

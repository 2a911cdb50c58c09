//! Finds the process and the addresses that listen on a TCP port, as far as /proc shows them to this user.

use super::proc;
use groundswell_http::sockets::{Family, Socket, read_table};
use rustix::process::Pid;
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;

/// The most rows that are read of a socket table, which are about 4 MiB.
const ROWS_MAX: usize = 28_000;
/// Limits the sockets in a search over all processes.
const SOCKETS_MAX: usize = 200_000;

/// Names the process that listens on this port; "another process" if unknown, as when another user owns it.
pub(super) fn describe_owner(address: SocketAddr) -> String {
    find_owner(address.port()).map_or_else(
        || "another process".to_owned(),
        |pid| {
            let name = proc::command_name(pid).unwrap_or_else(|| "a process".to_owned());
            let holds_for = match name.as_str() {
                "systemd" => ", for another component or a socket unit",
                own if own.starts_with("swell") => ", for another component",
                _ => "",
            };
            format!("{name:?} (process {}{holds_for})", pid.as_raw_nonzero())
        },
    )
}

pub(super) fn find_owner(port: u16) -> Option<Pid> {
    let listening: Vec<u32> = listeners_on(port).map(|socket| socket.inode).collect();
    proc::all_processes()
        .flat_map(|pid| proc::open_sockets(pid).map(move |inode| (pid, inode)))
        .take(SOCKETS_MAX)
        .find_map(|(pid, inode)| listening.contains(&inode).then_some(pid))
}

/// Whether the machine's ssh server listens on this port. systemd may hold the usual one for it.
pub fn is_ssh_port(port: u16) -> bool {
    let listening: Vec<u32> = listeners_on(port).map(|socket| socket.inode).collect();
    if listening.is_empty() {
        return false;
    }
    let serves_ssh = |pid: &Pid| match proc::command_name(*pid).as_deref() {
        Some("sshd" | "dropbear") => true,
        Some("systemd") => port == 22,
        _ => false,
    };
    proc::all_processes()
        .filter(serves_ssh)
        .flat_map(proc::open_sockets)
        .any(|inode| listening.contains(&inode))
}

/// The local addresses with a listener on this port.
pub(crate) fn listening_addresses(port: u16) -> Vec<SocketAddr> {
    listeners_on(port).map(|socket| socket.local).collect()
}

/// Where the descendants of a process listen.
pub fn ports_below(ancestor: Pid) -> Vec<SocketAddr> {
    let inherited: Vec<u32> = proc::open_sockets(ancestor).collect();
    let open = proc::descendants(ancestor).into_iter().flat_map(|(pid, _)| proc::open_sockets(pid));
    let open: Vec<u32> = open.take(SOCKETS_MAX).filter(|inode| !inherited.contains(inode)).collect();
    listeners().filter(|socket| open.contains(&socket.inode)).map(|socket| socket.local).collect()
}

/// Whether a process or one of its descendants has a client on one of these ports.
pub(super) fn has_clients(process: Pid, ports: &[u16]) -> bool {
    let sockets = sockets_of(process).unwrap_or_default().into_iter();
    let clients = sockets.filter(|socket| socket.is_connected() && ports.contains(&socket.local.port()));
    let clients: BTreeSet<u32> = clients.map(|socket| socket.inode).collect();
    let processes = proc::descendants(process).into_iter().map(|(pid, _)| pid).chain([process]);
    processes.flat_map(proc::open_sockets).take(SOCKETS_MAX).any(|inode| clients.contains(&inode))
}

/// Returns the user of the socket that is connected from `from` to `to`, if a process has it open.
pub(super) fn user_in_tables(from: SocketAddr, to: SocketAddr) -> Option<u32> {
    let mut open = sockets_in("/proc/net").into_iter().filter(|socket| socket.inode != 0);
    open.find(|socket| socket.local == from && socket.remote == to).map(|socket| socket.user)
}

/// Lists the TCP sockets in a process's network namespace, or returns `None` if that cannot be seen.
pub(super) fn sockets_of(pid: Pid) -> Option<Vec<Socket>> {
    let folder = format!("/proc/{}/net", pid.as_raw_nonzero());
    fs::metadata(format!("{folder}/tcp")).is_ok().then(|| sockets_in(&folder))
}

fn sockets_in(folder: &str) -> Vec<Socket> {
    [Family::V4, Family::V6]
        .into_iter()
        .flat_map(|family| read_table(folder, family).take(ROWS_MAX))
        .collect()
}

pub(super) fn listeners() -> impl Iterator<Item = Socket> {
    sockets_in("/proc/net").into_iter().filter(Socket::listens)
}

fn listeners_on(port: u16) -> impl Iterator<Item = Socket> {
    listeners().filter(move |socket| socket.local.port() == port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_is_found_with_its_address() {
        for address in ["127.0.0.2:0", "[::1]:0"] {
            let Ok(listener) = std::net::TcpListener::bind(address) else {
                assert_eq!(address, "[::1]:0", "a machine without IPv6 has IPv4");
                continue;
            };
            let own = listener.local_addr().expect("address");
            assert!(listening_addresses(own.port()).contains(&own));
        }
    }

    #[test]
    fn a_listener_is_named_with_its_process() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
        let owner = describe_owner(listener.local_addr().expect("address"));
        assert!(owner.contains(&format!("process {}", std::process::id())), "{owner}");
    }
}

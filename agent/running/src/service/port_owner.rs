//! Finds the process and the addresses that listen on a TCP port, as far as /proc shows them to this user.

use super::proc;
use crate::directory::readable_entries;
use rustix::process::Pid;
use std::collections::BTreeSet;
use std::fs;
use std::io::Read;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Read limit for a socket table, in bytes.
const TABLE_MAX: u64 = 4 * 1024 * 1024;
/// Limits the search over all processes.
const DESCRIPTORS_MAX: usize = 200_000;
/// States in the table.
const LISTEN: &str = "0A";
const ESTABLISHED: &str = "01";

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
    let targets: Vec<String> =
        listeners().filter(|(at, _)| at.port() == port).map(|(_, target)| target).collect();
    proc::all_processes()
        .flat_map(|pid| descriptor_links(pid).map(move |target| (pid, target)))
        .take(DESCRIPTORS_MAX)
        .find_map(|(pid, target)| targets.contains(&target).then_some(pid))
}

/// Whether the machine's ssh server listens on this port. systemd may hold the usual one for it.
pub fn is_ssh_port(port: u16) -> bool {
    let listening: Vec<String> =
        listeners().filter(|(at, _)| at.port() == port).map(|(_, link)| link).collect();
    if listening.is_empty() {
        return false;
    }
    let serves_ssh = |pid: &Pid| match proc::command_name(*pid).as_deref() {
        Some("sshd" | "dropbear") => true,
        Some("systemd") => port == 22,
        _ => false,
    };
    proc::all_processes().filter(serves_ssh).flat_map(descriptor_links).any(|link| listening.contains(&link))
}

/// The local addresses with a listener on this port.
pub(crate) fn listening_addresses(port: u16) -> Vec<SocketAddr> {
    listeners().map(|(at, _)| at).filter(|at| at.port() == port).collect()
}

/// Where the descendants of a process listen.
pub fn ports_below(ancestor: Pid) -> Vec<SocketAddr> {
    let inherited: Vec<String> = descriptor_links(ancestor).collect();
    let open = proc::descendants(ancestor).into_iter().flat_map(|(pid, _)| descriptor_links(pid));
    let open: Vec<String> = open.take(DESCRIPTORS_MAX).filter(|target| !inherited.contains(target)).collect();
    listeners().filter_map(|(at, target)| open.contains(&target).then_some(at)).collect()
}

/// Whether a process or one of its descendants has a client on one of these ports.
pub(super) fn has_clients(process: Pid, ports: &[u16]) -> bool {
    let sockets = sockets_of(process).unwrap_or_default().into_iter();
    let clients = sockets.filter(|socket| socket.is_connected && ports.contains(&socket.address.port()));
    let clients: BTreeSet<String> = clients.map(|socket| socket.link).collect();
    let processes = proc::descendants(process).into_iter().map(|(pid, _)| pid).chain([process]);
    processes.flat_map(descriptor_links).take(DESCRIPTORS_MAX).any(|target| clients.contains(&target))
}

/// Returns the user of the socket that is connected from `from` to `to`, if a process has it open.
pub(super) fn user_in_tables(from: SocketAddr, to: SocketAddr) -> Option<u32> {
    let mut open = sockets_in("/proc/net").into_iter().filter(|socket| socket.link != "socket:[0]");
    open.find(|socket| socket.address == from && socket.remote == to).map(|socket| socket.user)
}

/// A TCP socket in a table of the kernel.
pub(super) struct SocketEntry {
    pub(super) address: SocketAddr,
    remote: SocketAddr,
    user: u32,
    pub(super) listens: bool,
    pub(super) is_connected: bool,
    /// What a descriptor of it links to.
    link: String,
}

/// Lists the TCP sockets in a process's network namespace, or returns `None` if that cannot be seen.
pub(super) fn sockets_of(pid: Pid) -> Option<Vec<SocketEntry>> {
    let folder = format!("/proc/{}/net", pid.as_raw_nonzero());
    fs::metadata(format!("{folder}/tcp")).is_ok().then(|| sockets_in(&folder))
}

fn sockets_in(folder: &str) -> Vec<SocketEntry> {
    let read = |table| {
        let mut text = Vec::new();
        let _ = fs::File::open(format!("{folder}/{table}"))
            .and_then(|file| file.take(TABLE_MAX).read_to_end(&mut text));
        String::from_utf8_lossy(&text).lines().filter_map(parse_line).collect::<Vec<_>>()
    };
    ["tcp", "tcp6"].into_iter().flat_map(read).collect()
}

/// Lists the address of each listening socket, and what a descriptor of it links to.
pub(super) fn listeners() -> impl Iterator<Item = (SocketAddr, String)> {
    sockets_in("/proc/net")
        .into_iter()
        .filter(|socket| socket.listens)
        .map(|socket| (socket.address, socket.link))
}

/// Parses a line of `/proc/net/tcp`. Counted from 0, fields 1 and 2 are the addresses, 3 is the state, 7 the user and
/// 9 the inode.
fn parse_line(line: &str) -> Option<SocketEntry> {
    let fields: Vec<&str> = line.split_ascii_whitespace().collect();
    let state = *fields.get(3)?;
    Some(SocketEntry {
        address: parse_address(fields.get(1)?)?,
        remote: parse_address(fields.get(2)?)?,
        user: fields.get(7)?.parse().ok()?,
        listens: state == LISTEN,
        is_connected: state == ESTABLISHED,
        link: format!("socket:[{}]", fields.get(9)?),
    })
}

fn parse_address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    Some(SocketAddr::new(parse_ip(ip)?, u16::from_str_radix(port, 16).ok()?))
}

/// An address as the tables hold it: words of 32 bits, each in the machine's own byte order.
pub fn parse_ip(text: &str) -> Option<IpAddr> {
    let word = |start: usize| {
        let word = u32::from_str_radix(text.get(start..start + 8)?, 16).ok()?;
        Some(word.to_ne_bytes())
    };
    match text.len() {
        8 => Some(Ipv4Addr::from(word(0)?).into()),
        32 => {
            let words = [word(0)?, word(8)?, word(16)?, word(24)?];
            let bytes: [u8; 16] = words.concat().try_into().ok()?;
            Some(Ipv6Addr::from(bytes).into())
        }
        _ => None,
    }
}

/// Lists what a process's descriptors link to, such as `socket:[1234]`.
pub(super) fn descriptor_links(pid: Pid) -> impl Iterator<Item = String> {
    let entries = readable_entries(format!("/proc/{}/fd", pid.as_raw_nonzero()));
    entries.filter_map(|entry| Some(fs::read_link(entry.path()).ok()?.to_str()?.to_owned()))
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

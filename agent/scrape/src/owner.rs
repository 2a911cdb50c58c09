//! Finds the process that accepted a connection, as far as the kernel shows it to this user.
//!
//! Workers that share a port may each have counters of their own, so a scrape must know which one it reached.
//! [`server_inode`] finds the socket, and [`holder`] looks for it among the open files of the component's
//! [`processes`].

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;

/// What [`server_inode`] returns for a connection that no process has accepted yet.
pub(super) const NOT_ACCEPTED: u32 = 0;

// These limit one search through `/proc`.
const PROCESSES_MAX: usize = 512;
const THREADS_MAX: usize = 2_048;
const DESCRIPTORS_MAX: usize = 50_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) pid: u32,
    /// The main process of its instance.
    pub(super) instance: u32,
}

impl Process {
    pub(super) fn is_running(self) -> bool {
        fs::exists(format!("/proc/{}", self.pid)).unwrap_or(true)
    }
}

/// The instances' main processes and their descendants, parents first.
pub(super) fn processes(pids: &[u32]) -> Vec<Process> {
    let pids: BTreeSet<u32> = pids.iter().copied().collect();
    let mut found: Vec<Process> = pids.iter().map(|&pid| Process { pid, instance: pid }).collect();
    let mut next = 0;
    let mut threads = 0;
    while let Some(parent) = found.get(next).copied() {
        next += 1;
        for thread in entries(parent.pid, "task").take(THREADS_MAX - threads) {
            threads += 1;
            let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            let children = children.split_ascii_whitespace().filter_map(|pid| pid.parse().ok());
            let children = children.filter(|pid| !pids.contains(pid)).map(|pid| Process { pid, ..parent });
            found.extend(children.take(PROCESSES_MAX.saturating_sub(found.len())));
        }
    }
    found
}

/// Finds the process that has the socket `inode` open. Children come first: a parent that accepts for its workers holds
/// the socket only briefly.
pub(super) fn holder(processes: &[Process], inode: u32) -> Option<Process> {
    let socket = format!("socket:[{inode}]");
    let descriptors = processes
        .iter()
        .rev()
        .flat_map(|process| entries(process.pid, "fd").map(move |entry| (*process, entry)));
    let is_socket =
        |entry: &fs::DirEntry| fs::read_link(entry.path()).is_ok_and(|to| to.as_os_str() == &*socket);
    descriptors.take(DESCRIPTORS_MAX).find(|(_, entry)| is_socket(entry)).map(|(process, _)| process)
}

/// Lists a folder of `/proc/PID`, and skips whatever cannot be read.
fn entries(pid: u32, folder: &str) -> impl Iterator<Item = fs::DirEntry> + use<> {
    let listing = fs::read_dir(format!("/proc/{pid}/{folder}"));
    listing.into_iter().flat_map(|entries| entries.filter_map(Result::ok))
}

/// The inode of the server's end of a connection; 0 until it is accepted, `None` if the kernel does not tell.
///
/// Asks `sock_diag(7)` for this one socket, because /proc/net/tcp lists every connection of a busy machine.
#[cfg(target_os = "linux")]
pub(super) fn server_inode(server: SocketAddr, client: SocketAddr) -> Option<u32> {
    let socket = groundswell_http::sockets::find(server, client)?;
    // Where the kernel has no such connection, it describes the listener.
    if socket.listens() { None } else { Some(socket.inode) }
}

#[cfg(not(target_os = "linux"))]
pub(super) fn server_inode(_: SocketAddr, _: SocketAddr) -> Option<u32> {
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::OwnedFd;
    use std::process::{Command, Stdio};

    #[test]
    fn finds_the_worker_that_holds_a_connection() {
        for (listen, connect) in [("127.0.0.1:0", "127.0.0.1"), ("[::1]:0", "::1")] {
            let Ok(listener) = TcpListener::bind(listen) else {
                assert_eq!(connect, "::1", "a machine without IPv6 has IPv4");
                continue;
            };
            let server = listener.local_addr().expect("address");
            let client = TcpStream::connect(server).expect("connect");
            let near = client.local_addr().expect("address");
            assert_eq!(server_inode(server, near), Some(0), "not accepted yet");
            assert_eq!(server_inode(server, SocketAddr::new(near.ip(), 1)), None);

            let accepted = OwnedFd::from(listener.accept().expect("accept").0);
            // The worker says its pid, and ends with the connection.
            let mut main = Command::new("sh")
                .args(["-c", "sh -c 'echo $$; exec cat'; true"])
                .stdin(accepted)
                .stdout(Stdio::piped())
                .spawn()
                .expect("sh");
            let mut worker = String::new();
            BufReader::new(main.stdout.as_mut().expect("stdout")).read_line(&mut worker).expect("pid");
            let worker = Process { pid: worker.trim().parse().expect("pid"), instance: main.id() };

            let inode = server_inode(server, near).expect("inode");
            assert_eq!(holder(&processes(&[main.id()]), inode), Some(worker));
            drop(client);
            main.wait().expect("wait");
            assert!(!worker.is_running());
        }
    }
}

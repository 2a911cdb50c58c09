//! The listening sockets of a component: bound once, handed to every version.

use super::error::ServiceError;
use super::handle::ProcessHandle;
use super::port_owner::{describe_owner, find_owner};
use super::record::Records;
use super::settings::{ServiceSettings, SwitchMode};
use command_fds::FdMapping;
use rustix::io::Errno;
use rustix::net::sockopt::{set_ipv6_v6only, set_socket_reuseaddr, socket_acceptconn};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The first descriptor of a handed-over socket, after input, output and errors: sd_listen_fds(3).
pub(super) const FIRST_SOCKET: i32 = 3;
/// Connections that may wait while no version picks them up. The kernel lowers it to its own limit
/// (`net.core.somaxconn`, 4096 by default), which is also the largest useful value.
const BACKLOG: i32 = 4_096;
/// Pause between two tries to bind an address that an orphan has not released yet.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// How long to retry an address in use when no orphan is known. One may have just died, or still be writing its record.
const BIND_TIMEOUT: Duration = Duration::from_millis(300);

/// The sockets, in the order of the settings.
///
/// They are bound for as long as the component is supervised, and listen while there is a version to run: without one,
/// connections are refused instead of left waiting.
///
/// Versions that overlap share each socket, and with it its mode: they get it non-blocking, because a
/// blocking accept would hang the one that comes second. Versions that follow in turn get it blocking, as
/// from systemd, which is what a plain accept loop expects.
#[derive(Debug)]
pub(super) struct Sockets {
    listeners: Vec<TcpListener>,
    names: String,
    nonblocking: bool,
    listening: bool,
}

impl Sockets {
    /// Takes over orphans' sockets where the kernel allows, and binds the rest. Stops orphans that block an address,
    /// and returns those still serving.
    pub(super) async fn open(
        settings: &ServiceSettings,
        records: &Records,
        mut orphans: Vec<ProcessHandle>,
    ) -> Result<(Self, Vec<ProcessHandle>), ServiceError> {
        let mut listeners = Vec::with_capacity(settings.listen.len());
        for (index, address) in settings.listen.iter().enumerate() {
            let inherited = orphans.iter().find_map(|orphan| orphan.listening_socket(*address, index));
            let listener = match inherited {
                Some(listener) => listener,
                None => bind_with_retries(*address, settings, records, &mut orphans).await?,
            };
            listeners.push(listener);
        }
        let names: Vec<String> =
            (0..listeners.len()).map(|index| format!("{}-{index}", settings.name)).collect();
        let nonblocking = settings.switch_mode == SwitchMode::Overlap;
        // Inherited sockets are listening already; the others begin at the next process start.
        Ok((Self { listeners, names: names.join(":"), nonblocking, listening: false }, orphans))
    }

    /// The addresses, with the real port where the settings say 0.
    pub(super) fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        self.listeners.iter().map(TcpListener::local_addr).collect()
    }

    pub(super) fn count(&self) -> usize {
        self.listeners.len()
    }

    /// `LISTEN_FDNAMES`: the component's name and a number, separated by colons.
    pub(super) fn names(&self) -> &str {
        &self.names
    }

    /// Starts listening. Connections queue until a version accepts them.
    pub(super) fn listen(&mut self) -> Result<(), ServiceError> {
        if self.listening {
            return Ok(());
        }
        for listener in &self.listeners {
            rustix::net::listen(listener, BACKLOG).map_err(|error| match listener.local_addr() {
                // Another process could bind the address while we were not listening.
                Ok(address) if error == Errno::ADDRINUSE => {
                    ServiceError::AddressInUse { address, owner: describe_owner(address) }
                }
                address => {
                    let address = address.unwrap_or_else(|_| SocketAddr::from(([0, 0, 0, 0], 0)));
                    ServiceError::Bind { address, source: error.into() }
                }
            })?;
        }
        self.listening = true;
        Ok(())
    }

    /// Refuses new and queued connections, for when there is no version to run.
    pub(super) fn stop_listening(&mut self) {
        self.listening = false;
        let listens = |listener: &&TcpListener| socket_acceptconn(listener).unwrap_or(false);
        for listener in self.listeners.iter().filter(listens) {
            // On a listening socket this ends the listening; the address stays bound.
            if let Err(error) = rustix::net::shutdown(listener, rustix::net::Shutdown::Both) {
                tracing::warn!(%error, "could not stop listening on an unused socket");
            }
        }
    }

    /// Copies of the sockets' descriptors for one child. The version before may have changed their mode.
    pub(super) fn mappings(&self) -> io::Result<Vec<FdMapping>> {
        let map = |(child_fd, listener): (i32, &TcpListener)| {
            listener.set_nonblocking(self.nonblocking)?;
            Ok(FdMapping { parent_fd: listener.try_clone()?.into(), child_fd })
        };
        (FIRST_SOCKET..).zip(&self.listeners).map(map).collect()
    }
}

async fn bind_with_retries(
    address: SocketAddr,
    settings: &ServiceSettings,
    records: &Records,
    orphans: &mut Vec<ProcessHandle>,
) -> Result<TcpListener, ServiceError> {
    let mut deadline = Instant::now() + BIND_TIMEOUT;
    let mut dealt_with: Vec<u32> = Vec::new();
    // `[::]` takes IPv4 too, unless that has a socket of its own.
    let v6_only = address.is_ipv6()
        && settings.listen.iter().any(|other| other.is_ipv4() && other.port() == address.port());
    loop {
        match bind(address, v6_only) {
            Ok(listener) => return Ok(listener),
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
                return Err(ServiceError::Bind { address, source: error });
            }
            Err(_) => {}
        }
        let known: Vec<u32> =
            orphans.iter().map(ProcessHandle::pid).chain(dealt_with.iter().copied()).collect();
        orphans.extend(records.living(&known).unwrap_or_default());
        if !orphans.is_empty() && may_be_held_by(address, orphans) {
            dealt_with.extend(orphans.iter().map(ProcessHandle::pid));
            terminate_all(std::mem::take(orphans), settings.grace).await;
            deadline = Instant::now() + BIND_TIMEOUT;
        } else if Instant::now() >= deadline {
            return Err(ServiceError::AddressInUse { address, owner: describe_owner(address) });
        } else {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// False only if an unrelated process is known to hold the address.
fn may_be_held_by(address: SocketAddr, orphans: &[ProcessHandle]) -> bool {
    find_owner(address.port()).is_none_or(|owner| orphans.iter().any(|orphan| orphan.includes(owner)))
}

async fn terminate_all(orphans: Vec<ProcessHandle>, grace: Duration) {
    for orphan in &orphans {
        tracing::info!(
            pid = orphan.service_pid(),
            "ending a service process that an earlier agent left running: its socket cannot be taken over"
        );
    }
    let never_cancelled = CancellationToken::new();
    futures::future::join_all(orphans.iter().map(|orphan| orphan.terminate(grace, &never_cancelled))).await;
}

/// Binds the address without listening on it.
fn bind(address: SocketAddr, v6_only: bool) -> io::Result<TcpListener> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    // Connections of an earlier agent's service that linger in TIME_WAIT must not block the address.
    set_socket_reuseaddr(&socket, true)?;
    if v6_only {
        set_ipv6_v6only(&socket, true)?;
    }
    rustix::net::bind(&socket, &address)?;
    let listener = TcpListener::from(socket);
    if address.port() == 0 {
        // A kernel-chosen port is released when listening stops, so bind it again explicitly. Two sockets may share it
        // while neither listens.
        return bind(listener.local_addr()?, v6_only);
    }
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::fs::{OFlags, fcntl_getfl};
    use std::net::TcpStream;

    fn one(listener: TcpListener, nonblocking: bool) -> Sockets {
        Sockets { listeners: vec![listener], names: "web-0".to_owned(), nonblocking, listening: false }
    }

    #[tokio::test]
    async fn versions_in_turn_get_blocking_sockets_and_overlapping_ones_do_not() {
        for nonblocking in [false, true] {
            let listener = bind(SocketAddr::from(([127, 0, 0, 1], 0)), false).expect("a free port");
            listener.set_nonblocking(!nonblocking).expect("as the version before left it");
            let handed = one(listener, nonblocking).mappings().expect("mappings");
            let mode = fcntl_getfl(&handed[0].parent_fd).expect("its mode");
            assert_eq!(mode.contains(OFlags::NONBLOCK), nonblocking);
        }
    }

    #[test]
    fn an_address_refuses_connections_while_there_is_no_version() {
        let listener = bind(SocketAddr::from(([127, 0, 0, 1], 0)), false).expect("a free port");
        let address = listener.local_addr().expect("address");
        let mut sockets = one(listener, false);
        for _ in 0..3 {
            let refused = TcpStream::connect(address).expect_err("nobody listens");
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
            sockets.listen().expect("listens");
            TcpStream::connect(address).expect("waits in the queue");
            sockets.stop_listening();
            assert_eq!(sockets.addresses().expect("addresses"), [address], "it stays bound");
        }
    }
}

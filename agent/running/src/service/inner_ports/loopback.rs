//! Keeps a program's port from other machines where there is no nftables.
//!
//! Many programs listen on all addresses, whatever they are told. Whoever may debug such a program can get a copy of
//! its socket and tie that to the loopback interface, which takes no privilege.

use std::collections::BTreeSet;
use std::io;

use groundswell_http::sockets::inode_of;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use socket2::Socket;

use crate::service::port_owner::listeners;
use crate::service::proc;

#[derive(Debug, thiserror::Error)]
#[error(
    "it listens on all addresses at its private port {port}, which this machine cannot close ({cause}): have the \
     program bind 127.0.0.1, or run the agent as root with nftables"
)]
pub struct ConfineError {
    port: u16,
    cause: io::Error,
}

/// Ties the sockets to loopback with which these processes and their descendants listen on all addresses, at one of
/// `ports`. Returns whether each port has a listener.
pub async fn confine(pids: Vec<u32>, ports: BTreeSet<u16>) -> Result<bool, ConfineError> {
    let task = tokio::task::spawn_blocking(move || confine_now(&pids, &ports));
    // It is cancelled only when the agent ends.
    task.await.unwrap_or(Ok(false))
}

fn confine_now(pids: &[u32], ports: &BTreeSet<u16>) -> Result<bool, ConfineError> {
    let mut silent = ports.clone();
    for listener in listeners().filter(|socket| ports.contains(&socket.local.port())) {
        let port = listener.local.port();
        silent.remove(&port);
        if !listener.local.ip().to_canonical().is_unspecified() {
            continue;
        }
        // A worker may have ended meanwhile, and its socket with it.
        if let Err(cause) = tie_to_loopback(pids, listener.inode)
            && listeners().any(|other| other.inode == listener.inode)
        {
            return Err(ConfineError { port, cause });
        }
    }
    Ok(silent.is_empty())
}

fn tie_to_loopback(pids: &[u32], inode: u32) -> io::Result<()> {
    let roots = pids.iter().filter_map(|number| Pid::from_raw(number.cast_signed()));
    let mut family = roots
        .flat_map(|root| [root].into_iter().chain(proc::descendants(root).into_iter().map(|(pid, _)| pid)));
    let Some((pid, descriptor)) = family.find_map(|pid| Some((pid, find_descriptor(pid, inode)?))) else {
        return Err(io::Error::other("the agent finds the socket in none of its processes"));
    };
    let process = pidfd_open(pid, PidfdFlags::empty())?;
    let socket = Socket::from(pidfd_getfd(process, descriptor, PidfdGetfdFlags::empty())?);
    // Only root may choose a second time.
    if socket.device()?.is_some_and(|name| name == b"lo") {
        return Ok(());
    }
    socket.bind_device(Some(b"lo"))
}

fn find_descriptor(pid: Pid, inode: u32) -> Option<i32> {
    proc::descriptors(pid)
        .find(|(_, target)| inode_of(target) == Some(inode))
        .map(|(descriptor, _)| descriptor)
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    use socket2::SockRef;

    use super::*;

    #[test]
    fn a_listener_on_all_addresses_is_tied_to_loopback_only_if_it_is_the_services() {
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let device = || SockRef::from(&listener).device().unwrap();
        assert!(confine_now(&[], &[port].into()).is_err());
        assert_eq!(device(), None);

        for _ in 0..2 {
            assert!(confine_now(&[std::process::id()], &[port].into()).unwrap());
        }
        assert_eq!(device(), Some(b"lo".to_vec()));
        assert!(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok());
    }
}

//! Opens the listening sockets, and retries those that cannot be opened yet.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt as _;
use groundswell_config::addresses::{Transport, transport_of};
use groundswell_units::clock::unix_seconds;
use libp2p::Multiaddr;
use libp2p::core::transport::{ListenerId, TransportError};
use libp2p::swarm::{Swarm, SwarmEvent};
use rustix::net::{AddressFamily, SocketType, sockopt};

use super::behaviour::{Behaviour, BehaviourEvent};
use super::memory::is_in_memory;
use super::settings::{LinkError, ip_of, other_transport, port_of};

/// Time for all listeners to report their first address. A machine that boots can be very slow.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// Validity of libp2p's QUIC certificates in Unix seconds: 1975 to 4096. TCP with Noise ignores the clock.
const QUIC_FROM: u64 = 157_766_400;
const QUIC_UNTIL: u64 = 67_090_118_400;

/// Whether the local clock is within the validity of QUIC certificates.
pub(super) fn clock_is_plausible() -> bool {
    (QUIC_FROM..QUIC_UNTIL).contains(&unix_seconds())
}

/// The configured listen addresses and their state.
#[derive(Debug, Default)]
pub(super) struct Listeners {
    wanted: Vec<Multiaddr>,
    /// Not open yet, because the machine lacks the address or its clock is wrong.
    postponed: Vec<Multiaddr>,
    has_tcp_fallback: bool,
}

impl Listeners {
    /// Opens every listener that it can, and waits for each to report an address. After an error, sockets already open
    /// close with the swarm. Returns what happened meanwhile, for the swarm task to handle.
    pub(super) async fn open(
        swarm: &mut Swarm<Behaviour>,
        wanted: &[Multiaddr],
    ) -> Result<(Self, Vec<SwarmEvent<BehaviourEvent>>), LinkError> {
        let mut listeners = Self { wanted: deduplicate(wanted), ..Self::default() };
        let mut waiting: Vec<(ListenerId, &Multiaddr)> = Vec::new();
        for address in &listeners.wanted {
            match listen(swarm, address) {
                Ok(Some(id)) => waiting.push((id, address)),
                Ok(None) => listeners.postponed.push(address.clone()),
                Err(error) => return Err(error),
            }
        }
        let mut events = Vec::new();
        let deadline = tokio::time::Instant::now() + OPEN_TIMEOUT;
        while let Some((_, first)) = waiting.first() {
            let Ok(event) = tokio::time::timeout_at(deadline, swarm.select_next_some()).await else {
                return Err(listen_error(first, io::ErrorKind::TimedOut.into()));
            };
            match event {
                SwarmEvent::NewListenAddr { listener_id, .. } => {
                    waiting.retain(|(id, _)| *id != listener_id);
                    events.push(event);
                }
                SwarmEvent::ListenerClosed { listener_id, reason, .. } => {
                    if let Some((_, address)) = waiting.iter().find(|(id, _)| *id == listener_id) {
                        let closed = io::Error::other("the socket closed at once");
                        return Err(listen_error(address, reason.err().unwrap_or(closed)));
                    }
                }
                _ => events.push(event),
            }
        }
        Ok((listeners, events))
    }

    /// Tries again to open the postponed listeners.
    pub(super) fn retry(&mut self, swarm: &mut Swarm<Behaviour>) {
        for address in std::mem::take(&mut self.postponed) {
            let is_open = matches!(listen(swarm, &address), Ok(Some(_)));
            if !is_open {
                self.postponed.push(address);
            }
        }
    }

    pub(super) fn postponed(&self) -> &[Multiaddr] {
        &self.postponed
    }

    /// Adds a TCP listener for each QUIC-only address, for when a wrong clock on either side breaks QUIC. Skips ports
    /// in use.
    pub(super) fn enable_tcp_fallback(&mut self, swarm: &mut Swarm<Behaviour>) {
        if self.has_tcp_fallback {
            return;
        }
        self.has_tcp_fallback = true;
        let quic = self.wanted.iter().filter(|address| transport_of(address) == Some(Transport::Quic));
        for tcp in quic.filter(|address| port_of(address) != Some(0)).filter_map(other_transport) {
            if !self.wanted.contains(&tcp) {
                match listen(swarm, &tcp) {
                    Ok(_) => {
                        tracing::info!(address = %tcp, "Listening on TCP too, for peers whose clock is wrong.");
                    }
                    Err(error) => {
                        tracing::warn!("Peers whose clock is wrong cannot link here: {error}.");
                    }
                }
            }
        }
    }
}

/// Removes duplicates, and addresses that a wildcard address covers.
fn deduplicate(wanted: &[Multiaddr]) -> Vec<Multiaddr> {
    let mut kept: Vec<Multiaddr> = Vec::new();
    for address in wanted {
        let is_repeated = port_of(address) != Some(0) && kept.contains(address);
        if !is_repeated && !wanted.iter().any(|other| covers(other, address)) {
            kept.push(address.clone());
        }
    }
    kept
}

/// Returns whether `wildcard` is 0.0.0.0 or ::, and listening on it includes the specific `address`.
fn covers(wildcard: &Multiaddr, address: &Multiaddr) -> bool {
    let Some(wildcard_ip) = ip_of(wildcard) else { return false };
    let Some(ip) = ip_of(address) else { return false };
    let same_kind = wildcard_ip.is_ipv4() == ip.is_ipv4() && transport_of(wildcard) == transport_of(address);
    let same_port = port_of(wildcard) == port_of(address) && port_of(address) != Some(0);
    same_kind && same_port && wildcard_ip.is_unspecified() && !ip.is_unspecified()
}

/// Starts a listener; `None` if it must be postponed.
fn listen(swarm: &mut Swarm<Behaviour>, address: &Multiaddr) -> Result<Option<ListenerId>, LinkError> {
    match check_port_is_free(address) {
        Err(LinkError::Listen { source, .. }) if source.kind() == io::ErrorKind::AddrNotAvailable => {
            return Ok(None);
        }
        tried => tried?,
    }
    if transport_of(address) == Some(Transport::Quic) && !clock_is_plausible() {
        // A dialler would see the link come up and then be refused.
        return Ok(None);
    }
    let listening = swarm.listen_on(address.clone());
    listening.map(Some).map_err(|error| match error {
        TransportError::MultiaddrNotSupported(_) => LinkError::NotListenable { address: address.clone() },
        TransportError::Other(_) if is_in_memory(address) => {
            LinkError::AddressInUse { address: address.clone() }
        }
        TransportError::Other(error) => listen_error(address, error),
    })
}

/// Test-binds the port with a plain socket. libp2p shares TCP ports among a user's sockets (it dials from its listening
/// port), so a second agent would otherwise start and steal connections. It also gives clearer errors.
fn check_port_is_free(address: &Multiaddr) -> Result<(), LinkError> {
    if is_in_memory(address) {
        return Ok(());
    }
    let not_listenable = || LinkError::NotListenable { address: address.clone() };
    let ip = ip_of(address).ok_or_else(not_listenable)?;
    let port = port_of(address).ok_or_else(not_listenable)?;
    let transport = transport_of(address).ok_or_else(not_listenable)?;
    bind_once((ip, port).into(), transport).map_err(|error| listen_error(address, error))
}

fn bind_once(address: SocketAddr, transport: Transport) -> io::Result<()> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let is_tcp = transport != Transport::Quic;
    let socket =
        rustix::net::socket(family, if is_tcp { SocketType::STREAM } else { SocketType::DGRAM }, None)?;
    if address.is_ipv6() {
        // As libp2p does: 0.0.0.0 and :: can have the same port.
        sockopt::set_ipv6_v6only(&socket, true)?;
    }
    if is_tcp {
        // Ignore connections in TIME_WAIT.
        sockopt::set_socket_reuseaddr(&socket, true)?;
    }
    rustix::net::bind(&socket, &address)?;
    if is_tcp {
        rustix::net::listen(&socket, 1)?;
    }
    Ok(())
}

fn listen_error(address: &Multiaddr, source: io::Error) -> LinkError {
    let address = address.clone();
    match source.kind() {
        io::ErrorKind::AddrInUse => LinkError::AddressInUse { address },
        _ => LinkError::Listen { address, source },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_listen_addresses_are_opened_once() {
        let kept = |wanted: &[&str]| {
            let wanted: Vec<Multiaddr> = wanted.iter().map(|text| text.parse().unwrap()).collect();
            deduplicate(&wanted).iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let all = "/ip4/0.0.0.0/udp/7/quic-v1";
        let one = "/ip4/10.0.0.1/udp/7/quic-v1";
        assert_eq!(kept(&[one, one, all, all]), [all]);
        for others in
            [[all, "/ip6/::/udp/7/quic-v1"], [all, "/ip4/10.0.0.1/tcp/7"], [one, "/ip4/0.0.0.0/tcp/8"]]
        {
            assert_eq!(kept(&others), others);
        }
        let any_port = "/ip4/127.0.0.1/tcp/0";
        assert_eq!(kept(&[any_port, any_port]), [any_port, any_port]);
    }
}

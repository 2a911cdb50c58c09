//! The supervisor's sockets: one for each port, and a second while two versions get shares of its traffic.
//!
//! A [`Port`] is what a definition asks for, and an [`OpenPort`] is a socket that listens for one. The supervisor's field
//! `ports` holds the sockets of all versions. A [`PreviewPort`] is an extra address that reaches only the current one.

use std::io;
use std::sync::Arc;

use groundswell_protocol::trust::traffic::TrafficBy;
use groundswell_release::definition::{OpenedBy, Port, SwitchMode};
use rustix::process::Pid;
use tokio::time::Instant;

use super::{Sockets, Supervisor};
use crate::service::deployment::{OpenPort, Service, socket_spec};
use crate::service::runner::{RunnerKind, SocketSpec};
use crate::service::traffic::{self, PreviewPort};
use crate::service::{ServiceError, binding, image, port_owner};

/// The sockets for a version that is about to start.
pub(super) struct OpenedPorts {
    pub(super) ports: Vec<OpenPort>,
    /// One of them is a second socket on an address of the running version, so traffic can be split between the two.
    pub(super) is_split: bool,
}

impl Supervisor {
    /// Holds the ports of a component that has no version yet. They refuse connections.
    pub fn reserve(&mut self, ports: &[Port]) -> Result<(), ServiceError> {
        let inherited = ports.iter().filter(|port| port.opened_by == OpenedBy::Agent);
        self.reserved =
            inherited.map(|port| binding::reserve(&socket_spec(port, ports))).collect::<Result<_, _>>()?;
        Ok(())
    }

    /// Fails if another program listens on one of the ports, so that the old version is not stopped in vain.
    pub async fn check_ports(&mut self, service: &Service) -> Result<(), ServiceError> {
        let running = self.current.iter().chain(&self.previous);
        // A program may listen on ports that its definition does not name.
        if service.program.unit.is_some() || running.clone().any(|running| running.service.ports.is_empty()) {
            return Ok(());
        }

        let named = running.flat_map(|running| &running.service.ports).map(|port| port.address);
        let held_numbers: Vec<u16> =
            named.chain(self.ports.iter().map(OpenPort::address)).map(|address| address.port()).collect();
        for port in service.ports.iter().filter(|port| !held_numbers.contains(&port.address.port())) {
            self.wait_for_retired().await;
            match binding::reserve(&socket_spec(port, &service.ports)) {
                Err(error @ ServiceError::AddressInUse { .. })
                    if !self.processes.orphan_may_hold(port.address.port()) =>
                {
                    return Err(error);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether `service` can start while the current version still runs.
    pub fn can_overlap(&self, service: &Service) -> bool {
        let changes_address = |port: &Port| {
            // A socket for IPv6 alone can be opened beside one for IPv4.
            let v6_only = socket_spec(port, &service.ports).v6_only;
            let rivals = self.ports.iter().filter(|open| !v6_only || open.address().is_ipv6());
            let mut same_number =
                rivals.filter(|open| open.address().port() == port.address.port()).peekable();
            same_number.peek().is_some() && !same_number.any(|open| open.has_address_of(port))
        };
        let old_overlaps = match &self.current {
            Some(current) => {
                current.service.switch_mode == SwitchMode::Overlap
                    && !image::must_take_turns(&current.service.program, &service.program)
            }
            // Only the agent's own runner can take over an orphan's sockets.
            None => service.runner == RunnerKind::Agent,
        };
        service.switch_mode == SwitchMode::Overlap
            && old_overlaps
            && !service.ports.iter().any(changes_address)
    }

    /// Whether `service` has gone on running beside another version. Going back to it then starts nothing, so it does not
    /// matter that a kept container cannot overlap with itself.
    pub fn still_serves(&self, service: &Service) -> bool {
        let is_running = self.current() == Some(service) || self.previous() == Some(service);
        is_running && service.switch_mode == SwitchMode::Overlap
    }

    /// The current version's ports, with real numbers.
    pub fn ports(&self) -> Vec<Port> {
        let Some(current) = &self.current else { return Vec::new() };
        let mut open = current.ports.iter();
        let resolve = |port: &Port| match port.opened_by {
            OpenedBy::Agent => {
                Port { address: open.next().map_or(port.address, OpenPort::address), ..port.clone() }
            }
            OpenedBy::Program => port.clone(),
        };
        current.service.ports.iter().map(resolve).collect()
    }

    /// Like [`Self::ports`], but while two versions have shares, these reach only the current one.
    pub fn own_ports(&self) -> Vec<Port> {
        let mut ports = self.ports();
        if self.share.is_some() {
            for (port, preview) in ports.iter_mut().zip(&self.preview_ports) {
                port.address = preview.address;
            }
        }
        ports
    }

    /// The current version's percentage of new connections, while the previous one has sockets of its own.
    pub fn share(&self) -> Option<u8> {
        self.share
    }

    /// Whether clients are still connected to the previous version.
    pub fn has_clients_on_previous(&self) -> bool {
        let ports = self.previous.iter().flat_map(|previous| &previous.ports);
        let ports: Vec<u16> = ports.map(|port| port.address().port()).collect();
        let [_, pids] = self.pids();
        let mut pids = pids.into_iter().filter_map(|pid| Pid::from_raw(pid.cast_signed()));
        pids.any(|pid| port_owner::has_clients(pid, &ports))
    }

    /// Gives the current version this percentage of new connections, if traffic is split. It takes one system call for
    /// each port.
    pub fn set_share(&mut self, percent: u8, by: TrafficBy) -> Result<(), ServiceError> {
        if self.share.is_some() {
            self.steer(percent, by).map_err(|error| cannot_split(&error))?;
            self.share = Some(percent);
            self.steered_at = Instant::now();
            self.publish();
        }
        Ok(())
    }

    /// Gives all traffic to the current version, for good.
    pub(super) fn end_shares(&mut self) {
        if let Err(error) = self.steer(100, TrafficBy::Random) {
            tracing::warn!(
                component = self.component,
                "Traffic moves only when the other version has ended: {error}."
            );
        }
        if self.share.take() != Some(100) {
            self.steered_at = Instant::now();
        }
    }

    /// Tells the kernel the current version's percentage, for each address that has two sockets.
    fn steer(&self, percent: u8, by: TrafficBy) -> io::Result<()> {
        for port in self.current.iter().flat_map(|current| &current.ports) {
            let group: Vec<&OpenPort> =
                self.ports.iter().filter(|open| open.address() == port.address()).collect();
            if let [_, second] = group[..] {
                traffic::steer(&port.socket.listener, u32::from(second == port), percent, by)?;
            }
        }
        Ok(())
    }

    /// Reuses or opens a socket for each port that `service` inherits.
    pub(super) async fn open_ports(
        &mut self,
        service: &Service,
        sockets: Sockets,
    ) -> Result<OpenedPorts, ServiceError> {
        self.reserved.clear();
        if self.current.is_none() {
            self.close_ports(|open| !service.inherited_ports().any(|port| open.fits(port, service.runner)))
                .await;
        }

        let sockets = if self.current.is_none() { Sockets::Shared } else { sockets };
        let mut opened = Vec::new();
        let mut is_split = false;
        for port in service.inherited_ports() {
            let existing = self.ports.iter().find(|open| open.has_address_of(port)).cloned();
            if let Some(open) = &existing
                && open.fits(port, service.runner)
            {
                let needs_second_socket = match sockets {
                    Sockets::Shared => false,
                    Sockets::Separate => true,
                    // Only changing the first socket shows whether the kernel allows a second.
                    Sockets::SeparateIfPossible => prepare_for_second_socket(open).is_ok(),
                };
                if !needs_second_socket {
                    opened.push(open.clone());
                    continue;
                }
            }

            is_split |= existing.is_some();
            opened.push(self.open_port(service, port, existing).await?);
        }
        Ok(OpenedPorts { ports: opened, is_split })
    }

    /// Opens a new socket. It joins `first`, if that already listens on the address.
    async fn open_port(
        &mut self,
        service: &Service,
        port: &Port,
        first: Option<OpenPort>,
    ) -> Result<OpenPort, ServiceError> {
        // A retiring version may still hold the address, or a place in its group.
        self.wait_for_retired().await;
        let mut spec = socket_spec(port, &service.ports);
        if let Some(first) = first {
            spec.address = first.address();
            spec.v6_only = first.socket.spec.v6_only;
            spec.joins = true;
            traffic::allow_joining(&first.socket.listener, &spec).map_err(|error| cannot_split(&error))?;
        }
        let socket = Arc::new(self.runner(service.runner).open_socket(spec).await?);
        let open = OpenPort { port: port.clone(), runner: service.runner, socket };
        self.ports.push(open.clone());
        Ok(open)
    }

    /// Opens a port that reaches only the current version for each of its ports, if traffic is split.
    pub(super) async fn open_preview_ports(&self) -> Result<Vec<PreviewPort>, ServiceError> {
        if self.share.is_none() {
            return Ok(Vec::new());
        }
        let mut previews = Vec::new();
        for port in self.ports() {
            previews.push(PreviewPort::open(port.address).await.map_err(|error| cannot_split(&error))?);
        }
        Ok(previews)
    }

    pub(super) async fn close_unused_ports(&mut self) {
        let used: Vec<OpenPort> =
            self.current.iter().chain(&self.previous).flat_map(|running| running.ports.clone()).collect();
        self.close_ports(|open| !used.contains(open)).await;
    }

    /// Closes all but the first socket on each address.
    pub(super) async fn close_second_sockets(&mut self) {
        let ports = self.ports.clone();
        self.close_ports(|open| ports.iter().find(|first| first.address() == open.address()) != Some(open))
            .await;
    }

    async fn close_ports(&mut self, is_unused: impl Fn(&OpenPort) -> bool) {
        let unused: Vec<OpenPort> = self.ports.extract_if(.., |open| is_unused(open)).collect();
        for open in unused {
            self.runner(open.runner).close_socket(open.socket).await;
        }
    }
}

/// Prepares a socket for a second one on its address. Fails if the kernel does not allow that.
fn prepare_for_second_socket(first: &OpenPort) -> io::Result<()> {
    let second = SocketSpec { address: first.address(), joins: true, ..first.socket.spec.clone() };
    traffic::allow_joining(&first.socket.listener, &second)
}

fn cannot_split(error: &io::Error) -> ServiceError {
    ServiceError::Machine {
        what: format!("the port's traffic cannot be split between two versions: {error}"),
    }
}

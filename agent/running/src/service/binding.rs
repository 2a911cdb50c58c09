//! Binds TCP addresses.

use std::io;
use std::net::{SocketAddr, TcpListener};

use rustix::net::sockopt::{set_ipv6_v6only, set_socket_reuseaddr, set_socket_reuseport};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};

use super::ServiceError;
use super::port_owner::describe_owner;
use super::runner::SocketSpec;

/// Connections that may wait while no version picks them up. The kernel lowers it to `net.core.somaxconn`.
const BACKLOG: i32 = 4_096;

/// Binds without listening. Connections are refused, and the kernel hands the port to no outgoing connection.
pub(super) fn reserve(spec: &SocketSpec) -> Result<TcpListener, ServiceError> {
    bind(spec).map_err(|error| explain(spec.address, error))
}

pub(super) fn listen(spec: &SocketSpec) -> Result<TcpListener, ServiceError> {
    let listener = reserve(spec)?;
    rustix::net::listen(&listener, BACKLOG).map_err(|error| explain(spec.address, error.into()))?;
    Ok(listener)
}

pub(super) fn bind(spec: &SocketSpec) -> io::Result<TcpListener> {
    let family = if spec.address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    // Connections that linger in TIME_WAIT must not block the address.
    set_socket_reuseaddr(&socket, true)?;
    set_socket_reuseport(&socket, spec.joins)?;
    if spec.v6_only {
        set_ipv6_v6only(&socket, true)?;
    }
    rustix::net::bind(&socket, &spec.address)?;
    Ok(socket.into())
}

fn explain(address: SocketAddr, source: io::Error) -> ServiceError {
    match source.kind() {
        io::ErrorKind::AddrInUse => ServiceError::AddressInUse { address, owner: describe_owner(address) },
        _ => ServiceError::Bind { address, source },
    }
}

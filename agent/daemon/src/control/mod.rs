//! The control API: how people and tools on this machine talk to a running agent.
//!
//! HTTP/1.1 with JSON over a Unix socket; the file mode restricts access to its owner. [`server::Server`] serves a
//! [`Backend`], [`client::Client`] calls it, [`api`] defines the messages, and [`events::EventLog`] buffers the live
//! stream.
//!
//! The server holds no keys: clients sign operator commands (see [`command`]). It has no port: the optional
//! TCP listener serves only `GET /metrics`.

pub mod api;
pub mod approval;
pub mod backend;
mod batch;
pub mod client;
pub mod command;
pub mod events;
mod exposition;
pub mod promotion;
mod routes;
pub mod server;
mod socket;
pub mod stored;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod timeline;

#[cfg(target_os = "linux")]
pub use backend::{Backend, ImportError};
pub use client::Client;
pub use events::{EventLog, EventStream};
#[cfg(target_os = "linux")]
pub use socket::check_length as check_socket_path;

/// While this file exists, one agent hands over to another, and clients wait for the socket.
pub(crate) fn switch_mark(socket: &std::path::Path) -> std::path::PathBuf {
    socket.with_added_extension("switching")
}

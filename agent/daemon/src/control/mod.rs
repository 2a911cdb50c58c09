//! Serves the control API, whose types and client are in [`groundswell_api`].
//!
//! [`server::Server`] serves a [`Backend`] on a Unix socket, and [`events::EventLog`] buffers the live stream. The
//! optional TCP listener serves only metrics and targets for Prometheus.

pub mod backend;
#[cfg(test)]
mod command_tests;
mod errors;
pub mod events;
mod exposition;
mod routes;
pub mod server;
mod socket;
pub mod stored;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

pub use backend::Backend;
pub use errors::{EgressError, ImportError, ReleaseImportError, ReloadError};
pub use events::{EventLog, EventStream};
pub use socket::check_length as check_socket_path;

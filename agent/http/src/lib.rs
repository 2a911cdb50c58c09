//! The agent's one HTTP client and its one HTTP server, both on hyper.
//!
//! | module | job |
//! |---|---|
//! | [`client`] | one request over any stream |
//! | [`connection`] | many requests over one, in HTTP/1 or HTTP/2, for a proxy |
//! | [`post`], [`tls`], [`secret`] | a request to a configured URL, with its proxy, authorities and secrets |
//! | [`tcp`] | a connection to whichever of a host's addresses answers |
//! | `sockets` | on Linux, the machine's listeners, and who is at the other end of a connection |
//! | [`proxy`] | a tunnel through an HTTP proxy |
//! | [`server`] | accepts connections, answers them within limits, and ends them in order |
//! | [`upgrade`] | takes a connection over for another protocol |
//! | [`budget`] | the memory that a listener may give to requests and answers |
//!
//! Streams, bodies, handlers and futures are boxed at this boundary. Otherwise hyper's connection code, which is large
//! and generic, would be compiled again for each user.
//!
//! # Invariants
//! - **HTTP connections are made only in this crate.** Each caller states its own limits. The one exception is the
//!   operator's client for image registries, which comes with `oci-client`.
//! - **All memory that a listener holds is charged to a budget** (`budget.rs`).

pub mod budget;
pub mod client;
pub mod connection;
pub mod post;
pub mod proxy;
pub mod secret;
pub mod server;
#[cfg(target_os = "linux")]
pub mod sockets;
pub mod tcp;
pub mod tls;
pub mod upgrade;

pub use axum_core::body::Body;
use tokio::io::{AsyncRead, AsyncWrite};

/// What HTTP is spoken over: a socket, TLS or a tunnel.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

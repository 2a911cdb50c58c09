//! Requests from the agent to servers outside the fleet: receivers, collectors and Prometheus.

pub mod post;
pub mod secret;
pub(crate) mod tls;

//! Where the certificates come from that no ACME authority issues: a [`secret`] of the project, or a [`root`] in the
//! fleet directory. `deploy/certificates.rs` sends them.

pub mod root;
pub mod secret;

//! Who can connect to what the releases open, for `swell deploy` and `swell doctor`.
//!
//! It goes by the signed definitions. A machine's `agent.toml` may move a port, and its own firewall may shut one.

pub(crate) mod clients;
pub mod endpoints;
pub mod lines;
pub mod machines;
pub(crate) mod old_defaults;

/// A warning, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Concern {
    pub what: String,
    pub remedy: String,
}

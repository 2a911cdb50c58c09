//! Secrets on this machine: the [`keyring`] opens them, [`memory`] is where they lie, and [`mask`] keeps them out of
//! all text that the agent passes on.
//!
//! [`mask`] knows the secrets that this machine has opened, from `archive` also those before a restart.
//! [`redact`] also removes what only looks like a secret.

mod archive;
mod finder;
#[cfg(target_os = "linux")]
pub mod keyring;
pub mod mask;
#[cfg(target_os = "linux")]
pub mod memory;
pub mod redact;
mod unescape;

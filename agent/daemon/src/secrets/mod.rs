//! Secrets on this machine: the [`keyring`] opens them, [`memory`] is where they lie, and [`mask`] keeps them out of
//! all text that the agent passes on.

mod finder;
#[cfg(target_os = "linux")]
pub(crate) mod keyring;
pub(crate) mod mask;
#[cfg(target_os = "linux")]
pub(crate) mod memory;
mod unescape;

//! Secrets on this machine: the [`keyring`] opens them, [`memory`] is where they lie, and [`mask`] keeps them out of
//! all text that the agent passes on.
//!
//! [`mask`] knows the secrets that this machine has opened, from `archive` also those before a restart, and from
//! `variables` the passwords that a definition has in plain text.
//! [`redact`] also removes what only looks like a secret.
//!
//! # Invariants
//! - **Output is masked before it is truncated**, so that a cut cannot leave part of a secret unrecognised.
//! - **A decrypted secret exists only in memory.** A `Program` is recorded on disk, so it names the files of secrets and
//!   never holds a value.

mod archive;
mod finder;
#[cfg(target_os = "linux")]
pub mod keyring;
pub mod mask;
#[cfg(target_os = "linux")]
pub mod memory;
pub mod redact;
mod unescape;
mod variables;

//! Plans that take an application from what the fleet has to what an operator wants.
//!
//! Each module has one function `plan`. It says which components get a release, for which machines and in which order, or
//! why the change is refused. The caller builds, signs and publishes those releases.

pub mod deploy;
mod processes;
#[cfg(test)]
mod properties;
pub mod removal;
pub mod rollback;

pub use processes::{ProcessChanges, listed_processes};

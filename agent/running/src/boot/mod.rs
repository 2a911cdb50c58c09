//! The built-in boot driver. `component::boot` decides when each part is used.
//!
//! | module | job |
//! |---|---|
//! | `host` | what the running system and its firmware say |
//! | `entries` | systemd-boot's counted entries, and their files |
//! | `modules` | a kernel's modules |
//! | `signature` | whether Secure Boot would start a kernel |

mod entries;
mod host;
mod modules;
mod signature;
#[cfg(test)]
mod tests;

pub use entries::{Image, Partition};
pub use host::Host;
pub use signature::check_signature;

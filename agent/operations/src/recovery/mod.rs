//! Losing machines and going on: `swell fleet replace`, `backup`, `restore` and `drill`.
//!
//! Each of those has a module of its name. The formats are in `groundswell_state::backup`. The commands share these:
//!
//! | module | job |
//! |---|---|
//! | `pairing` | finds the lost machines, and matches them with those that wait |
//! | `succession` | the steps that put new machines in the place of lost ones, with their state |
//! | `heirs`, `successors` | give them the replicas with state that the lost ones had |
//! | `reseal` | gives them the keys of secrets that were sealed for the lost ones |
//! | `orders` | saves kills, pins and other standing orders, and gives them again |
//! | `under_way` | lets a backup wait for the copies of operators' snapshots |
//! | `upload` | hands a backup's releases and history to an agent |
//! | `outcome`, `serving` | watch the machines afterwards; decide whether every application serves |
//! | `scratch` | runs the agents of a drill |

pub mod backup;
pub mod drill;
mod heirs;
mod orders;
mod outcome;
mod pairing;
pub mod replace;
mod reseal;
pub mod restore;
mod scratch;
mod serving;
mod succession;
mod successors;
#[cfg(test)]
mod tests;
mod under_way;
mod upload;

pub use self::outcome::Recovered;
pub use self::succession::{Lost, Newcomer, Succession};

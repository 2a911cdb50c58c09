//! Losing machines and going on: `swell fleet replace`, `backup`, `restore` and `drill`.
//!
//! Each of those has a module of its name. The formats are in `groundswell_state::backup`. The commands share these:
//!
//! | module | job |
//! |---|---|
//! | `reseal` | gives new machines the keys of secrets that were sealed for lost ones |
//! | `plan` | puts new machines in the place of lost ones, with their state |
//! | `heirs` | gives them the replicas with state that the lost ones had |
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
mod plan;
pub mod replace;
mod reseal;
pub mod restore;
mod scratch;
mod serving;
mod successors;
mod under_way;
mod upload;

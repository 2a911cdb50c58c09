//! `swell snapshot`: the snapshots and restore points of one component's state.
//!
//! | module | job |
//! |---|---|
//! | `own` | the snapshots on the agent's machine, and restoring one by its id |
//! | `points` | finds restore points, wherever they are kept |
//! | `choice` | chooses the machine, and the point for a time |
//! | `restore` | puts that point in place |
//! | `fetch` | lists the copies on members, and makes one a snapshot |
//! | `import`, `export`, `unpacking` | state from and to this computer |

mod choice;
pub mod export;
pub mod fetch;
pub mod import;
pub mod own;
pub mod points;
pub mod restore;
#[cfg(test)]
mod tests;
mod unpacking;

pub use self::choice::{Moment, Past, Subject};

//! What became of rollouts, kept on each machine for longer than the fleet remembers.
//!
//! The core keeps a rollout until a later one is done; then only how it ended is left. Here the newest
//! [`ROLLOUTS_MAX`](file::ROLLOUTS_MAX) stay readable: [`RolloutRecord`] says what is kept of one, [`keeper`] finds in a
//! node's status what is new, [`mod@file`] keeps it over restarts and crashes, and [`writer`] does so beside the agent's loop.
//!
//! Records have rising numbers and are never changed once written, so that a later version can chain and sign them.

pub mod file;
pub mod keeper;
mod record;
pub mod writer;

pub use record::{RolloutRecord, RolloutsAnswer, Stopper};

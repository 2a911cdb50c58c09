//! Records a node's inputs and effects, and replays them to check that it decides the same.
//!
//! The driver writes each input before handling it and the effects before performing them, so a panic leaves its input
//! in the file. File access is up to the caller.
//!
//! **A recording holds no secret.** It has the node's signatures instead of its key, and a replay verifies each before
//! use. It does contain facts, addresses and the text of health reports.

mod describe;
pub mod format;
mod replay;

pub use crate::node::{Effect, Effects};
pub use describe::{describe_effect, describe_input};
pub use format::{Block, Closing, Head, Recording, Unreadable};
pub use replay::{Difference, Replayed, replay};

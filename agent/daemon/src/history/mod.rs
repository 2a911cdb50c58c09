//! The local rollout history, which outlasts the fleet's replicated state.
//!
//! Once a later rollout is done, the core remembers only how a rollout ended. This module keeps a [`RolloutRecord`] for
//! the newest [`ROLLOUTS_MAX`](file::ROLLOUTS_MAX): [`tracker`] detects changes, [`mod@file`] stores them durably, and
//! [`writer`] does the IO on its own thread.
//!
//! Records have rising numbers and are never changed once written, so that a later version can chain and sign them.

pub mod archive;
pub mod file;
mod record;
pub mod tracker;
pub mod writer;

pub use record::{RingApproval, RolloutRecord, RolloutsAnswer, Stopper};

//! The local rollout history, which outlasts the fleet's replicated state.
//!
//! Once a later rollout is done, the core remembers only how a rollout ended. This module keeps a [`RolloutRecord`](groundswell_api::rollouts::RolloutRecord) for
//! the newest [`ROLLOUTS_MAX`](file::ROLLOUTS_MAX): [`tracker`] detects changes, [`mod@file`] stores them durably, and
//! [`writer`] does the IO on its own thread.
//!
//! It serves lookups, and forgets. The [audit log](crate::audit) forgets nothing, and can be verified.

pub mod file;
pub mod tracker;
pub mod writer;

//! What an agent remembers of the fleet's past: the signed [`audit`] log, and the outcomes of [`rollouts`].
//!
//! # Invariants
//! - **The log's description of a signed document never changes.** `verify` compares that text, also in old logs
//!   (`audit/claims.rs`).
//! - **The audit log never delays a rollout.** Its queue is bounded.

pub mod audit;
pub mod rollouts;

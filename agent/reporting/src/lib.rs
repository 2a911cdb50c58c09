//! What an agent tells those outside the fleet: [`notifications`] for people, [`telemetry`] for machines.
//!
//! Nothing here holds a rollout up: every queue is bounded.

pub mod notifications;
pub mod telemetry;

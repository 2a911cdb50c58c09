//! Finds a rollout by name, steers it, and waits for it.

pub mod find;
pub mod steer;
pub mod wait;

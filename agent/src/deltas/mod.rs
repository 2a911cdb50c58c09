//! File handling for `swell delta`: [`engine`] calls the delta crate, and [`output`] writes files atomically.
//!
//! Everything here blocks, prints nothing, and fails with a [`Problem`](groundswell_release::problem::Problem). A
//! release's deltas are made by [`release::build`](groundswell_release::build) and applied by
//! [`slots`](groundswell_agent::slots) instead.

pub mod engine;
pub mod output;

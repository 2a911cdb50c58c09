//! Applies a chain of deltas in one operation.

mod cache;
mod chain;

pub use chain::{CHAIN_STEPS_MAX, ChainStep, apply_chain, chain_target};

#[cfg(test)]
mod tests;

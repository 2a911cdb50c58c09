//! Routes from a local tree to a wanted one: [`cheapest()`] picks the deltas and [`apply_chain`] applies them.

mod cache;
mod chain;
mod cheapest;

pub use cache::CHAIN_MEMORY_BYTES;
pub use chain::{CHAIN_STEPS_MAX, ChainStep, apply_chain, chain_target};
pub use cheapest::{Offer, Route, RouteLimits, Way, cheapest};

#[cfg(test)]
mod tests;

//! Routes from a local tree to a wanted one: [`cheapest`] picks the deltas and [`apply_chain`] applies them.

mod chain;
mod cheapest;
mod held;

pub use chain::{CHAIN_STEPS_MAX, ChainStep, apply_chain};
pub use cheapest::{Offer, Route, RouteLimits, Way, cheapest};
pub use held::CHAIN_MEMORY_BYTES;

#[cfg(test)]
mod tests;

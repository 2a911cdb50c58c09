//! The commands of `swell fleet` that move replicas.

pub(crate) mod drain;
pub(crate) mod rebalance;

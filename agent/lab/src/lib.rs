//! Runs real agents on one machine, for the demo and for benchmarks. A production agent calls nothing here.
//!
//! | module | job |
//! |---|---|
//! | [`demo`] | `swell demo`, and the fleet of processes that end-to-end tests use too |
//! | [`bench`](mod@bench) | `swell bench`: transfers compared with other clients, and cost by size |
//! | [`delta_bench`] | `swell delta bench`: deltas compared with other tools |

pub mod bench;
pub mod delta_bench;
pub mod demo;

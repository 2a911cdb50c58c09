//! Runs real agents on one machine, to show and to measure them. A production agent calls nothing here.
//!
//! | module | job |
//! |---|---|
//! | [`demo`] | `swell demo`, and the fleet of processes that end-to-end tests use too |
//! | [`bench`](mod@bench) | `swell bench`: transfers beside other clients, and cost by size |
//! | [`delta_bench`] | `swell delta bench`: deltas beside other tools |

// It panics where standard error is closed or full, and a service would end with that.
#![warn(clippy::print_stderr)]

pub mod bench;
pub mod delta_bench;
pub mod demo;

//! Runs real agents on one machine: `swell demo`, and the fleet of processes that tests and benchmarks use too.
//! A production agent calls nothing here.

pub mod demo;

//! Integration tests of the protocol core through its public API.
#![allow(missing_docs, reason = "tests")]

mod commands;
mod convergence;
mod faults;
mod fleet;
mod hostile;
mod inquiry;
mod install;
mod journeys;
mod large;
mod laws;
mod mixed;
mod pool;
mod recordings;
mod stolen;
mod stories;
mod trust;
mod turns;
mod vectors;

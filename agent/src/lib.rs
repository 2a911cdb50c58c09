//! The `swell` program: parses commands, calls the other crates, and prints their results.
//!
//! | module | job |
//! |---|---|
//! | [`cli`] | one file for each command |
//! | [`console`] | the terminal screen |
//! | [`deltas`] | file handling for `swell delta`, which needs no fleet |
//!
//! The agent itself is [`groundswell_agent`]. Keys and releases are in [`groundswell_release`], the demo and the benchmarks
//! in [`groundswell_lab`].

// `eprintln!` panics if standard error is closed or full, which would kill a service.
#![warn(clippy::print_stderr)]
// The commands that run agents exist only on Linux.
#![cfg_attr(not(target_os = "linux"), allow(unused))]

pub mod cli;
pub mod console;
pub mod deltas;

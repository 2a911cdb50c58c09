//! Tests of the `swell` program, with real processes.
//!
//! They are one program, so that it is linked once and tests that wait can do so side by side. A filter chooses a
//! folder: `cargo test --workspace --test e2e settings::`.

#![cfg(target_os = "linux")]

mod components;
mod deploy;
mod fleet;
mod offline;
mod releases;
mod reporting;
mod rollouts;
mod runners;
mod sandbox;
mod service;
mod settings;
mod stories;
mod support;
mod upgrade;

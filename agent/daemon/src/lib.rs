//! The agent that runs on every machine: it wires the other crates to the core.
//!
//! [`event_loop::run`] is one loop around `groundswell_protocol::node::Node`. It feeds it inputs, and hands each effect to
//! the crate that performs it. [`control`] serves the control API, and [`maintenance`] runs routine jobs.
//!
//! Decisions about rollouts belong to the core. The agent holds no operator's key; it only verifies commands.

#![cfg(target_os = "linux")]

pub mod control;
mod discovery;
pub mod event_loop;
mod health;
pub mod maintenance;
mod migrations;

pub use discovery::resolver;

//! The control API: how people and tools talk to a running agent. The command line, the page and the daemon share it.
//!
//! HTTP/1.1 with JSON over a Unix socket, whose mode restricts access to its owner. [`messages`] lists the requests, and
//! [`Client`] makes them. The agent holds no operator's key: clients sign ([`command`], [`approval`], [`promotion`]).
//! [`calls`] and [`access`] go through the agent to any other member. The other modules are plain data, by topic.
//!
//! # Invariants
//! - **Only the operator and the target machine can read a `swell run` session** (`access/`). Its permit signs the
//!   handshake's hash, so it is valid for no other session. A clean close is always an encrypted frame. A session uses
//!   a link, never a tunnel.
//! - **A program's output travels as a field of `WithOutput`** (`output.rs`). Only that module appends it to a text or
//!   strips it off.

pub mod access;
pub mod approval;
pub mod batch;
pub mod calls;
pub mod causes;
pub mod client;
pub mod command;
pub mod components;
pub mod diff;
pub mod discovery;
pub mod hosts;
pub mod inspection;
pub mod jury;
pub mod logs;
pub mod maintenance;
pub mod messages;
pub mod network;
pub mod output;
pub mod promotion;
pub mod receivers;
pub mod reports;
pub mod rollouts;
pub mod runtime;
pub mod schedules;
pub mod settings;
pub mod silence;
pub mod snapshots;
pub mod takeover;
pub mod timeline;
pub mod upgrades;
pub mod versions;

pub use client::Client;

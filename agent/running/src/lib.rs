//! Runs programs on this machine, and probes them. What to run, and when, is decided in `groundswell_components`.
//!
//! | module | job |
//! |---|---|
//! | [`service`] | a component's processes and sockets, under systemd or under keepers |
//! | [`health`] | probes |
//! | [`gpu`] | GPUs |
//! | [`self_update`] | starts the agent's own releases, and puts the one before back |
//! | [`notify`], [`own_usage`] | the agent's own process: its service manager, its memory and CPU |

#![cfg(target_os = "linux")]

pub mod gpu;
pub mod health;
pub mod notify;
pub mod own_usage;
pub mod self_update;
pub mod service;

//! One component on this machine. The core decides which version runs; a worker task for each component makes it so.
//!
//! | module | job |
//! |---|---|
//! | `admission`, `memory`, `needs` | what this machine refuses before it fetches; what starts first |
//! | `permission` | what a release may do here, at every start |
//! | `worker` | the task, its jobs and timers |
//! | `version` | turns a definition into programs |
//! | `switching`, `state` | the steps from one version to another: snapshot, hooks, restore |
//! | `decrypting`, `settings` | makes the files that programs see, of an encrypted release or of settings |
//! | `running` | starts a version and waits until it is ready |
//! | `shares` | raises a new version's share of traffic |
//! | `model`, `boot` | what `[model]` and `[boot]` add to a switch |
//! | `probing`, `healing`, `packages` | watches the running version, and puts it right |
//! | `own_health` | what the definition's probes and the exits add to its health |
//! | `checking`, `backup` | runs a ring's check; saves the state for a maintenance job |
//! | `measuring`, `scaler`, `scaling` | has it measured, and fits the number of instances to its load |
//! | `actions`, `status` | an operator's commands and views |
//! | [`record`], `reporting` | what lasts across restarts; keeps that and the status current |

#![cfg(target_os = "linux")]

mod actions;
pub mod admission;
pub mod backup;
mod boot;
pub mod checking;
pub mod decrypting;
pub mod diff;
mod error;
pub mod flags;
mod healing;
pub mod keep;
pub mod logs;
mod measuring;
mod memory;
mod model;
mod needs;
mod own_agent;
mod own_health;
mod packages;
mod permission;
mod probing;
pub mod record;
mod reporting;
mod running;
mod scaler;
mod scaling;
mod schedule;
pub mod settings;
mod shares;
mod state;
pub mod status;
mod switching;
mod version;
pub mod versions;
pub mod worker;

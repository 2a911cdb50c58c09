//! The components on this machine. The core decides which version of each runs; a [`task`] for each makes it so.
//!
//! Each layer uses only those below it:
//!
//! | layer | module | job |
//! |---|---|---|
//! | the task | [`task`] | hands each job, event and timer to a part |
//! | when to act | `healing`, `scaling`, `backup`, `reload`, `actions`, `ring_check`, `one_offs` | restarts that do not help; load; routine snapshots; new settings; operators; a ring's check; migrations and tasks |
//! | commands | `lifecycle` | try a release, go back, start, stop, restart |
//! | the switch | `preflight`, `switch`, `state` | checks before it; its recorded steps; snapshots and restores |
//! | what runs | `processes`, `probes`, `measuring` | starts a version and moves traffic; judges its health; has it measured |
//! | kinds | `drivers` | all that differs between files, packages, settings, units, models and the others |
//! | what is there | [`installation`], `version`, `permission` | slots and record; a version's programs; what it may do |
//! | data | [`jobs`], [`status`], [`record`], `offer` | what is asked and answered, shown, remembered, and given to readers of settings |
//!
//! [`admission`] refuses a release before it is fetched. [`versions`], [`keep`], [`diff`], [`logs`] and [`flags`] answer
//! questions without the task.

#![cfg(target_os = "linux")]

mod actions;
pub mod admission;
mod autoscaler;
mod backup;
pub mod decryption;
mod delivered_settings;
mod dependencies;
pub mod diff;
mod drivers;
mod error;
mod exits;
pub mod flags;
mod healer;
pub mod installation;
pub mod jobs;
pub mod keep;
mod lifecycle;
mod links;
pub mod listing;
pub mod logs;
mod measuring_task;
pub mod memory;
mod needs;
mod offer;
mod one_offs;
pub mod outbox;
mod own_health;
mod permission;
mod preflight;
mod probes;
mod processes;
pub mod record;
mod reload;
mod ring_check;
mod scaler;
mod shares;
mod state;
pub mod status;
mod summary;
mod switch;
pub mod task;
mod version;
pub mod versions;

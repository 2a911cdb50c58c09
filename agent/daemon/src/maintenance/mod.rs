//! Routine work on this machine: the `[[maintenance]]` jobs of agent.toml, and warnings before something runs out.
//!
//! The agent decides when a job is due and performs it, since only it knows of trials. A systemd timer only asks it to.
//!
//! | module | job |
//! |---|---|
//! | [`timetable`] | this machine's slots in a job's windows |
//! | `jobs`, `scheduler`, `record` | a task for each job, and what it keeps across restarts |
//! | `work`, `rotation` | what the jobs do |
//! | `disks`, `warnings` | free space and its trend; the policy's and the token's end |
//! | [`api`] | an operator's views |

pub mod api;
mod disks;
mod jobs;
mod record;
mod rotation;
mod scheduler;
pub mod timetable;
mod warnings;
mod words;
mod work;

#[cfg(target_os = "linux")]
pub(crate) use jobs::{Maintenance, Request, RunResult, Surroundings};

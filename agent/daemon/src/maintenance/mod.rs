//! Routine work on this machine: the `[[maintenance]]` jobs of agent.toml, and warnings before something runs out.
//!
//! The agent decides when a job is due and performs it, since only it knows of trials. A systemd timer only asks it to.
//!
//! | module | job |
//! |---|---|
//! | `jobs`, `scheduler`, `record` | a task for each job, and what it keeps across restarts |
//! | `work`, `rotation` | what the jobs do |
//! | `disks`, `trend` | free space, and when it will run out |
//! | `warnings` | warns before a disk is full, or the policy or the token expires |
//! | `requirements` | whether this machine can run a job |

mod disks;
mod jobs;
mod record;
mod requirements;
mod rotation;
mod scheduler;
mod trend;
mod warnings;
mod work;

pub(crate) use jobs::{JobContext, Maintenance, Request, RunResult};
pub use requirements::{JobError, check_job};

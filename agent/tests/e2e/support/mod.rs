//! What the tests share: a [`Workspace`] to run `swell` in, a [`Fleet`] of real agents in one, and [`until`] to wait with.
//!
//! Everything here blocks, and panics on a failure or a timeout. No process or file outlives its test.

mod fleet;
pub(crate) mod https;
mod machine;
mod permit;
mod ports;
mod processes;
mod publishing;
pub(crate) mod recordings;
mod runtime;
pub(crate) mod s3;
mod users;
mod waiting;
mod workspace;

pub(crate) use fleet::Fleet;
pub(crate) use machine::{Machine, component, runner_line, tested_runner};
pub(crate) use permit::Permit;
pub(crate) use ports::free_address;
pub(crate) use processes::{assert_root, is_running, signal, until_gone};
pub(crate) use publishing::{NO_WATCH, SLEEPS};
pub(crate) use runtime::{block_on, spawn};
pub(crate) use waiting::{DEADLINE, assert_holds_for, until, until_async};
pub(crate) use workspace::{SWELL, Workspace, read, set_mode, write};

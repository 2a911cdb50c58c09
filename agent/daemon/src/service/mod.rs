//! Supervises a component's process and its listening sockets.
//!
//! [`Supervisor`] binds the sockets once and passes them to every version (`LISTEN_FDS`, `LISTEN_FDNAMES` and
//! `LISTEN_PID`, as in sd_listen_fds(3)). A switch starts the new version, waits until it is ready, and only then stops
//! the old one, so no connection is refused and queued ones survive. Each version runs under a keeper, a small process
//! that outlives the agent.
//!
//! Guarantees:
//! - **A failed switch changes nothing.** The old version keeps serving. The error has the new one's exit status and
//!   last output.
//! - **All descendants of a version exit with it**, even those that left its group or session: SIGTERM, then SIGKILL
//!   after the grace period. A version that needs the same port or lock starts only after that.
//! - **No unrelated process is signalled.** Signals go through pidfds, and an earlier agent's processes are identified
//!   by pid, start time and boot id.
//! - **A service survives the agent.** Its output goes straight to a file. The next agent finds its record, duplicates
//!   the keeper's sockets and adopts it. If the settings changed, it serves until its successor is ready. If the kernel
//!   refuses to share the sockets, it is stopped gracefully first.
//!
//! Out of scope: weighted traffic, cgroups and limits, several instances of a component, and health checks (see
//! `health`).

mod account;
mod actor;
mod backoff;
mod binding;
mod environment;
mod error;
mod folders;
mod group;
mod handle;
pub mod image;
mod keeper;
mod one_shot;
mod output;
mod ownership;
pub mod package;
mod port_owner;
mod proc;
mod process;
mod readiness;
mod record;
mod retiring;
pub mod runner;
pub mod sandbox;
mod serving;
mod settings;
mod shim;
mod sockets;
mod status;
mod supervisor;
pub mod systemd;
mod tool;

pub use account::{Account, RunAs};
pub use environment::base_environment;
pub use error::ServiceError;
pub use folders::Folders;
pub use keeper::KILL_NOW;
pub(crate) use one_shot::OneShotCommand;
pub(crate) use port_owner::listening_addresses;
pub use proc::resident_bytes;
pub use settings::{LISTEN_MAX, Readiness, ServiceSettings, SwitchMode};
pub use shim::print_error;
pub use shim::{SHIM_COMMAND, exec_shim};
pub use status::{ServiceState, ServiceStatus};
pub use supervisor::{Supervisor, Switched};

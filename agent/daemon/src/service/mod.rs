//! The supervisor of a component's process, and of the sockets it serves on.
//!
//! One door: [`Supervisor`]. It binds a component's listening sockets once and keeps them for the agent's
//! life; each version is started with the same sockets (`LISTEN_FDS`, `LISTEN_FDNAMES` and `LISTEN_PID` as
//! in sd_listen_fds(3)). A switch starts the new version beside the old one, waits until it is ready, and
//! only then asks the old one to finish: no connection is refused, and those that wait in the queue belong
//! to the socket, not to a version.
//!
//! Between the agent and each version stands a small process, its keeper (`keeper`), which outlives the agent.
//!
//! What holds:
//! - **A failed switch changes nothing.** The version that was serving goes on; the error says why the new
//!   one did not come up, with its exit and its last lines.
//! - **Everything that a version started ends with it**, also what left its process group and its session. Grace, then
//!   SIGKILL; the next version that needs the same port or lock starts only when nothing is left.
//! - **No signal reaches a stranger.** Processes are named by a pidfd; those of an earlier agent are recognised by
//!   process id, start time and boot.
//! - **The agent's death is not the service's.** A service outlives its agent, with its output going straight to a file.
//!   The next agent finds it by its record, takes the very sockets from its keeper and goes on with it. If the settings
//!   have changed it serves until its successor is ready. Where the kernel does not hand the sockets over, the service is
//!   ended with grace first.
//!
//! Deliberately absent: weighted traffic, cgroups and limits, several instances of one component, and any opinion on
//! health: that is the `health` room's.

mod account;
mod actor;
mod backoff;
mod environment;
mod errand;
mod error;
mod folders;
mod group;
mod held;
mod keeper;
mod output;
mod owner;
mod ownership;
mod proc;
mod process;
mod readiness;
mod record;
mod retiring;
mod serving;
mod settings;
mod shim;
mod sockets;
mod status;
mod supervisor;

pub use account::{Account, RunAs};
pub use environment::base_environment;
pub(crate) use errand::Errand;
pub use error::ServiceError;
pub use folders::Folders;
pub use keeper::KILL_NOW;
pub(crate) use owner::listening_addresses;
pub use proc::resident_bytes;
pub use settings::{LISTEN_MAX, Readiness, ServiceSettings, Succession};
pub use shim::complain;
pub use shim::{SHIM_COMMAND, exec_shim};
pub use status::{ServiceState, ServiceStatus};
pub use supervisor::{Supervisor, Switched};

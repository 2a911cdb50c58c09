//! Runs programs on this machine, and probes them. What to run, and when, is decided in `groundswell_components`.
//!
//! # From `Supervisor::start` to a started process
//!
//! Each component has a [`service::Supervisor`]. Below, each function calls those that are indented under it, in that
//! order. The files are in `service/`.
//! A comma between two functions means that the first calls the second.
//!
//! ```text
//! supervisor/mod.rs    Supervisor::start, replace      stops the old version unless the two can overlap
//! supervisor/ports.rs    open_ports                    reuses the old sockets, or calls Runner::open_socket
//! supervisor/mod.rs      scale                         calls Runner::start for each instance
//! ```
//!
//! Under systemd:
//!
//! ```text
//! systemd/mod.rs       SystemdRunner::start
//!                        start_unit, write_and_start
//! systemd/program.rs       prepare                     turns the Program into a unit's settings
//! systemd/units.rs         write_unit                  writes them to /run/systemd/system
//!                          Units::start                calls StartUnit: systemd STARTS THE PROCESS
//! systemd/instance.rs    spawn                         a task that reports the unit's state
//! ```
//!
//! Without systemd, in three processes:
//!
//! ```text
//! process/mod.rs       ProcessRunner::start            in the agent
//! process/child.rs       Launcher::start
//! sandbox/mod.rs           keeper_command              builds `swell exec-service --keep -- PROGRAM`
//! group.rs                 start_keeper                spawns that, with the sockets
//! process/instance.rs    spawn                         a task that reports the state, and restarts after an exit
//!
//! shim.rs              exec_shim                       in the keeper
//! keeper.rs              run_keeper, supervise
//!                          start_shim                  spawns `swell exec-service -- PROGRAM`
//!
//! shim.rs              exec_shim, become_service       in the shim
//! sandbox/mod.rs         Confinement::enter            changes mounts, user and capabilities
//! shim.rs                exec_with_retries             BECOMES THE PROCESS
//! ```
//!
//! Each `swell exec-service` re-enters the program at `exec_service` in `agent/src/run.rs`, which calls `exec_shim`.
//!
//! The program may itself be a proxy (`groundswell_proxy`) or a container's wrapper ([`service::image`]), which then
//! starts the release's own.
//!
//! # Terms
//!
//! | term | meaning |
//! |---|---|
//! | runner | what starts and restarts processes: systemd, or the agent with its keepers |
//! | instance | one process of a version, across its restarts |
//! | keeper | a service's parent process without systemd; it outlives the agent |
//! | shim | `swell exec-service`, which confines itself and then execs a program |
//! | orphan | a process or unit of an earlier agent, until this one *adopts* or stops it |
//! | slot | the folder that holds a version's files |
//! | share | the percentage of new connections that a new version gets while the old one still runs |
//!
//! # Modules
//!
//! | module | job |
//! |---|---|
//! | [`service`] | a component's processes and sockets, under systemd or under keepers |
//! | [`health`] | probes |
//! | [`beat`] | one rhythm for the agent's periodic work, so that it wakes up seldom |
//! | [`firewall`] | the table in nftables that closes ports |
//! | [`gpu`] | GPUs |
//! | [`directory`] | lists folders that change while they are read |
//! | [`self_update`] | starts the agent's own releases, and puts the one before back |
//! | [`notify`], [`own_usage`] | the agent's own process: its service manager, its memory and CPU |
//!
//! # Invariants
//!
//! - **Every process that a version started stops with it.** Under systemd, its unit ensures that. Otherwise a keeper runs
//!   as subreaper between the agent and each service or exec probe (`service/keeper.rs`).
//! - **Nothing stays frozen** (`service/freeze/`). A process is recorded before it gets SIGSTOP, and a guard process or the
//!   next agent thaws it.
//! - **A container may be renamed**, so find it through `Engine::containers`. Traefik learns that it is ready from a health
//!   check that looks for a file of the wrapper (`service/image/gate.rs`).
//! - **systemd and the keepers are hidden behind `Runner`.** Switching, traffic and healing use the same code for both.
//! - **A service owns its three directories, and none of its version's files.** Nothing that it leaves in them can block
//!   a later version.
//! - **`swell run` stops its command on disconnect**, before the command's input is closed, and even if the agent has died
//!   (`service/attached/`).
//! - **An old launcher must be able to start any later agent**, and an unconfirmed agent writes only what its predecessor
//!   can read. `self_update/mod.rs` has the contract.

#![cfg(target_os = "linux")]

pub mod beat;
pub mod directory;
pub mod firewall;
pub mod gpu;
pub mod health;
pub mod notify;
pub mod own_usage;
pub mod self_update;
pub mod service;
pub mod upgrade;

//! The agent that runs on every machine: one event loop around the pure core, and the parts that do its work.
//!
//! The core, `groundswell_protocol::node::Node`, makes every decision about a rollout. [`event_loop`] feeds it inputs,
//! and hands each effect to a *part*: a type with its own state, in a module of its own. Start at [`event_loop::run`].
//!
//! # One release, from upload to running
//! 1. **Upload.** `swell deploy` talks to [`control`], which calls `backend`. `blobs` stores the files, and the signed
//!    manifest goes through the `mailbox` to the loop.
//! 2. **Accept.** The loop gives the manifest to the core (`node`), and performs the effects in `event_loop/effects.rs`.
//!    `links` spread the manifest, and the publisher is answered once `journal` has it on disk.
//! 3. **Stage.** On each member `staging` fetches deltas or chunks, and builds the version in a spare slot.
//! 4. **Migrate.** If the release has a migration, `migrations` lets one machine of the ring run it.
//! 5. **Switch.** When the machine's wave opens, `components` gives the component's task a `Job::Activate`. That task,
//!    in the crate `groundswell_components`, starts the process.
//! 6. **Judge.** The task's probes and samples come back through `event_loop/inputs.rs`. The core votes, or goes back.
//! 7. **Finish.** `reporting` records the outcome and tells people, and `retention` removes what nobody needs any more.
//!
//! # One call, from member to member
//! A part asks through `peers`, with a typed request from `groundswell_api::calls`. On the other machine `calls` reads
//! it, and hands it to the part that answers. In tests, `peers` runs on a network in memory.
//!
//! # Modules
//! | wiring | job |
//! |---|---|
//! | [`event_loop`] | starts the parts, and connects them to the core |
//! | [`control`], `backend` | serve the control API, and pass its requests to the parts |
//! | `calls` | passes other members' requests to the parts |
//! | `mailbox`, `peers` | how a part reaches the loop, and other machines |
//!
//! | part for this machine | job |
//! |---|---|
//! | `node`, `journal` | the core with its clock and recording; its records on disk |
//! | `startup`, `process`, `vitals` | the data folder and identity; signals and the launcher; the watchdog |
//! | `links`, `uplink` | connections to peers; limits on the transfer of files |
//! | `blobs`, `staging`, `retention` | take uploads; fetch and build versions; remove old ones |
//! | `components`, `busy`, `platform` | a task for each component; programs that put a switch off; what a build must know |
//! | `imports` | releases that come from a file |
//! | [`maintenance`] | routine jobs, and warnings before something runs out |
//! | `reporting` | history, audit log, metrics, events, notifications and traces |
//!
//! | part that talks to others | job |
//! |---|---|
//! | `membership` | the fleet's documents, this machine's role, and joining |
//! | `health` | this machine's troubles, and those of the fleet |
//! | `claims` | which machine sends a notification |
//! | `duties`, `migrations` | a job that one machine of the fleet does; a migration as such a job |
//! | `copies` | encrypted copies of state on other members |
//! | `replicas`, `discovery` | room for replicas and where they are; finding instances, also by DNS |
//! | `devices` | a device's check-ins and budget, and what a hub keeps for devices |
//! | `orders` | operators' signed commands to this machine |
//!
//! # What must stay true
//! - **No part sees the loop's state or the backend.** It gets what it needs when it is made, and asks the loop through
//!   the `mailbox`. A test refuses import cycles between these modules.
//! - **The agent is whole, or it ends.** Spawn a task that it needs through `vitals`.
//! - **An orderly end is no evidence.** The event loop's last input is `Input::Leaving`.
//! - **A timer only asks.** The agent decides whether a maintenance job runs, with systemd and without.
//! - **No rollout depends on what members say of their health.** It only informs people; votes decide.
//! - **The agent never holds an operator's key.** It only verifies what the command line, the console or `swell web` signs.

#![cfg(target_os = "linux")]

mod backend;
mod blobs;
mod busy;
mod calls;
mod claims;
mod components;
pub mod control;
mod copies;
mod devices;
mod discovery;
mod duties;
pub mod event_loop;
mod health;
mod imports;
mod journal;
mod links;
mod mailbox;
pub mod maintenance;
mod membership;
mod migrations;
mod node;
mod orders;
mod peers;
mod platform;
mod process;
mod replicas;
mod reporting;
mod retention;
mod staging;
mod startup;
#[cfg(test)]
mod testing;
mod uplink;
mod vitals;

pub use discovery::resolver;

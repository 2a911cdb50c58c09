//! The agent that runs on every machine: one event loop around the pure core, and the parts that do its work.
//!
//! The core, `groundswell_protocol::node::Node`, makes every decision about a rollout. [`event_loop`] feeds it inputs,
//! and hands each effect to a *part*: a type with its own state, in a module of its own. Start at [`event_loop::run`].
//!
//! # One release, from upload to running
//!
//! `swell deploy` sends one agent the release's files, and then its signed manifest. Below, each function leads to
//! those that are indented under it, in that order.
//! A comma between two functions means that the first calls the second.
//!
//! ```text
//! control/routes/blobs.rs  import or import_many           take the files
//! blobs.rs                   Blobs::upload or upload_many  put them in the store
//! control/routes/facts.rs  submit                          takes the manifest, at POST /v1/facts
//! agent_backend.rs           AgentBackend::submit
//! mailbox.rs                   Mailbox::submit             queues Request::Submit for the loop
//! event_loop/mod.rs        Agent::run_loop                 takes it from the queue
//! event_loop/requests.rs     handle_request, submit
//! node/mod.rs                  LocalNode::handle           gives the core Input::Submitted, and returns its effects
//! journal.rs                   JournalQueue::answer_after  has the publisher answered once it is on disk
//! event_loop/effects.rs        perform, dispatch           go through the effects in order
//!                                dispatch_one              hands each effect to a part; the link spreads the manifest
//! ```
//!
//! Other members get the manifest in `handle_link_event`, in `event_loop/inputs.rs`. From then on each machine's core
//! returns these effects in turn. `dispatch_one` begins the work, and its result goes back to the core as an input:
//!
//! | effect | performed by | its result arrives in `event_loop/` |
//! |---|---|---|
//! | `Fetch` deltas or chunks | `fetch` in `staging/fetcher.rs` | `inputs.rs`, `report_fetches` |
//! | `Stage` the version in a spare slot | `Staging::stage` in `staging/mod.rs` | `inputs.rs`, `handle_staged` |
//! | `Migrate`, if the release has a migration | `Migrations::begin` in `migrations.rs` | `requests.rs`, `handle_request` |
//! | **`Activate`** it | `Components::activate` in `components.rs` | `inputs.rs`, `handle_report` |
//! | `Probe` it during its trial | `Components::probe` | the same |
//! | `Confirm` it, or `Revert` | `Components::confirm` or `revert` | the same, for a revert |
//!
//! From `Input::Submitted` to `Activate`, the core takes these steps, in `protocol/src/node/`:
//!
//! 1. The input enters at `Node::handle` in `mod.rs`, which calls `handle_submitted`. `accept.rs` validates the manifest.
//! 2. In `juror.rs` the jurors, the members that judge this rollout, open a wave.
//! 3. `Installer::step` in `install/mod.rs` calls `announce` in `install/announce.rs`.
//!    That decides: once the machine's wave is open and enough jurors know of its trial,
//!    `Installer::announce` calls `Installer::switch`.
//! 4. That records the trial, in `install/trial.rs`, and leaves `AfterWrite::Switch` to be done once it is on disk.
//! 5. `signing.rs` then calls `Installer::activate` in `install/trial.rs`, which emits the effect.
//!
//! `Components::activate` queues `Job::Activate` for the component's task. **The front page of
//! [`groundswell_components`] goes on from there** to `Supervisor::start`, and that of [`groundswell_running`] to the
//! started process.
//!
//! At the end `reporting` records the outcome and tells people, and `retention` removes what nobody needs any more.
//!
//! # One call, from member to member
//! A part asks through `peers`, with a typed request from `groundswell_api::calls`. On the other machine `calls` reads
//! it, and hands it to the part that answers. In tests, `peers` runs on a network in memory.
//!
//! # Modules
//! | wiring | job |
//! |---|---|
//! | [`event_loop`] | starts the parts, and connects them to the core |
//! | [`control`] | serves the control API, on top of the trait [`control::Backend`] |
//! | `agent_backend` | implements that trait, by passing each request to a part |
//! | `calls` | passes other members' requests to the parts |
//! | `mailbox`, `peers` | how a part reaches the loop, and other machines |
//! | `datagrams`, `tunnels` | messages to members without a link; calls that travel as such messages |
//!
//! | part for this machine | job |
//! |---|---|
//! | `node`, `journal` | the core with its clock and recording; its records on disk |
//! | `startup`, `process`, `vitals` | the data folder and identity; signals and the launcher; the watchdog |
//! | `restarts`, `link_ends` | holds an operator's call back while its member's agent restarts |
//! | `links`, `uplink` | connections to peers; limits on the transfer of files |
//! | `blobs`, `staging`, `retention` | take uploads; fetch and build versions; remove old ones |
//! | `components`, `busy`, `platform` | a task for each component; programs that put a switch off; what a build must know |
//! | `inspection` | tries what a deployment will need of this machine, such as open ports |
//! | `stopped_processes` | new processes that end when their application goes back |
//! | `environment` | stops what cannot come along when this machine moves to another environment |
//! | `reserve` | keeps disk space set aside for votes and leases |
//! | `homes`, `retirement` | keep files for the successor of a machine with state; find out whether this one was retired |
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
//! | `migration_snapshots` | has the databases saved that a migration can reach |
//! | `schedules` | tasks that run at set times, at most once |
//! | `certificates` | orders a name's certificate, and shares it among its fronts |
//! | `backups` | the fleet's backup to S3-compatible storage |
//! | `copies` | encrypted copies of state on other members |
//! | `datasets` | which machine owns each component's data, as its witnesses remember |
//! | `replicas`, `discovery` | room for replicas and where they are; finding instances, also by DNS |
//! | `upgrades`, `circumstances` | the operating system's pending updates; what else may explain an upgraded machine's errors |
//! | `failover` | standbys, and the lease of a service that has them |
//! | `firewall` | who may connect to the ports of releases |
//! | `fronts` | the process that serves names by HTTPS, and where it sends requests |
//! | `devices` | a device's check-ins and budget, and what a hub keeps for devices |
//! | `orders` | operators' signed commands to this machine |
//! | `access` | `swell run` and `swell forward`: permission, and the way to a machine |
//!
//! # From a host name to a served request
//! ```text
//! agent/release  definition/hosts.rs  turns `host` and an audience into sites
//! application    routes.rs            says who backs and fronts each, and which component has a host
//! operations     publishing/hosts.rs  refuses a second claim to a host name
//! fronts/                             finds this machine's role for each site, asks the others what is ready,
//!                                     and writes the front's table
//! certificates/                       orders by ACME when the core says so, and shares the result
//! agent/proxy    front/               terminates TLS, and passes each request to the service's port,
//!                                     on this machine or through another front
//! ```
//!
//! # From a problem to the operator
//! ```text
//! health/                         finds this machine's problems, tells the other members, and polls their
//!                                 figures while somebody is watching
//! agent/api                       the status carries every member's report
//! agent/explain    health         turns the reports into what needs attention, with suggested fixes
//! agent/cli, agent/web            show it; `runner` in agent/operations applies a fix
//! agent/reporting                 sends one message when a problem begins, and one when it is over
//! ```
//! Health travels in calls between agents, outside the core. It changes often and is worthless once stale, so as signed
//! facts it would cost every idle machine traffic and disk writes. A problem carries its cause as data (`causes.rs` in
//! `agent/api`). It never carries a program's output, which readers fetch with their own key (`last_lines.rs` in
//! `agent/operations`).
//!
//! # Invariants
//! - **No part sees the loop's state or the backend.** It gets what it needs when it is made, and asks the loop through
//!   the `mailbox`. A test refuses import cycles between these modules.
//! - **If a task that the agent needs dies, the agent exits.** Spawn such tasks through `vitals`.
//! - **A clean shutdown does not count against a release.** The event loop's last input is `Input::Leaving`.
//! - **A timer only requests a job.** The agent decides whether a maintenance job runs, with systemd and without.
//! - **No rollout depends on what members say of their health.** It only informs people; votes decide.
//! - **The agent never holds an operator's key.** It only verifies what the command line, the console or `swell web` signs.
//! - **A member without a link is not absent.** Above 32 members, most have no direct link. Ask through `peers`, or rely
//!   on beacons and `health/watcher.rs`.
//! - **Packs of compressed chunks are only an optimisation** (`staging/packs/`). No manifest names them. Each chunk is
//!   checked against the signed index, and whatever the packs lack is fetched as chunks.
//! - **Only a newer signed member list tells a machine that it was retired** (`joining/retirement.rs` in `agent/network`).
//!   A refused link proves nothing. `retirement.rs` gives that list to the core, and each part then goes by `membership`.
//! - **A migration or a scheduled run stops before its lease expires**, even if the agent has died: see `duties/`, and
//!   `service/watcher.rs` in `agent/running`.
//! - **No service starts before its network policy is in force** (`firewall/`). Only signed audiences admit a machine;
//!   its own word adds just its addresses.
//! - **Only `swell run` executes something that no release key has signed**, and only `access/permission.rs` allows it.
//!
//! ## Fronts, certificates and DNS
//! - **Only signed releases say which machines front and serve a host name.** A member's own report adds only its front's
//!   key, its addresses and its readiness (`fronts/routing.rs`). `hosts::holder` in the core settles competing claims
//!   from the claims alone, so all machines agree.
//! - **A replaced front remains the supervisor's previous version while it has clients** (`fronts/process.rs`). A long
//!   grace period instead would delay every stop, every new port and the next agent's start.
//! - **A certificate's key leaves an agent only sealed, or for that agent's own front** (`certificates/sealed.rs`). The
//!   link's encryption is not enough, because users of an agent's socket can make calls in its name.
//! - **Ordering a certificate needs no majority, and uses the CA's clock.** If one of two fronts is left, it must renew.
//! - **DNS names outside the fleet resolve without the agent and its nftables table.** That table is stateless. It
//!   redirects 169.254.53.53:53 to the agent's port 253, and overrides other servers' negative answers for the fleet's
//!   names (`discovery/packet_rules.rs`).

#![cfg(target_os = "linux")]

mod access;
mod agent_backend;
mod backups;
mod blobs;
mod busy;
mod calls;
mod certificates;
mod circumstances;
mod claims;
mod components;
pub mod control;
mod copies;
mod datagrams;
mod datasets;
mod devices;
mod discovery;
mod duties;
mod environment;
pub mod event_loop;
mod failover;
mod finding;
mod firewall;
mod fronts;
mod health;
mod homes;
mod imports;
mod inspection;
mod journal;
mod link_ends;
mod links;
mod mailbox;
pub mod maintenance;
mod membership;
mod migration_snapshots;
mod migrations;
mod node;
mod orders;
mod peers;
mod platform;
mod process;
mod replicas;
mod reporting;
mod reserve;
mod restarts;
mod retention;
mod retirement;
mod schedules;
mod secret_keys;
mod staging;
mod standing;
mod startup;
mod stopped_processes;
mod supplied_certificates;
#[cfg(test)]
mod testing;
mod tunnels;
mod upgrades;
mod uplink;
mod vitals;

pub use discovery::resolver;
pub use fronts::FRONT_SERVICE;
pub use inspection::inspect;

//! The operator's commands, one file or folder each. They reach an agent only by the control API.
//!
//! [`run`] hands a [`Verb`] to its command. A command takes its parsed arguments and a [`Context`], calls the crate that
//! does the work, and returns a `CommandOutput` or a [`Problem`].
//!
//! # The way of `swell deploy`
//! It begins at `run` in `deploy/mod.rs`, or for a Compose project at `run` in `deploy/compose.rs`. An indented step
//! happens within the one above it. A *part* is the release of one component, such as the code or its settings.
//! `release/` is this crate's folder for `swell release`; the crate `release` is written `agent/release/`. `Daemon` is a
//! client of a running agent, and no part of the crate `daemon`.
//!
//! 1. `Session::open` and `Session::audience` in `deploy/session.rs` find the fleet, an agent and the machines.
//! 2. `DeployArgs::add_project` in `deploy/mod.rs` has the crate `project` make the files.
//!    - `Parts::add_project_output` in `deploy/code.rs` goes on with them, unless the fleet has them already.
//!      - `Parts::build_code`, beside it, fetches the base of a delta where that pays.
//!        - `Parts::build` in `deploy/parts.rs` adds a part to the deployment.
//!          - `build_release` in `release/build/mod.rs` writes its unsigned release.
//! 3. `roll_out` in `deploy/publication.rs` bundles the parts, and takes them to the fleet.
//!    1. `Publisher::check` in `publishing/mod.rs` checks them against the fleet.
//!    2. `describe` in `deploy/overview.rs` shows what will change, before the operator agrees.
//!    3. `Publication::sign` in `publishing/mod.rs` signs the manifests.
//!    4. `Publication::publish`, beside it, hands them to the agent.
//!       - `publish_set` in `agent/release/src/publish.rs` sends missing blobs, then the manifests, to a `Recipient`.
//!         - `Daemon` in `daemon.rs` implements that trait with the `Client` in `agent/api/src/client.rs`.
//!    5. `follow` in `following/mod.rs` polls the agent until the rollout ends or waits.
//!
//! Publishing ends in `Client::submit`. From there the crate `daemon` carries the release on, with or without this
//! command. `release publish`, `config publish` and `rollback` go through `publishing` too, and
//! `publishing/procedure.rs` lists how the four differ.
//!
//! # Modules
//! | commands | what they are about |
//! |---|---|
//! | `init`, `deploy`, `release`, `rollback`, `settings` | releases of code, configuration, secrets and flags |
//! | `rollout`, `pin` | steering and holding rollouts |
//! | `component`, `replicas`, `snapshot` | what runs, where, and its state |
//! | `access` | a command or a port where a component runs |
//! | `maintenance`, `busy`, `reload`, `identity` | one machine |
//! | [`fleet`] | members, keys, the policy, and recovery |
//! | [`status`], `doctor`, `history`, `incident`, `notifications` | what goes on, and what has happened |
//! | `console`, [`web`], `operations` | the interactive views, and the commands that they run |
//!
//! | shared by commands | contents |
//! |---|---|
//! | [`context`] | the options of every command; the fleet directory, the agent and the keys |
//! | [`daemon`], `remote` | blocking calls to an agent, on this machine or over ssh |
//! | `backups`, `copies` | where backups and copies of state are, and their keys |
//! | `catalog` | the releases that exist already: their sequences, audiences and files |
//! | `publishing` | the one path of a release into the fleet: check, sign, publish, follow |
//! | `datasets`, `moves`, `losses` | which machines own a component's data, which moves are in force, and what a new policy would undo |
//! | `following` | a rollout's progress and outcome |
//! | `ingress` | who can connect to what the releases open |
//! | `secret_readers` | which machines the secrets of a settings directory are for |
//! | `last_lines` | the output that `status` and the page show beside a trouble |
//! | [`members`] | machines by name |
//! | `operator`, `orders` | what an operator signs besides releases |
//! | `options`, [`risks`], `local_bundle`, `secrets_key` | options that several commands take |
//!
//! # Invariants
//! - **A command gets its agent, keys and fleet directory only from `Context`** (`context/`).
//! - **Every command and option in `agent/src/released_commands.txt` must still parse.** Rename with a hidden `alias`.
//! - **`swell deploy` keeps no state between runs.** It asks the fleet what has changed, and for the base of a delta. The
//!   exception is a `pull_policy` with an interval, which depends on when this computer last asked the registry.
//! - **Each operation exists once, as a command.** The console and the web page run that command, so their checks and
//!   wording cannot differ.
//! - **A component with state on one machine is a stateful replica, although its definition does not say so.**
//!   `deploy/homes.rs` chooses its home machine, and later releases and rollbacks inherit that choice (`replicas/homes.rs`).
//!   The owner of its data comes before that choice (`replicas/location.rs`).
//!   Three grantors keep the release's files (`homes.rs` in `agent/daemon`). A release's outcome includes its move to
//!   another machine, so backups record that too.
//! - **Each sender of backups writes its own series, and never changes an object** (`backup` in `agent/state`). Retention
//!   counts within a series, so a restored fleet expires none of the earlier backups. The agent runs `swell fleet backup` as a
//!   child process (`backups/` in `agent/daemon`).
//! - **This crate compiles for macOS.** Files that need Linux say so at their top, and `.ci/nightly macos` checks it.
//!
//! # What is deliberately absent
//! Nothing here runs an agent or decides a rollout. Building a project is in the crate `project`, the formats of
//! releases in `release`, and output, questions and exit codes in `terminal`.

#![allow(unreachable_pub, private_interfaces)]

pub mod access;
pub mod agent_trust;
pub mod backups;
pub mod catalog;
pub mod certificates;
pub mod component;
pub mod context;
pub mod copies;
pub mod daemon;
pub mod datasets;
pub mod delivery;
pub mod deploy;
pub mod doctor;
pub mod fleet;
pub mod following;
pub mod history;
pub mod incident;
pub mod incomplete;
pub mod ingress;
pub mod init;
pub mod last_lines;
pub mod losses;
pub mod members;
pub mod moves;
pub mod new_file;
pub mod operation;
pub mod operator;
pub mod orders;
pub mod pin;
pub mod publishing;
pub mod recovery;
pub mod release;
pub mod relocation;
pub mod remote;
pub mod replicas;
pub mod risks;
pub mod rollback;
pub mod rollout;
pub mod runner;
pub mod saving;
pub mod secret_readers;
pub mod secrets_key;
pub mod settings;
pub mod silence;
pub mod snapshot;
pub mod stale_limits;
pub mod status;
pub mod transit;
pub mod web;

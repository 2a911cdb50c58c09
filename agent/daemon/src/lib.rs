//! The part of Groundswell that runs on every machine.
//!
//! [`driver::run`] is one loop around `groundswell_protocol::node::Node`. It feeds inputs from the modules below to the
//! core and hands each effect to the module that performs it.
//!
//! | module | job |
//! |---|---|
//! | [`config`] | parses `agent.toml` |
//! | [`link`] | frames and streams between nodes; hides libp2p |
//! | [`store`] | content-addressed blobs, and the journal of the core's records |
//! | [`transfer`] | moves pieces; the core chooses which, and from whom |
//! | [`courtesy`] | limits uploads to the bandwidth that other programs leave |
//! | [`slots`] | a directory for each version, and the switch between them |
//! | [`service`], [`health`] | a component's process and its probes |
//! | [`scrape`] | reads a component's metrics endpoint, and asks a Prometheus server |
//! | `measure` | samples a running version, for rules, the error budget and scaling |
//! | [`snapshots`] | a component's state folders, as they were |
//! | [`copies`] | snapshots, encrypted, on other members |
//! | [`joining`] | asks to be admitted, and hears who else does |
//! | [`calls`] | requests from one member to another |
//! | [`self_update`] | starts the agent's own releases, and puts the one before back |
//! | [`model`], `gpu` | the proxy before a model's server, validation and drift; GPUs |
//! | `boot` | entries for systemd-boot |
//! | [`component`] | switches, hooks, shares of traffic and healing, by its definition |
//! | `secrets`, [`flags`] | opens what is sealed for this machine; answers for feature flags |
//! | [`maintenance`] | routine jobs in windows, and warnings before something runs out |
//! | [`control`] | HTTP and JSON on a Unix socket, server and client |
//! | `budget` | bounds the memory of what listeners receive and answer |
//! | [`history`] | outcomes of rollouts, kept for longer than the fleet keeps them |
//! | [`audit`] | the signed log behind `swell history` |
//! | [`notifications`] | messages to people, by [`outbound`] requests, mail and commands |
//! | [`explain`] | a rollout in sentences, for every screen and message |
//! | [`telemetry`] | logs, metrics and traces, derived from the core's events |
//!
//! Decisions about rollouts belong to the core. The agent holds no operator's key; it only verifies commands.

// It panics where standard error is closed or full, and a service would end with that.
#![warn(clippy::print_stderr)]
// Elsewhere only what the command line needs of it is used.
#![cfg_attr(not(target_os = "linux"), allow(unused))]

mod access;
pub mod audit;
mod boot;
mod budget;
pub mod calls;
mod clock;
pub mod component;
pub mod config;
pub mod control;
pub mod copies;
pub mod courtesy;
pub mod driver;
pub mod explain;
pub mod flags;
mod gpu;
pub mod health;
pub mod history;
pub mod joining;
pub mod link;
pub mod maintenance;
mod measure;
pub mod model;
pub mod notifications;
mod notify;
pub mod outbound;
pub mod scrape;
mod secrets;
pub mod self_update;
pub mod service;
pub mod slots;
pub mod snapshots;
pub mod store;
pub mod telemetry;
pub mod transfer;
pub mod views;

//! A deterministic simulator that runs fleets in virtual time on the production protocol code.
//!
//! The entry point is [`world::World::play`]: it takes a [`scenario::Scenario`] and a seed and returns a
//! [`report::Outcome`]. The same seed always gives the same events.
//!
//! Each module uses only those before it:
//!
//! - `time` is the virtual clock's unit, and `generator` the source of randomness.
//! - `scenario` describes a run; `fleet` creates its keys and signed documents.
//! - `machine` wraps one protocol node with a disk, slots and a service.
//! - `costs` is what machines spend on links.
//! - `checkers` detects property violations; `report` produces logs and HTML pages.
//! - `world` holds the event queue, links and gossip layer.
//! - `datasets` plays a database that is moved, replaced and restored while disks and machines fail.
//! - `failover` plays a service whose standbys take over.
//! - `swarm` runs many seeds, `determinism` compares two runs, `shrink` minimises a failing scenario.
//! - `whatif` predicts a plan's effect; `spread` simulates the production transfer; `bench` measures speed.
//! - `health` measures how well rules judge releases; `devices` plays a rollout to machines that come and go.
//! - `schedules` plays a scheduled task under faults, while its grantors change.
//!
//! A run uses no threads, real clocks, sockets, files or hash maps. Only the checkers reimplement protocol rules. Only
//! `report::page` writes a file, after the run.

pub mod bench;
pub mod checkers;
pub mod costs;
pub mod datasets;
pub mod determinism;
pub mod devices;
#[cfg(feature = "exam")]
pub mod exam;
pub mod failover;
pub mod fleet;
pub mod generator;
pub mod health;
pub mod machine;
pub mod report;
pub mod scenario;
pub mod schedules;
pub mod shrink;
pub mod spread;
pub mod swarm;
pub mod time;
pub mod whatif;
pub mod world;

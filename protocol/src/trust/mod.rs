//! What the fleet trusts: documents that people sign.
//!
//! A [`policy`] assigns keys to roles, a [`census`] lists the nodes, the [`inventory`] names them, a [`manifest`]
//! announces a release with its [`plan`], a [`command`] steers a rollout, and a [`pin`] keeps releases from machines.
//! This module checks each in isolation; `node/accept.rs` checks
//! signatures and references.

pub mod audience;
pub mod builds;
pub mod bundle;
pub mod census;
pub mod command;
pub mod directive;
pub mod earlier_deltas;
pub mod inventory;
pub mod kill;
pub mod lane;
pub mod left_out;
pub mod limits;
pub mod manifest;
pub mod names;
pub mod pin;
pub mod placement;
pub mod plan;
pub mod policy;
pub mod probe;
pub mod rings;
pub mod schedule;
pub mod scope;
pub mod store;
pub mod traffic;
pub mod unavailable;

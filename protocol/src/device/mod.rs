//! Devices: members that are mostly off, have no mesh, and never judge.
//!
//! A device sends a [`CheckIn`](message::CheckIn) to any always-on member, its *hub*, and gets one
//! [`Answer`](message::Answer) with the signed facts that it lacks. A hub needs to remember nothing for that.
//!
//! In a rollout, the devices of a ring have its last ranks, which open together once its other members are through. Their
//! order is that in which they come: each juror counts them against the plan's ladder ([`waves`]), and a device switches
//! only with a [`Consent`](consent::Consent) from a quorum. That goes on after the rollout is done, since most devices
//! may still be off then.
//!
//! | file | purpose |
//! |---|---|
//! | `message` | what devices, hubs and jurors send each other |
//! | `patch` | a census or an inventory, as its difference to the device's |
//! | `waves` | a juror's count of a ring's devices |
//! | `consent` | a juror's signature under one device's trial |
//!
//! The node's part is in `node/devices/`.

pub mod consent;
pub mod message;
pub mod patch;
pub mod waves;

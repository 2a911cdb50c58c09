//! Tells people what happens in the fleet: the `[[receiver]]` sections of agent.toml.
//!
//! Every machine with a receiver queues every message for it. Before it sends one it asks the fleet's first electors,
//! so that one machine sends and the others stand by.
//!
//! | module | job |
//! |---|---|
//! | [`notice`] | what is worth a message, and its words |
//! | `troubles` | likewise for services, replicas and disks |
//! | `outbox` | what is open and what waits for each receiver; no clock or IO |
//! | [`claims`] | which machine sends |
//! | `state` | what is remembered, and how a status changes it |
//! | `sender` | a task for each receiver, and the file that outlasts a restart |
//! | `formats`, `deliver`, `mail` | the message as each kind of receiver takes it |

pub mod claims;
mod deliver;
mod formats;
mod mail;
pub mod notice;
mod outbox;
mod sender;
mod state;
#[cfg(test)]
mod tests;
mod troubles;

pub use sender::{Notifier, TestError};

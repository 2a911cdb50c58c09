//! Joining a fleet with a token.
//!
//! A new machine runs an ordinary agent that has no documents yet. It sends its request to any agent that it can find
//! (`asking`). That one lists it for `swell fleet admit` (`hearing`), and answers with the fleet's documents once a
//! census has the machine. Agents that are waiting themselves hear requests too, which is how a fleet is founded.
//!
//! A crowd may ask one agent. That tells them how long to pause, and introduces those that are admitted to each other
//! (`contacts`).

mod answer;
pub mod asking;
mod contacts;
pub mod hearing;
pub mod identity;
mod isolation;
pub mod retirement;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use groundswell_release::bundle::FleetBundle;

/// The fleet's newest documents; `None` until this machine has any.
pub type Documents = tokio::sync::watch::Receiver<Option<Arc<FleetBundle>>>;

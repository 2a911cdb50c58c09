//! The agent's logs and metrics, both derived from its event stream.
//!
//! [`logs`] writes a line per event, [`metrics`] counts events, [`describe`] turns them into text, and [`process`]
//! measures memory and CPU time. Nothing here affects the agent's behaviour.

pub mod describe;
mod gates;
pub mod logs;
mod maintenance;
mod measured;
pub mod member_health;
pub mod metrics;
pub mod process;
mod series;

//! The agent's logs, metrics and traces, all derived from its event stream.
//!
//! [`logs`] writes a line per event, [`metrics`] counts events, and [`traces`] sends spans. Nothing here affects the
//! agent's behaviour.

mod behind;
mod gates;
pub mod logs;
mod maintenance;
mod measured;
pub mod metrics;
mod outputs;
mod series;
pub mod traces;
mod usage;

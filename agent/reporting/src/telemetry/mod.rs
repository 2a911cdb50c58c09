//! The agent's logs, metrics and traces, all derived from its event stream.
//!
//! [`logs`] writes a line per event, [`metrics`] counts events, [`traces`] sends spans,
//! [`describe`] turns them into text, and [`process`] measures memory and CPU time. Nothing here
//! affects the agent's behaviour.

mod behind;
mod gates;
pub mod logs;
mod maintenance;
mod measured;
pub mod metrics;
mod outputs;
mod series;
pub mod traces;

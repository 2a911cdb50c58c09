//! The agent's logs, metrics and traces, all derived from its event stream.
//!
//! [`logs`] writes a line per event, [`metrics`] counts events, and [`traces`] sends spans. Nothing here affects the
//! agent's behaviour.
//!
//! `otlp` has the format of traces. The other modules serve [`metrics`], each on one topic, and share `series`.

mod behind;
mod components;
mod copies;
mod events;
mod gates;
mod hosts;
pub mod logs;
mod lost_pins;
mod maintenance;
mod measured;
pub mod metrics;
mod otlp;
mod outputs;
mod series;
pub mod traces;
mod usage;

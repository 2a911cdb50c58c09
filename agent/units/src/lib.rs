//! Sizes, durations, times and counts: how they are read from people, and shown to them. [`text`] decodes their files.
//!
//! What plans are made of is in `protocol`, so that the simulator and the agent read a plan alike: the names of units,
//! which [`parse`] uses too, time windows (`read_windows`), and durations that read back exactly (`write_time`).

pub mod clock;
pub mod formatting;
pub mod parse;
pub mod text;

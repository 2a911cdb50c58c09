//! Sizes, durations, times and counts: how they are read from people, and shown to them.

pub mod clock;
pub mod formatting;
pub mod words;

//! Integration tests of the protocol core through its public API.
#![allow(missing_docs, reason = "tests")]

mod commands;
mod convergence;
mod faults;
mod fleet;
mod hostile;
mod inquiry;
mod install;
mod large;
mod lifecycle;
mod measure;
mod membership;
mod merge_properties;
mod mixed_versions;
mod pool;
mod recordings;
mod rules;
mod scenarios;
mod scheduling;
mod stolen_keys;
mod trust;
mod vectors;

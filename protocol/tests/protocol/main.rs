//! Integration tests of the protocol core through its public API.
#![allow(missing_docs, reason = "tests")]

mod audiences;
mod budgets;
mod bundles;
mod catching_up;
mod check_ins;
mod commands;
mod convergence;
mod devices;
mod faults;
mod fleet;
mod hostile;
mod inquiry;
mod install;
mod lanes;
mod large;
mod leaving;
mod lifecycle;
mod measure;
mod membership;
mod merge_properties;
mod mixed_versions;
mod pins;
mod platforms;
mod pool;
mod recordings;
mod replicas;
mod rings;
mod rules;
mod scenarios;
mod scheduling;
mod stolen_keys;
mod trust;
mod vectors;
mod waivers;
mod windows;

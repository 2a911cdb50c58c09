//! End-to-end tests with real agent processes. They share one test binary so that concurrent fleets can be limited.

mod audiences;
mod base_versions;
mod corrupt_pieces;
mod crashes;
mod data_directories;
mod demo;
mod disk_space;
mod history;
mod limits;
mod operator_commands;
mod organisation;
mod partitions;
mod releases;
mod rollback;
mod rules;
mod stolen_keys;
mod trust;
mod upgrade;

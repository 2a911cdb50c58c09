//! Rollouts on agents that are killed, cut off and fed bad input. Every agent records itself, and its recordings must
//! have the same effects when they are replayed.

mod agreement;
mod audiences;
mod base_versions;
mod corrupt_peer;
mod corrupt_pieces;
mod crashes;
mod data_directories;
mod demo;
mod disk_space;
mod drafts;
mod history;
mod limits;
mod operator_commands;
mod organisation;
mod packs;
mod partitions;
mod releases;
mod rollback;
mod rules;
mod stolen_keys;
pub(crate) mod trees;
mod trust;

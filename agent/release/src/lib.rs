//! Keys, fleet documents (policy and census), and building, signing and publishing releases.
//!
//! 1. [`fleet::FleetDirectory`] holds the [`keys`] and the [`bundle::FleetBundle`], which [`policy`] and [`census`] extend.
//! 2. [`build::build`] makes a [`directory::ReleaseDirectory`] from files and a [`plan_file`], and
//!    [`release_set::combine`] makes a bundle of several.
//! 3. [`review::Review`] shows signers the release, and [`sign::sign`] adds their signatures.
//! 4. [`publish::publish`] uploads it to a [`publish::Recipient`].
//!
//! | subject | modules |
//! |---|---|
//! | who may sign | [`keys`], [`roles`], [`signers`], [`policy`], [`limits`] |
//! | who is a member | [`fleet`], [`bundle`], [`census`], [`joining`], [`signed`], [`restores`] |
//! | what people write | [`definition`], [`plan_file`], [`placeholders`], [`diagnostics`], [`nearest`] |
//! | a release's files | [`tree_files`], [`lent`], [`parallel`], [`ignoring`], [`contents`], [`image`], [`encryption`], [`platforms`] |
//! | making a release | [`build`], [`forecast`], [`rollback`], [`refill`], [`release_set`], [`directory`], [`audiences`], [`lanes`], [`min_agent`] |
//! | checking one | [`review`], [`changes`], [`dependencies`], [`exposure`], [`losses`], [`verified`] |
//! | sending one | [`sign`], [`publish`], [`compression`], [`export`] |
//!
//! "Bundle" has two meanings. The fleet bundle ([`bundle`]) is the file with a fleet's policies and census. A bundle of
//! releases ([`release_set`]) rolls several components out together.
//!
//! The crate is offline and blocking, prints nothing and reads no environment variable but `TZDIR`. It starts threads for files and
//! deltas, and runs external signers. Writes are atomic, and failures are reported as [`problem::Problem`].
//!
//! # Invariants
//! - **No release is built with a fleet's key in it.** Every file of a tree is searched before encryption, unless the same
//!   bytes have passed before, and no option skips that. Other programs' keys and credentials must be asked for by name
//!   ([`contents::credentials`]).
//! - **An application's processes are releases of one tree, in one bundle, with the main process first.** Only the
//!   definitions in their manifests differ (`definition/processes.rs`). A rollback finds a version's processes through
//!   that bundle.
//! - **Definitions accept only the spellings that the previous agent can read** (`definition/values.rs`).
//! - **A new default comes with a release, not with an agent.** Released agents refuse unknown keys, so the default
//!   travels as a comment (`definition/state.rs`) or a container label (`definition/container/labels.rs`), which they
//!   ignore.

pub mod acl;
pub mod audiences;
pub mod build;
pub mod bundle;
pub mod census;
pub mod changes;
pub mod compression;
pub mod contents;
pub mod definition;
pub(crate) mod delta;
pub mod dependencies;
pub mod diagnostics;
pub mod directory;
pub mod disk;
pub mod encryption;
pub mod export;
pub mod exposure;
pub mod fields;
pub mod files;
pub mod fleet;
pub mod forecast;
pub mod holders;
pub mod ignoring;
pub mod image;
mod inventory;
pub mod joining;
pub mod keys;
pub mod labels;
pub mod lanes;
pub mod lent;
pub mod limits;
pub mod losses;
pub mod memory;
pub mod min_agent;
pub mod nearest;
pub mod notes;
pub mod observer;
pub mod parallel;
pub mod placeholders;
pub mod plan_file;
pub mod platforms;
pub mod policy;
pub mod problem;
pub mod publish;
pub mod refill;
pub mod release_set;
pub mod restores;
pub mod review;
pub mod roles;
pub mod rollback;
pub mod schedule;
pub mod sign;
pub mod signed;
pub mod signers;
pub mod size;
pub mod tree_files;
pub mod unfinished;
pub mod users;
pub mod verified;

#[cfg(any(test, feature = "testing"))]
pub mod sample;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

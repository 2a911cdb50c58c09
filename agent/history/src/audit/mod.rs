//! The audit log behind `swell history`: what this agent saw happen, chained by hashes and signed with its key.
//!
//! | module | job |
//! |---|---|
//! | [`entry`] | what is recorded, and from which events |
//! | [`mod@line`] | the file's format, and reading it |
//! | [`writer`] | appends on its own thread, and waits out a full disk |
//! | [`verify`] | checks a file against a fleet bundle |
//! | `claims` | checks that an entry says what its document says |
//! | `flaw` | why a line does not verify |
//! | [`dora`] | delivery figures by component and month |

mod claims;
pub mod dora;
pub mod entry;
mod flaw;
pub mod line;
#[cfg(test)]
mod tests;
pub mod verify;
pub mod writer;

pub use entry::{Entry, Kind};

/// The log's name in the data directory.
pub const FILE: &str = "audit.jsonl";

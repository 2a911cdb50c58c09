//! The audit log behind `swell history`: what this agent saw happen, chained by hashes and signed with its key.
//!
//! | module | job |
//! |---|---|
//! | [`entry`] | what is recorded, and from which events |
//! | [`mod@line`] | the file's format, and reading it |
//! | [`writer`] | appends on its own thread, and waits out a full disk |
//! | [`verify`] | checks a file against a fleet bundle |
//! | `claims` | checks that an entry says what its document says |
//! | [`dora`] | delivery figures by component and month |

mod claims;
pub mod dora;
pub mod entry;
pub mod line;
#[cfg(test)]
mod tests;
pub mod verify;
pub mod writer;

use groundswell_protocol::digest::Digest;
use serde::{Deserialize, Serialize};

pub use entry::{Entry, Kind};

/// In the data directory.
pub const FILE: &str = "audit.jsonl";

/// The state of this agent's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditView {
    /// Those on the disk.
    pub entries: u64,
    /// Their length in the file.
    pub bytes: u64,
    /// The hash of the last.
    pub head: Option<Digest>,
    /// Entries that wait for the disk.
    pub waiting: u64,
    /// Why the last write failed.
    pub problem: Option<String>,
}

impl AuditView {
    /// A sentence for people, while nothing can be written.
    pub fn warning(&self) -> Option<String> {
        let (problem, waiting) = (self.problem.as_ref()?, self.waiting);
        Some(format!("the history cannot be written ({problem}); entries that wait in memory: {waiting}"))
    }
}

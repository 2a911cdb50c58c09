//! The data that components keep across versions.
//!
//! | module | job |
//! |---|---|
//! | [`snapshots`] | a component's state folders, as they were |
//! | [`copies`] | snapshots, encrypted, on other members |
//! | [`backup`] | copies, releases and the fleet's documents, in a directory or a bucket |
//! | [`restore_points`] | which snapshot or copy to restore |
//! | [`dataset`] | this machine's record of whose data it has, and the marks by which it knows the directories |
//! | [`shipped`] | copies into the state the files that a release has for it |
//! | [`order`] | the order of snapshots and copies |
//! | [`room`] | how much of a disk history may take |
//!
//! # Invariants
//! - **State leaves its machine only encrypted**, for a key that no agent has. The exception is `failover`: a
//!   standby gets each snapshot under a new random secret, which opens nothing else. Snapshots have their own content store.
//! - **An import or export is a tar stream, encrypted with a secret that the operator seals for the machine**
//!   (`copies/frames.rs`). The recovery key signs an export and the enrol role signs an import, even on the machine's own
//!   socket.
//! - **The agent never opens a path from a tar stream.** The stream becomes a snapshot (`snapshots/tar_files/`), which is
//!   then restored.
//! - **A file that was copied in advance enters a snapshot only if its ctime is unchanged and older than a sync**
//!   (`snapshots/draft.rs`).
//! - **An excluded directory never enters a restore's staging area.**

pub mod backup;
mod compression;
pub mod copies;
pub mod dataset;
pub mod order;
pub mod restore_points;
pub mod room;
pub mod shipped;
pub mod snapshots;

/// How the content of a snapshot or a copy is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Whole chunks, uncompressed. Snapshots from before 0.5.0 have it, and copies of any without a position.
    Plain,
    /// Compressed chunks, and patches on them.
    Packed,
}

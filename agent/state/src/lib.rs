//! The data that components keep across versions.
//!
//! | module | job |
//! |---|---|
//! | [`snapshots`] | a component's state folders, as they were |
//! | [`copies`] | snapshots, encrypted, on other members |
//!
//! # Invariants
//! - **State leaves its machine only encrypted**, for a key that no agent has. Snapshots have their own content store.
//! - **An import or export is a tar stream, encrypted with a secret that the operator seals for the machine**
//!   (`copies/frames.rs`). The recovery key signs an export and the enrol role signs an import, even on the machine's own
//!   socket.
//! - **The agent never opens a path from a tar stream.** The stream becomes a snapshot (`snapshots/tar_files/`), which is
//!   then restored.
//! - **A file that was copied in advance enters a snapshot only if its ctime is unchanged and older than a sync**
//!   (`snapshots/draft.rs`).
//! - **An excluded directory never enters a restore's staging area.**

pub mod copies;
pub mod snapshots;

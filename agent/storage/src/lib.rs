//! What an agent keeps on its disk.
//!
//! | module | job |
//! |---|---|
//! | [`access`] | the permissions of the data folder |
//! | [`beneath`] | reaches paths where a service, a container or an import can have put a symbolic link |
//! | [`store`] | content-addressed blobs, and the journal of the core's records |
//! | [`slots`] | a directory for each version, and the switch between them |
//! | [`archive`] | the signed manifests of past releases |
//! | [`snapshots`] | a component's state folders, as they were |
//! | [`copies`] | snapshots, encrypted, on other members |
//! | [`join_record`] | what `swell join` was told |
//! | [`leaving`] | the data folder of a machine that has left its fleet |
//!
//! # Invariants
//! - **A slot is visible only when it is complete.** Its index is written last and removed first.
//! - **Slots hold only what was released.** Decrypted or rendered files are stored beside them, and are never served.
//! - **State leaves its machine only encrypted**, for a key that no agent has. Snapshots have their own content store.
//! - **An import or export is a tar stream, encrypted with a secret that the operator seals for the machine**
//!   (`copies/frames.rs`). The recovery key signs an export and the enrol role signs an import, even on the machine's own
//!   socket.
//! - **Where others can write, the agent works only through a [`beneath::Handle`]**, and never uses the path again.
//! - **The agent never opens a path from a tar stream.** The stream becomes a snapshot (`snapshots/tar_files/`), which is
//!   then restored.
//! - **A file that was copied in advance enters a snapshot only if its ctime is unchanged and older than a sync**
//!   (`snapshots/draft.rs`).
//! - **An excluded directory never enters a restore's staging area.**
//! - **Every new entry of the data directory must be listed in `leaving.rs`**, so that `swell leave` removes it.

pub mod access;
pub mod archive;
pub mod beneath;
pub mod copies;
pub mod join_record;
pub mod leaving;
mod listing;
pub mod slots;
pub mod snapshots;
pub mod store;

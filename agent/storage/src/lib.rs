//! What an agent keeps on its disk.
//!
//! | module | job |
//! |---|---|
//! | [`access`] | the permissions of the data folder |
//! | `visitors` | which users may enter a component's directories |
//! | [`beneath`] | reaches paths where a service, a container or an import can have put a symbolic link |
//! | [`store`] | content-addressed blobs, and the journal of the core's records |
//! | [`reserve`] | space that is set aside, so that votes and leases are recorded on a full disk |
//! | [`slots`] | a directory for each version, and the switch between them |
//! | [`archive`] | the signed manifests of past releases |
//! | [`listing`] | lists directories |
//! | [`failures`] | recognises a missing file and a full disk |
//! | [`join_record`] | what `swell join` was told |
//! | [`leaving`] | the data folder of a machine that has left its fleet |
//!
//! # Invariants
//! - **A slot is visible only when it is complete.** Its index is written last and removed first.
//! - **Slots hold only what was released**, and at most a link to the state. Decrypted or rendered files are stored
//!   beside them, and are never served.
//! - **A file has hard links only in slots whose programs cannot write to it** (`slots/sharing.rs`, `slots/bulk.rs`).
//! - **Where others can write, the agent works only through a [`beneath::Handle`]**, and never uses the path again.
//! - **Whatever a vote or a lease must record goes into the journal, or through [`reserve`].**
//! - **Every new entry of the data directory must be listed in `leaving.rs`**, so that `swell leave` removes it.

pub mod access;
pub mod archive;
pub mod beneath;
pub mod failures;
pub mod join_record;
pub mod leaving;
pub mod listing;
pub mod reserve;
pub mod slots;
pub mod store;
pub mod visitors;

pub use groundswell_release::compression::LARGE_BYTES;
/// This much of the disk stays free beside a new version, for the journal, logs and other programs.
const RESERVE_BYTES: u64 = 64 << 20;

/// Runs `work` on tokio's pool for blocking calls.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> std::io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

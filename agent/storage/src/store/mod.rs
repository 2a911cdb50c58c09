//! Persistent storage: content-addressed blobs, and the journal of the core's records.

pub mod blobs;
mod content;
pub mod journal;

pub(crate) use content::open_regular;
pub use content::{ContentLocation, ContentLocator};

/// Whether the process ran out of descriptors or memory. That says nothing about the file, so it is never damage.
pub(crate) fn is_out_of_resources(error: &std::io::Error) -> bool {
    use rustix::io::Errno;
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
}

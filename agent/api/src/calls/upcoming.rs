//! The calls by which machines fetch a release while it is still being uploaded.

use std::time::Duration;

use groundswell_protocol::digest::Digest;

use super::{Call, Request};

/// A publisher repeats [`Upcoming`] this often until its upload ends.
pub const RENEWED_EVERY: Duration = Duration::from_secs(5);
/// After this long without one, the publisher has left.
pub const ABANDONED_AFTER: Duration = Duration::from_secs(20);

/// Says that a release is being uploaded to the caller. A publisher tells its agent, which tells its neighbours.
pub struct Upcoming {
    /// The signed manifest, in the codec's form.
    pub manifest: Vec<u8>,
}

impl Request for Upcoming {
    type Answer = ();
    const TIME_LIMIT: Duration = ABANDONED_AFTER;

    fn to_call(&self) -> Call {
        Call::Upcoming
    }

    fn bytes(&self) -> &[u8] {
        &self.manifest
    }
}

/// Gives the publisher's agent the piece hashes of a file, so that it can serve the file before it has all of it.
pub struct FileHashes {
    pub file: Digest,
    /// The hashes, one after the other.
    pub values: Vec<u8>,
}

impl Request for FileHashes {
    type Answer = ();
    /// They may have megabytes, and come over a slow line.
    const TIME_LIMIT: Duration = Duration::from_secs(300);

    fn to_call(&self) -> Call {
        Call::FileHashes { file: self.file }
    }

    fn bytes(&self) -> &[u8] {
        &self.values
    }
}

//! Reads what a built release has sealed, and for which machines. That needs no key.

use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::encryption::envelope::Header;
pub use groundswell_release::encryption::seals::{Seal, seals_of};

/// Returns the header of a release whose files are all encrypted.
pub(crate) fn encryption_header(release: &ReleaseDirectory) -> Option<Header> {
    seals_of(release).into_iter().find(|seal| seal.covers_all_files).map(|seal| seal.header)
}

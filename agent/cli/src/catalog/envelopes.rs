//! Reads what a built release has sealed, and for which machines. That needs no key.

use groundswell_protocol::identity::NodeId;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::encryption::envelope::{Envelope, Header};
use groundswell_release::encryption::release::KEYS_FILE;

/// The public part of one envelope in a release.
pub(crate) struct Seal {
    /// It holds the key of the whole release, and not a single secret.
    pub(crate) covers_all_files: bool,
    pub(crate) header: Header,
    pub(crate) recipients: Vec<NodeId>,
}

/// Returns the seals in a release. What cannot be read is left to other checks.
pub(crate) fn seals_of(release: &ReleaseDirectory) -> Vec<Seal> {
    let Ok(tree) = release.read_tree() else { return Vec::new() };
    let mut seals = Vec::new();
    for entry in tree.entries() {
        let path = entry.path.as_str();
        let covers_all_files = path == KEYS_FILE;
        if !covers_all_files && !path.ends_with(".secret") {
            continue;
        }
        let Ok(Some(content)) = release.read_file(&tree, path) else { continue };
        let Some(envelope) = Envelope::parse(&content) else { continue };
        let recipients = envelope.recipients().collect();
        seals.push(Seal { covers_all_files, header: envelope.binding.header, recipients });
    }
    seals
}

/// Returns the header of a release whose files are all encrypted.
pub(crate) fn encryption_header(release: &ReleaseDirectory) -> Option<Header> {
    seals_of(release).into_iter().find(|seal| seal.covers_all_files).map(|seal| seal.header)
}

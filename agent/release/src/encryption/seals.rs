//! Reads what a built release has sealed, and for which machines. That needs no key.

use groundswell_protocol::identity::NodeId;

use super::envelope::{Envelope, Header};
use super::release::KEYS_FILE;
use crate::directory::ReleaseDirectory;

/// The public part of one envelope in a release.
pub struct Seal {
    /// It holds the key of the whole release, and not a single secret.
    pub covers_all_files: bool,
    pub header: Header,
    pub recipients: Vec<NodeId>,
}

/// Returns the seals in a release. What cannot be read is left to other checks.
pub fn seals_of(release: &ReleaseDirectory) -> Vec<Seal> {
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

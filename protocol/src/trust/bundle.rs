//! Releases of several components that go live in order, and go back together.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::manifest::{Manifest, ReleaseOrder};
use super::names::ComponentName;
use crate::bounds::MANIFEST_LIST_MAX;
use crate::digest::Digest;

/// The same in the manifest of each part. The parts must pin one census and list the same rings.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Bundle {
    /// Random. The jury is drawn from it, so that the same jurors judge all parts.
    pub id: Digest,
    /// In the order in which they go live.
    pub parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Part {
    pub component: ComponentName,
    pub order: ReleaseOrder,
}

impl Bundle {
    pub fn position(&self, manifest: &Manifest) -> Option<usize> {
        self.parts
            .iter()
            .position(|part| part.component == manifest.component && part.order == manifest.order)
    }

    pub(super) fn is_valid_in(&self, manifest: &Manifest) -> bool {
        let is_new = |(index, part): (usize, &Part)| {
            part.component.is_valid()
                && self.parts[..index].iter().all(|other| other.component != part.component)
        };
        (2..=MANIFEST_LIST_MAX).contains(&self.parts.len())
            && self.parts.iter().enumerate().all(is_new)
            && self.position(manifest).is_some()
    }
}

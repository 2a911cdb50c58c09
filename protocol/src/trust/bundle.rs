//! Releases of several components that go live in order, and go back together.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::manifest::{Manifest, ReleaseOrder};
use super::names::ComponentName;
use crate::bounds::{MANIFEST_LIST_MAX, SCOPE_ENVIRONMENTS_MAX};
use crate::digest::Digest;
use crate::wire::codec;

/// The same in the manifest of each part. The parts must pin one census and list the same rings.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Bundle {
    /// Random: see [`Self::id_for`]. The jury is drawn from it, so that the same jurors judge all parts.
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
    /// Makes an id whose second half proves which environments the parts are for. A key that is limited to others can
    /// then neither stop the bundle nor pose as one of its parts.
    pub fn id_for(random: Digest, parts: &[&Manifest]) -> Digest {
        if parts.iter().any(|part| part.select.rings.is_empty()) {
            return random;
        }
        marked(random, &parts.iter().flat_map(|part| &part.select.rings).collect())
    }

    /// Whether its id proves that all parts are for some of these environments.
    pub(super) fn is_within(&self, environments: &[String]) -> bool {
        let environments = environments.iter().take(SCOPE_ENVIRONMENTS_MAX).enumerate();
        (1..1_usize << environments.len()).any(|choice| {
            let chosen = environments.clone().filter(|(index, _)| choice >> index & 1 == 1);
            marked(self.id, &chosen.map(|(_, name)| name).collect()) == self.id
        })
    }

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

/// Replaces the second half of an id with a digest of its first half and the environments.
fn marked(mut id: Digest, environments: &BTreeSet<&String>) -> Digest {
    const HALF: usize = 16;
    let names: Vec<String> = environments.iter().copied().cloned().collect();
    let mark = Digest::of_parts("groundswell 2026 bundle", &[&id.0[..HALF], &codec::encode(&names)]);
    id.0[HALF..].copy_from_slice(&mark.0[..HALF]);
    id
}

//! A release with a build for each platform. A machine fetches only its own.
//!
//! The manifest's fixed fields describe the first build. A node works with [`Manifest::for_platform`], in which they
//! describe its own, so nothing else in the core knows of platforms.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::manifest::{DeltaOffer, Manifest};
use super::names::is_label;
use crate::bounds::{BUILDS_MAX, MANIFEST_LIST_MAX};
use crate::digest::Digest;

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Builds {
    /// The platform of the build in the manifest's fixed fields.
    pub first: String,
    pub others: Vec<Build>,
}

/// The files for one platform. The fields mean what they do in a [`Manifest`].
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Build {
    /// Such as `amd64` or `arm/v7`. Empty for a release that is the same on all machines.
    pub platform: String,
    pub tree: Digest,
    pub index_bytes: u64,
    pub bytes: u64,
    pub deltas: Vec<DeltaOffer>,
}

impl Builds {
    pub fn platforms(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.first).chain(self.others.iter().map(|build| &build.platform))
    }

    pub(super) fn is_valid(&self) -> bool {
        let is_new = |(index, name): (usize, &String)| {
            is_label(name) && self.platforms().take(index).all(|other| other != name)
        };
        self.others.len() < BUILDS_MAX
            && self.platforms().enumerate().all(is_new)
            && self.others.iter().all(|build| build.deltas.len() <= MANIFEST_LIST_MAX)
    }
}

impl Manifest {
    /// At least one.
    pub fn all_builds(&self) -> Vec<Build> {
        let first = Build {
            platform: self.builds.as_ref().map(|builds| builds.first.clone()).unwrap_or_default(),
            tree: self.tree,
            index_bytes: self.index_bytes,
            bytes: self.bytes,
            deltas: self.deltas.clone(),
        };
        std::iter::once(first).chain(self.other_builds().iter().cloned()).collect()
    }

    pub fn other_builds(&self) -> &[Build] {
        self.builds.as_ref().map_or(&[], |builds| &builds.others)
    }

    /// Those of all builds.
    pub fn trees(&self) -> impl Iterator<Item = Digest> {
        std::iter::once(self.tree).chain(self.other_builds().iter().map(|build| build.tree))
    }

    /// The same terms with other files.
    #[must_use]
    pub fn with_builds(&self, first: Build, others: Vec<Build>) -> Self {
        let Build { platform, tree, index_bytes, bytes, deltas } = first;
        let builds = (!platform.is_empty()).then_some(Builds { first: platform, others });
        Self { tree, index_bytes, bytes, deltas, builds, ..self.clone() }
    }

    /// The manifest with that platform's build first. It is not what was signed. `None` if there is no such build.
    pub fn for_platform(&self, platform: &str) -> Option<Self> {
        let mut all = self.all_builds();
        let own = all.iter().position(|build| build.platform == platform || build.platform.is_empty())?;
        Some(self.with_builds(all.remove(own), all))
    }
}

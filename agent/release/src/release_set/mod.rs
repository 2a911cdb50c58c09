//! What is shown, signed and published in one go: a release, or a bundle of the releases of several components.
//!
//! A bundle's directory has the folder `parts`, with a release directory for each part that is named like its component.

mod combine;
mod order;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};

use groundswell_protocol::trust::bundle::Bundle;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;

use crate::directory::{PARTS_DIRECTORY, ReleaseDirectory, bundle_among};
use crate::disk::NewDirectory;
use crate::problem::Problem;
pub use combine::{Combined, combine};

const CANNOT_COMBINE: &str = "cannot make the bundle";

/// A release or a whole bundle on disk.
#[derive(Clone, Debug)]
pub struct ReleaseSet {
    path: PathBuf,
    /// The releases in the order in which they go live. There is at least one.
    releases: Vec<ReleaseDirectory>,
}

impl ReleaseSet {
    /// Opens a release or a bundle. Checks that a bundle is whole, but no signatures.
    pub fn open(path: &Path) -> Result<Self, Problem> {
        let parts = path.join(PARTS_DIRECTORY);
        if !parts.is_dir() || ReleaseDirectory::is_at(path) {
            return Ok(ReleaseDirectory::open(path)?.into());
        }
        let damaged = |why: String| {
            let todo = "get an undamaged copy, or make it again with `swell release bundle`";
            Problem::bad_input(format!("cannot use the bundle {}", path.display()), why, todo)
        };
        let entries = fs::read_dir(&parts).map_err(|error| Problem::reading(&parts, &error))?;
        let bundle =
            bundle_among(entries).ok_or_else(|| damaged("none of its parts can be read".to_owned()))?;

        let mut releases: Vec<ReleaseDirectory> = Vec::new();
        for (index, part) in bundle.parts.iter().enumerate() {
            let name = &part.component;
            let release = ReleaseDirectory::open(&part_path(path, name))
                .map_err(|problem| damaged(format!("its part {name} cannot be read: {}", problem.why)))?;
            let manifest = release.manifest();
            if manifest.bundle.as_ref() != Some(&bundle) || bundle.position(manifest) != Some(index) {
                return Err(damaged("its parts come from different bundles".to_owned()));
            }
            if let Some(why) = releases.first().and_then(|first| mismatch(first, &release)) {
                return Err(damaged(why));
            }
            releases.push(release);
        }
        Ok(Self { path: path.to_owned(), releases })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn releases(&self) -> &[ReleaseDirectory] {
        &self.releases
    }

    pub fn releases_mut(&mut self) -> &mut [ReleaseDirectory] {
        &mut self.releases
    }

    pub fn manifests(&self) -> impl Iterator<Item = &Manifest> {
        self.releases.iter().map(|release| release.manifest().as_ref())
    }

    /// Returns the bundle that the releases form; `None` for a single release, even if that is a part of a bundle.
    pub fn bundle(&self) -> Option<&Bundle> {
        self.releases.get(1)?.manifest().bundle.as_ref()
    }

    /// Names the releases in order, like `schema 12, then web 2.0`.
    pub fn name(&self) -> String {
        let names: Vec<String> = self.manifests().map(name_of).collect();
        names.join(", then ")
    }

    /// Makes a copy in a new directory, atomically.
    pub fn copy_to(&self, out: &Path) -> Result<(), Problem> {
        let pending = NewDirectory::begin(out)?;
        for release in &self.releases {
            let folder = if self.bundle().is_some() {
                part_path(pending.path(), &release.manifest().component)
            } else {
                pending.path().to_owned()
            };
            release.copy_into(&folder, release.signed())?;
            release.write_lent_chunks(&folder)?;
        }
        pending.finish()
    }
}

impl From<ReleaseDirectory> for ReleaseSet {
    fn from(release: ReleaseDirectory) -> Self {
        Self { path: release.path().to_owned(), releases: vec![release] }
    }
}

fn part_path(bundle: &Path, component: &ComponentName) -> PathBuf {
    bundle.join(PARTS_DIRECTORY).join(component.as_str())
}

fn name_of(manifest: &Manifest) -> String {
    format!("{} {}", manifest.component, manifest.version)
}

/// Why two releases cannot be parts of one bundle.
fn mismatch(release: &ReleaseDirectory, other: &ReleaseDirectory) -> Option<String> {
    let first = release.manifest();
    let second = other.manifest();
    let a = name_of(first);
    let b = name_of(second);
    let rings = |manifest: &Manifest| -> Vec<String> {
        manifest.plan.rings.iter().map(|ring| ring.name.clone()).collect()
    };
    if release.fleet() != other.fleet() {
        Some(format!("{a} and {b} belong to different fleets"))
    } else if first.census != second.census {
        Some(format!("{a} and {b} are for different machines: the members changed between the two builds"))
    } else if rings(first) != rings(second) {
        Some(format!("{a} has the environments {:?}, and {b} has {:?}", rings(first), rings(second)))
    } else if first.plan.lane != second.plan.lane {
        Some(format!(
            "{a} has the lane {}, and {b} has {}",
            first.plan.lane.as_str(),
            second.plan.lane.as_str()
        ))
    } else {
        None
    }
}

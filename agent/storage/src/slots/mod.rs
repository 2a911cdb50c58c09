//! Stores the versions of each component on disk, and switches between them atomically.
//!
//! The entry points are [`Slots`] and, per component, [`Component`]. On disk:
//!
//! ```text
//! DIRECTORY/NAME/active, previous, anchor     symbolic links into slots/
//! DIRECTORY/NAME/slots/0123456789abcdef/      a slot: the files of the tree with this digest prefix
//! DIRECTORY/NAME/slots/0123456789abcdef.tree  its index; written last, removed first: it marks the slot complete
//! DIRECTORY/NAME/slots/staging-…, trash-…     being built, being removed; swept when the component is opened
//! DIRECTORY/NAME/kept/                        what programs wrote into slots that are gone or were restored
//! ```
//!
//! # Guarantees across crashes and power failures
//! - A slot is visible only when all its files are verified and synced.
//! - A link is absent or points to a complete slot. It is replaced by a rename, and synced before success is reported.
//! - A linked slot is never removed.
//!
//! Every call may block, staging for a long time, but staging never delays a switch. The journal's lock, taken earlier,
//! keeps other agents out of the directory. The core decides which version is active, and `service` runs it.

mod bulk;
mod changes;
mod component;
mod disk;
mod error;
mod inventory;
mod layout;
mod new_files;
mod opening;
mod restoring;
mod salvage;
pub mod scratch;
mod seal;
mod sharing;
mod staging;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::store::ContentLocation;
use groundswell_protocol::bounds::COMPONENTS_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::parallel;

pub use changes::Changes;
pub use component::{Component, Slot};
pub use error::{SlotError, StageError};
pub use inventory::ChunkLocation;
pub use new_files::{NewFile, NewFiles, Progress};
pub use sharing::{FileAccess, SHARED_BYTES_MIN, Sharing};
pub use staging::{DeltaSource, Staged, StagingSource};

/// The slots of all components.
#[derive(Debug)]
pub struct Slots {
    directory: PathBuf,
    components: Mutex<BTreeMap<ComponentName, Component>>,
}

impl Slots {
    /// Opens or creates the directory of all components. Its parent must exist.
    pub fn open(directory: &Path) -> Result<Self, SlotError> {
        disk::ensure_directory(directory).map_err(SlotError::disk("make", directory))?;
        Ok(Self { directory: directory.to_owned(), components: Mutex::default() })
    }

    /// A component's slots. The first call for a name removes leftovers and reads the indexes. `name` must be a valid
    /// [`ComponentName`].
    pub fn component(&self, name: &str) -> Result<Component, SlotError> {
        let name =
            ComponentName::new(name).map_err(|error| SlotError::Name { name: name.to_owned(), error })?;
        let mut components = self.lock();
        if let Some(component) = components.get(&name) {
            return Ok(component.clone());
        }
        if components.len() >= COMPONENTS_MAX {
            return Err(SlotError::TooMany);
        }
        let component = opening::open(&name, self.directory.join(name.as_str()))?;
        components.insert(name, component.clone());
        Ok(component)
    }

    /// Scans the slots of all opened components.
    pub fn scan_for_changes(&self) {
        for component in self.opened() {
            component.scan_for_changes();
        }
    }

    /// Scans only their active slots, which are those that programs run in.
    pub fn scan_active_for_changes(&self) {
        for component in self.opened() {
            component.scan_active_for_changes();
        }
    }

    /// Changes in the active slots, as of the last scan.
    #[must_use]
    pub fn changes(&self) -> Vec<(ComponentName, Digest, Arc<Changes>)> {
        let changes_of = |component: &Component| {
            let (tree, changes) = component.active_changes().filter(|(_, changes)| !changes.is_empty())?;
            Some((component.name().clone(), tree, changes))
        };
        self.opened().iter().filter_map(changes_of).collect()
    }

    /// Whether a chunk is in any slot of any component opened so far. May read files.
    #[must_use]
    pub fn holds_chunk(&self, digest: &Digest) -> bool {
        self.opened().iter().any(|component| component.holds_chunk(digest))
    }

    /// Finds a chunk in the slots of all opened components.
    #[must_use]
    pub fn locate_chunk(&self, digest: &Digest) -> Option<ChunkLocation> {
        self.opened().iter().find_map(|component| component.locate_chunk(digest))
    }

    /// Returns those of `chunks` that [`Self::locate_chunk`] does not find.
    #[must_use]
    pub fn lacking_chunks(&self, chunks: &[Digest]) -> Vec<Digest> {
        let inventories: Vec<_> = self.opened().iter().flat_map(Component::inventories).collect();
        let Ok(lacking) = parallel::map_small(chunks, |chunk| {
            let is_here = inventories.iter().any(|inventory| inventory.locate(chunk).is_some());
            Ok::<_, Infallible>((!is_here).then_some(*chunk))
        });
        lacking.into_iter().flatten().collect()
    }

    /// Finds a chunk or a tree's index: all that another machine needs to build a version that is here.
    #[must_use]
    pub fn locate_blob(&self, digest: &Digest) -> Option<ChunkLocation> {
        let index = || self.opened().iter().find_map(|component| component.locate_index(digest));
        self.locate_chunk(digest).or_else(index)
    }

    /// Finds the unchanged files with this content, if they have at least [`SHARED_BYTES_MIN`].
    #[must_use]
    pub fn find_files(&self, digest: &Digest) -> Vec<PathBuf> {
        let components = self.opened();
        let inventories = components.iter().flat_map(Component::inventories);
        inventories.filter_map(|inventory| inventory.find_file(digest)).collect()
    }

    /// Finds one of those files.
    #[must_use]
    pub fn locate_file(&self, digest: &Digest) -> Option<ContentLocation> {
        let path = self.find_files(digest).into_iter().next()?;
        let bytes = path.metadata().ok()?.len();
        Some(ContentLocation { path, offset: 0, bytes })
    }

    /// Returns how much of the disk new versions may take.
    pub fn usable_bytes(&self) -> Result<u64, SlotError> {
        Ok(staging::free_bytes(&self.directory)?.saturating_sub(crate::RESERVE_BYTES))
    }

    /// A chunk's bytes from any slot of any component opened so far, verified.
    #[must_use]
    pub fn read_chunk(&self, digest: &Digest) -> Option<Vec<u8>> {
        self.opened().iter().find_map(|component| component.read_chunk(digest))
    }

    /// The encoding of a tree that is in a slot of any component opened so far, verified.
    #[must_use]
    pub fn read_index(&self, tree: &Digest) -> Option<Vec<u8>> {
        self.opened().iter().find_map(|component| component.read_index(tree))
    }

    /// The components that were opened so far.
    #[must_use]
    pub fn opened(&self) -> Vec<Component> {
        self.lock().values().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ComponentName, Component>> {
        self.components.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;

//! One component's slots: switches the `active`, `previous` and `anchor` links, removes unused slots and looks up
//! chunks.
//!
//! A slot is a directory with the files of one version. It is named by the digest of its *tree*, the index of those
//! files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Instant;

use groundswell_delta::{ChunkRef, EntryKind, TREE_ENCODING_BYTES_MAX, Tree, verify};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;

use super::disk;
use super::error::SlotError;
use super::inventory::{ChunkLocation, Inventory};
use super::layout::{Layout, SlotLink, short_name};
use groundswell_release::tree_files::Directory;

/// A complete slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slot {
    pub tree: Digest,
    /// The real directory, not a link, so that it stays valid after a switch.
    pub path: PathBuf,
}

/// The slots of one component. Clones share them.
#[derive(Clone, Debug)]
pub struct Component(pub(super) Arc<SharedSlots>);

#[derive(Debug)]
pub(super) struct SharedSlots {
    pub(super) name: ComponentName,
    pub(super) layout: Layout,
    pub(super) state: Mutex<SlotsState>,
    /// Held while a slot is built: one at a time.
    pub(super) staging: Mutex<()>,
}

#[derive(Debug, Default)]
pub(super) struct SlotsState {
    /// Complete slots by short name.
    pub(super) complete: BTreeMap<String, Arc<Inventory>>,
    /// The slot that a delta is being applied to.
    pub(super) in_use: Option<Digest>,
    /// The active slot, if repaired files are waiting for its next activation.
    pub(super) prepared: Option<Digest>,
    /// The slots from which commands run.
    pub(super) held: Vec<Weak<Digest>>,
}

impl Component {
    #[must_use]
    pub fn name(&self) -> &ComponentName {
        &self.0.name
    }

    /// The slot to run.
    #[must_use]
    pub fn active(&self) -> Option<Slot> {
        self.linked(SlotLink::Active)
    }

    /// The slot that was active before. After a revert it is the active one itself.
    #[must_use]
    pub fn previous(&self) -> Option<Slot> {
        self.linked(SlotLink::Previous)
    }

    /// The newest slot that completed fleet-wide.
    #[must_use]
    pub fn anchor(&self) -> Option<Slot> {
        self.linked(SlotLink::Anchor)
    }

    /// Whether a complete slot holds the tree, and nobody has deleted its directory.
    #[must_use]
    pub fn has(&self, tree: &Digest) -> bool {
        self.require_inventory(tree).is_ok()
    }

    /// The size of a tree's files, if a complete slot holds it.
    #[must_use]
    pub fn bytes(&self, tree: &Digest) -> Option<u64> {
        self.inventory(tree).map(|inventory| inventory.bytes)
    }

    /// All complete slots, in no particular order.
    #[must_use]
    pub fn slots(&self) -> Vec<Slot> {
        self.lock().complete.values().map(|inventory| slot_of(inventory)).collect()
    }

    /// Durably switches to a staged tree; the active slot becomes `previous`. If the tree is already active, only
    /// applies repairs prepared by [`restore`](Self::restore). See [`SlotError`] for the state after a failure.
    pub fn activate(&self, tree: &Digest) -> Result<PathBuf, SlotError> {
        self.apply_pending_repair(tree)?;
        let state = self.lock();
        let target = self.require(&state, tree)?;
        let active = self.linked_in(&state, SlotLink::Active);
        if let Some(active) = active.filter(|active| active.tree != *tree) {
            self.set_link(SlotLink::Previous, &active.tree)?;
        }
        self.set_link(SlotLink::Active, tree)?;
        Ok(target.path.clone())
    }

    /// Durably switches back to the previous slot, or else the anchor. Idempotent, and needs no network.
    pub fn revert(&self) -> Result<Slot, SlotError> {
        let Some(target) = self.previous().or_else(|| self.anchor()) else {
            return Err(SlotError::NothingToRevertTo { component: self.0.name.to_string() });
        };
        self.revert_to(&target.tree)?;
        Ok(target)
    }

    /// Durably switches back to a tree, leaving `previous` unchanged. The slot is not verified or restored: its program
    /// ran well with those files, and keeps its data.
    pub fn revert_to(&self, tree: &Digest) -> Result<PathBuf, SlotError> {
        let state = self.lock();
        let target = self.require(&state, tree)?;
        self.set_link(SlotLink::Active, tree)?;
        let changes = target.changes();
        if !changes.is_empty() {
            tracing::warn!(
                component = %self.0.name,
                version = tree.short(),
                "This version runs again in the directory that its program has changed: {}.",
                changes.describe()
            );
        }
        Ok(target.path.clone())
    }

    /// Removes the `active` link, for when no version may run. The slots stay.
    pub fn deactivate(&self) -> Result<(), SlotError> {
        let _state = self.lock();
        let link = self.0.layout.link(SlotLink::Active);
        disk::remove(&link)
            .and_then(|()| disk::sync_directory(&self.0.layout.directory))
            .map_err(SlotError::disk("remove", &link))
    }

    /// Lets a clean-up remove the previous slot, provided that this tree is still the active one.
    pub fn give_up_previous(&self, active: &Digest) -> Result<(), SlotError> {
        let state = self.lock();
        if self.linked_in(&state, SlotLink::Active).is_none_or(|slot| slot.tree != *active) {
            return Ok(());
        }
        self.set_link(SlotLink::Previous, active)
    }

    /// Durably makes a staged tree the anchor.
    pub fn set_anchor(&self, tree: &Digest) -> Result<(), SlotError> {
        let state = self.lock();
        self.require(&state, tree)?;
        self.set_link(SlotLink::Anchor, tree)
    }

    /// Keeps a slot from being removed, for as long as the returned value lives.
    #[must_use]
    pub fn hold(&self, tree: Digest) -> Arc<Digest> {
        let hold = Arc::new(tree);
        let mut state = self.lock();
        state.held.retain(|earlier| earlier.strong_count() > 0);
        state.held.push(Arc::downgrade(&hold));
        hold
    }

    /// The trees that [`Self::hold`] keeps at present.
    #[must_use]
    pub fn held_trees(&self) -> Vec<Digest> {
        self.lock().held_trees()
    }

    /// Removes unused slots and returns the bytes freed. Spares those that are linked, held, in `keep`, staged after
    /// `listed_at` (when `keep` was computed), or the base of a running delta. After a failure, the next open removes
    /// the remains.
    pub fn remove_unused(&self, keep: &[Digest], listed_at: Instant) -> Result<u64, SlotError> {
        let unused = self.unused_slots(&self.lock(), keep, listed_at);
        // Outside the lock, since it reads files.
        for inventory in &unused {
            self.salvage_changes(inventory);
        }

        // A slot may have come into use meanwhile, so only those go that are still unused.
        let mut state = self.lock();
        let mut trash = Vec::new();
        let mut bytes = 0;
        for inventory in self.unused_slots(&state, keep, listed_at) {
            if unused.iter().any(|seen| Arc::ptr_eq(seen, &inventory)) {
                let short = short_name(&inventory.tree);
                state.complete.remove(&short);
                bytes += inventory.bytes;
                trash.push(self.discard(&short)?);
            }
        }
        drop(state);
        for path in trash {
            disk::remove(&path).map_err(SlotError::disk("remove", &path))?;
        }
        Ok(bytes)
    }

    /// Returns the size of the slots that are neither linked nor in use, which is the most that a clean-up can free.
    #[must_use]
    pub fn spare_bytes(&self) -> u64 {
        self.unused_slots(&self.lock(), &[], Instant::now()).iter().map(|inventory| inventory.bytes).sum()
    }

    fn unused_slots(&self, state: &SlotsState, keep: &[Digest], listed_at: Instant) -> Vec<Arc<Inventory>> {
        let mut kept: BTreeSet<String> = keep.iter().chain(&state.in_use).map(short_name).collect();
        kept.extend(state.held_trees().iter().map(short_name));
        kept.extend(SlotLink::ALL.into_iter().filter_map(|link| self.0.layout.read_link(link)));
        let complete = state.complete.iter();
        let unused = complete.filter(|(short, slot)| !kept.contains(*short) && slot.since <= listed_at);
        unused.map(|(_, inventory)| Arc::clone(inventory)).collect()
    }

    /// Compares every file of a slot with its tree. On a mismatch, [`SlotError::Changed`] names the first difference
    /// and the slot is no longer complete, even if active. Staging it again replaces its files.
    pub fn verify(&self, tree: &Digest) -> Result<(), SlotError> {
        let index = self.tree(tree)?;
        let path = self.require(&self.lock(), tree)?.path.clone();
        let compared = Directory::open(&path)
            .map_err(groundswell_delta::VerifyError::List)
            .and_then(|files| verify(&index, &files));
        compared.map_err(|error| {
            self.lock().complete.remove(&short_name(tree));
            SlotError::Changed { component: self.0.name.to_string(), tree: *tree, error }
        })
    }

    /// Reads the index of a complete slot.
    pub fn tree(&self, tree: &Digest) -> Result<Tree, SlotError> {
        self.require(&self.lock(), tree)?;
        let path = self.0.layout.index(&short_name(tree));
        read_tree(&path)
            .and_then(|(found, index)| {
                if found == *tree { Ok(index) } else { Err(io::Error::other("it is of another version")) }
            })
            .map_err(SlotError::disk("read", &path))
    }

    /// Reads and verifies a tree's encoding, if a complete slot holds that tree.
    pub(super) fn read_index(&self, tree: &Digest) -> Option<Vec<u8>> {
        let encoding = read_encoding(&self.locate_index(tree)?.path).ok()?;
        (Digest::of(&encoding) == *tree).then_some(encoding)
    }

    /// Finds the file with a tree's encoding, if a complete slot holds that tree.
    pub(super) fn locate_index(&self, tree: &Digest) -> Option<ChunkLocation> {
        if !self.has(tree) {
            return None;
        }
        let path = self.0.layout.index(&short_name(tree));
        let bytes = u32::try_from(path.metadata().ok()?.len()).ok()?;
        Some(ChunkLocation { path, offset: 0, bytes })
    }

    /// Finds a chunk in any complete slot.
    #[must_use]
    pub fn locate_chunk(&self, digest: &Digest) -> Option<ChunkLocation> {
        self.inventories().iter().find_map(|inventory| inventory.locate(digest))
    }

    /// Returns those of `chunks` that the tree's slot can supply.
    #[must_use]
    pub fn chunks_in_slot(&self, tree: &Digest, chunks: &BTreeSet<Digest>) -> Vec<Digest> {
        let Some(inventory) = self.inventory(tree) else { return Vec::new() };
        chunks.iter().filter(|chunk| inventory.locate(chunk).is_some()).copied().collect()
    }

    /// A chunk's bytes from a complete slot, verified.
    #[must_use]
    pub fn read_chunk(&self, digest: &Digest) -> Option<Vec<u8>> {
        self.inventories().iter().find_map(|inventory| inventory.read(digest))
    }

    /// The chunks of a tree that are in no complete slot, each once, in the tree's order.
    #[must_use]
    pub fn missing_chunks(&self, tree: &Tree) -> Vec<ChunkRef> {
        let inventories = self.inventories();
        let mut seen = BTreeSet::new();
        let mut missing = Vec::new();
        for entry in tree.entries() {
            let EntryKind::File { chunks, .. } = &entry.kind else { continue };
            for chunk in chunks {
                let digest = Digest(*chunk.digest.as_bytes());
                let is_here = || inventories.iter().any(|inventory| inventory.locate(&digest).is_some());
                if seen.insert(digest) && !is_here() {
                    missing.push(*chunk);
                }
            }
        }
        missing
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, SlotsState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn inventory(&self, tree: &Digest) -> Option<Arc<Inventory>> {
        self.lock().get(tree).cloned()
    }

    /// Returns the inventory of a complete slot whose directory still exists.
    pub(super) fn require_inventory(&self, tree: &Digest) -> Result<Arc<Inventory>, SlotError> {
        let found = self.inventory(tree).filter(|inventory| inventory.path.is_dir());
        found.ok_or_else(|| SlotError::NotHere { component: self.0.name.to_string(), tree: *tree })
    }

    /// Whether a chunk is in a complete slot. May read files, unlike [`locate_chunk`](Self::locate_chunk).
    #[must_use]
    pub fn holds_chunk(&self, digest: &Digest) -> bool {
        self.inventories().iter().any(|inventory| inventory.holds(digest))
    }

    pub(super) fn inventories(&self) -> Vec<Arc<Inventory>> {
        self.lock().complete.values().cloned().collect()
    }

    /// Does what [`Self::require_inventory`] does, for a caller that holds the lock.
    fn require<'a>(&self, state: &'a SlotsState, tree: &Digest) -> Result<&'a Inventory, SlotError> {
        let found = state.get(tree).filter(|inventory| inventory.path.is_dir());
        found
            .map(Arc::as_ref)
            .ok_or_else(|| SlotError::NotHere { component: self.0.name.to_string(), tree: *tree })
    }

    fn linked(&self, link: SlotLink) -> Option<Slot> {
        self.linked_in(&self.lock(), link)
    }

    fn linked_in(&self, state: &SlotsState, link: SlotLink) -> Option<Slot> {
        let short = self.0.layout.read_link(link)?;
        state.complete.get(&short).filter(|inventory| inventory.path.is_dir()).map(|found| slot_of(found))
    }

    fn set_link(&self, link: SlotLink, tree: &Digest) -> Result<(), SlotError> {
        let layout = &self.0.layout;
        let path = layout.link(link);
        disk::replace_symlink(&path, &layout.new_link(link), &Layout::link_target(&short_name(tree)))
            .map_err(SlotError::disk("switch", &path))
    }

    /// Marks a slot incomplete and renames it for deletion. Returns the new path.
    pub(super) fn discard(&self, short: &str) -> Result<PathBuf, SlotError> {
        let layout = &self.0.layout;
        let slot = layout.slot(short);
        let index = layout.index(short);
        let trash = layout.trash(short);
        disk::remove(&index)
            .and_then(|()| disk::rename(&slot, &trash))
            .and_then(|()| disk::sync_directory(&layout.slots))
            .map_err(SlotError::disk("remove", &slot))?;
        Ok(trash)
    }
}

impl SlotsState {
    fn held_trees(&self) -> Vec<Digest> {
        self.held.iter().filter_map(Weak::upgrade).map(|tree| *tree).collect()
    }

    fn get(&self, tree: &Digest) -> Option<&Arc<Inventory>> {
        self.complete.get(&short_name(tree)).filter(|inventory| inventory.tree == *tree)
    }
}

fn slot_of(inventory: &Inventory) -> Slot {
    Slot { tree: inventory.tree, path: inventory.path.clone() }
}

/// Reads an untrusted index file, and returns its digest and tree.
pub(super) fn read_tree(path: &Path) -> io::Result<(Digest, Tree)> {
    let bytes = read_encoding(path)?;
    let tree = Tree::decode(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok((Digest::of(&bytes), tree))
}

fn read_encoding(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(TREE_ENCODING_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

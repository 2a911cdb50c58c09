//! Restores a slot to its released content after a program has changed it.
//!
//! Only differing files are rebuilt, and the replaced ones are salvaged. For the active slot the new files wait in the
//! staging directory until the version is activated again.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};

use groundswell_delta::{ChunkRef, Entry, EntryKind, Private, Tree, TreePath, build_from_chunks};
use groundswell_protocol::digest::Digest;

use super::changes::Changes;
use super::component::Component;
use super::disk::{self, DiskStep, step};
use super::error::{SlotError, StageError};
use super::inventory::Inventory;
use super::layout::short_name;
use super::new_files::NewFiles;
use super::salvage::{self, SalvageFolder};
use super::staging::check_space;
use crate::beneath::Handle;
use groundswell_release::tree_files::Directory;

impl Component {
    /// Scans all complete slots.
    pub fn scan_for_changes(&self) -> Vec<(Digest, Arc<Changes>)> {
        self.inventories().iter().filter_map(|inventory| self.scan_or_log(inventory)).collect()
    }

    pub(super) fn scan_active_for_changes(&self) {
        if let Some(inventory) = self.active().and_then(|active| self.inventory(&active.tree)) {
            self.scan_or_log(&inventory);
        }
    }

    fn scan_or_log(&self, inventory: &Inventory) -> Option<(Digest, Arc<Changes>)> {
        match self.scan_slot(inventory) {
            Ok(changes) => Some((inventory.tree, changes)),
            Err(error) => {
                tracing::debug!(component = %self.0.name, slot = %inventory.path.display(), %error, "Could not scan a slot.");
                None
            }
        }
    }

    /// Returns the active tree, and the changes that the last scan found in its slot.
    #[must_use]
    pub fn active_changes(&self) -> Option<(Digest, Arc<Changes>)> {
        let active = self.active()?;
        let inventory = self.inventory(&active.tree)?;
        Some((active.tree, inventory.changes()))
    }

    pub(super) fn scan_slot(&self, inventory: &Inventory) -> Result<Arc<Changes>, SlotError> {
        let tree = self.tree(&inventory.tree)?;
        let index = self.0.layout.index(&short_name(&inventory.tree));
        inventory.scan(&index, &tree).map_err(SlotError::disk("read", &inventory.path))
    }

    /// The chunks to fetch before a slot can be restored: those of changed files that no slot has.
    pub fn lost_chunks(&self, tree: &Digest) -> Result<Vec<ChunkRef>, SlotError> {
        let inventory = self.require_inventory(tree)?;
        let changes = self.scan_slot(&inventory)?;
        let index = self.tree(tree)?;
        let mut seen = BTreeSet::new();
        let mut lost = Vec::new();
        for entry in changes.altered.iter().filter_map(|path| index.get(path)) {
            let EntryKind::File { chunks, .. } = &entry.kind else { continue };
            for chunk in chunks {
                let digest = Digest(*chunk.digest.as_bytes());
                if seen.insert(digest) && self.read_chunk(&digest).is_none() {
                    lost.push(*chunk);
                }
            }
        }
        Ok(lost)
    }

    /// Ensures that a staged version has its released files when next activated. `blobs` supplies chunks that are in no
    /// slot; restoring fails if it returns `None`.
    pub fn restore(
        &self,
        tree: &Digest,
        blobs: &dyn Fn(&Digest) -> io::Result<Option<Vec<u8>>>,
    ) -> Result<(), StageError> {
        let _one_at_a_time = self.0.staging.lock().unwrap_or_else(PoisonError::into_inner);
        let inventory = self.require_inventory(tree)?;
        let changes = self.scan_slot(&inventory)?;
        if changes.is_empty() {
            return Ok(());
        }

        if let Err(error) = self.prepare(&inventory, &changes, blobs) {
            // Report the original error. Leftovers are removed at the next start.
            let _ = disk::remove(&self.0.layout.staging(&short_name(tree)));
            return Err(error);
        }
        if self.active().is_some_and(|active| active.tree == *tree) {
            self.lock().prepared = Some(*tree);
            return Ok(());
        }
        Ok(self.apply_repair(&inventory)?)
    }

    /// Rebuilds the changed files in the staging directory.
    fn prepare(
        &self,
        inventory: &Inventory,
        changes: &Changes,
        blobs: &dyn Fn(&Digest) -> io::Result<Option<Vec<u8>>>,
    ) -> Result<(), StageError> {
        let part = subtree(&self.tree(&inventory.tree)?, &changes.altered)?;
        check_space(&self.0.layout.slots, part.bytes())?;
        let staging = self.0.layout.staging(&short_name(&inventory.tree));
        let failed = || SlotError::disk("make", &staging);
        disk::remove(&staging).and_then(|()| disk::ensure_directory(&staging)).map_err(failed())?;
        let ignore_progress = |_| ControlFlow::Continue(());
        let mut files = NewFiles::new(Directory::open(&staging).map_err(failed())?, &ignore_progress);
        build_from_chunks(&part, &mut self.chunk_reader(blobs), &mut files)?;
        files.complete().map_err(SlotError::disk("sync", &staging))?;
        Ok(())
    }

    /// Whether the next activation will replace files of this version.
    pub fn has_pending_repair(&self, tree: &Digest) -> bool {
        self.lock().prepared == Some(*tree)
    }

    pub(super) fn apply_pending_repair(&self, tree: &Digest) -> Result<(), SlotError> {
        let is_prepared = self.lock().prepared.take_if(|prepared| prepared == tree).is_some();
        if is_prepared && let Some(inventory) = self.inventory(tree) {
            self.apply_repair(&inventory)?;
        }
        Ok(())
    }

    /// Moves the rebuilt files from the staging directory into the slot.
    fn apply_repair(&self, inventory: &Inventory) -> Result<(), SlotError> {
        let slot = &inventory.path;
        let changes = self.scan_slot(inventory)?;
        let tree = self.tree(&inventory.tree)?;
        let short = short_name(&inventory.tree);
        let mut exchange = Exchange {
            slot,
            opened: Handle::open_trusted(slot).map_err(SlotError::disk("open", slot))?,
            prepared: &self.0.layout.staging(&short),
            salvaged: SalvageFolder::of(&self.0.layout.kept(), &short),
        };
        exchange.undo(&changes, &tree).map_err(SlotError::disk("restore", slot))?;

        let kept = exchange.salvaged.folder().map(|folder| folder.display().to_string());
        tracing::warn!(
            component = %self.0.name,
            version = inventory.tree.short(),
            kept,
            "Restored the released files of a version that its program had changed: {}.",
            changes.describe()
        );
        // Leftovers are removed at the next start.
        let _ = disk::remove(exchange.prepared);
        inventory.clear_hash_checks();
        self.scan_slot(inventory)?;
        salvage::prune(&self.0.layout.kept());
        Ok(())
    }

    /// Salvages changed and added files from a slot that is about to be removed.
    pub(super) fn salvage_changes(&self, inventory: &Inventory) {
        let Ok(changes) = self.scan_slot(inventory) else { return };
        let gone = |path: &TreePath| inventory.path.join(path).symlink_metadata().is_err();
        let changed = changes.altered.iter().filter(|path| !gone(path)).map(|path| Path::new(path.as_str()));
        let written: Vec<&Path> = changed.chain(changes.added.iter().map(PathBuf::as_path)).collect();
        if written.is_empty() {
            return;
        }
        let mut salvaged = SalvageFolder::of(&self.0.layout.kept(), &short_name(&inventory.tree));
        for path in written {
            // The path may have moved already with its parent directory.
            if let Err(error) = salvaged.salvage(&inventory.path, path)
                && error.kind() != io::ErrorKind::NotFound
            {
                tracing::warn!(component = %self.0.name, path = %inventory.path.join(path).display(), %error, "Could not salvage this path; it is deleted with its version.");
            }
        }
        if let Some(folder) = salvaged.folder() {
            tracing::warn!(
                component = %self.0.name,
                version = inventory.tree.short(),
                kept = %folder.display(),
                "An old version is removed; what its program wrote into its directory is kept for a while: {}.",
                changes.describe()
            );
        }
        salvage::prune(&self.0.layout.kept());
    }
}

/// A tree of the files among `paths` and their parent directories.
fn subtree(tree: &Tree, paths: &[TreePath]) -> Result<Tree, StageError> {
    let mut wanted: BTreeSet<&str> = BTreeSet::new();
    for path in paths {
        if matches!(tree.get(path).map(|entry| &entry.kind), Some(EntryKind::File { .. })) {
            let text = path.as_str();
            wanted.insert(text);
            wanted.extend(text.match_indices('/').filter_map(|(at, _)| text.get(..at)));
        }
    }
    let part = tree.entries().iter().filter(|entry| wanted.contains(entry.path.as_str())).cloned();
    Ok(Tree::new(part.collect())?)
}

/// Moves rebuilt files into a slot and salvages those they replace.
struct Exchange<'a> {
    slot: &'a Path,
    /// The slot, in which a running program may put a link in the place of any directory.
    opened: Handle,
    prepared: &'a Path,
    salvaged: SalvageFolder,
}

impl Exchange<'_> {
    /// Durably undoes all `changes`, so that the slot holds `tree` again.
    fn undo(&mut self, changes: &Changes, tree: &Tree) -> io::Result<()> {
        self.remove_additions(changes)?;
        for entry in changes.altered.iter().filter_map(|path| tree.get(path)) {
            self.restore_entry(entry)?;
        }
        self.sync(changes)
    }

    /// Deletes added caches and salvages other additions.
    fn remove_additions(&mut self, changes: &Changes) -> io::Result<()> {
        for path in &changes.caches {
            let (_above, cache) = self.opened.locate(path)?;
            disk::remove(&cache)?;
        }
        changes.added.iter().try_for_each(|path| self.salvaged.salvage(self.slot, path))
    }

    /// Restores one entry and salvages what was there.
    fn restore_entry(&mut self, entry: &Entry) -> io::Result<()> {
        let (_above, destination) = self.opened.locate(entry.path.as_ref())?;
        let found = disk::existing(&destination)?;
        match &entry.kind {
            EntryKind::File { .. } => {
                let prepared = self.prepared.join(&entry.path);
                if disk::existing(&prepared)?.is_none() {
                    // It changed after the repair was prepared; the next scan finds it.
                    return Ok(());
                }
                if found.is_none() {
                    return disk::rename(&prepared, &destination);
                }
                // Swap, so that the file is never missing.
                disk::exchange(&prepared, &destination)?;
                self.salvaged.salvage(self.prepared, Path::new(entry.path.as_str()))
            }
            EntryKind::Directory => {
                if found.is_some() {
                    self.salvaged.salvage(self.slot, Path::new(entry.path.as_str()))?;
                }
                disk::ensure_directory(&destination)?;
                let mode = entry.private.map_or(0o755, Private::mode);
                let folder = self.opened.beneath(entry.path.as_ref())?;
                fs::set_permissions(folder.path(), Permissions::from_mode(mode))
            }
            EntryKind::Symlink { target } => {
                if found.is_some() {
                    self.salvaged.salvage(self.slot, Path::new(entry.path.as_str()))?;
                }
                step(DiskStep::Link, &destination)?;
                symlink(target, &destination)
            }
        }
    }

    fn sync(&self, changes: &Changes) -> io::Result<()> {
        let parents: BTreeSet<&str> =
            changes.altered.iter().map(|path| path.parent().unwrap_or_default()).collect();
        parents
            .into_iter()
            .try_for_each(|parent| disk::sync_directory(&self.opened.beneath(parent.as_ref())?.path()))
    }
}

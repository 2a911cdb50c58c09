//! Opens a component's directory: removes the leftovers of a crash and loads the complete slots.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use groundswell_delta::scan;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;

use super::component::{Component, SharedSlots, SlotsState, read_tree};
use super::disk;
use super::error::SlotError;
use super::inventory::Inventory;
use super::layout::{Layout, SlotLink, SlotsEntry, classify, short_name};
use groundswell_release::tree_files::Directory;

/// A listing of the slots directory.
#[derive(Debug, Default)]
struct Contents {
    slots: BTreeSet<String>,
    indexes: BTreeSet<String>,
    leftovers: Vec<PathBuf>,
}

/// Opens a component's slots, and creates missing directories.
pub(super) fn open(name: &ComponentName, directory: PathBuf) -> Result<Component, SlotError> {
    let layout = Layout::new(directory);
    disk::ensure_directory(&layout.directory).map_err(SlotError::disk("make", &layout.directory))?;
    if !layout.slots.exists() {
        crate::access::close_component(&layout.directory);
    }
    disk::ensure_directory(&layout.slots).map_err(SlotError::disk("make", &layout.slots))?;
    let mut contents = list(&layout).map_err(SlotError::disk("list", &layout.slots))?;
    contents.leftovers.extend(SlotLink::ALL.map(|link| layout.new_link(link)));
    let orphans = contents.indexes.difference(&contents.slots);
    contents.leftovers.extend(orphans.map(|short| layout.index(short)));
    sweep(&contents.leftovers);

    let linked: BTreeSet<String> =
        SlotLink::ALL.into_iter().filter_map(|link| layout.read_link(link)).collect();
    let component = Component(Arc::new(SharedSlots {
        name: name.clone(),
        layout,
        state: Mutex::default(),
        staging: Mutex::default(),
    }));
    let complete = find_complete(&component, &contents.slots, &linked);
    *component.lock() = SlotsState { complete, ..SlotsState::default() };
    Ok(component)
}

fn list(layout: &Layout) -> io::Result<Contents> {
    let mut contents = Contents::default();
    for entry in fs::read_dir(&layout.slots)? {
        let entry = entry?;
        match classify(&entry.file_name().to_string_lossy()) {
            SlotsEntry::Slot(short) => {
                contents.slots.insert(short);
            }
            SlotsEntry::Index(short) => {
                contents.indexes.insert(short);
            }
            SlotsEntry::Leftover => contents.leftovers.push(entry.path()),
            SlotsEntry::Foreign => {}
        }
    }
    Ok(contents)
}

/// Removes leftovers. A failure only wastes space, so it does not keep the component from starting.
fn sweep(leftovers: &[PathBuf]) {
    for path in leftovers {
        if let Err(error) = disk::remove(path) {
            tracing::warn!(path = %path.display(), %error, "A leftover of an interrupted change could not be removed.");
        }
    }
}

/// Reads the indexes. A slot without a valid one is removed, unless a link points to it.
fn find_complete(
    component: &Component,
    slots: &BTreeSet<String>,
    linked: &BTreeSet<String>,
) -> BTreeMap<String, Arc<Inventory>> {
    let mut complete = BTreeMap::new();
    for short in slots {
        let found = match load_inventory(&component.0.layout, short) {
            Err(error) if linked.contains(short) => {
                tracing::warn!(component = %component.name(), slot = short, %error, "The index of a slot in use is damaged; its files are read instead.");
                restore_index(&component.0.layout, short)
            }
            found => found,
        };
        match found {
            Ok(inventory) => {
                complete.insert(short.clone(), Arc::new(inventory));
            }
            Err(error) => {
                let is_linked = linked.contains(short);
                tracing::warn!(component = %component.name(), slot = short, %error, kept = is_linked, "A slot is not complete and will not be used.");
                if !is_linked
                    && !crate::store::is_out_of_resources(&error)
                    && let Ok(trash) = component.discard(short)
                {
                    sweep(&[trash]);
                }
            }
        }
    }
    complete
}

fn load_inventory(layout: &Layout, slot: &str) -> io::Result<Inventory> {
    let (digest, tree) = read_tree(&layout.index(slot))?;
    if short_name(&digest) != slot {
        return Err(io::Error::other("its index is of another version"));
    }
    if !layout.slot(slot).symlink_metadata()?.is_dir() {
        return Err(io::Error::other("it is not a directory"));
    }
    Ok(Inventory::new(&tree, digest, layout.slot(slot)))
}

/// Rebuilds a slot's index from its files. Succeeds only if its digest matches the slot's name.
fn restore_index(layout: &Layout, slot: &str) -> io::Result<Inventory> {
    let tree = scan(&Directory::open(&layout.slot(slot))?).map_err(io::Error::other)?;
    let encoding = tree.encode();
    let digest = Digest::of(&encoding);
    if short_name(&digest) != slot {
        return Err(io::Error::other("its files were changed, too"));
    }
    disk::write_atomic(&layout.index(slot), &layout.staging_index(slot), &encoding)?;
    Ok(Inventory::new(&tree, digest, layout.slot(slot)))
}

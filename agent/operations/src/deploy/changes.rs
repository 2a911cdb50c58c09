//! Which files a deployment changes, for its overview.

use std::collections::BTreeMap;

use groundswell_delta::{Entry, EntryKind, Tree};
use serde::Serialize;

/// Each of these folders counts as one path.
const PACKAGE_FOLDERS: [&str; 3] = [".packages/", "node_modules/", ".workspace/node_modules/"];

/// The paths that differ between two versions.
#[derive(Clone, Default, Serialize)]
pub struct Changes {
    pub added: Vec<String>,
    pub changed: Vec<String>,
    pub removed: Vec<String>,
}

impl Changes {
    pub(super) fn between(old: &Tree, new: &Tree) -> Self {
        let old = entries_by_path(old);
        let new = entries_by_path(new);
        let mut changes = Self::default();
        for (&path, entries) in &new {
            match old.get(path) {
                None => changes.added.push(path.to_owned()),
                Some(before) if before != entries => changes.changed.push(path.to_owned()),
                Some(_) => {}
            }
        }
        for path in old.into_keys() {
            if !new.contains_key(path) {
                changes.removed.push(path.to_owned());
            }
        }
        changes
    }
}

fn entries_by_path(tree: &Tree) -> BTreeMap<&str, Vec<&Entry>> {
    let mut entries: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for entry in tree.entries().iter().filter(|entry| entry.kind != EntryKind::Directory) {
        let path = entry.path.as_str();
        let package_folder = PACKAGE_FOLDERS.into_iter().find(|folder| path.starts_with(folder));
        entries.entry(package_folder.unwrap_or(path)).or_default().push(entry);
    }
    entries
}

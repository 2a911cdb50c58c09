//! Which files a deployment changes, for its overview.

use std::collections::BTreeMap;

use groundswell_delta::{Entry, EntryKind, Tree};
use groundswell_release::contents::name_some;
use groundswell_units::formatting::count;
use serde::Serialize;

/// Each of these folders counts as one path.
const PACKAGE_FOLDERS: [&str; 3] = [".packages/", "node_modules/", ".workspace/node_modules/"];

/// The paths that differ between two versions.
#[derive(Default, Serialize)]
pub(super) struct Changes {
    added: Vec<String>,
    changed: Vec<String>,
    removed: Vec<String>,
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

    pub(super) fn describe(&self) -> String {
        let mut text = String::new();
        for (verb, paths) in [("changes", &self.changed), ("adds", &self.added), ("removes", &self.removed)] {
            match paths.len() {
                0 => {}
                1..=8 => text += &format!("{verb:8}{}\n", name_some(paths)),
                many => text += &format!("{verb:8}{}: {}\n", count(many as u64, "file"), name_some(paths)),
            }
        }
        text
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

//! Which files a deployment changes, for its overview.

use std::collections::BTreeMap;

use groundswell_delta::{EntryKind, Tree};
use groundswell_release::contents::name_some;
use groundswell_units::formatting::count;
use serde::Serialize;

/// Paths. A folder of packages counts as one.
#[derive(Default, Serialize)]
pub(super) struct Changes {
    added: Vec<String>,
    changed: Vec<String>,
    removed: Vec<String>,
}

impl Changes {
    pub(super) fn between(old: &Tree, new: &Tree) -> Self {
        fn files(tree: &Tree) -> BTreeMap<&str, Vec<&groundswell_delta::Entry>> {
            let mut all: BTreeMap<&str, Vec<_>> = BTreeMap::new();
            for entry in tree.entries().iter().filter(|entry| entry.kind != EntryKind::Directory) {
                let path = entry.path.as_str();
                all.entry(
                    [".packages/", "node_modules/"]
                        .into_iter()
                        .find(|folder| path.starts_with(folder))
                        .unwrap_or(path),
                )
                .or_default()
                .push(entry);
            }
            all
        }
        let old = files(old);
        let new = files(new);
        let mut changes = Self::default();
        for (path, entries) in &new {
            match old.get(path) {
                None => changes.added.push((*path).to_owned()),
                Some(before) if before != entries => changes.changed.push((*path).to_owned()),
                Some(_) => {}
            }
        }
        changes
            .removed
            .extend(old.keys().filter(|path| !new.contains_key(*path)).map(|path| (*path).to_owned()));
        changes
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let all = [("changes", &self.changed), ("adds", &self.added), ("removes", &self.removed)];
        let line = |(verb, paths): (&str, &Vec<String>)| match paths.len() {
            0 => None,
            1..=8 => Some(format!("{verb:8}{}", name_some(paths))),
            many => Some(format!("{verb:8}{}: {}", count(many as u64, "file"), name_some(paths))),
        };
        all.into_iter().filter_map(line).collect()
    }
}

//! The paths of a tree, in little memory: each entry keeps only its own name and the number of its folder.

use std::collections::{BTreeMap, btree_map};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// The number of a folder's node, and the name of an entry in that folder.
type Key = (usize, Box<OsStr>);

/// Leads from each path on this machine to the number of its node. Hard links share a number.
pub(super) struct Paths {
    top: PathBuf,
    top_node: Option<usize>,
    entries: BTreeMap<Key, usize>,
}

impl Paths {
    pub(super) fn new(top: &Path) -> Self {
        Self { top: top.to_owned(), top_node: None, entries: BTreeMap::new() }
    }

    pub(super) fn top(&self) -> &Path {
        &self.top
    }

    /// Whether there is nothing below the top.
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn get(&self, path: &Path) -> Option<usize> {
        let mut node = self.top_node?;
        for name in path.strip_prefix(&self.top).ok()? {
            node = *self.entries.get(&(node, name.into()))?;
        }
        Some(node)
    }

    pub(super) fn set_top(&mut self, node: usize) {
        self.top_node = Some(node);
    }

    pub(super) fn set_entry(&mut self, folder: usize, name: &OsStr, node: usize) {
        self.entries.insert((folder, name.into()), node);
    }

    /// Yields all paths with their nodes, in the order of [`Self::within`].
    pub(super) fn all(&self) -> impl Iterator<Item = (PathBuf, usize)> {
        self.within(&self.top)
    }

    /// Yields `folder` and all that is below it. A folder's entries follow it, sorted by name, as an index needs them.
    pub(super) fn within(&self, folder: &Path) -> impl Iterator<Item = (PathBuf, usize)> {
        let mut first = self.get(folder).map(|node| (folder.to_owned(), node));
        let mut entered = Vec::new();
        std::iter::from_fn(move || {
            let (path, node) = first.take().or_else(|| next_entry(&mut entered))?;
            entered.push((path.clone(), self.entries_of(node)));
            Some((path, node))
        })
    }

    fn entries_of(&self, folder: usize) -> btree_map::Range<'_, Key, usize> {
        let start: Key = (folder, Box::default());
        let end: Key = (folder + 1, Box::default());
        self.entries.range(start..end)
    }
}

/// Takes the next entry of the innermost folder that has one left.
fn next_entry(entered: &mut Vec<(PathBuf, btree_map::Range<'_, Key, usize>)>) -> Option<(PathBuf, usize)> {
    loop {
        let (folder, entries) = entered.last_mut()?;
        if let Some(((_, name), node)) = entries.next() {
            return Some((folder.join(&**name), *node));
        }
        entered.pop();
    }
}

//! File names and paths in a component's directory.

use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;

/// Hexadecimal digits of a tree's digest in a slot's name.
const SHORT_DIGITS: usize = 16;
/// Suffix of a slot's index file, whose presence marks the slot complete.
const INDEX_SUFFIX: &str = ".tree";
pub(super) const INDEX_EXTENSION: &str = "tree";
/// Marks a slot that is being built.
pub(super) const STAGING_PREFIX: &str = "staging-";
/// Marks a slot that is being removed.
const TRASH_PREFIX: &str = "trash-";
/// Marks the temporary link that will replace a link.
const LINK_SUFFIX: &str = ".new";
const SLOTS: &str = "slots";
/// Holds files salvaged from old slots.
const KEPT: &str = "kept";

/// The links of a component.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SlotLink {
    Active,
    Previous,
    Anchor,
}

impl SlotLink {
    pub(super) const ALL: [Self; 3] = [Self::Active, Self::Previous, Self::Anchor];

    fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Previous => "previous",
            Self::Anchor => "anchor",
        }
    }
}

/// A component's directory.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    pub(super) directory: PathBuf,
    pub(super) slots: PathBuf,
}

/// An entry of the slots directory, classified by its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SlotsEntry {
    /// A slot, by its short name; complete if it has an index.
    Slot(String),
    /// The index of the slot with this short name.
    Index(String),
    /// Left over from something interrupted.
    Leftover,
    /// Not created by the agent.
    Foreign,
}

/// A slot's name: the first digits of its tree's digest.
pub(super) fn short_name(tree: &Digest) -> String {
    let mut digits = tree.to_string();
    digits.truncate(SHORT_DIGITS);
    digits
}

fn is_short_name(name: &str) -> bool {
    name.len() == SHORT_DIGITS && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

pub(super) fn classify(name: &str) -> SlotsEntry {
    if name.starts_with(STAGING_PREFIX) || name.starts_with(TRASH_PREFIX) {
        return SlotsEntry::Leftover;
    }
    match name.strip_suffix(INDEX_SUFFIX) {
        Some(short) if is_short_name(short) => SlotsEntry::Index(short.to_owned()),
        None if is_short_name(name) => SlotsEntry::Slot(name.to_owned()),
        _ => SlotsEntry::Foreign,
    }
}

impl Layout {
    pub(super) fn new(directory: PathBuf) -> Self {
        let slots = directory.join(SLOTS);
        Self { directory, slots }
    }

    pub(super) fn kept(&self) -> PathBuf {
        self.directory.join(KEPT)
    }

    pub(super) fn slot(&self, short: &str) -> PathBuf {
        self.slots.join(short)
    }

    pub(super) fn index(&self, short: &str) -> PathBuf {
        self.slots.join(format!("{short}{INDEX_SUFFIX}"))
    }

    pub(super) fn staging(&self, short: &str) -> PathBuf {
        self.slots.join(format!("{STAGING_PREFIX}{short}"))
    }

    pub(super) fn staging_index(&self, short: &str) -> PathBuf {
        self.slots.join(format!("{STAGING_PREFIX}{short}{INDEX_SUFFIX}"))
    }

    /// Returns where to move a slot for removal. Picks an unused name, since an older leftover may still exist.
    pub(super) fn trash(&self, short: &str) -> PathBuf {
        (0_u32..)
            .map(|number| self.slots.join(format!("{TRASH_PREFIX}{short}-{number}")))
            .find(|path| path.symlink_metadata().is_err())
            .expect("BUG: four thousand million leftovers of one slot")
    }

    pub(super) fn link(&self, link: SlotLink) -> PathBuf {
        self.directory.join(link.name())
    }

    pub(super) fn new_link(&self, link: SlotLink) -> PathBuf {
        self.directory.join(format!("{}{LINK_SUFFIX}", link.name()))
    }

    /// Returns what a link to a slot holds. It is relative, so that the whole directory can be moved.
    pub(super) fn link_target(short: &str) -> PathBuf {
        Path::new(SLOTS).join(short)
    }

    /// The short name that a link points to; `None` without a link, or if it points elsewhere.
    pub(super) fn read_link(&self, link: SlotLink) -> Option<String> {
        let target = std::fs::read_link(self.link(link)).ok()?;
        let short = target.strip_prefix(SLOTS).ok()?.to_str()?;
        is_short_name(short).then(|| short.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_classified_and_unknown_ones_are_foreign() {
        let short = "0123456789abcdef";
        assert_eq!(classify(short), SlotsEntry::Slot(short.to_owned()));
        assert_eq!(classify("0123456789abcdef.tree"), SlotsEntry::Index(short.to_owned()));
        for leftover in ["staging-x", "trash-0123456789abcdef-0", "staging-0123456789abcdef.tree"] {
            assert_eq!(classify(leftover), SlotsEntry::Leftover);
        }
        for foreign in
            ["", "0123456789ABCDEF", "0123456789abcde", ".tree", "lost+found", "0123456789abcdef.tree.tree"]
        {
            assert_eq!(classify(foreign), SlotsEntry::Foreign);
        }
    }
}

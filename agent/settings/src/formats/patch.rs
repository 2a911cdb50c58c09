//! A change to a TOML, YAML or JSON file.
//!
//! A patch is a tree with the shape of the file's tables, and each format has an `apply` for it. It holds new values
//! as text, since going through a parsed value would turn `0644` into `644` and a date into a string.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::keys;

/// What a patch does to the value that the file has in its place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Mode {
    /// Replaces the whole value.
    #[default]
    Replace,
    /// Applies each entry to the table or list that is there, and adds the keys that it lacks.
    Merge,
    /// Changes only the entries that the file spells out here; this is how placeholders are filled in. It differs
    /// from `Merge` only in YAML, where a value that comes from an alias (`*name`) is left to follow its anchor.
    UpdateExisting,
}

/// A change to one value of a file, and to the values inside it.
#[derive(Clone, Debug, Default)]
pub(super) struct Patch {
    /// The new value in the file's syntax. With `None`, the new value is a table of the `entries`.
    pub(super) text: Option<String>,
    /// The patches for the values inside, by key or by index in a list.
    pub(super) entries: Vec<(String, Patch)>,
    pub(super) mode: Mode,
    /// The key as it was written, with its quotes and colon, if the patch was read from a YAML file.
    pub(super) key_text: Option<String>,
}

impl Patch {
    /// Makes a patch that replaces a value by `text`.
    pub(super) fn of_text(text: impl Into<String>) -> Self {
        Self { text: Some(text.into()), ..Self::default() }
    }

    /// Wraps this patch in one table for each key of `path`, so that it changes only the value there.
    pub(super) fn nested_at(self, path: &[&str]) -> Self {
        let mut patch = self;
        for key in path.iter().rev() {
            patch = Self { entries: vec![((*key).to_owned(), patch)], mode: Mode::Merge, ..Self::default() };
        }
        patch
    }

    /// Turns a patch that would replace a file by its overlay into one that merges the two, as [`keys::merge`] does.
    ///
    /// `base` is the parsed value that is to be changed, and `overlay` the parsed value of this patch. Wherever both have
    /// a table, the mode becomes [`Mode::Merge`]. Everything else is still replaced.
    pub(super) fn mark_tables_to_merge(&mut self, base: &Value, overlay: &Value) {
        if !base.is_object() || !overlay.is_object() {
            return;
        }
        self.mode = Mode::Merge;

        for (key, mut entry) in std::mem::take(&mut self.entries) {
            if keys::is_targeting_rule(base, &key) {
                // A feature flag's rule looks like a table, but is replaced whole.
                self.entries.push((key, entry));
                continue;
            }
            if base[&key].is_object() && overlay[&key].is_null() {
                // A null leaves a table as it is, so the entry is dropped.
                continue;
            }
            entry.mark_tables_to_merge(&base[&key], &overlay[&key]);
            self.entries.push((key, entry));
        }
    }

    pub(super) fn by_key(&self) -> BTreeMap<&str, &Self> {
        self.entries.iter().map(|(key, inner)| (key.as_str(), inner)).collect()
    }
}

//! A change to a file, with its values as they are to be written. Going through a parsed value would turn `0644` into
//! `644` and a date into text.

use serde_json::Value;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Mode {
    #[default]
    Replace,
    /// The entries go into the table or list that is there.
    Merge,
    /// Like `Merge`, and only for values that are written there: not for those that an alias brings.
    Written,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Patch {
    /// In the file's format. `None` for a table of the entries.
    pub(super) text: Option<String>,
    /// By key, or by index in a list.
    pub(super) entries: Vec<(String, Patch)>,
    pub(super) mode: Mode,
    /// Its key as it was written, if it comes from a YAML file.
    pub(super) key_text: Option<String>,
}

impl Patch {
    pub(super) fn of_text(text: impl Into<String>) -> Self {
        Self { text: Some(text.into()), ..Self::default() }
    }

    /// Puts it at `path`.
    pub(super) fn at(self, path: &[impl AsRef<str>], mode: Mode) -> Self {
        path.iter().rev().fold(self, |inner, key| Self {
            entries: vec![(key.as_ref().to_owned(), inner)],
            mode,
            ..Self::default()
        })
    }

    /// Makes an overlay's tables merge with those of `base`, as [`crate::keys::merge`] does.
    pub(super) fn merge_over(&mut self, base: &Value, over: &Value) {
        if !(base.is_object() && over.is_object()) {
            return;
        }
        self.mode = Mode::Merge;
        let is_rule = |key: &str| crate::keys::is_rule(base, key);
        self.entries.retain(|(key, _)| is_rule(key) || !(base[key].is_object() && over[key].is_null()));
        for (key, inner) in self.entries.iter_mut().filter(|(key, _)| !is_rule(key)) {
            inner.merge_over(&base[&*key], &over[&*key]);
        }
    }

    pub(super) fn by_key(&self) -> std::collections::BTreeMap<&str, &Self> {
        self.entries.iter().map(|(key, inner)| (key.as_str(), inner)).collect()
    }
}

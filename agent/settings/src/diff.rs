//! What differs between two folders of settings: by key where the format is known, else by line.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;
use serde_json::Value;
use similar::TextDiff;

use crate::folder::{File, Folder};
use crate::formats::{Format, decode};
use crate::{keys, secrets};

const CONTEXT_LINES: usize = 2;
const DIFF_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FileDiff {
    pub file: String,
    /// `added`, `removed` or `changed`.
    pub change: &'static str,
    pub keys: Vec<KeyDiff>,
    /// A unified diff, if no key differs. It is empty for secrets and binary files.
    pub lines: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct KeyDiff {
    pub key: String,
    pub before: Option<Value>,
    pub after: Option<Value>,
}

/// Lists the files that were added, removed or changed.
pub fn diff(old: &Folder, new: &Folder) -> Vec<FileDiff> {
    let places: BTreeSet<_> =
        old.files().chain(new.files()).map(|(overlay, name, _)| (overlay, name)).collect();
    let of_place = |(overlay, name): (_, &str)| {
        let [old, new] =
            [old, new].map(|folder| folder.overlays.get(overlay).and_then(|files| files.get(name)));
        diff_file(name, old, new)
    };
    places.into_iter().filter_map(of_place).collect()
}

/// Compares two versions of a file. Returns `None` if they are the same.
fn diff_file(name: &str, old: Option<&File>, new: Option<&File>) -> Option<FileDiff> {
    let change = match (old, new) {
        (None, _) => "added",
        (_, None) => "removed",
        (Some(old), Some(new)) if old.bytes == new.bytes && old.is_executable == new.is_executable => {
            return None;
        }
        _ => "changed",
    };
    let mut diff =
        FileDiff { file: new.or(old)?.origin.clone(), change, keys: Vec::new(), lines: String::new() };
    if secrets::name_of(name).is_some() {
        // A secret's bytes change with each sealing, and its id only with its value.
        let [old, new] = [old, new].map(|file| secrets::about(file?).ok().map(|about| about.id));
        return (old != new).then_some(diff);
    }
    if let (Some(old), Some(new)) = (value_of(name, old), value_of(name, new)) {
        diff.keys = diff_keys(&old, &new);
    }
    if diff.keys.is_empty()
        && let (Some(old), Some(new)) = (text_of(old), text_of(new))
    {
        diff.lines = diff_lines(&old, &new);
    }
    Some(diff)
}

/// Parses a file, if that is possible. An absent one is null.
fn value_of(name: &str, file: Option<&File>) -> Option<Value> {
    let Some(file) = file else { return Some(Value::Null) };
    let document = file.parse(Format::of(name)?).ok()?;
    Some(document.value)
}

/// Returns a file's text, unless it is binary. An absent one is empty.
fn text_of(file: Option<&File>) -> Option<String> {
    decode(file.map_or(&[], |file| &file.bytes)).ok()
}

fn diff_keys(old: &Value, new: &Value) -> Vec<KeyDiff> {
    let old = BTreeMap::from_iter(keys::flatten(old));
    let new = BTreeMap::from_iter(keys::flatten(new));
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).filter(|key| !key.is_empty()).collect();

    let mut changes = Vec::new();
    for key in keys {
        let before = old.get(key).copied();
        let after = new.get(key).copied();
        if before != after {
            changes.push(KeyDiff { key: key.clone(), before: before.cloned(), after: after.cloned() });
        }
    }
    changes
}

fn diff_lines(old: &str, new: &str) -> String {
    let diff = TextDiff::configure().timeout(DIFF_TIME).diff_lines(old, new);
    diff.unified_diff().context_radius(CONTEXT_LINES).to_string()
}

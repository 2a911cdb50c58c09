//! What differs between two folders of settings: by key where the format is known, else by line.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;
use serde_json::Value;
use similar::TextDiff;

use crate::folder::{File, Folder};
use crate::formats::{Format, decode};
use crate::{keys, secrets};

const DIFF_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FileDiff {
    pub file: String,
    /// `added`, `removed` or `changed`.
    pub change: &'static str,
    pub keys: Vec<KeyDiff>,
    /// In the unified form. Empty for secrets and binary files.
    pub lines: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct KeyDiff {
    pub key: String,
    pub before: Option<Value>,
    pub after: Option<Value>,
}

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
        let [old, new] = [old, new].map(|file| secrets::about(file?).ok().map(|about| about.id));
        return (old != new).then_some(diff);
    }
    let value = |file: Option<&File>| match file {
        Some(file) => Some(file.parse(Format::of(name)?).ok()?.value),
        None => Some(Value::Null),
    };
    if let (Some(old), Some(new)) = (value(old), value(new)) {
        let [old, new]: [BTreeMap<_, _>; 2] = [&old, &new]
            .map(|value| keys::flatten(value).into_iter().filter(|(key, _)| !key.is_empty()).collect());
        for key in old
            .keys()
            .chain(new.keys())
            .collect::<BTreeSet<_>>()
            .into_iter()
            .filter(|key| old.get(*key) != new.get(*key))
        {
            let [before, after] = [&old, &new].map(|all| all.get(key).map(|value| (*value).clone()));
            diff.keys.push(KeyDiff { key: key.clone(), before, after });
        }
    }
    let text = |file: Option<&File>| {
        decode(file.map_or(&[], |file| &file.bytes)).ok().filter(|text| !text.contains('\0'))
    };
    if let (true, Some(old), Some(new)) = (diff.keys.is_empty(), text(old), text(new)) {
        diff.lines = TextDiff::configure()
            .timeout(DIFF_TIME)
            .diff_lines(&old, &new)
            .unified_diff()
            .context_radius(2)
            .to_string();
    }
    Some(diff)
}

//! Reads JSON, and changes values in its text while all the rest stays as it was written.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

use super::ParseError;
use super::patch::{Mode, Patch};

/// An object's keys in their order, each with the text of its value.
struct Entries;

impl<'a> Visitor<'a> for Entries {
    type Value = Vec<(String, &'a RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

/// Returns an object's entries, or `None` if `text` is no object.
fn entries(text: &str) -> Option<Vec<(String, &RawValue)>> {
    serde_json::Deserializer::from_str(text).deserialize_map(Entries).ok()
}

/// Returns a list's items with their indexes as keys, or `None` if `text` is no list.
fn items(text: &str) -> Option<Vec<(String, &RawValue)>> {
    let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
    Some(items.into_iter().enumerate().map(|(index, item)| (index.to_string(), item)).collect())
}

/// Finds a key that stands twice in an object, or in the objects inside it.
fn repeated_key(text: &str) -> Option<String> {
    let mut seen = BTreeSet::new();
    entries(text)?
        .into_iter()
        .find_map(|(key, value)| if seen.insert(key.clone()) { repeated_key(value.get()) } else { Some(key) })
}

pub(super) fn parse(text: &str) -> Result<Value, ParseError> {
    let value = serde_json::from_str(text).map_err(|error| {
        let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
        let is_comment =
            line.as_bytes().get(error.column().saturating_sub(1)).is_some_and(|byte| b"/#".contains(byte));
        ParseError::Json { message: error.to_string(), is_comment }
    })?;
    repeated_key(text).map_or(Ok(value), |key| Err(ParseError::RepeatedKey(key)))
}

/// Returns the document as a patch, with each value as it is written.
pub(super) fn read_patch(text: &str) -> Patch {
    let entries = entries(text).into_iter().flatten().map(|(key, value)| (key, read_patch(value.get())));
    Patch { entries: entries.collect(), ..Patch::of_text(text.trim()) }
}

pub(super) fn apply(text: &str, patch: &Patch) -> String {
    match text.trim() {
        "" => write(patch, "") + "\n",
        value => text.replacen(value, &apply_to_value(value, patch, ""), 1),
    }
}

/// Writes the patch as a new value. `indent` is that of the line on which the value begins.
fn write(patch: &Patch, indent: &str) -> String {
    let inner = format!("{indent}  ");
    let entry = |(key, value): &(String, Patch)| {
        format!("\n{inner}{}: {}", Value::from(key.as_str()), write(value, &inner))
    };
    match &patch.text {
        Some(text) => text.clone(),
        None if patch.entries.is_empty() => "{}".to_owned(),
        None => format!("{{{}\n{indent}}}", patch.entries.iter().map(entry).collect::<Vec<_>>().join(",")),
    }
}

/// Returns the text of one value with the patch applied: its entries are changed in place, and new ones follow them.
fn apply_to_value(text: &str, patch: &Patch, indent: &str) -> String {
    if patch.mode == Mode::Replace {
        return write(patch, indent);
    }
    let found = entries(text).or_else(|| items(text)).unwrap_or_default();
    if found.is_empty() {
        return write(patch, indent);
    }

    // New entries get the same white space as follows the opening bracket.
    let gap = &text[1..text.len() - text[1..].trim_start().len()];
    let inner_indent = gap.rsplit_once('\n').map_or(indent, |(_, inner_indent)| inner_indent);

    let mut edited = String::new();
    let mut copied = 0;
    let mut end = 0;
    let mut unapplied = patch.by_key();
    for (key, value) in found {
        // A raw value is a slice of `text`, so its address gives its offset.
        let start = value.get().as_ptr().addr() - text.as_ptr().addr();
        end = start + value.get().len();
        if let Some(patch) = unapplied.remove(key.as_str()) {
            edited += &text[copied..start];
            edited += &apply_to_value(value.get(), patch, inner_indent);
            copied = end;
        }
    }
    edited += &text[copied..end];

    for (key, value) in patch.entries.iter().filter(|(key, _)| unapplied.contains_key(key.as_str())) {
        edited += &format!(",{gap}{}: {}", Value::from(key.as_str()), write(value, inner_indent));
    }
    edited + &text[end..]
}

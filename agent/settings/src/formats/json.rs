//! JSON.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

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

fn entries(text: &str) -> Option<Vec<(String, &RawValue)>> {
    serde_json::Deserializer::from_str(text).deserialize_map(Entries).ok()
}

fn repeated_key(text: &str) -> Option<String> {
    let mut seen = BTreeSet::new();
    entries(text)?
        .into_iter()
        .find_map(|(key, value)| if seen.insert(key.clone()) { repeated_key(value.get()) } else { Some(key) })
}

pub(super) fn parse(text: &str) -> Result<Value, String> {
    let value = serde_json::from_str(text).map_err(|error| {
        let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
        let is_comment =
            line.as_bytes().get(error.column().saturating_sub(1)).is_some_and(|byte| b"/#".contains(byte));
        format!("{error}{}", if is_comment { ": JSON has no comments" } else { "" })
    })?;
    repeated_key(text).map_or(Ok(value), |key| Err(format!("the key {key:?} stands twice: remove one")))
}

pub(super) fn rewrite(text: &str, old: &Value, new: &Value) -> String {
    match text.trim() {
        "" => format!("{new:#}\n"),
        value => text.replacen(value, &rewrite_value(value, old, new, ""), 1),
    }
}

/// `indent` is that of the line on which the value begins.
fn rewrite_value(text: &str, old: &Value, new: &Value, indent: &str) -> String {
    let pretty = |value: &Value, indent: &str| format!("{value:#}").replace('\n', &format!("\n{indent}"));
    let found = entries(text).filter(|found| !found.is_empty());
    let (Some(found), Value::Object(before), Value::Object(after)) = (found, old, new) else {
        return pretty(new, indent);
    };
    let gap = &text[1..text.len() - text[1..].trim_start().len()];
    let inner = gap.rsplit_once('\n').map_or(indent, |(_, inner)| inner);
    let (mut edited, mut done, mut end) = (String::new(), 0, 0);
    for (key, value) in found {
        let start = value.get().as_ptr().addr() - text.as_ptr().addr();
        end = start + value.get().len();
        if old[&key] != new[&key] {
            edited += &text[done..start];
            edited += &rewrite_value(value.get(), &old[&key], &new[&key], inner);
            done = end;
        }
    }
    edited += &text[done..end];
    for (key, value) in after.iter().filter(|(key, _)| !before.contains_key(*key)) {
        edited += &format!(",{gap}{}: {}", Value::from(key.as_str()), pretty(value, inner));
    }
    edited + &text[end..]
}

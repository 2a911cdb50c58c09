//! Dotted keys, such as `db.port` or `servers.0.name`, and the merging of tables.

use serde_json::{Map, Value};

/// Why no value can be put at a key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("the list has {length} items, counted from 0, and no {key}")]
    NoItem { length: usize, key: String },
    #[error("what stands before {0} is a value, and no table")]
    NoTable(String),
}

/// Returns whether `table` is a feature flag, and `key` holds the rule that chooses its variant.
pub(crate) fn is_targeting_rule(table: &Value, key: &str) -> bool {
    key == "targeting" && table.get("variants").is_some()
}

/// Returns whether `found` already has all that merging `over` into it would bring.
pub(crate) fn is_merged(found: &Value, over: &Value) -> bool {
    let mut again = found.clone();
    merge(&mut again, over.clone());
    again == *found
}

/// Returns whether `found` has every key of `other`, at every depth.
pub(crate) fn has_keys_of(found: &Value, other: &Value) -> bool {
    let Some(table) = other.as_object() else { return true };
    table.iter().all(|(key, inner)| found.get(key).is_some_and(|found| has_keys_of(found, inner)))
}

/// Returns the value at a path of keys and list indexes.
pub(crate) fn at<'a>(value: &'a Value, path: &[&str]) -> Option<&'a Value> {
    path.iter().copied().try_fold(value, child)
}

/// Merges `over` into `base`. Tables merge key by key, and a null leaves a table as it is. Anything else, lists too,
/// is replaced.
pub fn merge(base: &mut Value, over: Value) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            // A feature flag's rule is replaced whole.
            if base.contains_key("variants") && over.contains_key("targeting") {
                base.remove("targeting");
            }
            for (key, value) in over {
                merge(base.entry(key).or_insert(Value::Null), value);
            }
        }
        (Value::Object(_), Value::Null) => {}
        (base, over) => *base = over,
    }
}

fn child<'a>(value: &'a Value, key: &str) -> Option<&'a Value> {
    match value {
        Value::Array(items) => items.get(key.parse::<usize>().ok()?),
        _ => value.get(key),
    }
}

/// Splits a dotted key into at most `depth` parts. A name in `value` that has dots itself stays whole.
pub(crate) fn split<'k>(value: &Value, key: &'k str, depth: usize) -> Vec<&'k str> {
    let dots = || key.match_indices('.').map(|(at, _)| at);
    let longest_known = dots().chain([key.len()]).rev().find(|end| child(value, &key[..*end]).is_some());
    let end = longest_known.or_else(|| dots().next()).unwrap_or(key.len());
    if end == key.len() || depth <= 1 {
        return vec![key];
    }

    let first = &key[..end];
    let inner = child(value, first).unwrap_or(&Value::Null);
    let mut path = vec![first];
    path.extend(split(inner, &key[end + 1..], depth - 1));
    path
}

/// Returns the value at a dotted key.
pub fn get<'a>(value: &'a Value, key: &str) -> Option<&'a Value> {
    at(value, &split(value, key, usize::MAX))
}

/// Sets the value at `path`, and makes the tables on the way.
pub(crate) fn put(value: &mut Value, path: &[&str], new: Value) -> Result<(), KeyError> {
    let Some((key, rest)) = path.split_first() else {
        *value = new;
        return Ok(());
    };
    if value.is_null() {
        *value = Map::new().into();
    }
    let inner = match value {
        Value::Object(table) => table.entry(*key).or_insert(Value::Null),
        Value::Array(items) => {
            let missing = KeyError::NoItem { length: items.len(), key: (*key).to_owned() };
            key.parse().ok().and_then(|index: usize| items.get_mut(index)).ok_or(missing)?
        }
        _ => return Err(KeyError::NoTable((*key).to_owned())),
    };
    put(inner, rest, new)
}

/// Lists every value that has no keys itself, by its dotted key.
pub fn flatten(value: &Value) -> Vec<(String, &Value)> {
    let Some(table) = value.as_object().filter(|table| !table.is_empty()) else {
        return vec![(String::new(), value)];
    };
    let mut leaves = Vec::new();
    for (key, inner) in table {
        for (rest, leaf) in flatten(inner) {
            let dotted = if rest.is_empty() { key.clone() } else { format!("{key}.{rest}") };
            leaves.push((dotted, leaf));
        }
    }
    leaves
}

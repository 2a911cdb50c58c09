//! Dotted keys, such as `db.port` or `servers.0.name`, and the merging of tables.

use serde_json::{Map, Value};

/// A flag's rule is one whole.
pub(crate) fn is_rule(table: &Value, key: &str) -> bool {
    key == "targeting" && table.get("variants").is_some()
}

pub(crate) fn is_merged(found: &Value, over: &Value) -> bool {
    let mut again = found.clone();
    merge(&mut again, over.clone());
    again == *found
}

pub(crate) fn has_keys_of(found: &Value, other: &Value) -> bool {
    other
        .as_object()
        .into_iter()
        .flatten()
        .all(|(key, inner)| found.get(key).is_some_and(|found| has_keys_of(found, inner)))
}

pub(crate) fn at<'a>(value: &'a Value, path: &[&str]) -> Option<&'a Value> {
    path.iter().copied().try_fold(value, child)
}

/// Tables merge key by key, and a null leaves a table as it is. Anything else, lists too, is replaced.
pub fn merge(base: &mut Value, over: Value) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            if base.contains_key("variants") && over.contains_key("targeting") {
                base.remove("targeting");
            }
            over.into_iter().for_each(|(key, value)| merge(base.entry(key).or_insert(Value::Null), value));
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
    let known = dots().chain([key.len()]).rev().find(|end| child(value, &key[..*end]).is_some());
    match known.or_else(|| dots().next()).filter(|end| *end < key.len() && depth > 1) {
        None => vec![key],
        Some(end) => {
            let inner = child(value, &key[..end]).unwrap_or(&Value::Null);
            [vec![&key[..end]], split(inner, &key[end + 1..], depth - 1)].concat()
        }
    }
}

pub fn get<'a>(value: &'a Value, key: &str) -> Option<&'a Value> {
    at(value, &split(value, key, usize::MAX))
}

/// Makes the tables on the way.
pub(crate) fn put(value: &mut Value, path: &[&str], new: Value) -> Result<(), String> {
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
            let missing = format!("the list has {} items, counted from 0, and no {key}", items.len());
            key.parse().ok().and_then(|index: usize| items.get_mut(index)).ok_or(missing)?
        }
        _ => return Err(format!("what stands before {key} is a value, and no table")),
    };
    put(inner, rest, new)
}

/// Every value that is no table, by its dotted key.
pub fn flatten(value: &Value) -> Vec<(String, &Value)> {
    let Some(table) = value.as_object().filter(|table| !table.is_empty()) else {
        return vec![(String::new(), value)];
    };
    let join =
        |key: &str, rest: String| if rest.is_empty() { key.to_owned() } else { format!("{key}.{rest}") };
    let inner = table.iter().map(|(key, value)| (key, flatten(value)));
    inner.flat_map(|(key, all)| all.into_iter().map(move |(rest, value)| (join(key, rest), value))).collect()
}

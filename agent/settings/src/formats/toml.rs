//! TOML. Dates and times read as text.

use serde_json::{Map, Value};
use toml_edit::{DocumentMut, Item, TableLike};

pub(super) fn parse(text: &str) -> Result<Value, String> {
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        format!("line {}: {}", before.matches('\n').count() + 1, error.message().trim())
    })?;
    Ok(to_json(toml::Value::Table(table)))
}

fn to_json(value: toml::Value) -> Value {
    match value {
        toml::Value::String(text) => text.into(),
        toml::Value::Integer(number) => number.into(),
        toml::Value::Float(number) if number.is_finite() => number.into(),
        toml::Value::Boolean(truth) => truth.into(),
        toml::Value::Array(items) => items.into_iter().map(to_json).collect(),
        toml::Value::Table(table) => table.into_iter().map(|(key, value)| (key, to_json(value))).collect(),
        other => other.to_string().into(),
    }
}

fn from_json(value: &Value) -> Result<toml_edit::Value, String> {
    Ok(match value {
        Value::Null => return Err("TOML has no null".to_owned()),
        Value::Bool(truth) => (*truth).into(),
        Value::String(text) => text.into(),
        Value::Number(number) => {
            number.as_i64().map_or_else(|| number.as_f64().unwrap_or(0.0).into(), Into::into)
        }
        Value::Array(items) => items.iter().map(from_json).collect::<Result<_, _>>()?,
        Value::Object(table) => table
            .iter()
            .map(|(key, value)| from_json(value).map(|value| (key, value)))
            .collect::<Result<_, _>>()?,
    })
}

pub(super) fn rewrite(text: &str, old: &Value, new: &Value) -> Result<String, String> {
    let mut document: DocumentMut = text.parse().map_err(|_| "it is no TOML")?;
    rewrite_table(document.as_table_mut(), old, new.as_object().ok_or("TOML is a table")?)?;
    Ok(document.to_string())
}

fn rewrite_table(table: &mut dyn TableLike, old: &Value, new: &Map<String, Value>) -> Result<(), String> {
    for (key, value) in new.iter().filter(|(key, value)| old.get(key) != Some(value)) {
        match table.get_mut(key) {
            Some(item) => rewrite_item(item, &old[key], value)?,
            None => {
                let item = Item::Value(from_json(value)?);
                table.insert(key, item.into_table().map_or_else(|item| item, Item::Table));
            }
        }
    }
    Ok(())
}

fn rewrite_item(item: &mut Item, old: &Value, new: &Value) -> Result<(), String> {
    if let (Some(table), Some(new)) = (item.as_table_like_mut(), new.as_object()) {
        return rewrite_table(table, old, new);
    }
    if let (Some(tables), Some(before), Some(after)) =
        (item.as_array_of_tables_mut(), old.as_array(), new.as_array())
        && before.len() == after.len()
        && before.iter().zip(after).all(|(one, other)| keeps_keys(one, other))
    {
        let pairs = before.iter().zip(after.iter().filter_map(Value::as_object));
        return tables
            .iter_mut()
            .zip(pairs)
            .try_for_each(|(table, (old, new))| rewrite_table(table, old, new));
    }
    let date =
        new.as_str().filter(|_| item.is_datetime()).and_then(|text| text.parse::<toml_edit::Datetime>().ok());
    let mut value = date.map_or_else(|| from_json(new), |date| Ok(date.into()))?;
    if let Some(before) = item.as_value() {
        *value.decor_mut() = before.decor().clone();
    }
    *item = Item::Value(value);
    Ok(())
}

fn keeps_keys(old: &Value, new: &Value) -> bool {
    let Value::Object(table) = old else { return true };
    new.is_object() && table.iter().all(|(key, value)| new.get(key).is_some_and(|new| keeps_keys(value, new)))
}

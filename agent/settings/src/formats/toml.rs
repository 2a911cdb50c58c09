//! Reads TOML, and changes it through `toml_edit`, which keeps comments and order. Dates and times read as text.

use serde_json::Value;
use toml_edit::{DocumentMut, Item};

use super::patch::{Mode, Patch};
use super::{EditError, ParseError};

pub(super) fn parse(text: &str) -> Result<Value, ParseError> {
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        ParseError::Toml {
            line: before.matches('\n').count() + 1,
            message: error.message().trim().to_owned(),
        }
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

fn from_json(value: &Value) -> Result<toml_edit::Value, EditError> {
    Ok(match value {
        Value::Null => return Err(EditError::NullInToml),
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

/// Writes a value in TOML's syntax.
pub(super) fn literal(value: &Value) -> Result<String, EditError> {
    from_json(value).map(|value| value.to_string())
}

/// Returns the document as a patch, with each value as it is written.
pub(super) fn read_patch(text: &str) -> Patch {
    text.parse::<DocumentMut>().map(|document| patch_of(document.as_item())).unwrap_or_default()
}

fn patch_of(item: &Item) -> Patch {
    let Some(table) = item.as_table_like() else {
        return item
            .clone()
            .into_value()
            .map(|value| Patch::of_text(value.decorated("", "").to_string()))
            .unwrap_or_default();
    };
    Patch {
        entries: table.iter().map(|(key, item)| (key.to_owned(), patch_of(item))).collect(),
        ..Patch::default()
    }
}

pub(super) fn apply(text: &str, patch: &Patch) -> Result<String, EditError> {
    let mut document: DocumentMut = text.parse().map_err(|_| EditError::NotToml)?;
    apply_to_item(document.as_item_mut(), patch)?;
    Ok(document.to_string())
}

/// Builds the new value that the patch stands for.
fn write(patch: &Patch) -> Result<toml_edit::Value, EditError> {
    match &patch.text {
        Some(text) => text.parse().map_err(|_| EditError::UnfitForToml),
        None => patch.entries.iter().map(|(key, inner)| Ok((key, write(inner)?))).collect(),
    }
}

fn apply_to_item(item: &mut Item, patch: &Patch) -> Result<(), EditError> {
    let has_entries = item.is_table_like() || item.is_array() || item.is_array_of_tables();
    if patch.mode == Mode::Replace || !has_entries {
        let mut value = write(patch)?;
        let was_table = item.is_table();
        if let Some(before) = item.as_value() {
            // The comments and spaces around the old value stay.
            *value.decor_mut() = before.decor().clone();
        }
        *item = if was_table { as_table(value) } else { Item::Value(value) };
        return Ok(());
    }

    for (key, patch) in &patch.entries {
        let inner = match item.as_table_like_mut() {
            Some(table) if !table.contains_key(key) => {
                table.insert(key, as_table(write(patch)?));
                continue;
            }
            Some(_) => item.get_mut(key),
            None => key.parse().ok().and_then(|index: usize| item.get_mut(index)),
        };
        apply_to_item(inner.ok_or(EditError::NoItem)?, patch)?;
    }
    Ok(())
}

/// Turns an inline table into one with a heading, and leaves other values alone. Inserting the result into an inline
/// table turns it back.
fn as_table(value: toml_edit::Value) -> Item {
    Item::Value(value).into_table().map_or_else(|item| item, Item::Table)
}

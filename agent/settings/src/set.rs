//! Changes one value in a folder of settings.
//!
//! [`file_with`] finds the file, [`read_value`] reads what the operator typed, and [`set`] makes the file's new
//! content. `is_new` stands for `--new`, which allows adding a key or changing its type.

use serde_json::Value;

use crate::folder::{File, Folder};
use crate::formats::{EditError, Format, Written, describe_dispute};
use crate::overlay::Overlay;
use crate::render::VALUE_FILES;
use crate::{Mistake, keys, schema, suggest};

/// A file's new content.
#[derive(Clone, Debug)]
pub struct Change {
    pub file: File,
    /// `None` if this file did not have the key.
    pub before: Option<Value>,
    pub after: Value,
    /// See [`overriding`].
    pub overriding: Vec<String>,
}

/// Why a value cannot be set.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SetError {
    #[error(transparent)]
    File(#[from] Mistake),
    #[error(transparent)]
    Edit(#[from] EditError),
    #[error("name the file for the new key with --file")]
    NoFileForNewKey,
    #[error("{} all have {key}: name one with --file", .files.join(", "))]
    SeveralFiles { files: Vec<String>, key: String },
    #[error("there is no key {key}, and only --new adds one{near}")]
    UnknownKey { key: String, near: String },
    #[error("{0:?} is no key: write it like db.port")]
    MalformedKey(String),
    #[error("{key} is {kind}, and {text:?} is not; --new changes its type")]
    WrongType { key: String, kind: &'static str, text: String },
    #[error(
        "{file} is no TOML, YAML, JSON, INI or .env file: write ${{value:{key}}} in it, and set that in values.toml"
    )]
    NoKeys { file: String, key: String },
    #[error("the file has no known format")]
    UnknownFormat,
    #[error("an overlay replaces a list as a whole: set the list")]
    ItemInOverlay,
    #[error("{}; or write it into the file as your program reads it", describe_dispute(.0))]
    Disputed(String),
}

/// Returns the folder's files that have keys, each with the values of all its overlays.
fn values(folder: &Folder) -> Result<Vec<(&str, Value)>, Mistake> {
    let mut files: std::collections::BTreeMap<&str, Value> = Default::default();
    for (_, name, file) in folder.files().filter(|(_, name, _)| !schema::is_schema(name)) {
        let Some(format) = Format::of(name) else { continue };
        let mut value = file.parse(format)?.value;
        // The base comes first, and its types count.
        if let Some(earlier) = files.remove(name) {
            keys::merge(&mut value, earlier);
        }
        files.insert(name, value);
    }
    Ok(files.into_iter().collect())
}

/// Returns the name of the one file that has `key`, or that a new key goes into.
pub fn file_with(folder: &Folder, key: &str, is_new: bool) -> Result<String, SetError> {
    let files = values(folder)?;
    let having =
        files.iter().filter(|(_, value)| is_new && files.len() == 1 || keys::get(value, key).is_some());
    match having.map(|(name, _)| *name).collect::<Vec<_>>()[..] {
        [name] => Ok(name.to_owned()),
        [] if is_new && files.is_empty() => Ok(VALUE_FILES[0].to_owned()),
        [] if is_new => Err(SetError::NoFileForNewKey),
        [] => Err(unknown_key(key, files.iter().map(|(_, value)| value))),
        ref several => Err(SetError::SeveralFiles {
            files: several.iter().map(|name| (*name).to_owned()).collect(),
            key: key.to_owned(),
        }),
    }
}

fn unknown_key<'a>(key: &str, values: impl Iterator<Item = &'a Value>) -> SetError {
    let known: Vec<String> = values.flat_map(keys::flatten).map(|(key, _)| key).collect();
    let longer = known.iter().find(|known| known.ends_with(&format!(".{key}")));
    let near = longer.map_or_else(
        || suggest(key, known.iter().map(String::as_str)),
        |key| format!("; did you mean {key}?"),
    );
    SetError::UnknownKey { key: key.to_owned(), near }
}

/// Reads `text` as a value of the type that the key has. That of a new key is read as JSON, or else is text.
pub fn read_value(
    folder: &Folder,
    file: &str,
    key: &str,
    text: &str,
    is_new: bool,
) -> Result<Written, SetError> {
    let number =
        Format::of(file).filter(|format| !format.is_untyped()).and_then(|format| format.number(text));
    // A number such as `0x10` is no JSON. Its type is checked in plain digits, and it keeps its spelling.
    let plain = number.as_ref().map_or_else(|| text.to_owned(), |number| number.value.to_string());
    match (read_typed(folder, file, key, &plain, is_new), number) {
        (Ok(Value::Number(_)), Some(number)) => Ok(number),
        _ => read_typed(folder, file, key, text, is_new).map(Written::from),
    }
}

/// Reads `text` as a value of the key's present type, with numbers, lists and tables in JSON's syntax.
fn read_typed(folder: &Folder, file: &str, key: &str, text: &str, is_new: bool) -> Result<Value, SetError> {
    let files = values(folder)?;
    let of_file = files.iter().find(|(name, _)| *name == file).map(|(_, value)| value);
    let old = of_file.and_then(|value| keys::get(value, key));
    let json = serde_json::from_str::<Value>(text).ok();
    let wrong =
        |kind: &'static str| Err(SetError::WrongType { key: key.to_owned(), kind, text: text.to_owned() });
    let type_to_keep = if is_new { None } else { old };
    match (type_to_keep, json) {
        (None, _) if !is_new => Err(unknown_key(key, of_file.into_iter())),
        (Some(Value::String(_)), _) => Ok(text.into()),
        _ if text.starts_with("${") || Format::of(file).is_some_and(Format::is_untyped) => Ok(text.into()),
        (Some(Value::Bool(_)), _) => match text.to_lowercase().as_str() {
            "true" | "yes" | "on" => Ok(true.into()),
            "false" | "no" | "off" => Ok(false.into()),
            _ => wrong("true or false"),
        },
        (Some(Value::Number(_)), json) => json.filter(Value::is_number).map_or_else(|| wrong("a number"), Ok),
        (Some(Value::Array(_)), json) => {
            json.filter(Value::is_array).map_or_else(|| wrong("a list, like '[1, \"a\"]'"), Ok)
        }
        (Some(Value::Object(_)), json) => {
            json.filter(Value::is_object).map_or_else(|| wrong("a table, like '{\"a\": 1}'"), Ok)
        }
        (_, json) => Ok(json.unwrap_or_else(|| text.into())),
    }
}

/// Returns the overlay's file with the dotted key set. An overlay that lacks the file gets one.
pub fn set(
    folder: &Folder,
    overlay: &Overlay,
    name: &str,
    key: &str,
    value: &Written,
) -> Result<Change, SetError> {
    let format =
        Format::of(name).ok_or_else(|| SetError::NoKeys { file: name.to_owned(), key: key.to_owned() })?;
    let known = values(folder)?
        .into_iter()
        .find(|(file, _)| *file == name)
        .map(|(_, value)| value)
        .unwrap_or_default();
    let path = keys::split(&known, key, format.depth_max());
    if path.contains(&"") {
        return Err(SetError::MalformedKey(key.to_owned()));
    }

    let is_in_list =
        (0..path.len()).any(|depth| keys::at(&known, &path[..depth]).is_some_and(Value::is_array));
    if is_in_list && *overlay != Overlay::Base {
        return Err(SetError::ItemInOverlay);
    }
    set_path(folder, overlay, name, &path, value)
}

/// The overlays that apply after `overlay`, and have a value of their own at `path`.
pub fn overriding(folder: &Folder, overlay: &Overlay, name: &str, path: &[&str]) -> Vec<String> {
    let kind = |overlay: &Overlay| overlay.label().map(|(kind, _)| kind);
    let later = folder.overlays.iter().filter(|(other, _)| *other > overlay && kind(other) != kind(overlay));
    let has_path = |file: &File| {
        Format::of(name)
            .and_then(|format| file.parse(format).ok())
            .is_some_and(|document| keys::at(&document.value, path).is_some())
    };
    later
        .filter(|(_, files)| files.get(name).is_some_and(has_path))
        .map(|(other, _)| other.to_string())
        .collect()
}

/// Does the same as [`set`], for a key that is already split into its parts.
pub fn set_path(
    folder: &Folder,
    overlay: &Overlay,
    name: &str,
    path: &[&str],
    value: &Written,
) -> Result<Change, SetError> {
    let format = Format::of(name).ok_or(SetError::UnknownFormat)?;
    let empty = File { origin: overlay.path(name), bytes: Vec::new(), is_executable: false };
    let file = folder.overlays.get(overlay).and_then(|files| files.get(name)).unwrap_or(&empty);
    let old = file.parse(format)?;
    let new = old.set(path, value)?;
    if let Some(key) = new.disputed.first() {
        return Err(SetError::Disputed(key.clone()));
    }

    let before = keys::at(&old.value, path).cloned();
    let after = keys::at(&new.value, path).cloned().unwrap_or_default();
    let text = new.text;
    let has_crlf = file.bytes.contains(&b'\r') && file.bytes.contains(&b'\n');
    let bytes = if has_crlf { text.replace('\n', "\r\n") } else { text }.into_bytes();
    Ok(Change {
        file: File { bytes, ..file.clone() },
        before,
        after,
        overriding: overriding(folder, overlay, name, path),
    })
}

//! The formats whose values can be read and changed. A change keeps comments, order and all other values as written.
//!
//! Each change is read back, and refused unless it gives the values that were meant.
//!
//! TOML, YAML and JSON are changed through a `Patch`. INI and `.env`, whose values are all text, are changed by
//! `lines`.

mod env_quoting;
mod error;
mod json;
mod lines;
mod patch;
mod references;
#[cfg(test)]
mod tests;
mod toml;
pub(crate) mod typography;
mod yaml;
mod yaml_values;

use std::collections::BTreeMap;

use groundswell_release::placeholders::{Part, parts};
use groundswell_units::text::EncodingError;
use serde_json::Value;

use crate::keys;
pub(crate) use env_quoting::describe_dispute;
pub use error::{EditError, EnvFileError, FillError, ParseError};
pub use lines::read_variables;
use patch::{Mode, Patch};
pub use references::{BadReference, Expanded};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Toml,
    Yaml,
    Json,
    Ini,
    Env,
}

/// A value, and how a number was written: `1.10` and `0644` must stay so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    pub value: Value,
    pub digits: Option<String>,
}

impl From<Value> for Written {
    fn from(value: Value) -> Self {
        Self { value, digits: None }
    }
}

impl Written {
    /// Returns the value as it stands in running text.
    pub fn text(&self) -> String {
        self.digits.clone().unwrap_or_else(|| text_of(&self.value))
    }
}

/// Says what a placeholder stands for.
pub type Fill<'a> = dyn FnMut(Part<'_>) -> Result<Written, FillError> + 'a;

/// A file's text, and what it reads as.
#[derive(Clone, Debug)]
pub struct Document {
    format: Format,
    pub text: String,
    pub value: Value,
    /// The keys that the last change wrote in a way that only some programs read as meant.
    pub disputed: Vec<String>,
}

impl Format {
    /// Tells the format from a file's name.
    pub fn of(path: &str) -> Option<Self> {
        let name = path.rsplit('/').next()?.to_lowercase();
        match name.rsplit_once('.')?.1 {
            "toml" => Some(Self::Toml),
            "yaml" | "yml" => Some(Self::Yaml),
            "json" => Some(Self::Json),
            "ini" => Some(Self::Ini),
            "env" => Some(Self::Env),
            _ => name.starts_with(".env.").then_some(Self::Env),
        }
    }

    /// Returns whether all its values are text.
    pub fn is_untyped(self) -> bool {
        matches!(self, Self::Ini | Self::Env)
    }

    /// How many keys deep its values can be.
    pub(crate) fn depth_max(self) -> usize {
        match self {
            Self::Env => 1,
            Self::Ini => 2,
            _ => usize::MAX,
        }
    }

    fn read(self, text: &str) -> Result<Value, ParseError> {
        match self {
            _ if text.trim().is_empty() => Ok(Value::Object(Default::default())),
            Self::Toml => toml::parse(text),
            Self::Yaml => yaml_values::parse(text),
            Self::Json => json::parse(text),
            Self::Ini | Self::Env => lines::parse(text, self),
        }
    }

    /// Parses a file. An empty text is an empty table.
    pub fn parse(self, text: String) -> Result<Document, ParseError> {
        let has_unquoted = |kind: &str| {
            [": ${", "= ${", "=${"].iter().any(|start| text.contains(&format!("{start}{kind}:")))
        };
        match self.read(&text) {
            Ok(value) => Ok(Document { format: self, text, value, disputed: Vec::new() }),
            Err(why)
                if matches!(self, Self::Toml | Self::Json)
                    && (has_unquoted("value") || has_unquoted("secret")) =>
            {
                Err(ParseError::UnquotedPlaceholder(Box::new(why)))
            }
            Err(why) => Err(typography::explain(self, &text, why)),
        }
    }

    /// Reads `digits` as a number, if this format takes them as one.
    pub fn number(self, digits: &str) -> Option<Written> {
        if !digits.chars().all(|letter| letter.is_ascii_alphanumeric() || "+-._".contains(letter)) {
            return None;
        }
        // The format's own parser decides, on a document with this one value.
        let line = match self {
            Self::Toml => format!("a = {digits}"),
            _ => format!("{{\"a\": {digits}}}"),
        };
        let value = self.parse(line).ok()?.value["a"].take();
        value.is_number().then(|| Written { value, digits: Some(digits.to_owned()) })
    }

    /// Returns the value that `written` will read as in this format, and the patch that writes it.
    fn patch_of(self, written: &Written) -> Result<(Value, Patch), EditError> {
        if let Some(number) = written.digits.as_deref().and_then(|digits| self.number(digits)) {
            return Ok((number.value.clone(), Patch::of_text(number.text())));
        }
        let of_entry =
            |(key, value): (&String, &Value)| Ok((key.clone(), self.patch_of(&value.clone().into())?.1));
        let patch = match (&written.value, self) {
            (Value::Object(table), _) => Patch {
                entries: table.iter().map(of_entry).collect::<Result<_, EditError>>()?,
                ..Patch::default()
            },
            (value, Self::Toml) => Patch::of_text(toml::literal(value)?),
            (value, _) => Patch::of_text(value.to_string()),
        };
        Ok((written.value.clone(), patch))
    }
}

impl Document {
    /// Returns the whole document as a patch, with each value as it is written.
    fn read_patch(&self) -> Patch {
        match self.format {
            Format::Toml => toml::read_patch(&self.text),
            Format::Yaml => yaml::read_patch(&self.text),
            _ => json::read_patch(&self.text),
        }
    }

    /// Applies the patch and parses the result. Fails unless `is_meant` accepts what that reads as.
    fn apply(&self, patch: &Patch, is_meant: impl FnOnce(&Value) -> bool) -> Result<Self, EditError> {
        let text = match self.format {
            Format::Toml => toml::apply(&self.text, patch)?,
            Format::Yaml => yaml::apply(&self.text, patch),
            _ => json::apply(&self.text, patch),
        };
        // The parser's message is dropped, since it may quote a secret.
        let edited = self.format.parse(text).ok().filter(|edited| is_meant(&edited.value));
        edited.ok_or(EditError::NotPatchedInPlace)
    }

    /// Returns whether YAML's aliases can explain a difference. They follow their anchors, as after an edit by hand.
    fn may_differ_by_aliases(&self, found: &Value, expected: &Value) -> bool {
        self.format == Format::Yaml && self.text.contains('&') && keys::has_keys_of(found, expected)
    }

    /// Returns this document with an overlay's merged into it.
    pub fn merge(&self, over: &Self) -> Result<Self, EditError> {
        match (&self.value, &over.value) {
            (_, Value::Object(table)) if table.is_empty() => Ok(self.clone()),
            (Value::Object(_), Value::Object(_)) if self.format.is_untyped() => {
                Ok(self.format.parse(lines::merge(&self.text, &over.text, self.format)?)?)
            }
            (Value::Object(_), Value::Object(_)) => self.merge_tables(over),
            (Value::Object(_), _) | (_, Value::Object(_)) => Err(EditError::OnlyOneTable),
            _ => Ok(over.clone()),
        }
    }

    fn merge_tables(&self, over: &Self) -> Result<Self, EditError> {
        let mut patch = over.read_patch();
        patch.mark_tables_to_merge(&self.value, &over.value);

        let mut expected = self.value.clone();
        keys::merge(&mut expected, over.value.clone());
        self.apply(&patch, |found| {
            *found == expected
                || self.may_differ_by_aliases(found, &expected) && keys::is_merged(found, &over.value)
        })
    }

    /// Returns this document with a new value at `path`.
    pub fn set(&self, path: &[&str], new: &Written) -> Result<Self, EditError> {
        if self.format.is_untyped() {
            let lines::Edited { text, disputed } = lines::set(&self.text, self.format, path, &new.text())?;
            let edited = self.format.parse(text).ok().map(|edited| Self { disputed, ..edited });
            let is_meant = |edited: &Self| keys::at(&edited.value, path) == Some(&new.text().into());
            return edited.filter(is_meant).ok_or(EditError::NotSetInPlace);
        }
        let (value, patch) = self.format.patch_of(new)?;
        let mut expected = self.value.clone();
        keys::put(&mut expected, path, value.clone())?;
        self.apply(&patch.nested_at(path), |found| {
            *found == expected
                || self.may_differ_by_aliases(found, &expected) && keys::at(found, path) == Some(&value)
        })
    }

    /// Replaces the placeholders in its values.
    pub fn fill(&self, fill: &mut Fill<'_>) -> Result<Self, EditError> {
        if self.format.is_untyped() {
            let lines::Edited { text, disputed } = lines::fill(&self.text, self.format, fill)?;
            let edited = self.format.parse(text).map(|edited| Self { disputed, ..edited });
            return edited.map_err(|_| EditError::NotFilledInPlace);
        }
        let mut expected = self.value.clone();
        match self.fill_value(&mut expected, fill)? {
            Some(patch) => self.apply(&patch, |found| *found == expected),
            None => Ok(self.clone()),
        }
    }

    /// Fills in the placeholders in `value`. Returns the patch that does the same to the text, if there were any.
    fn fill_value(&self, value: &mut Value, fill: &mut Fill<'_>) -> Result<Option<Patch>, EditError> {
        let inner: Vec<(String, &mut Value)> = match value {
            Value::Array(items) => {
                items.iter_mut().enumerate().map(|(index, item)| (index.to_string(), item)).collect()
            }
            Value::Object(table) => table.iter_mut().map(|(key, item)| (key.clone(), item)).collect(),
            Value::String(text) if is_template(text) => {
                let filled = match parts(text)[..] {
                    // Alone, it keeps its type.
                    [part @ Part::Value(_)] => fill(part)?,
                    _ => Value::from(fill_text(text, fill)?).into(),
                };
                let (new_value, patch) = self.format.patch_of(&filled)?;
                *value = new_value;
                return Ok(Some(patch));
            }
            _ => return Ok(None),
        };
        let mut entries = Vec::new();
        for (key, item) in inner {
            entries.extend(self.fill_value(item, fill)?.map(|patch| (key, patch)));
        }
        Ok((!entries.is_empty()).then(|| Patch { entries, mode: Mode::UpdateExisting, ..Patch::default() }))
    }

    /// How its numbers are written, by dotted key.
    pub fn numbers(&self) -> BTreeMap<String, String> {
        let mut found = BTreeMap::new();
        let mut unread = vec![(String::new(), self.read_patch(), &self.value)];
        while let Some((key, patch, value)) = unread.pop() {
            let first_word = patch.text.as_deref().and_then(|text| text.split_whitespace().next());
            // Other programs do not read TOML's `1_000` or `0x10`.
            if value.is_number()
                && let Some(digits) = first_word
                && digits.parse::<f64>().is_ok()
            {
                found.insert(key.trim_start_matches('.').to_owned(), digits.to_owned());
            }
            for (name, inner) in patch.entries {
                unread.push((format!("{key}.{name}"), inner, &value[&name]));
            }
        }
        found
    }
}

/// Returns whether `text` has anything to fill in.
pub(crate) fn is_template(text: &str) -> bool {
    !text.is_empty() && parts(text) != [Part::Text(text)]
}

/// Fills in the placeholders of plain text. Nothing is escaped.
pub(crate) fn fill_text(text: &str, fill: &mut Fill<'_>) -> Result<String, FillError> {
    let fill_part = |part| {
        if let Part::Text(text) = part { Ok(text.to_owned()) } else { fill(part).map(|found| found.text()) }
    };
    parts(text).into_iter().map(fill_part).collect()
}

/// Turns what editors save into UTF-8 with line feeds.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let text = groundswell_units::text::decode(bytes)?;
    let line_end = if text.contains('\n') { "\r\n" } else { "\r" };
    Ok(text.replace(line_end, "\n"))
}

/// A value as it stands in running text.
pub fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

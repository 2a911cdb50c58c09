//! Reads and writes scenarios as TOML.
//!
//! Reading parses the TOML with spans, expands short forms (`sugar`), deserialises and validates. Every failure is a
//! [`FileError`] with the line, the word and a suggestion. `emit` does the writing.

mod emit;
mod error;
mod sugar;
#[cfg(test)]
mod tests;

use std::ops::Range;

use groundswell_units::text;
use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

pub use error::FileError;
use error::SpanError;

use super::{InvalidScenario, Scenario};

pub const FILE_BYTES_MAX: u64 = 4 << 20;

/// Parses and validates a scenario. `name` is the file name for errors; `nodes` overrides the fleet size.
pub fn parse(text: &str, name: &str, nodes: Option<u32>) -> Result<Scenario, Box<FileError>> {
    read(text, nodes).map_err(|mistake| Box::new(FileError::new(name, text, mistake)))
}

fn read(text: &str, nodes: Option<u32>) -> Result<Scenario, SpanError> {
    let mut root = DeTable::parse(text).map_err(|error| SpanError::from_toml(&error))?;
    sugar::expand(root.get_mut())?;
    let spans = root.clone();
    let mut scenario = Scenario::deserialize(toml::Deserializer::from(root))
        .map_err(|error| SpanError::from_toml(&error))?;
    scenario.nodes = nodes.unwrap_or(scenario.nodes);
    scenario.check().map_err(|invalid| locate(&spans, invalid))?;
    Ok(scenario)
}

/// Parses any TOML file, with the same error format as for scenarios.
pub fn read_as<T: serde::de::DeserializeOwned>(text: &str, name: &str) -> Result<T, Box<FileError>> {
    toml::from_str(text).map_err(|error| Box::new(FileError::new(name, text, SpanError::from_toml(&error))))
}

pub fn load(path: &std::path::Path, nodes: Option<u32>) -> Result<Scenario, Box<FileError>> {
    let name = path.display().to_string();
    let unreadable = |why: String| Box::new(FileError::unreadable(&name, &why));
    let size = std::fs::metadata(path).map_err(|error| unreadable(error.to_string()))?.len();
    if size > FILE_BYTES_MAX {
        return Err(unreadable(format!("it has {size} bytes, more than {FILE_BYTES_MAX}")));
    }
    let bytes = std::fs::read(path).map_err(|error| unreadable(error.to_string()))?;
    let text = text::decode(&bytes).map_err(|error| unreadable(error.to_string()))?;
    parse(&text, &name, nodes)
}

/// Writes a scenario as a file that [`parse`] reads as the same scenario.
pub fn write(scenario: &Scenario) -> String {
    emit::to_toml(scenario)
}

/// Finds the source span of a validation error.
fn locate(root: &Spanned<DeTable<'_>>, invalid: InvalidScenario) -> SpanError {
    let (list, index) = invalid.location;
    let part = root.get_ref().get(list).map(|value| match value.get_ref() {
        DeValue::Array(items) if !items.is_empty() => &items[index.min(items.len() - 1)],
        _ => value,
    });
    let span = part.map(|part| find(part, &invalid.word).unwrap_or_else(|| part.span()));
    SpanError { span, word: Some(invalid.word), what: invalid.what, nearest: invalid.nearest }
}

/// The span of `word` within `value`.
fn find(value: &Spanned<DeValue<'_>>, word: &str) -> Option<Range<usize>> {
    let here = match value.get_ref() {
        DeValue::String(text) => text.as_ref() == word,
        DeValue::Integer(number) => number.as_str() == word,
        DeValue::Array(items) => return items.iter().find_map(|item| find(item, word)),
        DeValue::Table(table) => {
            return table.iter().find_map(|(key, value)| {
                if key.get_ref() == word { Some(key.span()) } else { find(value, word) }
            });
        }
        _ => false,
    };
    here.then(|| value.span())
}

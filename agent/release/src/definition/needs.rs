//! `[needs]`: the other components that must be on the same machine, each with its least version.
//!
//! This file reads them, compares versions, and finds cycles.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::{ComponentName, is_label};
use serde::{Deserialize, de};
use toml::Value;

use super::BadValue;
use super::{Definition, Need};
use crate::fields::check_fields;

const PRE_RELEASES: [&str; 9] = ["~", "a", "alpha", "b", "beta", "dev", "pre", "rc", "snapshot"];

/// A run of digits or letters in a version. The variants are in ascending order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    PreRelease(String),
    Zero,
    Word(String),
    Number(u128),
}

/// Returns what a release needs, or nothing if it has no definition that this program can read.
pub fn needs_of(manifest: &Manifest) -> Vec<Need> {
    let definition = Definition::of(manifest);
    definition.as_ref().map(Definition::all_needs).unwrap_or_default()
}

/// Reads `1.4`, `>= 1.4` or `≥ 1.4`; `None` for `*` or nothing.
fn least_version(text: &str) -> Result<Option<String>, BadValue> {
    match text.trim().trim_start_matches(">=").trim_start_matches('≥').trim() {
        "*" | "" => Ok(None),
        least
            if is_label(least)
                && least.contains(char::is_numeric)
                && least.starts_with(char::is_alphanumeric)
                && !least.contains(['*', ',']) =>
        {
            Ok(Some(least.to_owned()))
        }
        other if other.starts_with(['<', '>', '=', '≤', '^', '~', '!']) => Err(BadValue::NeedComparison),
        _ => Err(BadValue::Need),
    }
}

/// Reads `schema >= 12`, `schema 12` or `schema`.
impl std::str::FromStr for Need {
    type Err = BadValue;

    fn from_str(text: &str) -> Result<Self, BadValue> {
        let text = text.trim();
        let end = text.find(|letter: char| letter.is_whitespace() || "<>=≥≤!".contains(letter));
        let (name, least) = text.split_at(end.unwrap_or(text.len()));
        let component = ComponentName::new(name)?;
        Ok(Self { component, min_version: least_version(least)?, optional: false })
    }
}

impl Need {
    pub fn at_least(component: &ComponentName, version: &str) -> Self {
        Self { component: component.clone(), min_version: Some(version.to_owned()), optional: false }
    }

    /// Returns whether `version` is new enough. Numbers compare as numbers, a missing one is 0, and `2.0-rc1` comes
    /// before `2.0`.
    pub fn accepts(&self, version: &str) -> bool {
        let Some(least) = &self.min_version else { return true };
        let mut least = parts(least);
        let mut found = parts(version);
        let length = least.len().max(found.len());
        least.resize(length, Part::Zero);
        found.resize(length, Part::Zero);
        found >= least
    }
}

/// Splits a version into the parts by which it is compared.
fn parts(version: &str) -> Vec<Part> {
    // Without a Debian epoch, a leading v, or what follows a plus sign.
    let version = version.rsplit(':').next().unwrap_or(version).trim_start_matches(['v', 'V']).to_lowercase();
    let letters: Vec<char> = version.chars().take_while(|letter| *letter != '+').collect();
    let runs = letters.chunk_by(|letter, next| {
        letter.is_ascii_digit() && next.is_ascii_digit() || letter.is_alphabetic() && next.is_alphabetic()
    });
    let part = |run: String| match run.parse() {
        Ok(0) => Some(Part::Zero),
        Ok(number) => Some(Part::Number(number)),
        Err(_) if PRE_RELEASES.contains(&run.as_str()) => Some(Part::PreRelease(run)),
        Err(_) => run.starts_with(char::is_alphanumeric).then_some(Part::Word(run)),
    };
    runs.map(String::from_iter).filter_map(part).collect()
}

/// Returns a chain of needs that leads from `start` back to itself, if there is one.
pub fn find_cycle(
    start: &ComponentName,
    needs: impl Fn(&ComponentName) -> Vec<Need>,
) -> Option<Vec<ComponentName>> {
    let mut paths = vec![vec![start.clone()]];
    let mut seen = BTreeSet::new();
    while let Some(path) = paths.pop() {
        for Need { component, .. } in needs(path.last()?) {
            let longer = path.iter().chain([&component]).cloned().collect();
            if component == *start {
                return Some(longer);
            }
            if seen.insert(component) {
                paths.push(longer);
            }
        }
    }
    None
}

#[derive(Deserialize)]
#[serde(try_from = "Value")]
struct NeedFile {
    /// The minimum version, or `"*"` for any. Default: any.
    min_version: Option<String>,
    /// The other component may be absent. If it is there, `min_version` applies and it starts first. Default: `false`.
    optional: bool,
}

impl TryFrom<Value> for NeedFile {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        if let Some(table) = value.as_table() {
            check_fields(table, "a need", &["min_version", "optional"])?;
        }
        let optional =
            value.get("optional").map_or(Some(false), Value::as_bool).ok_or(BadValue::NeedOptional)?;
        let written = if value.is_table() { value.get("min_version") } else { Some(&value) };
        let min_version = match written {
            None => None,
            Some(Value::String(text)) => least_version(text)?,
            // Not a float: 1.10 would become 1.1.
            Some(Value::Integer(number)) => least_version(&number.to_string())?,
            Some(_) => return Err(BadValue::Need),
        };
        Ok(Self { min_version, optional })
    }
}

/// A table, or lines like `"schema >= 12"`.
#[derive(Default)]
pub(super) struct NeedsFile(BTreeMap<ComponentName, NeedFile>);

impl NeedsFile {
    pub(super) fn into_needs(self) -> Vec<Need> {
        let need =
            |(component, NeedFile { min_version, optional })| Need { component, min_version, optional };
        self.0.into_iter().map(need).collect()
    }

    fn add<E: de::Error>(&mut self, line: &str) -> Result<(), E> {
        for text in line.split([',', ';']).filter(|text| !text.trim().is_empty()) {
            let Need { component, min_version, optional } = text.parse().map_err(E::custom)?;
            if self.0.insert(component.clone(), NeedFile { min_version, optional }).is_some() {
                return Err(E::custom(format!("{component} is needed twice: keep the higher version")));
            }
        }
        Ok(())
    }
}

impl<'de> Deserialize<'de> for NeedsFile {
    fn deserialize<D: de::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Self::default())
    }
}

impl<'de> de::Visitor<'de> for NeedsFile {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a table, or a list like [\"db >= 1.4\"]")
    }

    fn visit_str<E: de::Error>(mut self, line: &str) -> Result<Self, E> {
        self.add(line).map(|()| self)
    }

    fn visit_seq<A: de::SeqAccess<'de>>(mut self, mut lines: A) -> Result<Self, A::Error> {
        while let Some(line) = lines.next_element::<String>()? {
            self.add::<A::Error>(&line)?;
        }
        Ok(self)
    }

    fn visit_map<A: de::MapAccess<'de>>(self, table: A) -> Result<Self, A::Error> {
        Deserialize::deserialize(de::value::MapAccessDeserializer::new(table)).map(Self)
    }
}

//! Parses YAML into JSON values. `on` and `no` are text, and several documents read as a list.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use super::ParseError;
use super::yaml::is_content;

/// Deserializes like [`Value`], but also takes the numbers that JSON lacks: huge integers, infinity and NaN.
struct AnyValue(Value);

impl<'de> Deserialize<'de> for AnyValue {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Self(Value::Null)).map(Self)
    }
}

macro_rules! visit {
    ($($name:ident($kind:ty) => $convert:expr),* $(,)?) => {
        $(fn $name<E>(self, value: $kind) -> Result<Value, E> { Ok($convert(value)) })*
    };
}

impl<'de> Visitor<'de> for AnyValue {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    visit! {
        visit_bool(bool) => Value::from,
        visit_i64(i64) => Value::from,
        visit_u64(u64) => Value::from,
        visit_i128(i128) => |number| Value::from(number as f64),
        visit_u128(u128) => |number| Value::from(number as f64),
        visit_f64(f64) => |number: f64| if number.is_finite() { number.into() } else { number.to_string().into() },
        visit_str(&str) => Value::from,
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose())
            .map(|item| item.map(|Self(value)| value))
            .collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut table: A) -> Result<Value, A::Error> {
        let entries = std::iter::from_fn(|| table.next_entry::<String, Self>().transpose());
        entries.map(|entry| entry.map(|(key, Self(value))| (key, value))).collect()
    }
}

pub(super) fn parse(text: &str) -> Result<Value, ParseError> {
    let options = serde_saphyr::options! {
        strict_booleans: true,
        legacy_octal_numbers: true,
        non_finite_float_policy: serde_saphyr::NonFiniteFloatPolicy::AsString,
        with_snippet: false,
    };
    let documents: Vec<AnyValue> =
        serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
            let has_tab =
                |line: &str| is_content(line) && line[..line.len() - line.trim_start().len()].contains('\t');
            match text.lines().position(has_tab) {
                Some(index) => ParseError::YamlTab { line: index + 1 },
                None => ParseError::Yaml {
                    message: error.to_string().lines().next().unwrap_or_default().to_owned(),
                },
            }
        })?;
    let mut documents: Vec<Value> = documents.into_iter().map(|AnyValue(value)| value).collect();
    Ok(if documents.len() > 1 {
        documents.into()
    } else {
        documents.pop().unwrap_or_else(|| Value::Object(Default::default()))
    })
}

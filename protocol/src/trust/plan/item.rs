//! A field's value in whatever shape it was written.

use std::fmt;

use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::written::BadField;

/// `toml` hands over a date as a table with this key.
const TOML_DATE: &str = "$__toml_private_datetime";

#[derive(Clone, Debug)]
pub(super) enum Item {
    /// JSON's `null`.
    Nothing,
    /// A string, number, boolean or date.
    Text(String),
    List(Vec<Item>),
    Table(Vec<(String, Item)>),
}

impl Item {
    /// Trimmed. `example` shows what is expected instead of a list or table.
    pub(super) fn text(&self, example: &'static str) -> Result<&str, BadField> {
        match self {
            Self::Text(text) => Ok(text.trim()),
            _ => Err(BadField::NotOneValue(example)),
        }
    }

    /// The entries of a list, or a text split at `separators`, without the empty ones.
    pub(super) fn entries(&self, separators: &[char]) -> Vec<Self> {
        let mut entries = match self {
            Self::List(entries) => entries.clone(),
            Self::Text(text) => text.split(separators).map(|part| Self::Text(part.to_owned())).collect(),
            Self::Nothing => Vec::new(),
            Self::Table(_) => vec![self.clone()],
        };
        entries.retain(|entry| !matches!(entry, Self::Text(text) if text.trim().is_empty()));
        entries
    }

    pub(super) fn fields(&self, example: &'static str) -> Result<&[(String, Self)], BadField> {
        match self {
            Self::Table(fields) => Ok(fields),
            _ => Err(BadField::NotATable(example)),
        }
    }
}

impl<'de> Deserialize<'de> for Item {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Any)
    }
}

struct Any;

impl<'de> Visitor<'de> for Any {
    type Value = Item;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("text, a number, a list or a table")
    }
    fn visit_unit<E>(self) -> Result<Item, E> {
        Ok(Item::Nothing)
    }
    fn visit_str<E>(self, text: &str) -> Result<Item, E> {
        Ok(Item::Text(text.to_owned()))
    }
    fn visit_bool<E>(self, flag: bool) -> Result<Item, E> {
        Ok(Item::Text(flag.to_string()))
    }
    fn visit_i64<E>(self, number: i64) -> Result<Item, E> {
        Ok(Item::Text(number.to_string()))
    }
    fn visit_u64<E>(self, number: u64) -> Result<Item, E> {
        Ok(Item::Text(number.to_string()))
    }
    /// With its point, so that `1.0` is not taken for one machine.
    fn visit_f64<E>(self, number: f64) -> Result<Item, E> {
        Ok(Item::Text(format!("{number:?}")))
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Item, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose()).collect::<Result<_, _>>().map(Item::List)
    }
    fn visit_map<A: MapAccess<'de>>(self, mut items: A) -> Result<Item, A::Error> {
        let fields: Vec<(String, Item)> =
            std::iter::from_fn(|| items.next_entry().transpose()).collect::<Result<_, _>>()?;
        Ok(match fields.as_slice() {
            [(key, date)] if key == TOML_DATE => date.clone(),
            _ => Item::Table(fields),
        })
    }
}

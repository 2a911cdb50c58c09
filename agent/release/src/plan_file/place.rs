//! Places in a plan file, by which a mistake finds the number of its line.

use toml::de::DeTable;
use toml::{Table, Value};

use crate::diagnostics::Diagnostic;
use crate::fields::{check_fields, unknown_field};

/// Where something is written: a field of the plan, an entry of its list, a key in that, and a key below that.
#[derive(Clone, Copy, Default)]
pub(super) struct Place<'a> {
    pub(super) field: &'a str,
    pub(super) entry: Option<usize>,
    pub(super) key: Option<&'a str>,
    pub(super) inner: Option<&'a str>,
}

/// Where something is wrong, and why.
pub(super) struct Mistake<'a>(pub(super) Place<'a>, pub(super) String);

impl Mistake<'_> {
    /// Finds its line, if `text` has the place.
    pub(super) fn located_in(self, text: &str) -> Diagnostic {
        let Self(place, what) = self;
        Diagnostic::at(text, place.offset_in(text), what)
    }
}

impl<'a> Place<'a> {
    pub(super) fn of(field: &'a str) -> Self {
        Self { field, ..Self::default() }
    }

    /// Returns the byte offset of the innermost part of this place that `text` has.
    pub(super) fn offset_in(self, text: &str) -> Option<usize> {
        let root = DeTable::parse(text).ok()?;
        let (name, value) = root.get_ref().get_key_value(self.field)?;
        let entry = self.entry.and_then(|index| value.get_ref().as_array()?.get(index));
        let key = self.key.and_then(|key| entry.unwrap_or(value).get_ref().as_table()?.get_key_value(key));
        let inner = self.inner.and_then(|inner| key?.1.get_ref().as_table()?.get_key_value(inner));
        let span = inner.or(key).map(|(key, _)| key.span()).or(entry.map(toml::Spanned::span));
        Some(span.unwrap_or_else(|| name.span()).start)
    }

    /// Checks that the table at this place has only `known` fields.
    pub(super) fn check_fields(
        self,
        table: &'a Table,
        subject: &str,
        known: &[&str],
    ) -> Result<(), Mistake<'a>> {
        let key = unknown_field(table, known);
        check_fields(table, subject, known).map_err(|why| Mistake(Self { key, ..self }, why.to_string()))
    }
}

/// Returns the tables in the list `field`, each with its place.
pub(super) fn tables<'a>(table: &'a Table, field: &'a str) -> impl Iterator<Item = (Place<'a>, &'a Table)> {
    let entries = table.get(field).and_then(Value::as_array).into_iter().flatten().enumerate();
    entries.filter_map(move |(index, entry)| {
        Some((Place { entry: Some(index), ..Place::of(field) }, entry.as_table()?))
    })
}

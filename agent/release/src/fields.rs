//! Finds misspelt fields in the tables of plans, limits and definitions.

use toml::Table;

use crate::nearest::nearest;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{table} has no field {field:?}; {hint}")]
pub struct UnknownField {
    /// What messages call the table, such as "a probe".
    pub table: String,
    pub field: String,
    /// Where the field belongs, or which one was probably meant.
    pub hint: String,
}

pub(crate) fn unknown_field<'a>(table: &'a Table, known: &[&str]) -> Option<&'a str> {
    table.keys().map(String::as_str).find(|name| !known.contains(name))
}

/// Fails with a hint if the table has a field that is not among `known`.
pub(crate) fn check_fields(table: &Table, table_name: &str, known: &[&str]) -> Result<(), UnknownField> {
    let Some(unknown) = unknown_field(table, known) else { return Ok(()) };
    let hint = match unknown {
        "rules" | "objective" => "it belongs at the top level of plan.toml".to_owned(),
        "scaling" | "metrics" | "instances" => "it belongs at the top level of component.toml".to_owned(),
        _ => match nearest(unknown, known) {
            Some(near) => format!("did you mean `{near}`?"),
            None if known.is_empty() => "it has no fields".to_owned(),
            None => format!("its fields are {}", known.join(", ")),
        },
    };
    Err(UnknownField { table: table_name.to_owned(), field: unknown.to_owned(), hint })
}

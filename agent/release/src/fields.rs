//! Finds misspelt fields in the tables of plans, limits and definitions.

use toml::Table;

use crate::nearest::nearest;

pub(crate) fn unknown_field<'a>(table: &'a Table, known: &[&str]) -> Option<&'a str> {
    table.keys().map(String::as_str).find(|name| !known.contains(name))
}

pub(crate) fn check_fields(table: &Table, of: &str, known: &[&str]) -> Result<(), String> {
    let Some(unknown) = unknown_field(table, known) else { return Ok(()) };
    let hint = match nearest(unknown, known) {
        _ if matches!(unknown, "rules" | "objective") => {
            "; it belongs at the top level of plan.toml".to_owned()
        }
        _ if matches!(unknown, "scaling" | "metrics" | "instances") => {
            "; it belongs at the top level of component.toml".to_owned()
        }
        Some(near) => format!("; did you mean `{near}`?"),
        None if known.is_empty() => "; it has no fields".to_owned(),
        None => format!("; its fields are {}", known.join(", ")),
    };
    Err(format!("{of} has no field {unknown:?}{hint}"))
}

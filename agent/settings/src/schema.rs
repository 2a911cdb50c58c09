//! JSON Schemas: `app.schema.json` or `app.toml.schema.json`, beside `app.toml`.

use groundswell_release::placeholders::secret_names;
use jsonschema::Validator;
use serde_json::Value;

use crate::Mistake;
use crate::folder::File;
use crate::formats::Format;
use crate::formats::typography::{ODD_SPACE, is_odd_space};

const SUFFIX: &str = ".schema.json";
const SHOWN_MAX: usize = 20;
const MESSAGE_MAX: usize = 200;

pub(crate) fn is_schema(name: &str) -> bool {
    name.ends_with(SUFFIX)
}

/// The names that a file's schema may have, the preferred one first.
pub(crate) fn names_for(file: &str) -> [String; 2] {
    [file, file.rsplit_once('.').map_or(file, |(stem, _)| stem)].map(|name| format!("{name}{SUFFIX}"))
}

pub(crate) fn compile(file: &File) -> Result<Validator, Mistake> {
    let schema = file.parse(Format::Json)?.value;
    jsonschema::options().should_validate_formats(true).build(&schema).map_err(|error| {
        // The library's messages say "Resource" or "resource" of a reference that it cannot fetch.
        let hint = if error.to_string().contains("esource") {
            "; a $ref can only point into the same file"
        } else {
            ""
        };
        Mistake::new(&file.origin, format!("it is no usable JSON Schema: {error}{hint}"))
    })
}

/// Says where `value` breaks the schema. Secrets are not checked, since their values are not at hand.
pub(crate) fn violations(schema: &Validator, value: &Value, format: Format) -> Vec<String> {
    let mut value = value.clone();
    if format.is_untyped() {
        read_types(schema, &mut value);
    }
    let is_secret = |value: &Value| value.as_str().is_some_and(|text| secret_names(text).next().is_some());
    let errors = schema.iter_errors(&value).filter(|error| !is_secret(error.instance()));
    let describe = |error: jsonschema::ValidationError<'_>| {
        let key = error.instance_path().as_str().trim_start_matches('/').replace('/', ".");
        let whole = error.to_string();
        let mut why = if whole.len() > MESSAGE_MAX { error.masked().to_string() } else { whole };
        if why.contains(is_odd_space) {
            why = format!("{why} (it holds {ODD_SPACE})");
        }
        format!("{key}{}{why}", if key.is_empty() { "" } else { ": " })
    };
    errors.take(SHOWN_MAX).map(describe).collect()
}

/// Reads text as a number or a truth value wherever the schema refuses it as text.
fn read_types(schema: &Validator, value: &mut Value) {
    let places: Vec<String> =
        schema.iter_errors(value).map(|error| error.instance_path().as_str().to_owned()).collect();
    for place in places {
        let Some(found) = value.pointer_mut(&place) else { continue };
        let typed = found.as_str().and_then(|text| match text.to_lowercase().as_str() {
            "true" | "yes" | "on" => Some(true.into()),
            "false" | "no" | "off" => Some(false.into()),
            number => number.parse().ok().map(Value::Number),
        });
        if let Some(typed) = typed {
            *found = typed;
        }
    }
}

//! Finds the spaces and quotes that come with text pasted from web pages and word processors.
//!
//! Values and comments may have them on purpose, so a line is blamed only if the file reads differently without them.

use serde_json::Value;

use super::{Format, ParseError};

pub(crate) const ODD_SPACE: &str = "a non-ASCII space, such as a no-break space";

pub(crate) fn is_odd_space(letter: char) -> bool {
    letter.is_whitespace() && !letter.is_ascii()
}

/// Adds to `error` the line of such a character, if one has caused it.
pub(super) fn explain(format: Format, text: &str, error: ParseError) -> ParseError {
    let differs = |mended: &str| format.read(mended).err().as_ref() != Some(&error);
    if let Some(line) = first_line_that_matters(text, with_plain_spaces, differs) {
        return ParseError::OddSpace { error: Box::new(error), line };
    }
    // A plain quote within a string would be a mistake of its own, so only success counts.
    let with_plain_quotes = |text: &str| text.replace(['“', '”', '„', '‘', '’', '«', '»'], "\"");
    match first_line_that_matters(text, with_plain_quotes, |mended| format.read(mended).is_ok()) {
        Some(line) => ParseError::TypographicQuote { error: Box::new(error), line },
        None => error,
    }
}

/// Warns of YAML that is valid, and has other keys than it seems to, since such a space is a letter there.
pub(crate) fn describe_misreading(format: Format, text: &str, value: &Value) -> Option<String> {
    if format != Format::Yaml {
        return None;
    }
    let differs = |mended: &str| format.read(mended).is_ok_and(|other| outline(&other) != outline(value));
    let line = first_line_that_matters(text, with_plain_spaces, differs)?;
    Some(format!("line {line} holds {ODD_SPACE}, which YAML reads as a letter"))
}

/// Returns a value without its texts.
fn outline(value: &Value) -> Value {
    match value {
        Value::Object(table) => {
            table.iter().map(|(key, inner)| (with_plain_spaces(key), outline(inner))).collect()
        }
        Value::Array(items) => items.iter().map(outline).collect(),
        Value::String(_) => Value::from(""),
        other => other.clone(),
    }
}

fn with_plain_spaces(text: &str) -> String {
    text.replace(is_odd_space, " ")
}

/// Returns the number of the line up to which `text` must be mended, so that it `differs`.
fn first_line_that_matters(
    text: &str,
    mend: impl Fn(&str) -> String,
    differs: impl Fn(&str) -> bool,
) -> Option<usize> {
    let mended = mend(text);
    if mended == text || !differs(&mended) {
        return None;
    }
    let ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
    let before = ends.partition_point(|end| !differs(&(mend(&text[..*end]) + &text[*end..])));
    Some(before + 1)
}

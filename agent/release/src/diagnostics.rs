//! Collects all errors in a TOML file, each with its line and a suggested fix.
//!
//! serde stops at the first error, so the rejected entry is recorded and removed, and the rest is parsed again.
//!
//! serde's errors carry only a span and a sentence, so this file recognises their kinds by serde's wording. Getting the
//! kinds as data would take a wrapper around every deserializer and visitor. A test fails if a wording changes.

use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue, Error};

use crate::nearest::nearest;

const ERRORS_MAX: usize = 50;

/// Prefix of serde's error for an enum table that does not have exactly one entry.
const ONE_ENTRY: &str = "wanted exactly 1 element";

/// Says what to write instead of an unknown key, given the keys known in its place and the required ones that are absent.
pub type KeyHint = fn(unknown: &str, known: &[&str], absent: &[&str]) -> Option<String>;

/// An error or warning about a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Diagnostic {
    /// 1-based; `None` if it concerns the whole file.
    pub line: Option<usize>,
    /// What is wrong, and what to write instead.
    pub what: String,
}

impl Diagnostic {
    /// Places `what` on the line that has the byte at `offset` of `text`.
    pub(crate) fn at(text: &str, offset: Option<usize>, what: String) -> Self {
        let before = offset.and_then(|offset| text.get(..offset));
        Self { line: before.map(|before| before.matches('\n').count() + 1), what }
    }
}

impl std::error::Error for Diagnostic {}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "line {line}: {}", self.what),
            None => f.write_str(&self.what),
        }
    }
}

/// The errors and warnings that were found in one file so far.
pub struct Diagnostics<'t> {
    text: &'t str,
    hint: KeyHint,
    errors: Vec<Diagnostic>,
    warnings: Vec<Diagnostic>,
}

impl<'t> Diagnostics<'t> {
    pub fn new(text: &'t str, hint: KeyHint) -> Self {
        Self { text, hint, errors: Vec::new(), warnings: Vec::new() }
    }

    /// The text as a table; empty if it is not valid TOML.
    pub fn table(&self) -> toml::Table {
        toml::from_str(self.text).unwrap_or_default()
    }

    /// Returns where a key such as `ready.port` is written. If it is absent, returns the innermost table above it.
    pub fn span_of(&self, dotted: &str) -> Option<Range<usize>> {
        let root = DeTable::parse(self.text).ok()?;
        let mut table = Some(root.get_ref());
        let mut span = None;
        for name in dotted.split('.') {
            let Some((key, value)) = table.and_then(|table| table.get_key_value(name)) else { break };
            table = value.get_ref().as_table();
            span = Some(key.span());
        }
        span
    }

    pub fn has_errors(&self) -> bool {
        !self.errors.is_empty()
    }

    /// Records an error.
    pub fn add_error(&mut self, span: Option<Range<usize>>, what: impl Into<String>) {
        self.errors.push(Diagnostic::at(self.text, span.map(|span| span.start), what.into()));
    }

    /// Records a warning; the file remains usable.
    pub fn add_warning(&mut self, span: Option<Range<usize>>, what: impl Into<String>) {
        self.warnings.push(Diagnostic::at(self.text, span.map(|span| span.start), what.into()));
    }

    /// Returns the warnings, sorted by line.
    pub fn take_warnings(&mut self) -> Vec<Diagnostic> {
        let mut warnings = std::mem::take(&mut self.warnings);
        warnings.sort();
        warnings
    }

    /// Points out typographic quotes and spaces, as pasted from word processors and web pages.
    fn typography_hint(&self, span: Option<Range<usize>>) -> &'static str {
        let Some((before, after)) = span.and_then(|span| self.text.split_at_checked(span.start)) else {
            return "";
        };
        let line = before.rsplit('\n').next().into_iter().chain(after.lines().next());
        match line.flat_map(str::chars).find(|letter| "“”„‘’«»\u{a0}\u{2003}\u{3000}".contains(*letter))
        {
            Some(letter) if letter.is_whitespace() => " (the line holds a non-ASCII space)",
            Some(_) => " (the line holds a typographic quote: write \")",
            None => "",
        }
    }

    /// Returns the errors sorted by line, whole-file errors first.
    pub fn into_errors(mut self) -> Vec<Diagnostic> {
        self.errors.sort();
        self.errors.dedup();
        self.errors
    }

    /// Deserialises the valid part of the text. `needed` lists the required keys, each with a placeholder to use if it
    /// is missing.
    pub fn read<T: for<'de> Deserialize<'de>>(
        &mut self,
        needed: &[(&'static str, &'static str)],
    ) -> Option<T> {
        let (mut root, errors) = DeTable::parse_recoverable(self.text);
        if !errors.is_empty() {
            // Further errors may only be consequences of these.
            for error in errors.iter().take(ERRORS_MAX) {
                let hint = self.typography_hint(error.span());
                self.add_error(error.span(), format!("this is not valid TOML: {}{hint}", error.message()));
            }
            return None;
        }

        let mut absent = Vec::new();
        for (name, stand_in) in needed {
            if !root.get_ref().contains_key(*name) {
                absent.push(*name);
                self.add_error(None, format!("`{name}` is missing"));
                let value = Spanned::new(0..0, DeValue::String((*stand_in).into()));
                root.get_mut().insert(Spanned::new(0..0, (*name).into()), value);
            }
        }

        self.deserialize_valid_entries(root, &absent)
    }

    /// Records and removes one rejected entry after the other, until the rest deserialises.
    fn deserialize_valid_entries<T: for<'de> Deserialize<'de>>(
        &mut self,
        mut root: Spanned<DeTable<'_>>,
        absent: &[&str],
    ) -> Option<T> {
        let mut removed: Vec<RemovedEntry> = Vec::new();
        for _ in 0..ERRORS_MAX {
            let error = match T::deserialize(toml::Deserializer::from(root.clone())) {
                Ok(value) => return Some(value),
                Err(error) => error,
            };
            let Some(span) = error.span() else {
                self.add_error(None, describe_error(&error, "", absent, self.hint));
                return None;
            };

            // Do not report a removed entry as missing too.
            if let Some(cause) = removed.iter().position(|entry| entry.explains(&error, &span)) {
                removed.remove(cause);
            } else {
                let written = self.text.get(span.clone()).unwrap_or_default();
                self.add_error(Some(span.clone()), describe_error(&error, written, absent, self.hint));
            }

            let key = remove_entry(root.get_mut(), &span)?;
            removed.push(RemovedEntry { key, offset: span.start });
        }
        None
    }
}

/// An entry that was taken out of the table after an error.
struct RemovedEntry {
    key: String,
    /// Where that error began in the text.
    offset: usize,
}

impl RemovedEntry {
    /// Whether the error at `span` only says that this entry is gone.
    fn explains(&self, error: &Error, span: &Range<usize>) -> bool {
        match error.message().strip_prefix("missing field") {
            Some(name) => name.trim_matches([' ', '`']) == self.key && self.offset >= span.start,
            None => error.message().starts_with(ONE_ENTRY) && span.contains(&self.offset),
        }
    }
}

/// Removes the innermost entry that contains `target` and returns its key (empty for a list item).
fn remove_entry(table: &mut DeTable<'_>, target: &Range<usize>) -> Option<String> {
    for (_, value) in table.iter_mut() {
        // A table's span covers only its heading, such as `[[component]]`, so search every table.
        let inside = match value.get_mut() {
            DeValue::Table(inner) => remove_entry(inner, target),
            DeValue::Array(items) => remove_from_list(items, target),
            _ => None,
        };
        if inside.is_some() {
            return inside;
        }
    }
    let holds_target = |(key, value): (&Spanned<_>, &Spanned<_>)| {
        span_contains(&key.span(), target) || span_contains(&value.span(), target)
    };
    let key = table.iter().find(|entry| holds_target(*entry)).map(|(key, _)| key.clone())?;
    table.remove(&key);
    Some(key.into_inner().into_owned())
}

fn remove_from_list(items: &mut DeArray<'_>, target: &Range<usize>) -> Option<String> {
    for item in items.iter_mut() {
        let inside = match item.get_mut() {
            DeValue::Table(inner) => remove_entry(inner, target),
            DeValue::Array(inner) => remove_from_list(inner, target),
            _ => None,
        };
        if inside.is_some() {
            return inside;
        }
    }
    let rejected = items.iter().position(|item| span_contains(&item.span(), target))?;
    let old_items = std::mem::replace(items, DeArray::new());
    for (_, item) in old_items.into_iter().enumerate().filter(|(index, _)| *index != rejected) {
        items.push(item);
    }
    Some(String::new())
}

fn span_contains(span: &Range<usize>, target: &Range<usize>) -> bool {
    span.start <= target.start && target.end <= span.end
}

/// Rewords a serde error for operators. `written` is the offending text; `absent` lists the missing required keys.
fn describe_error(error: &Error, written: &str, absent: &[&str], hint: KeyHint) -> String {
    let message = error.message();
    let quoted: Vec<&str> = message.split('`').skip(1).step_by(2).collect();
    if message.starts_with("unknown ")
        && let Some((unknown, known)) = quoted.split_first()
    {
        if let Some(todo) = hint(unknown, known, absent) {
            return format!("`{unknown}` is not known here: {todo}");
        }
        let hint = match nearest(unknown, known) {
            Some(near) => format!("did you mean `{near}`?"),
            None if known.is_empty() => "nothing is expected here".to_owned(),
            None => format!("expected one of {}", known.join(", ")),
        };
        return format!("`{unknown}` is not known here: {hint}");
    }
    if message.starts_with("missing field") {
        return format!("`{}` is missing", quoted.first().copied().unwrap_or_default());
    }
    match message {
        "invalid type: map, expected a sequence"
            if ["component", "transfer", "maintenance"].iter().any(|name| written.contains(name)) =>
        {
            "this is a list of tables: write its heading with two brackets, like [[component]]".to_owned()
        }
        _ if message.starts_with(ONE_ENTRY) => {
            "exactly one setting belongs between these braces, as in ready = { settle_ms = 200 }".to_owned()
        }
        _ if message.contains("socket address") => describe_bad_socket_address(written),
        _ => describe_type_mismatch(message).unwrap_or_else(|| message.to_owned()),
    }
}

fn describe_bad_socket_address(written: &str) -> String {
    if written.contains("/ip") || written.contains("/dns") {
        return "this is an address for peers, which belongs in the `listen` above the first heading in brackets: here write \
                one like \"0.0.0.0:8080\""
            .to_owned();
    }
    let quoted = written.starts_with(['"', '\'']);
    let todo = if quoted { "an IP address and a port" } else { "one in quotes" };
    let name = if written.contains("localhost") { " (localhost is 127.0.0.1)" } else { "" };
    format!("this is not an address with a port: write {todo}, like \"127.0.0.1:9746\"{name}")
}

/// Describes a type mismatch in TOML's terms.
pub(crate) fn describe_type_mismatch(message: &str) -> Option<String> {
    let types = message.strip_prefix("invalid type: ").or_else(|| message.strip_prefix("invalid value: "))?;
    let (found, expected) = types.rsplit_once(", expected ")?;
    let found = match found {
        "sequence" => "a list".to_owned(),
        "map" => "a table".to_owned(),
        value => {
            let kinds = ["string ", "integer ", "floating point ", "boolean "];
            let value = kinds.iter().find_map(|kind| value.strip_prefix(kind)).unwrap_or(value);
            value.trim_matches('`').to_owned()
        }
    };
    let expected = match expected {
        "a nonzero u16" => "a whole number from 1 to 65535, without quotes".to_owned(),
        "u8" | "u16" | "u32" | "u64" | "usize" | "i64" => {
            "a whole number without quotes, like 200".to_owned()
        }
        "a string" | "path string" => "a string in quotes".to_owned(),
        "a boolean" => "true or false, without quotes".to_owned(),
        "a map" => "a table, like { NAME = \"value\" }".to_owned(),
        "a sequence" if found.starts_with('"') => format!("a list in brackets, like [{found}]"),
        "a sequence" => "a list in brackets".to_owned(),
        other if other.starts_with("struct ") => "a table of settings".to_owned(),
        other => other.to_owned(),
    };
    Some(format!("expected {expected}, and found {found}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wording_of_serde_is_recognised() {
        #[derive(Debug, Deserialize)]
        #[serde(deny_unknown_fields)]
        #[expect(dead_code, reason = "only its errors matter")]
        struct File {
            port: u16,
            mode: Option<Mode>,
            address: Option<std::net::SocketAddr>,
        }
        #[derive(Debug, Deserialize)]
        #[serde(rename_all = "snake_case")]
        enum Mode {
            Fast,
        }

        for (text, expected) in [
            ("", "`port` is missing"),
            ("ports = 1", "`ports` is not known here: did you mean `port`?"),
            ("mode = 'fist'", "`fist` is not known here: did you mean `fast`?"),
            ("mode = {}", "exactly one setting"),
            ("port = '1'", "expected a whole number without quotes"),
            ("port = -1", "expected a whole number without quotes"),
            ("address = 'a'", "this is not an address with a port"),
        ] {
            let error = toml::from_str::<File>(text).expect_err(text);
            let described = describe_error(&error, "", &[], |_, _, _| None);
            assert!(described.starts_with(expected), "{text:?} gave {described:?}");
        }
    }
}

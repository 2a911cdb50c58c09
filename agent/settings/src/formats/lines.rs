//! Reads and changes INI and `.env` files.
//!
//! Neither has a standard, so only the value that changes is touched. Of a repeated key the last counts.

use std::collections::BTreeMap;
use std::ops::Range;

use groundswell_release::placeholders::{Part, parts};
use serde_json::{Map, Value};

use super::env_quoting::is_literal;
use super::references::{BadReference, Expanded, Scope};
use super::{EditError, EnvFileError, Fill, Format, ParseError, is_template};

/// One occurrence of a key. Its ranges are byte offsets in the file.
#[derive(Default)]
struct Entry {
    /// The value, without quotes and escapes.
    text: String,
    /// Where the value stands, with its quotes. For a bare key it is empty, and `has_separator` is false.
    span: Range<usize>,
    lines: Range<usize>,
    has_separator: bool,
    is_quoted: bool,
}

#[derive(Default)]
struct Section {
    entries: BTreeMap<String, Vec<Entry>>,
    /// The offset after its last entry's line, where new keys go.
    end: usize,
}

/// A file's sections by name. `None` is what stands before the first heading.
type Sections = BTreeMap<Option<String>, Section>;

/// Returns the offset after the line that holds the offset `from`.
fn line_end(text: &str, from: usize) -> usize {
    text[from..].find('\n').map_or(text.len(), |end| from + end + 1)
}

/// Returns the number of the line that holds the offset `at`.
fn line_number(text: &str, at: usize) -> usize {
    text[..at].matches('\n').count() + 1
}

/// Finds all sections and their entries.
fn read(text: &str, format: Format) -> Result<Sections, ParseError> {
    let mut sections = Sections::from([(None, Section::default())]);
    let mut heading = None;
    let mut at = 0;
    while at < text.len() {
        let start = at;
        at = line_end(text, start);
        let line = text[start..at].trim();
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if format == Format::Ini && line.starts_with('[') {
            let (name, _) = line[1..]
                .split_once(']')
                .ok_or_else(|| ParseError::OpenHeading { line: line_number(text, start) })?;
            heading = Some(name.trim().to_owned());
            sections.entry(heading.clone()).or_default().end = at;
            continue;
        }

        let (key, entry) = read_entry(text, start, format)?;
        at = entry.lines.end;
        let section = sections.entry(heading.clone()).or_default();
        section.entries.entry(key.to_owned()).or_default().push(entry);
        section.end = at;
    }
    Ok(sections)
}

/// Reads the key and the entry whose first line begins at `start`.
fn read_entry(text: &str, start: usize, format: Format) -> Result<(&str, Entry), ParseError> {
    let line = &text[start..line_end(text, start)];
    let mut separator = line.find('=');
    if separator.is_none() && format == Format::Ini {
        separator = line.find(':');
    }
    let mut key = line[..separator.unwrap_or(line.len())].trim();
    if format == Format::Env {
        key = key.trim_prefix("export ").trim();
        if separator.is_none() || key.is_empty() || key.contains(char::is_whitespace) {
            return Err(ParseError::NoAssignment { line: line_number(text, start) });
        }
    }

    let mut entry = match separator {
        Some(separator) => read_value(text, start + separator + 1, format)
            .ok_or_else(|| ParseError::OpenQuote { line: line_number(text, start) })?,
        None => {
            let end = start + line.trim_end().len();
            Entry { span: end..end, ..Entry::default() }
        }
    };
    entry.lines = start..line_end(text, entry.span.end);
    if format == Format::Ini && entry.has_separator && !entry.is_quoted {
        read_continuation(text, line, &mut entry);
    }
    Ok((key, entry))
}

/// Adds the lines that are indented further than `first_line` to the value, as Python's configparser does.
fn read_continuation(text: &str, first_line: &str, entry: &mut Entry) {
    let indent = |line: &str| line.len() - line.trim_start().len();
    loop {
        let start = entry.lines.end;
        let end = line_end(text, start);
        let line = text[start..end].trim_end();
        if indent(line) <= indent(first_line) || line.trim_start().starts_with(['#', ';', '[']) {
            return;
        }
        entry.text = format!("{}\n{}", entry.text, line.trim());
        entry.span.end = start + line.len();
        entry.lines.end = end;
    }
}

/// Reads the value that follows a separator at the offset `from`. Returns `None` if a quote is not closed.
fn read_value(text: &str, from: usize, format: Format) -> Option<Entry> {
    let start = text.len() - text[from..].trim_start_matches([' ', '\t']).len();
    let line = text[start..].split('\n').next().unwrap_or_default();
    let entry = |value: String, length: usize| {
        let is_quoted = length != value.len();
        Some(Entry { text: value, span: start..start + length, has_separator: true, is_quoted, lines: 0..0 })
    };
    match line.chars().next().filter(|first| "\"'".contains(*first)) {
        Some(quote) if format == Format::Env => {
            let mut value = String::new();
            let mut letters = text[start..].char_indices().skip(1);
            loop {
                match letters.next()? {
                    (at, letter) if letter == quote => return entry(value, at + 1),
                    (_, '\\') if quote == '"' => match letters.next()?.1 {
                        'n' => value.push('\n'),
                        'r' => value.push('\r'),
                        letter @ ('"' | '\\' | '$' | '`') => value.push(letter),
                        letter => value.extend(['\\', letter]),
                    },
                    (_, letter) => value.push(letter),
                }
            }
        }
        Some(quote) if line[1..].contains(quote) => {
            let end = line.rfind(quote)?;
            entry(line[1..end].to_owned(), end + 1)
        }
        _ => {
            let marks: &[char] = if format == Format::Ini { &['#', ';'] } else { &['#'] };
            let is_comment = |at: &usize| {
                text[..start + at].ends_with([' ', '\t']) && (*at > 0 || line[1..].starts_with(' '))
            };
            let comment = line.match_indices(marks).map(|(at, _)| at).find(is_comment);
            let value = line[..comment.unwrap_or(line.len())].trim_end();
            entry(value.to_owned(), value.len())
        }
    }
}

pub(super) fn parse(text: &str, format: Format) -> Result<Value, ParseError> {
    let mut table = Map::new();
    for (name, section) in read(text, format)? {
        let entries = section
            .entries
            .into_iter()
            .filter_map(|(key, mut repeats)| Some((key, Value::from(repeats.pop()?.text))));
        match name {
            None => table.extend(entries),
            Some(name) => {
                table.insert(name, entries.collect());
            }
        }
    }
    Ok(table.into())
}

/// Reads a `.env` file whose values are taken out of it, so that no part of one may be overlooked. `shell` gives the
/// operator's own variables. Errors name the line, and quote no value.
pub fn read_variables<E>(
    text: &str,
    check_name: impl Fn(&str) -> Result<(), E>,
    shell: &dyn Fn(&str) -> Option<String>,
) -> Result<BTreeMap<String, Expanded>, EnvFileError<E>> {
    let mut entries = Vec::new();
    for (name, repeats) in read(text, Format::Env)?.into_values().flat_map(|section| section.entries) {
        entries.extend(repeats.into_iter().map(|entry| (name.clone(), entry)));
    }
    // A reference means what the lines before it have set.
    entries.sort_by_key(|(_, entry)| entry.lines.start);

    let mut variables = BTreeMap::new();
    for (name, entry) in entries {
        let line = || line_number(text, entry.lines.start);
        check_name(&name).map_err(|why| EnvFileError::Name { line: line(), why })?;

        let rest = text[entry.span.end..entry.lines.end].trim_end();
        let is_comment = rest.starts_with(char::is_whitespace) && rest.trim_start().starts_with('#');
        if entry.is_quoted && !rest.is_empty() && !is_comment {
            return Err(EnvFileError::AfterQuote { line: line() });
        }
        let scope = Scope { earlier: &variables, shell };
        let value = expand(&entry, text, &scope).map_err(|why| EnvFileError::Reference {
            line: line(),
            name: name.clone(),
            why,
        })?;
        variables.insert(name, value);
    }
    // A failed export leaves such a file.
    if variables.is_empty() {
        return Err(EnvFileError::Empty);
    }
    Ok(variables)
}

/// Returns the value of an entry of the `.env` file `text`, with its references filled in.
fn expand(entry: &Entry, text: &str, scope: &Scope<'_>) -> Result<Expanded, BadReference> {
    let written = &text[entry.span.clone()];
    if !entry.is_quoted {
        return scope.expand(&entry.text);
    }
    if written.starts_with('\'') {
        return Ok(Expanded { text: entry.text.clone(), ..Expanded::default() });
    }
    // In double quotes `\$` is a literal sign, which a template spells `$$`.
    let pieces: Vec<String> = written.split(r"\\").map(|piece| piece.replace(r"\$", "$$")).collect();
    let template = read_value(&pieces.join(r"\\"), 0, Format::Env).ok_or(BadReference::Malformed)?;
    scope.expand(&template.text)
}

/// Makes `text` literal between these quotes, or without any; in `.env`, for a shell and systemd. `None` if it cannot be.
fn escape(text: &str, quote: Option<char>, format: Format) -> Option<String> {
    let begins_comment = [" #", " ;", "\t#", "\t;"].iter().any(|mark| text.contains(mark));
    match (format, quote) {
        (Format::Env, Some('"')) => {
            let escaped = ["\\", "\"", "$", "`"]
                .iter()
                .fold(text.to_owned(), |text, special| text.replace(special, &format!("\\{special}")));
            Some(escaped.replace('\r', "\\r"))
        }
        (Format::Env, Some(_)) => (!text.contains(['\'', '\r'])).then(|| text.to_owned()),
        (Format::Env, None) => is_literal(text, None).then(|| text.to_owned()),
        _ if text.contains(['\n', '\r']) => None,
        (_, Some(quote)) => (!text.contains(quote)).then(|| text.to_owned()),
        (_, None) => (!begins_comment && text.trim() == text).then(|| text.to_owned()),
    }
}

/// A part of a value that is to be written.
enum Piece {
    /// Text as it stood between the old value's quotes.
    Kept(String),
    /// Text that must be read literally.
    New(String),
}

impl Piece {
    /// Spells the piece for a value whose quotes change from `old_quote` to `quote`, if that is possible.
    fn spell(&self, old_quote: Option<char>, quote: Option<char>, format: Format) -> Option<String> {
        let text = match self {
            Self::New(text) => return escape(text, quote, format),
            Self::Kept(text) => text,
        };
        if old_quote == quote {
            return Some(text.clone());
        }
        match (old_quote, quote) {
            (Some('\''), _) => escape(text, quote, format),
            // What a shell expands must stay in force.
            (None, Some('"')) => (!text.contains(['"', '\'', '\\'])).then(|| text.clone()),
            (_, Some('\'')) => (!text.contains(['"', '\'', '\\', '$', '`'])).then(|| text.clone()),
            _ => escape(text, None, format),
        }
    }

    /// Returns whether all readers of `.env` take it alike in `quote`. Kept text matters only if it leaves single quotes.
    fn suits_all_readers(&self, old_quote: Option<char>, quote: Option<char>) -> bool {
        let leaves_single_quotes = old_quote == Some('\'') && quote != old_quote;
        match self {
            Self::Kept(_) if !leaves_single_quotes => true,
            // A placeholder stands in for a secret that is not known here.
            Self::Kept(text) | Self::New(text) => is_literal(&text.replace("${secret:", "{"), quote),
        }
    }
}

/// A value as it goes into the file, with its quotes.
struct Spelling {
    text: String,
    /// Some programs would read another value.
    is_disputed: bool,
}

/// Writes the value that replaces `before`. It keeps the old quotes if it can; in `.env` it may choose others.
fn write(pieces: &[Piece], before: &str, format: Format) -> Result<Spelling, EditError> {
    let old_quote = ['"', '\'']
        .into_iter()
        .find(|quote| before.len() > 1 && before.starts_with(*quote) && before.ends_with(*quote));
    let in_quotes = |quote: Option<char>| {
        let inside: String =
            pieces.iter().map(|piece| piece.spell(old_quote, quote, format)).collect::<Option<_>>()?;
        let quote = quote.map(String::from).unwrap_or_default();
        Some(format!("{quote}{inside}{quote}"))
    };
    if format != Format::Env {
        return Ok(Spelling {
            text: in_quotes(old_quote).ok_or(EditError::UnfitForIni)?,
            is_disputed: false,
        });
    }

    for quote in [old_quote, Some('\''), Some('"')] {
        if pieces.iter().all(|piece| piece.suits_all_readers(old_quote, quote))
            && let Some(text) = in_quotes(quote)
        {
            return Ok(Spelling { text, is_disputed: false });
        }
    }
    let for_shell = in_quotes(Some('\'')).or_else(|| in_quotes(Some('"')));
    Ok(Spelling { text: for_shell.ok_or(EditError::NeedsDoubleQuotes)?, is_disputed: true })
}

/// Replaces ranges of `text`, which must not overlap.
fn with_edits(text: &str, mut edits: Vec<(Range<usize>, String)>) -> String {
    edits.sort_by_key(|(span, _)| (span.start, span.end));
    let mut edited = String::new();
    let mut done = 0;
    for (span, value) in edits {
        edited.extend([&text[done..span.start], &value]);
        done = span.end;
    }
    edited + &text[done..]
}

fn whole_lines(text: &str) -> String {
    if text.is_empty() || text.ends_with('\n') { text.to_owned() } else { format!("{text}\n") }
}

/// A file's new text, and the keys whose new values some programs would misread.
pub(super) struct Edited {
    pub(super) text: String,
    pub(super) disputed: Vec<String>,
}

/// Fills in the placeholders of all values.
pub(super) fn fill(text: &str, format: Format, fill: &mut Fill<'_>) -> Result<Edited, EditError> {
    let mut edits = Vec::new();
    let mut disputed = Vec::new();
    let keys = read(text, format)?.into_values().flat_map(|section| section.entries);
    for (key, repeats) in keys {
        for entry in repeats {
            let before = &text[entry.span.clone()];
            if !is_template(before) {
                continue;
            }
            let inside = if entry.is_quoted { &before[1..before.len() - 1] } else { before };
            let mut pieces = Vec::new();
            for part in parts(inside) {
                pieces.push(match part {
                    Part::Text(text) => Piece::Kept(text.to_owned()),
                    placeholder => Piece::New(fill(placeholder)?.text()),
                });
            }

            let value = write(&pieces, before, format)?;
            if value.is_disputed {
                disputed.push(key.clone());
            }
            edits.push((entry.span, value.text));
        }
    }
    Ok(Edited { text: with_edits(text, edits), disputed })
}

/// Merges an overlay into `text`. All lines of a key in `over` take the place of all its lines in `text`.
pub(super) fn merge(text: &str, over: &str, format: Format) -> Result<String, ParseError> {
    let text = whole_lines(text);
    let over = whole_lines(over);
    let sections = read(&text, format)?;
    let mut edits = Vec::new();
    let mut added = String::new();
    for (name, new) in read(&over, format)? {
        let section = sections.get(&name);
        if section.is_none()
            && let Some(name) = name
        {
            added += &format!("\n[{name}]\n");
        }
        let mut entries: Vec<_> = new.entries.into_iter().collect();
        entries.sort_by_key(|(_, repeats)| repeats[0].lines.start);
        for (key, repeats) in entries {
            let mut lines: String = repeats.iter().map(|entry| &over[entry.lines.clone()]).collect();
            match section.map(|section| (section.entries.get(&key), section.end)) {
                Some((Some(old), _)) => {
                    if text[old[0].lines.clone()].starts_with("export ") && !lines.starts_with("export ") {
                        lines.insert_str(0, "export ");
                    }
                    // The last of the old entries gets the new lines, and the others become empty.
                    for entry in old.iter().rev() {
                        edits.push((entry.lines.clone(), std::mem::take(&mut lines)));
                    }
                }
                Some((None, end)) => edits.push((end..end, lines)),
                None => added += &lines,
            }
        }
    }
    Ok(with_edits(&text, edits) + if text.is_empty() { added.trim_start() } else { &added })
}

/// Changes or adds one value. `path` is a key, or a section and a key.
pub(super) fn set(text: &str, format: Format, path: &[&str], value: &str) -> Result<Edited, EditError> {
    let (&key, parents) = path.split_last().ok_or(EditError::NoKey)?;
    let name = parents.first().map(|name| (*name).to_owned());
    let equals =
        if format == Format::Ini && (text.contains(" = ") || !text.contains('=')) { " = " } else { "=" };
    let pieces = [Piece::New(value.to_owned())];
    let sections = read(text, format)?;
    let disputed = |value: &Spelling| if value.is_disputed { vec![key.to_owned()] } else { Vec::new() };

    match sections.get(&name).and_then(|section| section.entries.get(key)).map(Vec::as_slice) {
        Some([entry]) => {
            let separator = if entry.has_separator { "" } else { equals };
            let gap = if text[entry.span.end..].starts_with(['#', ';']) { " " } else { "" };
            let value = write(&pieces, &text[entry.span.clone()], format)?;
            let edit = (entry.span.clone(), format!("{separator}{}{gap}", value.text));
            Ok(Edited { text: with_edits(text, vec![edit]), disputed: disputed(&value) })
        }
        Some(_) => Err(EditError::RepeatedKey(key.to_owned())),
        None => {
            let heading = name.map(|name| format!("[{name}]\n")).unwrap_or_default();
            let value = write(&pieces, "", format)?;
            let added = format!("{heading}{key}{equals}{}", value.text);
            Ok(Edited { text: merge(text, &added, format)?, disputed: disputed(&value) })
        }
    }
}

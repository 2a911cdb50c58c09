//! INI and `.env`. Neither has a standard, so only the value that changes is touched. Of a repeated key the last counts.

use std::collections::BTreeMap;
use std::ops::Range;

use groundswell_release::placeholders::{Part, parts};
use serde_json::{Map, Value};

use super::env_quoting::is_literal;
use super::{Fill, Format, is_template};

#[derive(Default)]
struct Entry {
    text: String,
    /// Of the value with its quotes. Empty and without `has_separator` for a bare key.
    span: Range<usize>,
    lines: Range<usize>,
    has_separator: bool,
    is_quoted: bool,
}

#[derive(Default)]
struct Section {
    entries: BTreeMap<String, Vec<Entry>>,
    /// After its last entry's line.
    end: usize,
}

/// By name; `None` is what stands before the first heading.
type Sections = BTreeMap<Option<String>, Section>;

fn read(text: &str, format: Format) -> Result<Sections, String> {
    let mut sections = Sections::from([(None, Section::default())]);
    let mut section = None;
    let mut at = 0;
    let line_end = |from: usize| text[from..].find('\n').map_or(text.len(), |end| from + end + 1);
    while at < text.len() {
        let start = at;
        let line = &text[at..line_end(at)];
        let mistake = |why: &str| format!("line {}: {why}", text[..start].matches('\n').count() + 1);
        at += line.len();
        if line.trim().is_empty() || line.trim_start().starts_with(['#', ';']) {
            continue;
        }
        if format == Format::Ini && line.trim_start().starts_with('[') {
            let (name, _) =
                line.trim()[1..].split_once(']').ok_or_else(|| mistake("the heading has no ]"))?;
            section = Some(name.trim().to_owned());
            sections.entry(section.clone()).or_default().end = at;
            continue;
        }
        let separator = line.find('=').or_else(|| line.find(':').filter(|_| format == Format::Ini));
        let key = line[..separator.unwrap_or(line.len())].trim();
        let key = key.strip_prefix("export ").filter(|_| format == Format::Env).unwrap_or(key).trim();
        if format == Format::Env
            && (separator.is_none() || key.is_empty() || key.contains(char::is_whitespace))
        {
            return Err(mistake("write NAME=value"));
        }
        let mut entry = match separator {
            Some(separator) => read_value(text, start + separator + 1, format)
                .ok_or_else(|| mistake("a quote is not closed"))?,
            None => {
                let end = start + line.trim_end().len();
                Entry { span: end..end, ..Entry::default() }
            }
        };
        at = line_end(entry.span.end);
        let indent = |line: &str| line.len() - line.trim_start().len();
        // As in Python's configparser, a line that is indented further goes on the value.
        while let Some(next) = Some(text[at..line_end(at)].trim_end())
            .filter(|next| {
                format == Format::Ini
                    && entry.has_separator
                    && !entry.is_quoted
                    && indent(next) > indent(line)
            })
            .filter(|next| !next.trim_start().starts_with(['#', ';', '[']))
        {
            entry.text = format!("{}\n{}", entry.text, next.trim());
            entry.span.end = at + next.len();
            at = line_end(at);
        }
        let section = sections.entry(section.clone()).or_default();
        section.entries.entry(key.to_owned()).or_default().push(Entry { lines: start..at, ..entry });
        section.end = at;
    }
    Ok(sections)
}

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

pub(super) fn parse(text: &str, format: Format) -> Result<Value, String> {
    let mut all = Map::new();
    for (name, section) in read(text, format)? {
        let entries = section
            .entries
            .into_iter()
            .filter_map(|(key, mut all)| Some((key, Value::from(all.pop()?.text))));
        match name {
            None => all.extend(entries),
            Some(name) => drop(all.insert(name, entries.collect())),
        }
    }
    Ok(all.into())
}

/// Makes `text` literal between these quotes, or without any; in `.env`, for a shell and systemd. `None` if it cannot be.
fn escape(text: &str, quote: Option<char>, format: Format) -> Option<String> {
    let begins_comment = [" #", " ;", "\t#", "\t;"].iter().any(|mark| text.contains(mark));
    match (format, quote) {
        (Format::Env, Some('"')) => {
            let escaped = ["\\", "\"", "$", "`"]
                .iter()
                .fold(text.to_owned(), |text, one| text.replace(one, &format!("\\{one}")));
            Some(escaped.replace('\r', "\\r"))
        }
        (Format::Env, Some(_)) => (!text.contains(['\'', '\r'])).then(|| text.to_owned()),
        (Format::Env, None) => is_literal(text, None).then(|| text.to_owned()),
        _ if text.contains(['\n', '\r']) => None,
        (_, Some(quote)) => (!text.contains(quote)).then(|| text.to_owned()),
        (_, None) => (!begins_comment && text.trim() == text).then(|| text.to_owned()),
    }
}

/// Writes a value from pieces, each with whether it is new. The others are as they stood between the quotes of `before`.
/// Also returns whether all programs read the new pieces alike.
fn write(pieces: &[(String, bool)], before: &str, format: Format) -> Result<(String, bool), String> {
    let own = before
        .chars()
        .next()
        .filter(|first| "\"'".contains(*first) && before.len() > 1 && before.ends_with(*first));
    let in_quotes = |quote: Option<char>| {
        let piece = |(text, is_new): &(String, bool)| match (own, quote) {
            _ if *is_new => escape(text, quote, format),
            _ if own == quote => Some(text.clone()),
            (Some('\''), _) => escape(text, quote, format),
            // What a shell expands must stay in force.
            (None, Some('"')) => (!text.contains(['"', '\'', '\\'])).then(|| text.clone()),
            (_, Some('\'')) => (!text.contains(['"', '\'', '\\', '$', '`'])).then(|| text.clone()),
            _ => escape(text, None, format),
        };
        let quote = quote.map(String::from).unwrap_or_default();
        Some(format!("{quote}{}{quote}", pieces.iter().map(piece).collect::<Option<String>>()?))
    };
    let suits_all = |quote: &Option<char>| {
        let new = pieces.iter().filter(|(_, is_new)| *is_new || own == Some('\'') && own != *quote);
        // A placeholder stands in for a secret that is not known here.
        new.map(|(text, _)| text.replace("${secret:", "{")).all(|text| is_literal(&text, *quote))
    };
    let quotes = [own, Some('\''), Some('"')].into_iter();
    match format {
        Format::Env => (quotes.clone().filter(suits_all).find_map(in_quotes).map(|text| (text, true)))
            .or_else(|| Some((quotes.skip(1).find_map(in_quotes)?, false)))
            .ok_or("put the value in double quotes"),
        _ => in_quotes(own).map(|text| (text, true)).ok_or("a value in INI has one line, and needs other quotes if it has a # or ; after a space, or a quote"),
    }
    .map_err(str::to_owned)
}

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
type Edited = (String, Vec<String>);

pub(super) fn fill(text: &str, format: Format, fill: &mut Fill<'_>) -> Result<Edited, String> {
    let mut edits = Vec::new();
    let mut disputed = Vec::new();
    let keys = read(text, format)?.into_values().flat_map(|section| section.entries);
    for (key, entry) in keys.flat_map(|(key, all)| all.into_iter().map(move |entry| (key.clone(), entry))) {
        let before = &text[entry.span.clone()];
        if is_template(before) {
            let inside = if entry.is_quoted { &before[1..before.len() - 1] } else { before };
            let piece = |part| {
                if let Part::Text(text) = part {
                    Ok((text.to_owned(), false))
                } else {
                    fill(part).map(|found| (found.text(), true))
                }
            };
            let pieces = parts(inside).into_iter().map(piece).collect::<Result<Vec<_>, _>>()?;
            let (value, suits_all) = write(&pieces, before, format)?;
            disputed.extend((!suits_all).then_some(key));
            edits.push((entry.span, value));
        }
    }
    Ok((with_edits(text, edits), disputed))
}

/// All lines of a key in `over` take the place of all its lines in `text`.
pub(super) fn merge(text: &str, over: &str, format: Format) -> Result<String, String> {
    let text = whole_lines(text);
    let over = whole_lines(over);
    let sections = read(&text, format)?;
    let mut edits = Vec::new();
    let mut added = String::new();
    for (name, new) in read(&over, format)? {
        let section = sections.get(&name);
        added.extend(name.filter(|_| section.is_none()).map(|name| format!("\n[{name}]\n")));
        let mut entries: Vec<_> = new.entries.into_iter().collect();
        entries.sort_by_key(|(_, all)| all[0].lines.start);
        for (key, all) in entries {
            let mut lines: String = all.iter().map(|entry| &over[entry.lines.clone()]).collect();
            match section.map(|section| (section.entries.get(&key), section.end)) {
                Some((Some(old), _)) => {
                    if text[old[0].lines.clone()].starts_with("export ") && !lines.starts_with("export ") {
                        lines.insert_str(0, "export ");
                    }
                    edits.extend(
                        old.iter().rev().map(|entry| (entry.lines.clone(), std::mem::take(&mut lines))),
                    );
                }
                Some((None, end)) => edits.push((end..end, lines)),
                None => added += &lines,
            }
        }
    }
    Ok(with_edits(&text, edits) + if text.is_empty() { added.trim_start() } else { &added })
}

pub(super) fn set(text: &str, format: Format, path: &[&str], value: &str) -> Result<Edited, String> {
    let (key, name) = path
        .split_last()
        .map(|(key, rest)| (*key, rest.first().map(|name| (*name).to_owned())))
        .ok_or("there is no key")?;
    let equals =
        if format == Format::Ini && (text.contains(" = ") || !text.contains('=')) { " = " } else { "=" };
    let pieces = [(value.to_owned(), true)];
    let sections = read(text, format)?;
    let disputed = |suits_all: bool| if suits_all { Vec::new() } else { vec![key.to_owned()] };
    match sections.get(&name).and_then(|section| section.entries.get(key)).map(Vec::as_slice) {
        Some([entry]) => {
            let separator = if entry.has_separator { "" } else { equals };
            let gap = if text[entry.span.end..].starts_with(['#', ';']) { " " } else { "" };
            let (value, suits_all) = write(&pieces, &text[entry.span.clone()], format)?;
            Ok((
                with_edits(text, vec![(entry.span.clone(), format!("{separator}{value}{gap}"))]),
                disputed(suits_all),
            ))
        }
        Some(_) => Err(format!("{key} stands several times: edit the file by hand")),
        None => {
            let heading = name.map(|name| format!("[{name}]\n")).unwrap_or_default();
            let (value, suits_all) = write(&pieces, "", format)?;
            Ok((merge(text, &format!("{heading}{key}{equals}{value}"), format)?, disputed(suits_all)))
        }
    }
}

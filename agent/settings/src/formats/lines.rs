//! INI and `.env`. Neither has a standard, so only the value that changes is touched. Of a repeated key the last counts.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::{Map, Value};

use super::{Format, text_of};

struct Entry {
    text: String,
    /// Of the value with its quotes. Empty and without `has_separator` for a bare key.
    span: Range<usize>,
    has_separator: bool,
}

#[derive(Default)]
struct Section {
    entries: BTreeMap<String, Entry>,
    /// After its last entry's line.
    end: usize,
}

/// By name; `None` is what stands before the first heading.
type Sections = BTreeMap<Option<String>, Section>;

fn read(text: &str, format: Format) -> Result<Sections, String> {
    let (mut sections, mut section, mut at) = (Sections::from([(None, Section::default())]), None, 0);
    let line_end = |from: usize| text[from..].find('\n').map_or(text.len(), |end| from + end + 1);
    while at < text.len() {
        let (start, line) = (at, &text[at..line_end(at)]);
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
        let entry = match separator {
            Some(separator) => read_value(text, start + separator + 1, format)
                .ok_or_else(|| mistake("a quote is not closed"))?,
            None => {
                let end = start + line.trim_end().len();
                Entry { text: String::new(), span: end..end, has_separator: false }
            }
        };
        at = line_end(entry.span.end);
        let section = sections.entry(section.clone()).or_default();
        section.entries.insert(key.to_owned(), entry);
        section.end = at;
    }
    Ok(sections)
}

fn read_value(text: &str, from: usize, format: Format) -> Option<Entry> {
    let start = text.len() - text[from..].trim_start_matches([' ', '\t']).len();
    let line = text[start..].split('\n').next().unwrap_or_default();
    let entry = |value: String, length: usize| {
        Some(Entry { text: value, span: start..start + length, has_separator: true })
    };
    match line.chars().next().filter(|first| "\"'".contains(*first)) {
        Some(quote) if format == Format::Env => {
            let (mut value, mut letters) = (String::new(), text[start..].char_indices().skip(1));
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
        let entries = section.entries.into_iter().map(|(key, entry)| (key, Value::from(entry.text)));
        match name {
            None => all.extend(entries),
            Some(name) => drop(all.insert(name, entries.collect())),
        }
    }
    Ok(all.into())
}

pub(super) fn as_text(value: &Value) -> Value {
    match value {
        Value::Object(table) => table.iter().map(|(key, value)| (key.clone(), as_text(value))).collect(),
        value => text_of(value).into(),
    }
}

/// `before` is how the value was written.
fn write(value: &Value, before: &str, format: Format) -> Result<String, String> {
    let text = text_of(value);
    let is_plain = text.chars().all(|letter| letter.is_alphanumeric() || "_-+./:@,=%".contains(letter));
    Ok(match format {
        Format::Env if is_plain && !before.starts_with(['"', '\'']) => text,
        Format::Env if !text.contains(['\'', '\r']) => format!("'{text}'"),
        Format::Env => {
            let escaped =
                ["\\", "\"", "$", "`"].iter().fold(text, |text, one| text.replace(one, &format!("\\{one}")));
            format!("\"{}\"", escaped.replace('\r', "\\r"))
        }
        _ if text.contains(['\n', '\r']) => return Err("a value in INI has only one line".to_owned()),
        _ if before.starts_with(['"', '\'']) => format!("{0}{text}{0}", &before[..1]),
        _ => text,
    })
}

pub(super) fn rewrite(text: &str, format: Format, new: &Value) -> Result<String, String> {
    let text = if text.is_empty() || text.ends_with('\n') { text.to_owned() } else { format!("{text}\n") };
    let sections = read(&text, format)?;
    let equals =
        if format == Format::Ini && (text.contains(" = ") || !text.contains('=')) { " = " } else { "=" };
    let (mut edits, mut added): (Vec<(Range<usize>, String)>, _) = (Vec::new(), String::new());
    let mut set = |section: Option<&Section>, key: &str, value: &Value, added: &mut String| {
        match section.map(|section| (section.entries.get(key), section.end)) {
            Some((Some(entry), _)) if entry.text == text_of(value) => {}
            Some((Some(entry), _)) => {
                let separator = if entry.has_separator { "" } else { equals };
                let gap = if text[entry.span.end..].starts_with(['#', ';']) { " " } else { "" };
                let value = write(value, &text[entry.span.clone()], format)?;
                edits.push((entry.span.clone(), format!("{separator}{value}{gap}")));
            }
            Some((None, end)) => {
                edits.push((end..end, format!("{key}{equals}{}\n", write(value, "", format)?)));
            }
            None => *added += &format!("{key}{equals}{}\n", write(value, "", format)?),
        }
        Ok::<(), String>(())
    };
    for (key, value) in new.as_object().into_iter().flatten() {
        let Some(table) = value.as_object().filter(|_| format == Format::Ini) else {
            set(sections.get(&None), key, value, &mut added)?;
            continue;
        };
        let section = sections.get(&Some(key.clone()));
        added.extend(section.is_none().then(|| format!("\n[{key}]\n")));
        table.iter().try_for_each(|(key, value)| set(section, key, value, &mut added))?;
    }
    edits.sort_by_key(|(span, _)| span.start);
    let (mut edited, mut done) = (String::new(), 0);
    for (span, value) in edits {
        edited.extend([&text[done..span.start], &value]);
        done = span.end;
    }
    Ok(edited + &text[done..] + if text.is_empty() { added.trim_start() } else { &added })
}

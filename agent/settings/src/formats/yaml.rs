//! YAML, in which `on` and `no` are text. Several documents read as a list.
//!
//! Changes are made on lines, by indentation. A flow collection that a change must enter becomes a block.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use super::patch::{Mode, Patch};

/// Also takes the numbers that JSON lacks.
struct AnyValue(Value);

impl<'de> Deserialize<'de> for AnyValue {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Self(Value::Null)).map(Self)
    }
}

macro_rules! visit {
    ($($name:ident($kind:ty) => $convert:expr),* $(,)?) => {
        $(fn $name<E>(self, value: $kind) -> Result<Value, E> { Ok($convert(value)) })*
    };
}

impl<'de> Visitor<'de> for AnyValue {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    visit! {
        visit_bool(bool) => Value::from,
        visit_i64(i64) => Value::from,
        visit_u64(u64) => Value::from,
        visit_i128(i128) => |number| Value::from(number as f64),
        visit_u128(u128) => |number| Value::from(number as f64),
        visit_f64(f64) => |number: f64| if number.is_finite() { number.into() } else { number.to_string().into() },
        visit_str(&str) => Value::from,
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose())
            .map(|item| item.map(|Self(value)| value))
            .collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut table: A) -> Result<Value, A::Error> {
        let entries = std::iter::from_fn(|| table.next_entry::<String, Self>().transpose());
        entries.map(|entry| entry.map(|(key, Self(value))| (key, value))).collect()
    }
}

pub(super) fn parse(text: &str) -> Result<Value, String> {
    let options = serde_saphyr::options! {
        strict_booleans: true,
        legacy_octal_numbers: true,
        non_finite_float_policy: serde_saphyr::NonFiniteFloatPolicy::AsString,
        with_snippet: false,
    };
    let all: Vec<AnyValue> = serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        let has_tab =
            |line: &str| is_content(line) && line[..line.len() - line.trim_start().len()].contains('\t');
        match text.lines().position(has_tab) {
            Some(line) => format!("line {} is indented with a tab, and YAML allows only spaces", line + 1),
            None => error.to_string().lines().next().unwrap_or_default().to_owned(),
        }
    })?;
    let mut all: Vec<Value> = all.into_iter().map(|AnyValue(value)| value).collect();
    Ok(if all.len() > 1 {
        all.into()
    } else {
        all.pop().unwrap_or_else(|| Value::Object(Default::default()))
    })
}

fn is_content(line: &str) -> bool {
    let is_marker = line.starts_with("---") || line.starts_with("...") || line.starts_with('%');
    !(line.trim().is_empty() || line.trim_start().starts_with('#') || is_marker)
}

fn spaces(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}

fn indented(text: &str, by: usize) -> String {
    text.lines()
        .map(|line| if line.is_empty() { "\n".to_owned() } else { format!("{:by$}{line}\n", "") })
        .collect()
}

/// The block at column 0, and its indentation before.
fn dedented(text: &str) -> (String, usize) {
    let by = text.lines().find(|line| is_content(line)).map_or(0, spaces);
    (text.lines().flat_map(|line| [&line[spaces(line).min(by)..], "\n"]).collect(), by)
}

/// The characters outside quotes and comments, each with its place and its depth in brackets.
fn marks(text: &str) -> impl Iterator<Item = (usize, char, usize)> {
    let mut until = None;
    let mut is_escaped = false;
    let mut depth = 0_usize;
    let mut before = ' ';
    text.char_indices().filter_map(move |(at, letter)| {
        let last = std::mem::replace(&mut before, letter);
        match (until, letter) {
            (Some('"'), '\\') => is_escaped = !is_escaped,
            (Some(end), _) => until = (std::mem::take(&mut is_escaped) || end != letter).then_some(end),
            (None, '"' | '\'') if " \n[{,:'".contains(last) => until = Some(letter),
            (None, _) => {
                until = (letter == '#' && last.is_whitespace()).then_some('\n');
                depth = if "[{".contains(letter) {
                    depth + 1
                } else {
                    depth.saturating_sub("]}".contains(letter).into())
                };
                return Some((at, letter, depth));
            }
        }
        None
    })
}

fn without_comment(line: &str) -> &str {
    let begins = |(at, letter, _): &(usize, char, usize)| {
        *letter == '#' && (*at == 0 || line[..*at].ends_with([' ', '\t']))
    };
    marks(line).find(begins).map_or(line, |(at, ..)| line[..at].trim_end())
}

/// Where the colon after a key ends.
fn key_end(line: &str) -> Option<usize> {
    let line = without_comment(line);
    let is_end = |at: usize| {
        line[at + 1..].chars().next().is_none_or(char::is_whitespace) || line[..at].ends_with(['"', '\''])
    };
    marks(line)
        .find(|(at, letter, depth)| *letter == ':' && *depth == 0 && is_end(*at))
        .map(|(at, ..)| at + 1)
}

fn is_item(line: &str) -> bool {
    line == "-" || line.starts_with("- ")
}

/// A key's or an item's lines in a block at column 0.
struct Entry {
    /// Comments and empty lines before it.
    before: String,
    /// `key:` or `-`.
    head: String,
    /// The rest, with its last line end.
    value: String,
    /// The key, or the item's index.
    name: String,
}

/// Also returns the comments after the last.
fn entries(block: &str) -> (Vec<Entry>, String) {
    let mut all: Vec<Entry> = Vec::new();
    let mut pending = String::new();
    let mut is_in_literal = false;
    for line in block.lines() {
        let is_list = all.first().is_none_or(|first| first.head == "-");
        let head = if is_item(line) { is_list.then_some(1) } else { key_end(line) };
        match (head.filter(|_| is_content(line) && spaces(line) == 0), all.len()) {
            (Some(end), index) => {
                let name = if is_item(line) {
                    index.to_string()
                } else {
                    line[..end - 1].trim().trim_matches(['"', '\'']).to_owned()
                };
                all.push(Entry {
                    before: std::mem::take(&mut pending),
                    head: line[..end].to_owned(),
                    value: format!("{}\n", &line[end..]),
                    name,
                });
                is_in_literal = false;
            }
            (None, count @ 1..) if is_content(line) || is_in_literal && spaces(line) > 0 => {
                all[count - 1].value.extend([&std::mem::take(&mut pending), line, "\n"]);
            }
            _ => pending.extend([line, "\n"]),
        }
        is_in_literal |= line.trim_end().trim_end_matches(['-', '+']).ends_with(['|', '>']);
    }
    (all, pending)
}

/// A value's anchor and tag, and what follows them.
fn properties(value: &str) -> (Vec<&str>, &str) {
    let mut found = Vec::new();
    let mut rest = value;
    while let Some(word) =
        rest.trim_start_matches(' ').split([' ', '\n']).next().filter(|word| word.starts_with(['&', '!']))
    {
        found.push(word);
        rest = &rest.trim_start_matches(' ')[word.len()..];
    }
    (found, rest)
}

/// The lines of a block with the items of `{…}` or `[…]`.
fn flow_as_block(flow: &str) -> String {
    let flow = flow.lines().map(without_comment).map(str::trim).collect::<Vec<_>>().join(" ");
    let flow = flow.trim();
    let mut start = 1;
    let mut block = String::new();
    for (at, ..) in marks(flow).filter(|(_, letter, depth)| (*letter, *depth) == (',', 1) || *depth == 0) {
        let item = flow.get(std::mem::replace(&mut start, at + 1)..at).unwrap_or_default().trim();
        block += &match key_end(item).filter(|_| flow.starts_with('{')) {
            _ if item.is_empty() => continue,
            Some(end) => format!("{} {}\n", &item[..end], item[end..].trim_start()),
            None if flow.starts_with('{') => format!("{item}:\n"),
            None => format!("- {item}\n"),
        };
    }
    block
}

/// The collection in an entry's value.
struct Inner {
    /// What stays on the entry's line; `None` if the block begins there, after a dash.
    opening: Option<String>,
    block: String,
    indent: usize,
}

fn inner(entry: &Entry) -> Option<Inner> {
    let (own, rest) = properties(&entry.value);
    let (first, below) = rest.split_once('\n')?;
    let opening = Some(own.iter().map(|word| format!(" {word}")).collect());
    let start = without_comment(first).trim();
    let content = below.lines().find(|line| is_content(line)).unwrap_or_default().trim();
    let (opening, (block, indent)) = match if start.is_empty() { content } else { start }.chars().next()? {
        '{' | '[' => (opening, (flow_as_block(rest), 2)),
        '*' => (opening, (format!("<<: {start}\n"), 2)),
        _ if start.is_empty() => (entry.value.lines().next().map(str::to_owned), dedented(below)),
        _ if entry.head == "-" && (is_item(start) || key_end(start).is_some()) => {
            (None, dedented(&format!(" {}", entry.value)))
        }
        _ => return None,
    };
    Some(Inner { opening, block, indent })
}

/// A document's block at column 0.
fn root(text: &str) -> String {
    let is_flow = text
        .lines()
        .find(|line| is_content(line))
        .is_some_and(|line| line.trim_start().starts_with(['{', '[']));
    let lines = |content: bool| {
        text.lines()
            .filter(|line| is_content(line) == content)
            .flat_map(|line| [line, "\n"])
            .collect::<String>()
    };
    if is_flow { lines(false) + &flow_as_block(&lines(true)) } else { dedented(text).0 }
}

pub(super) fn read_patch(text: &str) -> Patch {
    Patch { entries: read_entries(&root(text)), ..Patch::default() }
}

fn read_entries(block: &str) -> Vec<(String, Patch)> {
    let of_entry = |entry: Entry| {
        let entries = inner(&entry).map(|inner| read_entries(&inner.block)).unwrap_or_default();
        (
            entry.name,
            Patch { text: Some(entry.value), entries, mode: Mode::Replace, key_text: Some(entry.head) },
        )
    };
    entries(block).0.into_iter().filter(|entry| entry.head != "-").map(of_entry).collect()
}

pub(super) fn apply(text: &str, patch: &Patch) -> String {
    let mut documents = vec![String::new()];
    for line in text.lines() {
        if line.starts_with("---") && documents.last().is_some_and(|last| last.lines().any(is_content)) {
            documents.push(String::new());
        }
        documents.last_mut().into_iter().for_each(|last| last.extend([line, "\n"]));
    }
    if documents.iter().skip(1).all(|document| !document.lines().any(is_content)) {
        return apply_to_block(&root(text), patch);
    }
    let patches = patch.by_key();
    let one = |(index, text): (usize, String)| {
        patches
            .get(index.to_string().as_str())
            .map(|patch| apply_to_block(&root(&text), patch))
            .unwrap_or(text)
    };
    documents.into_iter().enumerate().map(one).collect()
}

fn apply_to_block(block: &str, patch: &Patch) -> String {
    let (all, after) = entries(block);
    let mut left = patch.by_key();
    let mut edited = String::new();
    for entry in &all {
        let is_alias = patch.mode == Mode::Written && entry.value.trim_start().starts_with('*');
        let changed =
            left.remove(entry.name.as_str()).filter(|_| !is_alias).map(|patch| apply_to_entry(entry, patch));
        edited.extend(
            [&entry.before, &entry.head, changed.as_ref().unwrap_or(&entry.value)].map(String::as_str),
        );
    }
    let added = patch
        .entries
        .iter()
        .filter(|(key, _)| patch.mode != Mode::Written && left.contains_key(key.as_str()));
    let added: String = added.map(write_entry).collect();
    if all.is_empty() { after + &added } else { edited + &added + &after }
}

fn apply_to_entry(entry: &Entry, patch: &Patch) -> String {
    if let Some(Inner { opening, block, indent }) = inner(entry).filter(|_| patch.mode != Mode::Replace) {
        let block = indented(&apply_to_block(&block, patch), indent);
        return match opening {
            _ if block.is_empty() => entry.value.clone(),
            Some(opening) => format!("{opening}\n{block}"),
            None => block[1..].to_owned(),
        };
    }
    let new = write_value(patch);
    let (own, _) = properties(&entry.value);
    // An overlay's value has a tag only if it brings one.
    let stays = |word: &&&str| {
        (word.starts_with('&') || patch.key_text.is_none())
            && !properties(&new).0.iter().any(|other| other[..1] == word[..1])
    };
    let kept: String = own.iter().filter(stays).map(|word| format!(" {word}")).collect();
    let old = entry.value.lines().next().unwrap_or_default();
    let (first, rest) = new.split_once('\n').unwrap_or_default();
    let comment =
        if first.contains('#') || !rest.is_empty() { "" } else { &old[without_comment(old).len()..] };
    format!("{kept}{first}{comment}\n{rest}")
}

/// What follows the colon.
fn write_value(patch: &Patch) -> String {
    match &patch.text {
        Some(text) if patch.key_text.is_some() => text.clone(),
        Some(text) => format!(" {text}\n"),
        None if patch.entries.is_empty() => " {}\n".to_owned(),
        None => format!("\n{}", indented(&patch.entries.iter().map(write_entry).collect::<String>(), 2)),
    }
}

fn write_entry((key, patch): &(String, Patch)) -> String {
    // YAML 1.1 reads these as truth values.
    let is_word =
        ["on", "off", "yes", "no", "y", "n", "true", "false", "null"].contains(&key.to_lowercase().as_str());
    let is_plain = key.starts_with(char::is_alphabetic)
        && key.chars().all(|one| one.is_alphanumeric() || "_-.".contains(one));
    let own =
        || if is_plain && !is_word { format!("{key}:") } else { format!("{}:", Value::from(key.as_str())) };
    patch.key_text.clone().unwrap_or_else(own) + &write_value(patch)
}

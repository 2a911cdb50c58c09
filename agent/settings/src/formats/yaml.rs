//! Changes values in YAML text while comments, anchors and all the rest stay as they were written.
//!
//! Changes are made on lines, by indentation. A *block* is a table or list with an entry on each line. To change a
//! nested one, it is moved to column 0, changed, and indented again. A *flow* collection (`{…}` or `[…]`) that a
//! change must enter becomes a block.

use serde_json::Value;

use super::patch::{Mode, Patch};

/// New blocks are indented by this many spaces.
const INDENT: usize = 2;

/// Returns whether the line is more than white space, a comment, a directive or a document's marker.
pub(super) fn is_content(line: &str) -> bool {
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

/// Moves a block to column 0, and also returns by how many spaces.
fn dedented(text: &str) -> (String, usize) {
    let by = text.lines().find(|line| is_content(line)).map_or(0, spaces);
    (text.lines().flat_map(|line| [&line[spaces(line).min(by)..], "\n"]).collect(), by)
}

/// A character that may be syntax, since it is not inside quotes or a comment.
struct Mark {
    at: usize,
    letter: char,
    /// How many brackets are open after it.
    depth: usize,
}

/// Returns the characters outside quotes and comments, and the `#` that begins each comment.
fn marks(text: &str) -> impl Iterator<Item = Mark> {
    // Inside quotes or a comment, this is the character that ends them.
    let mut closer = None;
    let mut is_escaped = false;
    let mut depth = 0_usize;
    let mut before = ' ';
    text.char_indices().filter_map(move |(at, letter)| {
        let last = std::mem::replace(&mut before, letter);
        match (closer, letter) {
            (Some('"'), '\\') => is_escaped = !is_escaped,
            (Some(end), _) => {
                if letter == end && !is_escaped {
                    closer = None;
                }
                is_escaped = false;
            }
            (None, '"' | '\'') if " \n[{,:'".contains(last) => closer = Some(letter),
            (None, _) => {
                match letter {
                    '#' if last.is_whitespace() => closer = Some('\n'),
                    '[' | '{' => depth += 1,
                    ']' | '}' => depth = depth.saturating_sub(1),
                    _ => {}
                }
                return Some(Mark { at, letter, depth });
            }
        }
        None
    })
}

fn without_comment(line: &str) -> &str {
    let begins_comment =
        |mark: &Mark| mark.letter == '#' && (mark.at == 0 || line[..mark.at].ends_with([' ', '\t']));
    marks(line).find(begins_comment).map_or(line, |mark| line[..mark.at].trim_end())
}

/// Where the colon after a key ends.
fn key_end(line: &str) -> Option<usize> {
    let line = without_comment(line);
    let is_end = |at: usize| {
        line[at + 1..].chars().next().is_none_or(char::is_whitespace) || line[..at].ends_with(['"', '\''])
    };
    let colon = marks(line).find(|mark| mark.letter == ':' && mark.depth == 0 && is_end(mark.at))?;
    Some(colon.at + 1)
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

/// Splits a block at column 0 into its entries, and the comments after the last.
fn entries(block: &str) -> (Vec<Entry>, String) {
    let mut found: Vec<Entry> = Vec::new();
    let mut pending = String::new();
    let mut is_in_literal = false;
    for line in block.lines() {
        let is_list = found.first().is_none_or(|first| first.head == "-");
        let head = if is_item(line) { is_list.then_some(1) } else { key_end(line) };
        let is_outermost = is_content(line) && spaces(line) == 0;
        let is_value = is_content(line) || is_in_literal && spaces(line) > 0;
        if is_outermost && let Some(end) = head {
            let name = if is_item(line) {
                found.len().to_string()
            } else {
                line[..end - 1].trim().trim_matches(['"', '\'']).to_owned()
            };
            found.push(Entry {
                before: std::mem::take(&mut pending),
                head: line[..end].to_owned(),
                value: format!("{}\n", &line[end..]),
                name,
            });
            is_in_literal = false;
        } else if is_value && let Some(last) = found.last_mut() {
            last.value.extend([&std::mem::take(&mut pending), line, "\n"]);
        } else {
            pending.extend([line, "\n"]);
        }
        // After `|` or `>`, an indented line is text even if it looks like a comment.
        is_in_literal |= line.trim_end().trim_end_matches(['-', '+']).ends_with(['|', '>']);
    }
    (found, pending)
}

/// Splits a value into its anchor (`&name`) and tag (`!name`), and what follows them.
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

/// Rewrites `{…}` or `[…]` as a block.
fn flow_as_block(flow: &str) -> String {
    let flow = flow.lines().map(without_comment).map(str::trim).collect::<Vec<_>>().join(" ");
    let flow = flow.trim();
    let mut start = 1;
    let mut block = String::new();
    let is_table = flow.starts_with('{');
    let ends_item = |mark: &Mark| mark.letter == ',' && mark.depth == 1 || mark.depth == 0;
    for mark in marks(flow).filter(ends_item) {
        let item = flow.get(start..mark.at).unwrap_or_default().trim();
        start = mark.at + 1;
        if item.is_empty() {
            continue;
        }
        if !is_table {
            block += &format!("- {item}\n");
        } else if let Some(end) = key_end(item) {
            block += &format!("{} {}\n", &item[..end], item[end..].trim_start());
        } else {
            block += &format!("{item}:\n");
        }
    }
    block
}

/// The collection in an entry's value.
struct Nested {
    /// What stays on the entry's line; `None` if the block begins there, after a dash.
    opening: Option<String>,
    block: String,
    indent: usize,
}

/// Returns the table or list in an entry's value, as a block at column 0.
fn nested(entry: &Entry) -> Option<Nested> {
    let (anchor_and_tag, rest) = properties(&entry.value);
    let (first, below) = rest.split_once('\n')?;
    let opening = Some(anchor_and_tag.iter().map(|word| format!(" {word}")).collect());
    let start = without_comment(first).trim();
    let content = below.lines().find(|line| is_content(line)).unwrap_or_default().trim();
    let beginning = if start.is_empty() { content } else { start };

    let (opening, (block, indent)) = match beginning.chars().next()? {
        '{' | '[' => (opening, (flow_as_block(rest), INDENT)),
        // An alias becomes a merge key, beside which other keys can stand.
        '*' => (opening, (format!("<<: {start}\n"), INDENT)),
        _ if start.is_empty() => (entry.value.lines().next().map(str::to_owned), dedented(below)),
        _ if entry.head == "-" && (is_item(start) || key_end(start).is_some()) => {
            (None, dedented(&format!(" {}", entry.value)))
        }
        _ => return None,
    };
    Some(Nested { opening, block, indent })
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

/// Returns the document as a patch, with each key and value as it is written.
pub(super) fn read_patch(text: &str) -> Patch {
    Patch { entries: read_entries(&root(text)), ..Patch::default() }
}

fn read_entries(block: &str) -> Vec<(String, Patch)> {
    let of_entry = |entry: Entry| {
        let entries = nested(&entry).map(|inner| read_entries(&inner.block)).unwrap_or_default();
        (
            entry.name,
            Patch { text: Some(entry.value), entries, mode: Mode::Replace, key_text: Some(entry.head) },
        )
    };
    entries(block).0.into_iter().filter(|entry| entry.head != "-").map(of_entry).collect()
}

/// Applies a patch to a file. If that has several documents, the patch's keys are their indexes.
pub(super) fn apply(text: &str, patch: &Patch) -> String {
    let mut documents = vec![String::new()];
    for line in text.lines() {
        if line.starts_with("---") && documents.last().is_some_and(|last| last.lines().any(is_content)) {
            documents.push(String::new());
        }
        if let Some(last) = documents.last_mut() {
            last.extend([line, "\n"]);
        }
    }
    if documents.iter().skip(1).all(|document| !document.lines().any(is_content)) {
        return apply_to_block(&root(text), patch);
    }

    let patches = patch.by_key();
    let apply_to_document = |(index, text): (usize, String)| {
        patches
            .get(index.to_string().as_str())
            .map(|patch| apply_to_block(&root(&text), patch))
            .unwrap_or(text)
    };
    documents.into_iter().enumerate().map(apply_to_document).collect()
}

/// Changes the entries of a block at column 0, and adds new ones after them.
fn apply_to_block(block: &str, patch: &Patch) -> String {
    let (existing, last_comments) = entries(block);
    let only_existing = patch.mode == Mode::UpdateExisting;
    let mut unapplied = patch.by_key();
    let mut edited = String::new();
    for entry in &existing {
        edited += &entry.before;
        edited += &entry.head;
        let keeps_alias = only_existing && entry.value.trim_start().starts_with('*');
        match unapplied.remove(entry.name.as_str()) {
            Some(patch) if !keeps_alias => edited += &apply_to_entry(entry, patch),
            _ => edited += &entry.value,
        }
    }

    if !only_existing {
        let added = patch.entries.iter().filter(|(key, _)| unapplied.contains_key(key.as_str()));
        edited.extend(added.map(write_entry));
    }
    if existing.is_empty() { last_comments + &edited } else { edited + &last_comments }
}

/// Returns the entry's value with the patch applied.
fn apply_to_entry(entry: &Entry, patch: &Patch) -> String {
    if patch.mode != Mode::Replace
        && let Some(Nested { opening, block, indent }) = nested(entry)
    {
        let block = indented(&apply_to_block(&block, patch), indent);
        return match opening {
            _ if block.is_empty() => entry.value.clone(),
            Some(opening) => format!("{opening}\n{block}"),
            None => block[1..].to_owned(),
        };
    }
    replace_value(entry, patch)
}

/// Writes an entry's new value, with the old one's anchor, tag and comment where they still fit.
fn replace_value(entry: &Entry, patch: &Patch) -> String {
    let new = write_value(patch);
    let (anchor_and_tag, _) = properties(&entry.value);
    // An overlay's value has a tag only if it brings one.
    let stays = |word: &&&str| {
        (word.starts_with('&') || patch.key_text.is_none())
            && !properties(&new).0.iter().any(|other| other[..1] == word[..1])
    };
    let kept: String = anchor_and_tag.iter().filter(stays).map(|word| format!(" {word}")).collect();

    let old = entry.value.lines().next().unwrap_or_default();
    let (first, rest) = new.split_once('\n').unwrap_or_default();
    let comment =
        if first.contains('#') || !rest.is_empty() { "" } else { &old[without_comment(old).len()..] };
    format!("{kept}{first}{comment}\n{rest}")
}

/// Writes what follows a key's colon.
fn write_value(patch: &Patch) -> String {
    match &patch.text {
        Some(text) if patch.key_text.is_some() => text.clone(),
        Some(text) => format!(" {text}\n"),
        None if patch.entries.is_empty() => " {}\n".to_owned(),
        None => format!("\n{}", indented(&patch.entries.iter().map(write_entry).collect::<String>(), INDENT)),
    }
}

fn write_entry((key, patch): &(String, Patch)) -> String {
    // YAML 1.1 reads these as truth values.
    let is_reserved =
        ["on", "off", "yes", "no", "y", "n", "true", "false", "null"].contains(&key.to_lowercase().as_str());
    let is_plain = key.starts_with(char::is_alphabetic)
        && key.chars().all(|letter| letter.is_alphanumeric() || "_-.".contains(letter));
    let new_key = || {
        if is_plain && !is_reserved { format!("{key}:") } else { format!("{}:", Value::from(key.as_str())) }
    };
    patch.key_text.clone().unwrap_or_else(new_key) + &write_value(patch)
}

//! YAML 1.2, in which `on` and `no` are text. Several documents read as a list.

use serde_json::Value;

fn documents(text: &str) -> Result<Vec<Value>, String> {
    let options = serde_saphyr::options! { strict_booleans: true, with_snippet: false };
    serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        let has_tab = |line: &str| is_content(line) && line[..indent(line)].contains('\t');
        match text.lines().position(has_tab) {
            Some(line) => format!("line {} is indented with a tab, and YAML allows only spaces", line + 1),
            None => error.to_string().lines().next().unwrap_or_default().to_owned(),
        }
    })
}

pub(super) fn parse(text: &str) -> Result<Value, String> {
    let mut all = documents(text)?;
    Ok(if all.len() > 1 {
        all.into()
    } else {
        all.pop().unwrap_or_else(|| Value::Object(Default::default()))
    })
}

/// Writes JSON, which every version of YAML reads alike.
pub(super) fn write(text: &str, new: &Value) -> Result<String, String> {
    if text.lines().any(|line| line.contains(": !") || line.contains("- !")) {
        return Err("it has tags, and the value cannot be changed in place: write it as a block".to_owned());
    }
    match new.as_array().filter(|_| documents(text).is_ok_and(|all| all.len() > 1)) {
        Some(all) => Ok(all.iter().map(|document| format!("---\n{document:#}\n")).collect()),
        None => Ok(format!("{new:#}\n")),
    }
}

/// Understands block mappings only. The caller checks the result.
pub(super) fn rewrite(text: &str, old: &Value, new: &Value) -> String {
    let mut edited = String::new();
    rewrite_block(&text.lines().collect::<Vec<_>>(), old, new, &mut edited);
    edited
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

fn is_content(line: &str) -> bool {
    !(line.trim().is_empty()
        || line.trim_start().starts_with('#')
        || line.starts_with("---")
        || line.starts_with('%'))
}

/// The key, and where its colon ends.
fn key_of(line: &str) -> Option<(&str, usize)> {
    let is_end = |at: &usize| line[at + 1..].chars().next().is_none_or(char::is_whitespace);
    let colon = line.match_indices(':').map(|(at, _)| at).find(is_end)?;
    Some((line[..colon].trim().trim_matches(['"', '\'']), colon + 1))
}

fn copy(lines: &[&str], edited: &mut String) {
    edited.extend(lines.iter().flat_map(|line| [line, "\n"]));
}

fn rewrite_block(lines: &[&str], old: &Value, new: &Value, edited: &mut String) {
    let depth = lines.iter().find(|line| is_content(line)).map_or(0, |line| indent(line));
    let begins_entry =
        |line: &str| is_content(line) && indent(line) == depth && !line[depth..].starts_with("- ");
    let mut starts: Vec<usize> = (0..lines.len()).filter(|at| begins_entry(lines[*at])).collect();
    starts.push(lines.len());
    copy(&lines[..starts[0]], edited);
    let mut written = std::collections::BTreeSet::new();
    for bounds in starts.windows(2) {
        let all = &lines[bounds[0]..bounds[1]];
        let (entry, after) = all.split_at(all.iter().rposition(|line| is_content(line)).unwrap_or(0) + 1);
        match key_of(entry[0]).filter(|(key, _)| written.insert(*key) && old.get(key) != new.get(key)) {
            Some((key, colon)) => rewrite_entry(entry, colon, &old[key], &new[key], edited),
            None => copy(entry, edited),
        }
        copy(after, edited);
    }
    let changed = new.as_object().into_iter().flatten().filter(|(key, value)| old.get(key) != Some(value));
    for (key, value) in changed.filter(|(key, _)| !written.contains(key.as_str())) {
        append(key, value, depth, edited);
    }
}

fn rewrite_entry(entry: &[&str], colon: usize, old: &Value, new: &Value, edited: &mut String) {
    let (head, rest) = entry[0].split_at(colon);
    let is_block = rest.trim().is_empty() || rest.trim_start().starts_with(['#', '&']);
    if is_block && old.is_object() && new.is_object() && entry.len() > 1 {
        copy(&entry[..1], edited);
        return rewrite_block(&entry[1..], old, new, edited);
    }
    let value_end =
        if rest.trim_start().starts_with(['"', '\'']) { rest.rfind(['"', '\'']).unwrap_or(0) } else { 0 };
    let comment =
        rest[value_end..].find(" #").map_or("", |at| &rest[rest[..value_end + at].trim_end().len()..]);
    *edited += &format!("{head} {new}{comment}\n");
}

fn append(key: &str, value: &Value, depth: usize, edited: &mut String) {
    // YAML 1.1 reads these as truth values.
    let is_word =
        ["on", "off", "yes", "no", "y", "n", "true", "false", "null"].contains(&key.to_lowercase().as_str());
    let is_plain = key.starts_with(char::is_alphabetic)
        && key.chars().all(|one| one.is_alphanumeric() || "_-.".contains(one));
    let key = if is_plain && !is_word { key.to_owned() } else { Value::from(key).to_string() };
    match value.as_object().filter(|table| !table.is_empty()) {
        Some(table) => {
            *edited += &format!("{:depth$}{key}:\n", "");
            table.iter().for_each(|(key, value)| append(key, value, depth + 2, edited));
        }
        None => *edited += &format!("{:depth$}{key}: {value}\n", ""),
    }
}

//! What the Compose files say themselves, before anything is resolved: on which line, and in which words.
//!
//! Compose's resolved output has lost both. Messages need the lines, and `sealing` must know which values came from
//! variables.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use groundswell_release::disk::read_bounded;
use groundswell_units::text;
use serde_saphyr::granit_parser::{Event, Parser};

const FILE_BYTES_MAX: usize = 4 << 20;
const FILES_MAX: usize = 64;

/// An index of the project's Compose files.
#[derive(Default)]
pub(super) struct SourceFiles {
    files: Vec<PathBuf>,
    /// Every key, in the order of the files. An item of a list has its number as its key, and a mount its target too.
    keys: Vec<Key>,
    /// The keys that aliases stand for, at the places of those aliases.
    aliased: Vec<Key>,
    /// Every value, with `$` for `$$`.
    texts: BTreeSet<String>,
    /// Every value that names no variable, by itself and as `KEY=VALUE`.
    pairs: BTreeSet<String>,
    pub(super) env_files: BTreeSet<PathBuf>,
    /// Where the paths with `..` lead.
    outside: BTreeSet<PathBuf>,
}

/// Where a key is written.
struct Key {
    path: Vec<String>,
    /// The index of its file in [`SourceFiles::files`].
    file: usize,
    line: usize,
}

/// A mapping or a list that is being read.
enum Level {
    Mapping { key: Option<String> },
    List { index: usize },
}

/// Returns the keys that lead to where the parser is.
fn path_of(stack: &[Level]) -> Vec<String> {
    let name = |level: &Level| match level {
        Level::Mapping { key } => key.clone().unwrap_or_default(),
        Level::List { index } => index.to_string(),
    };
    stack.iter().map(name).collect()
}

/// Moves on to the next key or item, after a whole value has been read.
fn end_value(stack: &mut [Level]) {
    match stack.last_mut() {
        Some(Level::Mapping { key }) => *key = None,
        Some(Level::List { index }) => *index += 1,
        None => {}
    }
}

/// Resolves `.` and `..`, as Compose does when it prints a path.
pub(super) fn normalise(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => {
                plain.pop();
            }
            Component::CurDir => {}
            other => plain.push(other),
        }
    }
    plain
}

impl SourceFiles {
    /// Reads `files`, and those that they include or extend. What cannot be read has no lines, and its values are sealed.
    pub(super) fn read(files: Vec<PathBuf>) -> Self {
        let mut index = Self { files, ..Self::default() };
        // The list grows while it is read.
        for file in 0..FILES_MAX {
            let Some(path) = index.files.get(file) else { break };
            let text = read_bounded(path, FILE_BYTES_MAX).ok().and_then(|bytes| text::decode(&bytes).ok());
            index.add_file(file, &text.unwrap_or_default());
        }
        index
    }

    fn add_file(&mut self, file: usize, text: &str) {
        let mut stack: Vec<Level> = Vec::new();
        let mut anchors = BTreeMap::new();
        for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
            let line = span.start.line();
            let begins_item =
                matches!(event, Event::Scalar { .. } | Event::MappingStart { .. } | Event::Alias { .. });
            if begins_item && matches!(stack.last(), Some(Level::List { .. })) {
                self.keys.push(Key { path: path_of(&stack), file, line });
            }

            match (event, stack.last_mut()) {
                (Event::Scalar { value, .. }, Some(Level::Mapping { key: key @ None })) => {
                    *key = Some(value.to_string());
                    self.texts.insert(value.to_string());
                    self.keys.push(Key { path: path_of(&stack), file, line });
                }
                (Event::Scalar { value, .. }, _) => {
                    self.add_value(&Key { path: path_of(&stack), file, line }, &value);
                    end_value(&mut stack);
                }
                (Event::MappingStart { anchor_id, .. }, _) => {
                    anchors.insert(anchor_id, path_of(&stack));
                    stack.push(Level::Mapping { key: None });
                }
                (Event::SequenceStart { .. }, _) => stack.push(Level::List { index: 0 }),
                (Event::MappingEnd { .. } | Event::SequenceEnd { .. }, _) => {
                    stack.pop();
                    end_value(&mut stack);
                }
                (Event::Alias { anchor_id, .. }, _) => {
                    if let Some(anchor) = anchors.get(&anchor_id) {
                        self.add_alias(file, anchor, &path_of(&stack));
                    }
                    end_value(&mut stack);
                }
                _ => {}
            }
        }
    }

    /// Records the keys below `anchor` again at `alias`, or in the mapping that merges it.
    fn add_alias(&mut self, file: usize, anchor: &[String], alias: &[String]) {
        let place = alias.split(|key| key == "<<").next().unwrap_or_default();
        let mut copies = Vec::new();
        for key in self.keys.iter().chain(&self.aliased).filter(|key| key.file == file) {
            if let Some(below) = key.path.strip_prefix(anchor) {
                copies.push(Key { path: [place, below].concat(), ..*key });
            }
        }
        self.aliased.extend(copies);
    }

    fn add_value(&mut self, key: &Key, value: &str) {
        self.add_mount_target(key, value);
        self.add_paths(key, value);

        let text = value.replace("$$", "$");
        let names_variable = value.replace("$$", "").contains('$');
        if !names_variable {
            let name = key.path.last().map_or("", String::as_str);
            self.pairs.insert(format!("{name}={text}"));
            self.pairs.insert(text.clone());
        }
        self.texts.insert(text);
    }

    /// If `value` is a mount like `./data:/data`, or the `target` of one, makes that target a key of `volumes`.
    fn add_mount_target(&mut self, key: &Key, value: &str) {
        let item = key.path.trim_suffix(&["target".to_owned()]);
        let Some((_, list)) = item.split_last() else { return };
        if list.last().is_none_or(|name| name != "volumes") {
            return;
        }
        let Some(target) = value.rsplit(':').find(|part| part.starts_with('/')) else { return };
        let mut path = list.to_vec();
        path.push(target.trim_end_matches('/').to_owned());
        self.keys.push(Key { path, ..*key });
    }

    /// Records it if `value` names a path above the project, an `env_file`, or another Compose file.
    fn add_paths(&mut self, key: &Key, value: &str) {
        let resolve = |name: &str| normalise(&self.files[key.file].with_file_name(name));
        if let Some(path) = upward_path_in(value) {
            self.outside.insert(resolve(path));
        }

        let is_under = |name: &str| key.path.iter().any(|ancestor| ancestor == name);
        let is_yaml = value.ends_with(".yaml") || value.ends_with(".yml");
        if is_under("env_file") {
            self.env_files.insert(resolve(value));
        } else if is_yaml && (is_under("include") || is_under("extends")) {
            let other = resolve(value);
            if !self.files.contains(&other) {
                self.files.push(other);
            }
        }
    }

    /// Whether the files give this key this value, with no variable.
    pub(super) fn has_pair(&self, key: &str, value: &str) -> bool {
        self.pairs.contains(&format!("{key}={value}"))
    }

    /// Returns whether `text` is part of any key or value in the files.
    pub(super) fn has_text(&self, text: &str) -> bool {
        self.texts.contains(text) || self.texts.iter().any(|written| written.contains(text))
    }

    /// Returns whether the files have this service, even with its profile off.
    pub(super) fn has_service(&self, name: &str) -> bool {
        self.keys.iter().any(|key| key.path == ["services", name])
    }

    /// Returns the paths of all keys below `top` in any of the files, from there on. Those of aliases count only if
    /// several files have `top`, since within one file it is usual to replace what an alias has merged.
    pub(super) fn keys_below(&self, top: &[String]) -> BTreeSet<&[String]> {
        let all = || self.keys.iter().chain(&self.aliased);
        let files: BTreeSet<usize> = all().filter(|key| key.path == top).map(|key| key.file).collect();
        let keys: Vec<&Key> = if files.len() > 1 { all().collect() } else { self.keys.iter().collect() };
        keys.into_iter().filter_map(|key| key.path.strip_prefix(top)).collect()
    }

    /// Whether a path beside the project was written as such, and so is no path of the machines.
    pub(super) fn is_relative(&self, path: &Path) -> bool {
        self.outside.contains(path)
    }

    /// Returns the file and line of a key, or else of the nearest key above it.
    pub(super) fn place_of(&self, path: &[String]) -> Option<(&Path, usize)> {
        let key = self
            .find_key(path)
            .or_else(|| self.find_inherited_key(path))
            .or_else(|| self.find_key_above(path))?;
        Some((&self.files[key.file], key.line))
    }

    fn find_key(&self, path: &[String]) -> Option<&Key> {
        self.keys.iter().rfind(|key| key.path == path)
    }

    /// Finds a key that an anchor or `extends` may have brought from elsewhere. One outside `services` is preferred.
    fn find_inherited_key(&self, path: &[String]) -> Option<&Key> {
        let below = path.get(2..).filter(|below| !below.is_empty())?;
        let mut candidates = self.keys.iter().filter(|key| key.path.ends_with(below));
        let outside_services =
            candidates.clone().find(|key| key.path.first().is_none_or(|top| top != "services"));
        outside_services.or_else(|| candidates.next())
    }

    fn find_key_above(&self, path: &[String]) -> Option<&Key> {
        (1..path.len()).rev().find_map(|length| self.find_key(&path[..length]))
    }
}

/// Returns the path that begins with `..` in a value like `../data:/data` or `${DIR:-../data}`.
fn upward_path_in(value: &str) -> Option<&str> {
    if value == ".." {
        return Some(value);
    }
    let start = value.find("../").or(value.find("..:"))?;
    value[start..].split([':', '}']).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_an_alias_brings_count_once_another_file_has_their_block() {
        let top = ["services", "a", "x-swell"].map(str::to_owned);
        for text in [
            "x-b: &b { host: h }\nservices: { a: { x-swell: *b } }",
            "x-b: &b { x-swell: { host: h } }\nservices: { a: { <<: [*b] } }",
        ] {
            let mut index = SourceFiles { files: vec![PathBuf::new(); 2], ..SourceFiles::default() };
            let has_host = |index: &SourceFiles| index.keys_below(&top).iter().any(|path| *path == ["host"]);
            index.add_file(0, text);
            assert!(!has_host(&index), "{text}");
            index.add_file(1, "services: { a: { x-swell: { replicas: 2 } } }");
            assert!(has_host(&index), "{text}");
        }
    }
}

//! What the Compose files say themselves, before anything is resolved: on which line, and in which words.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use groundswell_release::disk::read_bounded;
use groundswell_release::text;
use serde_saphyr::granit_parser::{Event, Parser};

const FILE_BYTES_MAX: usize = 4 << 20;
const FILES_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Written {
    files: Vec<PathBuf>,
    /// In the order of the files. An item of a list has its number as its key, and a mount its target too.
    keys: Vec<Key>,
    /// Every value, with `$` for `$$`.
    texts: BTreeSet<String>,
    /// `KEY=VALUE`, of those that name no variable.
    pairs: BTreeSet<String>,
    pub(super) env_files: BTreeSet<PathBuf>,
    /// Where its paths with `..` lead.
    outside: BTreeSet<PathBuf>,
}

struct Key {
    path: Vec<String>,
    file: usize,
    line: usize,
}

/// A mapping or a list that is being read.
enum Open {
    Mapping { key: Option<String> },
    List { index: usize },
}

/// Without `.` and `..`, as Compose writes paths.
pub(super) fn plain(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => _ = plain.pop(),
            Component::CurDir => {}
            other => plain.push(other),
        }
    }
    plain
}

impl Written {
    /// Also those that they include or extend. What cannot be read has no lines, and its values are sealed.
    pub(super) fn read(files: Vec<PathBuf>) -> Self {
        let mut all = Self { files, ..Self::default() };
        for file in 0..FILES_MAX {
            let Some(path) = all.files.get(file) else { break };
            let text = read_bounded(path, FILE_BYTES_MAX).ok().and_then(|bytes| text::decode(bytes).ok());
            all.add(file, &text.unwrap_or_default());
        }
        all
    }

    fn add(&mut self, file: usize, text: &str) {
        let mut open: Vec<Open> = Vec::new();
        let path_of = |open: &[Open]| -> Vec<String> {
            let name = |one: &Open| match one {
                Open::Mapping { key } => key.clone().unwrap_or_default(),
                Open::List { index } => index.to_string(),
            };
            open.iter().map(name).collect()
        };
        for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
            let line = span.start.line();
            let begins =
                matches!(event, Event::Scalar { .. } | Event::MappingStart { .. } | Event::Alias { .. });
            if begins && matches!(open.last(), Some(Open::List { .. })) {
                self.keys.push(Key { path: path_of(&open), file, line });
            }
            match (event, open.last_mut()) {
                (Event::Scalar { value, .. }, Some(Open::Mapping { key: key @ None })) => {
                    *key = Some(value.to_string());
                    self.texts.insert(value.to_string());
                    self.keys.push(Key { path: path_of(&open), file, line });
                    continue;
                }
                (Event::MappingStart { .. }, _) => {
                    open.push(Open::Mapping { key: None });
                    continue;
                }
                (Event::SequenceStart { .. }, _) => {
                    open.push(Open::List { index: 0 });
                    continue;
                }
                (Event::Scalar { value, .. }, _) => self.add_value((file, line), &path_of(&open), &value),
                (Event::MappingEnd { .. } | Event::SequenceEnd { .. }, _) => _ = open.pop(),
                (Event::Alias { .. }, _) => {}
                _ => continue,
            }
            match open.last_mut() {
                Some(Open::Mapping { key }) => *key = None,
                Some(Open::List { index }) => *index += 1,
                None => {}
            }
        }
    }

    fn add_value(&mut self, (file, line): (usize, usize), path: &[String], value: &str) {
        let mount = path.strip_suffix(&["target".to_owned()]).unwrap_or(path);
        if let ([list @ .., _], Some(target)) = (mount, value.rsplit(':').find(|part| part.starts_with('/')))
            && list.last().is_some_and(|key| key == "volumes")
        {
            self.keys.push(Key {
                path: [list, &[target.trim_end_matches('/').to_owned()]].concat(),
                file,
                line,
            });
        }
        let text = value.replace("$$", "$");
        let is_under = |key: &str| path.iter().any(|one| one == key);
        if !value.replace("$$", "").contains('$') {
            self.pairs.extend([format!("{}={text}", path.last().map_or("", String::as_str)), text.clone()]);
        }
        let beside = |name: &str| plain(&self.files[file].with_file_name(name));
        if let Some(at) = value.find("../").or(value.find("..:")).or((value == "..").then_some(0)) {
            self.outside.insert(beside(value[at..].split([':', '}']).next().unwrap_or_default()));
        }
        if is_under("env_file") {
            self.env_files.insert(beside(value));
        } else if (is_under("include") || is_under("extends"))
            && [".yaml", ".yml"].iter().any(|end| value.ends_with(end))
        {
            let other = beside(value);
            if !self.files.contains(&other) {
                self.files.push(other);
            }
        }
        self.texts.insert(text);
    }

    /// Whether the files give this key this value, with no variable.
    pub(super) fn has_pair(&self, key: &str, value: &str) -> bool {
        self.pairs.contains(&format!("{key}={value}"))
    }

    pub(super) fn has_text(&self, text: &str) -> bool {
        self.texts.contains(text) || self.texts.iter().any(|one| one.contains(text))
    }

    /// Also one whose profile is off.
    pub(super) fn has_service(&self, name: &str) -> bool {
        self.keys.iter().any(|key| key.path == ["services", name])
    }

    /// Whether a path beside the project was written as such, and so is no path of the machines.
    pub(super) fn is_relative(&self, path: &Path) -> bool {
        self.outside.contains(path)
    }

    /// The file and line of a key, or of the nearest above it. An anchor or `extends` may have brought it from elsewhere.
    pub(super) fn place_of(&self, path: &[String]) -> Option<(&Path, usize)> {
        let exactly = |length: usize| self.keys.iter().rfind(|key| key.path == path[..length]);
        let of_others = |key: &&Key| key.path.first().is_some_and(|top| top == "services");
        let elsewhere = || {
            let below = path.get(2..).filter(|below| !below.is_empty())?;
            let mut all = self.keys.iter().filter(|key| key.path.ends_with(below));
            all.clone().find(|key| !of_others(key)).or_else(|| all.next())
        };
        let found = exactly(path.len()).or_else(elsewhere);
        let found = found.or_else(|| (1..path.len()).rev().find_map(exactly))?;
        Some((&self.files[found.file], found.line))
    }
}

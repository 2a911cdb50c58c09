//! Generates the pages in `docs/reference` that list the keys of the files that people write.
//!
//! The keys and their meanings come from the serde structs that read each file, and from the doc comments of their
//! fields. The source is parsed, so the programs carry no code for this. The prose is in the Markdown files beside this
//! one, where a line `{keys}` stands for the keys of the table that the heading above it names.

mod keys;
mod pages;
mod source;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub use pages::PAGES;

pub use self::keys::Key;
use self::source::Types;

const PLACEHOLDER: &str = "{keys}";
/// The heading of the keys that stand above a file's first table.
const TOP_LEVEL: &str = "Top-level keys";

/// What must be written or mended before a page can be generated.
#[derive(Debug, thiserror::Error)]
pub enum ReferenceError {
    #[error("{path}: {error}")]
    Unreadable { path: PathBuf, error: std::io::Error },
    #[error("{path}: {error}")]
    Syntax { path: PathBuf, error: syn::Error },
    #[error("tests/src/reference/pages.rs has no word for the type {0}")]
    UnknownType(String),
    #[error("several types are named {0}")]
    AmbiguousType(String),
    #[error("the key `{0}` has no doc comment: write one for users on its field")]
    Undocumented(String),
    #[error("the key `{path}`: {why}")]
    InKey { path: String, why: Box<ReferenceError> },
    #[error("the code has no table for \"{0}\"")]
    NoTable(String),
    #[error("add \"## {heading}\" and {PLACEHOLDER} to tests/src/reference/{page}")]
    NoHeading { heading: String, page: &'static str },
}

pub struct Page {
    /// In `docs/reference`.
    pub name: &'static str,
    prose: &'static str,
    /// Where the types are defined.
    folders: &'static [&'static str],
    /// The struct that reads the whole file.
    root: &'static str,
    /// Kinds of values, each with the keys whose Rust type does not tell it. Their types are not followed.
    kinds: &'static [(&'static str, &'static [&'static str])],
    /// Keys that are read, but that people do not write.
    hidden: &'static [&'static str],
}

impl Page {
    /// The page's text, or what must be written first.
    pub fn render(&self, workspace: &Path) -> Result<String, ReferenceError> {
        self.render_from(&Types::read(workspace, self.folders)?)
    }

    /// The keys of each table, by its heading.
    pub fn tables(&self, workspace: &Path) -> Result<BTreeMap<String, Vec<Key>>, ReferenceError> {
        keys::tables(self, &Types::read(workspace, self.folders)?)
    }

    fn render_from(&self, types: &Types) -> Result<String, ReferenceError> {
        let mut tables = keys::tables(self, types)?;
        let mut lines = Vec::new();
        let mut heading = "";
        for line in self.prose.lines() {
            if line.starts_with("##") {
                heading = line.trim_start_matches('#').trim();
            }
            if line != PLACEHOLDER {
                lines.push(line.to_owned());
                continue;
            }
            let keys = tables.remove(heading).ok_or_else(|| ReferenceError::NoTable(heading.to_owned()))?;
            lines.extend(["| key | value | meaning |", "|---|---|---|"].map(str::to_owned));
            lines.extend(keys.iter().map(row));
        }
        if let Some(heading) = tables.keys().next() {
            return Err(ReferenceError::NoHeading { heading: heading.clone(), page: self.name });
        }
        Ok(lines.join("\n") + "\n")
    }
}

fn row(key: &Key) -> String {
    let aliases: String =
        key.aliases.iter().map(|alias| format!(" It may also be written `{alias}`.")).collect();
    format!("| `{}` | {} | {}{aliases} |", key.name, key.kind, key.meaning.replace('|', "\\|"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(code: &str, prose: &'static str) -> Result<String, ReferenceError> {
        let mut types = Types::default();
        types.add(code).expect("Rust");
        Page { name: "a.md", prose, folders: &[], root: "Root", kinds: &[], hidden: &[] }.render_from(&types)
    }

    #[test]
    fn keys_are_named_as_serde_reads_them() {
        let code = r#"
            struct Root {
                /// How long.
                #[serde(rename = "for", alias = "during")]
                lasts: Option<Time>,
                #[serde(skip)]
                inside: u16,
                /// The jobs.
                job: Vec<Job>,
            }
            struct Job {
                /// What it
                /// does.
                action: Action,
            }
            #[serde(rename_all = "kebab-case")]
            enum Action { CleanUp, Stop }
        "#;
        let expected = [
            "## Top-level keys",
            "| key | value | meaning |\n|---|---|---|",
            "| `for` | duration | How long. It may also be written `during`. |",
            "| `job` | [list of tables](#job) | The jobs. |",
            "## `[[job]]`",
            "| key | value | meaning |\n|---|---|---|",
            "| `action` | `\"clean-up\"`, `\"stop\"` | What it does. |\n",
        ];
        assert_eq!(
            render(code, "## Top-level keys\n{keys}\n## `[[job]]`\n{keys}").unwrap(),
            expected.join("\n")
        );
    }

    #[test]
    fn nothing_can_be_left_out() {
        for (code, expected) in [
            ("struct Root { new: bool }", "`new` has no doc comment"),
            ("struct Root { #[doc = \"New.\"] new: Item }", "no word for the type Item"),
            ("struct Root { #[doc = \"New.\"] new: New } struct New {}", "add \"## `[new]`\""),
        ] {
            let why = render(code, "## Top-level keys\n{keys}").expect_err(code).to_string();
            assert!(why.contains(expected), "{why}");
        }
    }
}

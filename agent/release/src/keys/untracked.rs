//! Keeps new key files out of version control, with a `.gitignore` beside them.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::Path;

use crate::disk::parent;
use crate::ignoring::Ignoring;

const FILE: &str = ".gitignore";
/// Marks a folder of keys that only looks like a repository.
pub(crate) const GUARD_NOTE: &str = ".git/groundswell";

/// Returns the top of the git work tree that an absolute path is in.
pub(crate) fn work_tree_of(folder: &Path) -> Option<&Path> {
    folder.ancestors().find(|top| top.join(".git").exists() && !top.join(GUARD_NOTE).exists())
}

/// Adds lines to the folder's `.gitignore`.
pub(crate) fn ignore_in(folder: &Path, lines: &str) -> io::Result<()> {
    let path = folder.join(FILE);
    let lacks_final_newline =
        std::fs::read(&path).is_ok_and(|text| text.last().is_some_and(|last| *last != b'\n'));
    let mut file = OpenOptions::new().append(true).create(true).open(path)?;
    file.write_all(format!("{}{lines}\n", if lacks_final_newline { "\n" } else { "" }).as_bytes())
}

/// Makes git ignore the key file. Does nothing outside a git work tree, or if git ignores the key already.
pub(super) fn keep_untracked(key: &Path) -> io::Result<()> {
    let folder = parent(key).canonicalize()?;
    let name = key.file_name().unwrap_or_default();
    let Some(top) = work_tree_of(&folder) else { return Ok(()) };
    let within = folder.trim_prefix(top).join(name);
    if Ignoring::by_files(top, FILE).hides(&within) {
        return Ok(());
    }
    ignore_in(&folder, &format!("/{}", escape_pattern(&name.to_string_lossy())))
}

/// Escapes the characters that have a meaning in a `.gitignore`.
fn escape_pattern(name: &str) -> String {
    let mut pattern = String::new();
    for letter in name.chars() {
        if "\\*?[ ".contains(letter) {
            pattern.push('\\');
        }
        pattern.push(letter);
    }
    pattern
}

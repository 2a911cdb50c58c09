//! Finds the files with hashed names that a version has. It opens none of them, and follows no link.

use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::{fs, io};

use crate::hashed::is_hashed;

const ENTRIES_MAX: usize = 300_000;
const FILES_MAX: usize = 10_000;
pub(super) const FILE_BYTES_MAX: usize = 16 << 20;

/// Where a version's files are.
pub enum Root {
    Folder(PathBuf),
    /// In the container that has this process.
    Container(u32),
}

pub(super) struct Candidate {
    /// From the root, with a slash first.
    pub(super) path: String,
    pub(super) length: usize,
}

/// Returns the files folder by folder.
pub(super) fn search(root: &Root) -> io::Result<Vec<Vec<Candidate>>> {
    let top = match root {
        Root::Folder(folder) => folder.clone(),
        Root::Container(pid) => format!("/proc/{pid}/root").into(),
    };
    let volumes = volumes(root)?;
    let mut found = Vec::new();
    let mut entries_left = ENTRIES_MAX;
    let mut files_left = FILES_MAX;
    let mut folders = VecDeque::from([String::new()]);
    while let Some(folder) = folders.pop_front() {
        let entries = match fs::read_dir(top.join(folder.trim_start_matches('/'))) {
            Ok(entries) => entries,
            Err(error) if folder.is_empty() => return Err(error),
            Err(_) => continue,
        };
        let mut files = Vec::new();
        for entry in entries.flatten().take(entries_left) {
            entries_left -= 1;
            let name = entry.file_name();
            let path = format!("{folder}/{}", name.display());
            if name == "node_modules" || volumes.contains(&path) {
                continue;
            }
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folders.push_back(path);
            } else if files_left > 0
                && let Some(file) = candidate(&path, &entry)
            {
                files_left -= 1;
                files.push(file);
            }
        }
        if !files.is_empty() {
            found.push(files);
        }
    }
    Ok(found)
}

fn candidate(path: &str, entry: &fs::DirEntry) -> Option<Candidate> {
    // Next.js serves its folder under another name.
    let path = path.replace("/.next/static/", "/_next/static/");
    if !is_hashed(&path) {
        return None;
    }
    let metadata = entry.metadata().ok()?;
    let length = usize::try_from(metadata.len()).ok()?;
    (metadata.is_file() && length <= FILE_BYTES_MAX).then_some(Candidate { path, length })
}

/// Returns what is mounted into a container, and so is no part of its version.
fn volumes(root: &Root) -> io::Result<BTreeSet<String>> {
    let Root::Container(pid) = root else { return Ok(BTreeSet::new()) };
    let mounts = fs::read_to_string(format!("/proc/{pid}/mounts"))?;
    Ok(mounts
        .lines()
        .filter_map(|line| line.split(' ').nth(1))
        .map(|path| path.replace("\\040", " "))
        .collect())
}

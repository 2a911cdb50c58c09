//! Creates the file trees that the demo releases: four generated versions, or the user's own.
//!
//! Generation uses a fixed seed, so every run transfers the same bytes. Versions differ as real programs do: inserted
//! code shifts later addresses, a table is replaced, and files are added and removed.

use std::fs;
use std::path::{Path, PathBuf};

use groundswell_release::problem::Problem;

const SEED: u64 = 0x6772_6f75_6e64_7377;
/// Size of one synthetic instruction.
const RECORD_BYTES: usize = 16;
/// Instructions in the program and in each library.
const PROGRAM_RECORDS: usize = 96 * 1024;
const LIBRARY_RECORDS: usize = 32 * 1024;
/// Size of the incompressible file, and of the range that each version replaces.
const MODEL_BYTES: usize = 1024 * 1024;
const MODEL_REPLACED_BYTES: usize = 192 * 1024;
/// Length of the generated text file.
const WORDS: usize = 64 * 1024;
const WORDS_PER_LINE: usize = 12;
const WORDS_CHANGED_PER_EDIT: usize = 50;
/// At how many places one edit of a program inserts code.
const INSERTIONS_PER_EDIT: usize = 6;

#[derive(Clone, Debug)]
pub(super) struct Trees {
    /// Version 1.0.
    pub(super) first: PathBuf,
    /// Version 2.0, which is good.
    pub(super) good: PathBuf,
    /// Version 3.0, which is bad.
    pub(super) bad: PathBuf,
    /// Version 4.0, which is good again.
    pub(super) fixed: PathBuf,
}

/// Generates the four trees under `root`. The bad version starts failing after `fail_after_ms`.
pub(super) fn generate(root: &Path, fail_after_ms: u64) -> Result<Trees, Problem> {
    let trees = tree_paths(root);
    // The fixed version is the bad one without its fault.
    let versions = [
        (&trees.first, "1.0", 0, None),
        (&trees.good, "2.0", 1, None),
        (&trees.bad, "3.0", 2, Some(fail_after_ms)),
        (&trees.fixed, "4.0", 2, None),
    ];
    for (dir, version, edits, fails) in versions {
        generate_version(dir, edits, version, fails).map_err(|error| Problem::writing(dir, &error))?;
    }
    Ok(trees)
}

/// Uses the user's trees, and derives the fixed version from `new` under `root`.
pub(super) fn from_user_versions(root: &Path, old: &Path, new: &Path, bad: &Path) -> Result<Trees, Problem> {
    let fixed = tree_paths(root).fixed;
    copy_tree(new, &fixed)?;
    let note = fixed.join("groundswell-demo.txt");
    fs::write(&note, "The demo's third release: the second one and this file.\n")
        .map_err(|error| Problem::writing(&note, &error))?;
    Ok(Trees { first: old.to_owned(), good: new.to_owned(), bad: bad.to_owned(), fixed })
}

/// Checks that each path is a directory.
pub(super) fn check<'a>(trees: impl IntoIterator<Item = &'a PathBuf>) -> Result<(), Problem> {
    match trees.into_iter().find(|tree| !tree.is_dir()) {
        None => Ok(()),
        Some(tree) => Err(Problem::not_found(
            format!("cannot use {}", tree.display()),
            "it is no directory",
            "name the directory with that version's files",
        )),
    }
}

fn tree_paths(root: &Path) -> Trees {
    let path = |version: &str| root.join(version);
    Trees { first: path("1.0"), good: path("2.0"), bad: path("3.0"), fixed: path("4.0") }
}

fn generate_version(
    dir: &Path,
    edits: usize,
    version: &str,
    fail_after_ms: Option<u64>,
) -> std::io::Result<()> {
    for directory in ["bin", "lib", "share"] {
        fs::create_dir_all(dir.join(directory))?;
    }
    let mut settings = format!("version = \"{version}\"\n");
    if let Some(age) = fail_after_ms {
        settings.push_str(&format!("fail_after_ms = {age}\n"));
    }
    fs::write(dir.join("service.toml"), settings)?;
    fs::write(dir.join("bin/server"), program(1, PROGRAM_RECORDS, edits))?;
    fs::write(dir.join("lib/libwire.so"), program(2, LIBRARY_RECORDS, edits))?;
    fs::write(dir.join("lib/libtls.so"), program(3, LIBRARY_RECORDS, edits / 2))?;
    fs::write(dir.join("share/model.bin"), model(edits))?;
    fs::write(dir.join("share/words.txt"), words(edits))?;
    fs::write(dir.join(format!("share/notes-{version}.txt")), format!("What is new in {version}\n"))
}

/// A synthetic program after `edits` edits. Each record has an opcode, two registers and another record's address, so
/// an insertion shifts all later addresses.
fn program(file_seed: u64, records: usize, edits: usize) -> Vec<u8> {
    let mut generator = ContentGenerator(SEED ^ file_seed);
    let mut code: Vec<(u64, usize)> =
        (0..records).map(|_| (generator.next(), generator.below(records))).collect();
    for edit in 0..edits {
        let mut generator = ContentGenerator(SEED ^ (file_seed << 32) ^ edit as u64);
        for _ in 0..INSERTIONS_PER_EDIT {
            let at = generator.below(code.len());
            let inserted: Vec<(u64, usize)> =
                (0..generator.below(40) + 8).map(|_| (generator.next(), generator.below(records))).collect();
            let moved = inserted.len();
            for (_, target) in &mut code {
                if *target >= at {
                    *target += moved;
                }
            }
            code.splice(at..at, inserted);
        }
    }
    let mut bytes = Vec::with_capacity(code.len() * RECORD_BYTES);
    for (word, target) in code {
        // Few distinct opcodes and registers, as in real code.
        let [opcode, source, destination, flags, ..] = word.to_le_bytes();
        bytes.extend_from_slice(&[opcode & 31, 0x48, source & 7, destination & 7]);
        bytes.extend_from_slice(&((target * RECORD_BYTES) as u64).to_le_bytes());
        bytes.extend_from_slice(&[0, 0, flags & 3, 0xc3]);
    }
    bytes
}

/// Random data, of which each version replaces one range.
fn model(edits: usize) -> Vec<u8> {
    let mut bytes = ContentGenerator(SEED ^ 4).bytes(MODEL_BYTES);
    for edit in 1..=edits {
        let at = edit * MODEL_REPLACED_BYTES % (MODEL_BYTES - MODEL_REPLACED_BYTES);
        let part = ContentGenerator(SEED ^ 5 ^ ((edit as u64) << 40)).bytes(MODEL_REPLACED_BYTES);
        bytes[at..at + MODEL_REPLACED_BYTES].copy_from_slice(&part);
    }
    bytes
}

/// Random text, in which each version changes some words.
fn words(edits: usize) -> String {
    const SYLLABLES: [&str; 16] = [
        "an", "ber", "co", "dun", "el", "fa", "gro", "hin", "is", "ka", "lo", "mer", "no", "swell", "ta",
        "und",
    ];
    let word = |generator: &mut ContentGenerator| -> String {
        (0..generator.below(3) + 1).map(|_| SYLLABLES[generator.below(SYLLABLES.len())]).collect()
    };
    let mut generator = ContentGenerator(SEED ^ 6);
    let mut words: Vec<String> = (0..WORDS).map(|_| word(&mut generator)).collect();
    for edit in 0..edits {
        let mut generator = ContentGenerator(SEED ^ 7 ^ ((edit as u64) << 40));
        for _ in 0..WORDS_CHANGED_PER_EDIT {
            let at = generator.below(words.len());
            words[at] = word(&mut generator);
        }
    }
    words.chunks(WORDS_PER_LINE).map(|line| line.join(" ") + "\n").collect()
}

/// SplitMix64, which gives the same sequence on every platform.
struct ContentGenerator(u64);

impl ContentGenerator {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() % (bound.max(1) as u64)).unwrap_or(0)
    }

    fn bytes(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(count + 8);
        while bytes.len() < count {
            bytes.extend_from_slice(&self.next().to_le_bytes());
        }
        bytes.truncate(count);
        bytes
    }
}

/// Copies recursively, preserving file modes and symlinks.
pub(super) fn copy_tree(from: &Path, to: &Path) -> Result<(), Problem> {
    fs::create_dir_all(to).map_err(|error| Problem::writing(to, &error))?;
    for entry in fs::read_dir(from).map_err(|error| Problem::reading(from, &error))? {
        let entry = entry.map_err(|error| Problem::reading(from, &error))?;
        let source = entry.path();
        let target = to.join(entry.file_name());
        let kind = entry.file_type().map_err(|error| Problem::reading(&source, &error))?;
        if kind.is_dir() {
            copy_tree(&source, &target)?;
        } else if kind.is_symlink() {
            let link = fs::read_link(&source).map_err(|error| Problem::reading(&source, &error))?;
            std::os::unix::fs::symlink(link, &target).map_err(|error| Problem::writing(&target, &error))?;
        } else {
            fs::copy(&source, &target).map_err(|error| Problem::writing(&target, &error))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(tree: &Path) -> Vec<(PathBuf, Vec<u8>)> {
        let mut files = Vec::new();
        let mut pending = vec![tree.to_owned()];
        while let Some(directory) = pending.pop() {
            for entry in fs::read_dir(directory).expect("list").map(|entry| entry.expect("entry").path()) {
                if entry.is_dir() {
                    pending.push(entry);
                } else {
                    let name = entry.strip_prefix(tree).expect("inside").to_owned();
                    files.push((name, fs::read(entry).expect("read")));
                }
            }
        }
        files.sort();
        files
    }

    #[test]
    fn generated_trees_are_deterministic_and_differ_between_versions() {
        let one = tempfile::tempdir().expect("dir");
        let two = tempfile::tempdir().expect("dir");
        let first = generate(one.path(), 700).expect("drawn");
        let second = generate(two.path(), 700).expect("drawn");
        assert_eq!(content(&first.fixed), content(&second.fixed));
        let bytes: usize = content(&first.first).iter().map(|(_, bytes)| bytes.len()).sum();
        assert!((3 << 20..6 << 20).contains(&bytes), "{bytes}");
        assert_ne!(content(&first.first), content(&first.good));
        assert_ne!(content(&first.good), content(&first.fixed));
    }

    #[test]
    fn only_the_fixed_tree_is_created_for_user_versions() {
        let dir = tempfile::tempdir().expect("dir");
        let old = dir.path().join("old");
        let new = dir.path().join("new");
        fs::create_dir_all(old.join("bin")).expect("dir");
        fs::create_dir_all(new.join("bin")).expect("dir");
        fs::write(old.join("bin/tool"), "old").expect("file");
        fs::write(new.join("bin/tool"), "newer").expect("file");
        fs::write(new.join("a"), "a").expect("file");
        std::os::unix::fs::symlink("bin/tool", new.join("link")).expect("link");
        let trees = from_user_versions(&dir.path().join("made"), &old, &new, &old).expect("adopted");
        assert_eq!(trees.bad, old);
        assert!(
            trees.fixed.join("groundswell-demo.txt").exists() && !new.join("groundswell-demo.txt").exists()
        );
        assert_eq!(fs::read(trees.good.join("bin/tool")).expect("read"), b"newer");
        assert!(trees.fixed.join("link").is_symlink());
        assert!(check([&old, &dir.path().join("none")]).is_err());
    }
}

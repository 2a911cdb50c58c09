//! Chooses up to eight old files as the sources of each new file.
//!
//! Sources are ranked by shared chunks, or else shared 16-byte windows, which finds moved, split and joined files. File
//! names are the fallback. A poor choice makes the delta larger, never wrong.

mod cover;
mod fingerprints;
mod names;

use crate::access::{ReadAt, ReadTree};
use crate::limits::{SOURCES_BYTES_MAX, SOURCES_MAX};
use crate::tree::{Entry, Tree};

use super::files::{File, file, files};
use super::make::DiffError;
use cover::cover;
use fingerprints::{ChunkFingerprints, TreeFingerprints, fingerprint_file};
use names::NameIndex;

/// Sources up to this size are allowed for any new file.
const SOURCE_BYTES_SMALL: u64 = 8 << 20;
/// A larger source is worth reading only if it is at most this many times the new file's size.
const SOURCE_RATIO_MAX: u64 = 64;
/// Skip sampling if shared chunks cover at least 1/N of the new file.
const CHUNK_COVER_DIVISOR: u64 = 2;
/// Add a similarly named file if content covers less than 1/N of the new file.
const NAME_FALLBACK_DIVISOR: u64 = 8;
/// In a tree with this many entries, unchanged files are sampled only if at least 1/N of the bytes are new.
const MANY_ENTRIES: usize = 1_000;
const SMALL_CHANGE_DIVISOR: u64 = 64;

/// A new or changed file and its sources.
pub(super) struct SourceChoice<'a> {
    pub(super) new: File<'a>,
    pub(super) sources: Vec<File<'a>>,
}

/// Chooses sources for the `changed` files of the new tree.
pub(super) fn choose<'a>(
    old: &'a Tree,
    old_files: &impl ReadTree,
    new: &'a Tree,
    new_files: &impl ReadTree,
    changed: &[File<'a>],
) -> Result<Vec<SourceChoice<'a>>, DiffError> {
    let chunks = ChunkFingerprints::new(old);
    let by_name = NameIndex::new(old);
    let sampled = files_to_sample(old, new, changed);
    let mut content: Option<TreeFingerprints> = None;
    let mut choices = Vec::new();
    for &new in changed {
        let admits = |at: u32| file(old, at).is_some_and(|old| is_eligible_source(old.bytes, new.bytes));
        let same_path = old.entries().binary_search_by(|entry| entry.path.cmp(&new.entry.path)).ok();
        let same_path = same_path.and_then(|at| u32::try_from(at).ok());
        let mut covered = cover(chunks.hits(new.chunks), new.bytes, same_path, &admits);
        if covered.bytes < new.bytes / CHUNK_COVER_DIVISOR {
            let known = match &content {
                Some(known) => known,
                None => content.insert(TreeFingerprints::read(old, &sampled, old_files)?),
            };
            let marks = fingerprint_file(new_files, new.entry, known.level_for(new.bytes))?;
            covered = cover(known.hits(&marks), new.bytes, same_path, &admits);
        }
        let mut sources = covered.sources;
        if covered.bytes < new.bytes / NAME_FALLBACK_DIVISOR
            && let Some(named) = by_name.find(new.entry, same_path).filter(|at| admits(*at))
        {
            sources.retain(|at| *at != named);
            sources.insert(0, named);
            sources.truncate(SOURCES_MAX);
        }
        choices.push(SourceChoice { new, sources: in_one_window(old, &sources) });
    }
    Ok(choices)
}

/// Returns the old files that are searched for shared content. For a small change beside many packages, reading them
/// all would take most of the time, and could save no more than the change's size.
fn files_to_sample<'a>(old: &'a Tree, new: &Tree, changed: &[File<'_>]) -> Vec<File<'a>> {
    let new_bytes: u64 = changed.iter().map(|file| file.bytes).sum();
    let largest = changed.iter().map(|file| file.bytes).max().unwrap_or(0);
    let eligible = files(old).filter(|file| is_eligible_source(file.bytes, largest));
    if old.entries().len() < MANY_ENTRIES || new_bytes >= old.bytes() / SMALL_CHANGE_DIVISOR {
        return eligible.collect();
    }
    eligible.filter(|file| new.get(&file.entry.path) != Some(file.entry)).collect()
}

fn is_eligible_source(old: u64, new: u64) -> bool {
    let worth = old <= SOURCE_BYTES_SMALL || old / SOURCE_RATIO_MAX <= new;
    old > 0 && worth
}

/// The leading sources that fit in one patch window. The first is always included.
fn in_one_window<'a>(old: &'a Tree, sources: &[u32]) -> Vec<File<'a>> {
    let first = sources.first().and_then(|at| file(old, *at)).map_or(0, |best| best.bytes);
    let mut capacity = SOURCES_BYTES_MAX.max(first);
    let fitting = sources
        .iter()
        .filter_map(|at| file(old, *at))
        .take_while(|source| capacity.checked_sub(source.bytes).inspect(|left| capacity = *left).is_some());
    fitting.collect()
}

/// Opens a file for sampling. It is verified later, if it is used.
fn open(files: &impl ReadTree, entry: &Entry) -> Result<impl ReadAt, DiffError> {
    files.open(&entry.path).map_err(|error| DiffError::Read { file: entry.path.clone(), error })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blob::files::changed_files;
    use crate::tree::{ChunkRef, EntryKind, TreePath};

    fn tree(count: usize, changed: usize) -> Tree {
        let entries = (0..count).map(|number| {
            let digest = blake3::hash(&[u8::from(number < changed)]);
            let kind = EntryKind::File {
                executable: false,
                bytes: 1,
                digest,
                chunks: vec![ChunkRef { digest, bytes: 1 }],
            };
            Entry { path: TreePath::new(number.to_string()).unwrap(), kind, private: None }
        });
        Tree::new(entries.collect()).unwrap()
    }

    #[test]
    fn unchanged_files_are_skipped_only_for_a_small_change_among_many() {
        for (count, changed, sampled) in
            [(MANY_ENTRIES, 1, 1), (MANY_ENTRIES, 100, MANY_ENTRIES), (500, 1, 500)]
        {
            let old = tree(count, 0);
            let new = tree(count, changed);
            assert_eq!(files_to_sample(&old, &new, &changed_files(&old, &new)).len(), sampled);
        }
    }
}

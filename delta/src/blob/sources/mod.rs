//! Chooses up to eight old files as the sources of each new file.
//!
//! Sources are ranked by shared chunks, or else shared 16-byte windows, which finds moved, split and joined files. File
//! names are the fallback. A poor choice makes the delta larger, never wrong.

mod cover;
mod likeness;
mod marks;

use crate::access::{ReadAt, ReadTree};
use crate::limits::{SOURCES_BYTES_MAX, SOURCES_MAX};
use crate::tree::{Entry, Tree};

use super::files::{ByContent, File, file, files};
use super::make::DiffError;
use cover::cover;
use likeness::Likeness;
use marks::{ChunkMarks, OldMarks, marks_of};

/// Sources up to this size are allowed for any new file.
const SOURCE_BYTES_SMALL: u64 = 8 << 20;
/// A larger source is worth reading only if it is at most this many times the new file's size.
const SOURCE_RATIO_MAX: u64 = 64;
/// Skip sampling if shared chunks cover at least 1/N of the new file.
const CHUNKS_PART: u64 = 2;
/// Add a similarly named file if content covers less than 1/N of the new file.
const NAMED_PART: u64 = 8;

/// A new or changed file and its sources.
pub(super) struct Choice<'a> {
    pub(super) new: File<'a>,
    pub(super) sources: Vec<File<'a>>,
}

/// Chooses sources for every non-empty file with new content, in tree order.
pub(super) fn choose<'a>(
    old: &'a Tree,
    old_files: &impl ReadTree,
    new: &'a Tree,
    new_files: &impl ReadTree,
) -> Result<Vec<Choice<'a>>, DiffError> {
    let known = ByContent::new(old);
    let chunks = ChunkMarks::new(old);
    let likeness = Likeness::new(old);
    let mut content: Option<OldMarks> = None;
    let mut choices = Vec::new();
    for new in files(new).filter(|new| new.bytes > 0 && known.get(new.digest).is_none()) {
        let admits = |at: u32| file(old, at).is_some_and(|old| may_serve(old.bytes, new.bytes));
        let same_path = old.entries().binary_search_by(|entry| entry.path.cmp(&new.entry.path)).ok();
        let same_path = same_path.and_then(|at| u32::try_from(at).ok());
        let mut covered = cover(chunks.hits(new.chunks), new.bytes, same_path, &admits);
        if covered.bytes < new.bytes / CHUNKS_PART {
            let known = match &content {
                Some(known) => known,
                None => content.insert(OldMarks::read(old, old_files)?),
            };
            let marks = marks_of(new_files, new.entry, known.level_for(new.bytes))?;
            covered = cover(known.hits(&marks), new.bytes, same_path, &admits);
        }
        let mut sources = covered.sources;
        if covered.bytes < new.bytes / NAMED_PART
            && let Some(named) = likeness.find(new.entry, same_path).filter(|at| admits(*at))
        {
            sources.retain(|at| *at != named);
            sources.insert(0, named);
            sources.truncate(SOURCES_MAX);
        }
        choices.push(Choice { new, sources: in_one_window(old, &sources) });
    }
    Ok(choices)
}

fn may_serve(old: u64, new: u64) -> bool {
    let worth = old <= SOURCE_BYTES_SMALL || old / SOURCE_RATIO_MAX <= new;
    old > 0 && worth
}

/// The leading sources that fit in one patch window. The first is always included.
fn in_one_window<'a>(old: &'a Tree, sources: &[u32]) -> Vec<File<'a>> {
    let first = sources.first().and_then(|at| file(old, *at)).map_or(0, |best| best.bytes);
    let mut room = SOURCES_BYTES_MAX.max(first);
    let fitting = sources
        .iter()
        .filter_map(|at| file(old, *at))
        .take_while(|source| room.checked_sub(source.bytes).inspect(|left| room = *left).is_some());
    fitting.collect()
}

/// Opens a file for sampling. It is verified later, if it is used.
fn open(files: &impl ReadTree, entry: &Entry) -> Result<impl ReadAt, DiffError> {
    files.open(&entry.path).map_err(|error| DiffError::Read { file: entry.path.clone(), error })
}

//! Decides which new files share a body.
//!
//! On its own, a small file pays the overhead of a body and cannot share content with its neighbours. So small files,
//! with or without sources, are sorted by extension and concatenated. Their sources are concatenated too.

use std::collections::BTreeSet;

use crate::limits::BASE_LOADED_BYTES_MAX;

use super::files::File;
use super::sources::SourceChoice;

/// Files up to this size are grouped.
const SMALL_BYTES_MAX: u64 = 64 << 10;
/// Limit on the total size of grouped new files.
const GROUP_BYTES_MAX: u64 = 8 << 20;

/// New files that share a body, and their sources.
#[derive(Default)]
pub(super) struct FileGroup<'a> {
    pub(super) files: Vec<File<'a>>,
    pub(super) sources: Vec<File<'a>>,
    /// Number of new files that have sources.
    pub(super) patched: u64,
    new_bytes: u64,
    old_bytes: u64,
    source_indices: BTreeSet<u32>,
}

/// `stays_alone` selects small files that need their own group.
pub(super) fn group_files<'a, E>(
    choices: Vec<SourceChoice<'a>>,
    stays_alone: &dyn Fn(&File<'a>) -> Result<bool, E>,
) -> Result<Vec<FileGroup<'a>>, E> {
    let mut groups = Vec::new();
    let mut small = Vec::new();
    for choice in choices {
        if choice.new.bytes > SMALL_BYTES_MAX || stays_alone(&choice.new)? {
            groups.push(FileGroup::of(choice));
        } else {
            small.push(choice);
        }
    }
    small.sort_by_key(|choice| (extension(&choice.new), choice.new.at));
    let mut open = FileGroup::default();
    for choice in small {
        if !open.can_fit(&choice) {
            groups.push(std::mem::take(&mut open));
        }
        open.add(choice);
    }
    if !open.files.is_empty() {
        groups.push(open);
    }
    groups.sort_by_key(|row| row.files.first().map(|file| file.at));
    Ok(groups)
}

/// Files with the same extension compress well together.
fn extension<'a>(file: &File<'a>) -> &'a str {
    file.entry.path.name().rsplit_once('.').map_or("", |(_, suffix)| suffix)
}

impl<'a> FileGroup<'a> {
    fn of(choice: SourceChoice<'a>) -> Self {
        let mut group = Self::default();
        group.add(choice);
        group
    }

    fn can_fit(&self, choice: &SourceChoice<'_>) -> bool {
        let fresh = choice.sources.iter().filter(|source| !self.source_indices.contains(&source.at));
        let old_bytes = fresh.fold(self.old_bytes, |sum, source| sum + source.bytes);
        let fits = old_bytes <= BASE_LOADED_BYTES_MAX && self.new_bytes + choice.new.bytes <= GROUP_BYTES_MAX;
        fits || self.files.is_empty()
    }

    fn add(&mut self, choice: SourceChoice<'a>) {
        self.new_bytes += choice.new.bytes;
        self.patched += u64::from(!choice.sources.is_empty());
        self.files.push(choice.new);
        for source in choice.sources {
            if self.source_indices.insert(source.at) {
                self.old_bytes += source.bytes;
                self.sources.push(source);
            }
        }
    }
}

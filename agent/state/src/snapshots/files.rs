//! Stores the content of a draft's files.
//!
//! Each is stored in the cheapest way that works: as an earlier walk or the previous snapshot has it if it has not
//! changed, else as a reflink (a copy-on-write clone), else in segments. `shown` is always the path that errors name.

use std::collections::HashMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use groundswell_storage::beneath::Handle;

use super::error::{At, SnapshotError};
use super::index::{self, Kind, Part, Record, Segment, Stamp, to_path};
use super::limits::Limits;
use super::packer::{CHUNK_MAX, CHUNK_MIN, Changes, Packer};
use super::spans::{Span, Spill};
use super::{Snapshot, Snapshots};

/// A device and an inode. It follows a file that is renamed, as a database's logs are.
type FileId = (u64, u64);

/// The content of a file, as it was last read.
pub(super) struct Stored {
    /// It has a stamp if any later write would change that.
    pub(super) stamp: Option<Stamp>,
    form: Form,
}

enum Form {
    Reflink(Part),
    /// In the order of their offsets.
    Spans(Vec<Span>),
}

/// The files of an earlier snapshot.
#[derive(Default)]
pub(super) struct Previous {
    at_rest: HashMap<Stamp, Vec<Segment>>,
    /// Those that are large enough for a patch.
    by_path: HashMap<PathBuf, Vec<Segment>>,
}

impl Previous {
    /// A snapshot that cannot be read has none.
    pub(super) fn read(snapshots: &Snapshots, id: Option<u64>) -> Self {
        id.and_then(|id| Self::try_read(snapshots, id).ok()).unwrap_or_default()
    }

    fn try_read(snapshots: &Snapshots, id: u64) -> Result<Self, SnapshotError> {
        let mut previous = Self::default();
        let mut root = PathBuf::new();
        let mut records = index::read(snapshots, id)?.peekable();
        while let Some(record) = records.next() {
            let (path, length, stamp) = match record? {
                Record::Root { path, .. } => {
                    root = snapshots.data.join(to_path(&path));
                    continue;
                }
                Record::Entry { path, kind: Kind::File { length, stamp }, .. } => (path, length, stamp),
                _ => continue,
            };
            let mut segments = Vec::with_capacity(1);
            while let Some(segment) = records.peek().and_then(|next| next.as_ref().ok()?.segment()) {
                segments.push(segment);
                records.next();
            }
            // A reflink has no segments, and must not pass for a file that is one hole.
            if segments.is_empty() {
                continue;
            }
            if length > CHUNK_MIN as u64 {
                previous.by_path.insert(root.join(to_path(&path)), segments.clone());
            }
            if let Some(stamp) = stamp {
                previous.at_rest.insert(stamp, segments);
            }
        }
        Ok(previous)
    }

    pub(super) fn segments_of(&self, path: &Path) -> &[Segment] {
        self.by_path.get(path).map_or(&[], Vec::as_slice)
    }
}

pub(super) struct Files {
    pub(super) packer: Packer,
    /// Nothing writes to them, so none will be read again.
    pub(super) are_final: bool,
    folder: PathBuf,
    previous: Previous,
    /// What this draft has stored last of each file.
    stored: HashMap<FileId, Arc<Stored>>,
    spill: Spill,
    /// The reflinks that this draft has added, and that its index does not name yet.
    unclaimed_reflinks: HashMap<u64, Part>,
    next_reflink: u64,
}

impl Files {
    pub(super) fn new(snapshots: &Snapshots, id: u64, previous: Option<u64>) -> Result<Self, SnapshotError> {
        Ok(Self {
            packer: Packer::new(snapshots, id)?,
            are_final: false,
            folder: snapshots.folder(id),
            previous: Previous::read(snapshots, previous),
            stored: HashMap::new(),
            spill: Spill::create(&snapshots.root)?,
            unclaimed_reflinks: HashMap::new(),
            next_reflink: 1,
        })
    }

    pub(super) fn set_limits(&mut self, limits: &Limits) {
        self.packer.limits.clone_from(limits);
    }

    /// Stores a file. It has a `stamp` if it is at rest.
    pub(super) fn store(
        &mut self,
        entry: &Handle,
        found: &Metadata,
        stamp: Option<Stamp>,
        shown: &Path,
    ) -> Result<Arc<Stored>, SnapshotError> {
        let id = (found.dev(), found.ino());
        let stored = match self.stored.remove(&id) {
            Some(earlier) if earlier.stamp == Some(Stamp::of(found)) => earlier,
            earlier => Arc::new(self.read(entry, found, stamp, earlier, shown)?),
        };
        self.stored.insert(id, Arc::clone(&stored));
        Ok(stored)
    }

    fn read(
        &mut self,
        entry: &Handle,
        found: &Metadata,
        stamp: Option<Stamp>,
        earlier: Option<Arc<Stored>>,
        shown: &Path,
    ) -> Result<Stored, SnapshotError> {
        if let Some(segments) = self.previous.at_rest.remove(&Stamp::of(found))
            && segments.iter().all(|segment| self.packer.content.has_all(segment))
        {
            let form = Form::Spans(segments.into_iter().map(Span::new).collect());
            return Ok(Stored { stamp: Some(Stamp::of(found)), form });
        }

        let file = entry.open().at(shown)?;
        if found.len() > CHUNK_MIN as u64 {
            let Packer { content, flush, limits, .. } = &mut self.packer;
            limits.check_room(&self.folder)?;
            if let Some(part) = content.add_reflink(&file, self.next_reflink, flush).at(&self.folder)? {
                self.unclaimed_reflinks.insert(self.next_reflink, part);
                self.next_reflink += 1;
                return Ok(Stored { stamp, form: Form::Reflink(part) });
            }
        }

        let is_large = found.len() > CHUNK_MAX as u64;
        let may_change = stamp.is_none() && !self.are_final;
        let changes = if is_large && may_change { Changes::Expected } else { Changes::Unexpected };
        let mut spans = match earlier.map(into_spans) {
            Some(mut spans) if is_large => {
                self.spill.follow(&file, &mut spans, &self.packer.limits, shown)?;
                spans
            }
            _ => self.packer.build_on(self.previous.segments_of(shown), &file, changes, shown)?,
        };
        self.packer.fill_gaps(&mut spans, &file, found.len(), changes, shown)?;
        Ok(Stored { stamp, form: Form::Spans(spans) })
    }

    /// Adds a file's content to the index.
    pub(super) fn complete(&mut self, stored: &Stored, snapshot: &mut Snapshot) -> Result<(), SnapshotError> {
        let spans = match &stored.form {
            Form::Spans(spans) => spans,
            Form::Reflink(part) => {
                if let Part::Reflink { number, length } = *part {
                    self.unclaimed_reflinks.remove(&number);
                    snapshot.reflinked_bytes = snapshot.reflinked_bytes.saturating_add(length);
                }
                return self.packer.push(&Record::Part(*part));
            }
        };
        for span in spans {
            let segments = match self.spill.changed_bytes(span, &self.packer.content)? {
                Some(bytes) => self.packer.replace(&span.segment, &bytes)?,
                None => vec![span.segment.clone()],
            };
            for segment in segments {
                self.packer.push(&segment.into_record())?;
            }
        }
        Ok(())
    }

    /// Removes what was copied ahead in vain, and makes the rest durable. Returns how many bytes it has added.
    pub(super) fn finish(&mut self) -> Result<u64, SnapshotError> {
        self.spill.clear()?;
        for part in self.unclaimed_reflinks.values() {
            self.packer.content.remove(part).at(&self.folder)?;
        }
        self.packer.finish()
    }
}

fn into_spans(stored: Arc<Stored>) -> Vec<Span> {
    match Arc::try_unwrap(stored) {
        Ok(Stored { form: Form::Spans(spans), .. }) => spans,
        Ok(_) => Vec::new(),
        // Another name of the file has it too.
        Err(shared) => match &shared.form {
            Form::Spans(spans) => spans.iter().map(Span::without_spill).collect(),
            Form::Reflink(_) => Vec::new(),
        },
    }
}

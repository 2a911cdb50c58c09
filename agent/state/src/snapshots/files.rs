//! Stores the content of a draft's files.
//!
//! Each is stored in the cheapest way that works: as an earlier walk or the previous snapshot has it if it has not
//! changed, else as a reflink (a copy-on-write clone), else in chunks. `shown` is always the path that errors name.

use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use fastcdc::v2020::FastCDC;
use groundswell_protocol::digest::Digest;

use super::content::{Content, next_data};
use super::error::{At, SnapshotError};
use super::flush::Flush;
use super::index::{self, Kind, Part, Record, Stamp};
use super::limits::Limits;
use super::spans::{Span, Spill};
use super::{Snapshot, Snapshots};
use groundswell_storage::beneath::Handle;

/// Chunks are larger than a release's, since each is a file to create while the service is down.
const CHUNK_MIN: usize = 64 * 1024;
const CHUNK_AVERAGE: usize = 256 * 1024;
const CHUNK_MAX: usize = 1024 * 1024;
const BUFFER: usize = 4 * CHUNK_MAX;

/// A device and an inode. It follows a file that is renamed, as a database's logs are.
type FileId = (u64, u64);

/// The content of a file, as it was last read.
pub(super) struct Stored {
    file: FileId,
    /// It has a stamp if any later write would change that.
    stamp: Option<Stamp>,
    form: Form,
}

enum Form {
    Reflink(Part),
    /// In the order of their offsets.
    Spans(Vec<Span>),
}

/// The files that were at rest in the snapshot before.
struct Previous {
    content: Content,
    files: HashMap<Stamp, Vec<Part>>,
}

impl Previous {
    fn read(snapshots: &Snapshots, id: u64) -> Result<Self, SnapshotError> {
        let mut files = HashMap::new();
        let mut parts: Option<&mut Vec<Part>> = None;
        for record in index::read(snapshots, id)? {
            match record? {
                Record::Entry { kind: Kind::File { stamp: Some(stamp), .. }, .. } => {
                    parts = Some(files.entry(stamp).insert_entry(Vec::with_capacity(1)).into_mut());
                }
                Record::Part(part) => {
                    if let Some(parts) = &mut parts {
                        parts.push(part);
                    }
                }
                _ => parts = None,
            }
        }
        Ok(Self { content: Content::of(snapshots, id), files })
    }
}

pub(super) struct Files {
    content: Content,
    chunks: PathBuf,
    folder: PathBuf,
    previous: Option<Previous>,
    /// What earlier walks have stored.
    earlier: HashMap<FileId, Stored>,
    spill: Spill,
    /// The parts that this draft has added, and that its index does not name yet.
    unclaimed_chunks: HashMap<Digest, Part>,
    unclaimed_reflinks: HashMap<u64, Part>,
    next_reflink: u64,
    flush: Flush,
    /// The kernel reports a failed write only once, so a later sync would prove nothing.
    has_failed_sync: bool,
    limits: Limits,
}

impl Files {
    pub(super) fn new(snapshots: &Snapshots, id: u64, previous: Option<u64>) -> Result<Self, SnapshotError> {
        let mut files = Self {
            content: Content::of(snapshots, id),
            chunks: snapshots.chunks(),
            folder: snapshots.folder(id),
            previous: previous.and_then(|id| Previous::read(snapshots, id).ok()),
            earlier: HashMap::new(),
            spill: Spill::create(&snapshots.root)?,
            unclaimed_chunks: HashMap::new(),
            unclaimed_reflinks: HashMap::new(),
            next_reflink: 1,
            flush: Flush::default(),
            has_failed_sync: false,
            limits: Limits::default(),
        };
        files.flush = files.new_flush()?;
        Ok(files)
    }

    fn new_flush(&self) -> Result<Flush, SnapshotError> {
        let mut flush = Flush::default();
        for folder in [&self.chunks, &self.folder] {
            flush.add(File::open(folder).at(folder)?);
        }
        Ok(flush)
    }

    pub(super) fn set_limits(&mut self, limits: &Limits) {
        self.limits.clone_from(limits);
    }

    /// Keeps a file's content for the next walk.
    pub(super) fn remember(&mut self, stored: Stored) {
        self.earlier.insert(stored.file, stored);
    }

    /// Stores a file. It has a `stamp` if it is at rest.
    pub(super) fn store(
        &mut self,
        entry: &Handle,
        found: &Metadata,
        stamp: Option<Stamp>,
        shown: &Path,
    ) -> Result<Stored, SnapshotError> {
        let id = (found.dev(), found.ino());
        let is_large = found.len() > CHUNK_MAX as u64;
        let mut spans = match self.earlier.remove(&id) {
            Some(earlier) if earlier.stamp == Some(Stamp::of(found)) => return Ok(earlier),
            Some(Stored { form: Form::Spans(spans), .. }) if is_large => spans,
            _ => Vec::new(),
        };
        if let Some(form) = self.adopt_unchanged(found) {
            return Ok(Stored { file: id, stamp: Some(Stamp::of(found)), form });
        }

        let file = entry.open().at(shown)?;
        if found.len() > CHUNK_MIN as u64 {
            self.limits.check_room(&self.folder)?;
            let reflink = self.content.add_reflink(&file, self.next_reflink, &mut self.flush);
            if let Some(part) = reflink.at(&self.folder)? {
                return Ok(Stored { file: id, stamp, form: self.count_reflink(part) });
            }
        }

        spans.retain(|span| span.end() <= found.len());
        if !spans.is_empty() {
            self.spill.follow(&file, &mut spans, &self.limits, shown)?;
        }
        let expects_changes = is_large && stamp.is_none();
        for mut gap in gaps(&spans, found.len()) {
            while let Some(data) = next_data(&file, gap.clone()).at(shown)? {
                gap.start = data.end;
                spans.extend(self.add_range(&file, data, expects_changes, shown)?);
            }
        }
        spans.sort_by_key(|span| span.offset);
        spans.shrink_to_fit();
        Ok(Stored { file: id, stamp, form: Form::Spans(spans) })
    }

    /// Takes over a file's parts from the previous snapshot, if it has not changed since.
    fn adopt_unchanged(&mut self, found: &Metadata) -> Option<Form> {
        let parts = self.previous.as_mut()?.files.remove(&Stamp::of(found))?;
        let mut spans = Vec::with_capacity(parts.len());
        for part in parts {
            let adopted = self.content.adopt(&self.previous.as_ref()?.content, part, self.next_reflink)?;
            match adopted {
                Part::Chunk { offset, length, digest } => spans.push(Span::new(offset, length, digest)),
                Part::Reflink { .. } => return Some(self.count_reflink(adopted)),
            }
        }
        Some(Form::Spans(spans))
    }

    fn count_reflink(&mut self, part: Part) -> Form {
        self.unclaimed_reflinks.insert(self.next_reflink, part);
        self.next_reflink += 1;
        Form::Reflink(part)
    }

    /// Cuts a range of a file into chunks, and stores them. It has its own buffer, since `StreamCDC` would clear a
    /// buffer of the largest chunk's size for every small file.
    fn add_range(
        &mut self,
        mut file: &File,
        range: Range<u64>,
        expects_changes: bool,
        shown: &Path,
    ) -> Result<Vec<Span>, SnapshotError> {
        let mut offset = file.seek(SeekFrom::Start(range.start)).at(shown)?;
        let mut source = file.take(range.end - range.start);
        let mut buffer = Vec::with_capacity(usize::try_from(source.limit()).unwrap_or(BUFFER).min(BUFFER));
        let mut spans = Vec::new();
        loop {
            (&mut source).take((BUFFER - buffer.len()) as u64).read_to_end(&mut buffer).at(shown)?;
            let mut used = 0;
            // The end of a full buffer is no boundary of the content.
            let chunks = FastCDC::new(&buffer, CHUNK_MIN, CHUNK_AVERAGE, CHUNK_MAX);
            for chunk in chunks.take_while(|chunk| chunk.offset + chunk.length < BUFFER) {
                used += chunk.length;
                let bytes = &buffer[chunk.offset..used];
                let mut span = self.add_chunk(offset, bytes)?;
                if expects_changes {
                    span.expect_changes(bytes);
                }
                offset = span.end();
                spans.push(span);
            }
            if used == buffer.len() {
                return Ok(spans);
            }
            buffer.drain(..used);
        }
    }

    fn add_chunk(&mut self, offset: u64, bytes: &[u8]) -> Result<Span, SnapshotError> {
        self.limits.check_time()?;
        let digest = Digest::of(bytes);
        let span = Span::new(offset, bytes.len() as u64, digest);
        let part = span.chunk();
        if !self.content.has(&part) {
            self.limits.check_room(&self.chunks)?;
            self.unclaimed_chunks.insert(digest, part);
            self.content.add_chunk(&part, bytes, &mut self.flush)?;
        }
        Ok(span)
    }

    /// Returns a file's parts for the index, and adds their sizes to `snapshot`.
    pub(super) fn complete(
        &mut self,
        stored: Stored,
        snapshot: &mut Snapshot,
    ) -> Result<Vec<Part>, SnapshotError> {
        let parts: Vec<Part> = match stored.form {
            Form::Reflink(part) => vec![part],
            Form::Spans(spans) => spans.iter().map(|span| self.chunk_of(span)).collect::<Result<_, _>>()?,
        };
        for part in &parts {
            match *part {
                Part::Chunk { length, digest, .. } => {
                    let is_new = self.unclaimed_chunks.remove(&digest).is_some();
                    if is_new {
                        snapshot.added_bytes += length;
                    }
                }
                Part::Reflink { number, length } => {
                    self.unclaimed_reflinks.remove(&number);
                    snapshot.reflinked_bytes = snapshot.reflinked_bytes.saturating_add(length);
                }
            }
        }
        Ok(parts)
    }

    fn chunk_of(&mut self, span: &Span) -> Result<Part, SnapshotError> {
        match self.spill.changed_bytes(span, &self.content)? {
            Some(bytes) => Ok(self.add_chunk(span.offset, &bytes)?.chunk()),
            None => Ok(span.chunk()),
        }
    }

    /// Makes the parts so far durable.
    pub(super) fn sync(&mut self) -> Result<(), SnapshotError> {
        if self.has_failed_sync {
            return Err(io::Error::other("a write to it has failed; check the disk")).at(&self.chunks);
        }
        let next = self.new_flush()?;
        let synced = std::mem::replace(&mut self.flush, next).finish();
        self.has_failed_sync = synced.is_err();
        synced.at(&self.chunks)
    }

    /// Removes what was copied ahead in vain, and makes the rest durable, with the `index`.
    pub(super) fn finish(&mut self, index: File) -> Result<(), SnapshotError> {
        self.spill.clear()?;
        for part in self.unclaimed_chunks.values().chain(self.unclaimed_reflinks.values()) {
            self.content.remove(part).at(&self.chunks)?;
        }
        self.flush.add(index);
        self.sync()
    }
}

/// Returns the ranges of a file of this `length` that no span covers. Some may be empty.
fn gaps(spans: &[Span], length: u64) -> Vec<Range<u64>> {
    let starts = std::iter::once(0).chain(spans.iter().map(Span::end));
    let ends = spans.iter().map(|span| span.offset).chain([length]);
    starts.zip(ends).map(|(start, end)| start..end).collect()
}

//! Stores ranges of files as segments, and writes the index that names them. `shown` is the path that errors name.
//!
//! New content is cut into chunks at places that it chooses itself, so that shifted content is stored once. Content that
//! has changed in place, as a database's does, gets a patch on its earlier segment.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use fastcdc::v2020::FastCDC;
use groundswell_protocol::digest::Digest;

use super::Snapshots;
use super::content::{Content, SEGMENT_MAX, next_data, side_by_side};
use super::error::{At, SnapshotError};
use super::flush::Flush;
use super::index::{self, Cutter, PACKED_FILE, Piece, Record, Segment};
use super::limits::Limits;
use super::patch::Ranges;
use super::spans::Span;
use crate::Format;

/// Chunks are larger than a release's, since each is a file to create while the service is down.
pub(super) const CHUNK_MIN: usize = 64 * 1024;
const CHUNK_AVERAGE: usize = 256 * 1024;
pub(super) const CHUNK_MAX: usize = 1024 * 1024;
/// These two limits on a segment's patches keep the restore of a late snapshot about as quick as that of the first.
const PATCHES_MAX: usize = 12;
const PATCHED_SHARE_DIVISOR: usize = 4;
/// So many segments are compared between two looks at the time limit. Their patches wait in memory.
const SEGMENTS_AT_ONCE: usize = 8;
/// Where the list of an index's pieces is written before it gets its name.
const NEW_INDEX: &str = "pieces.new";

/// Whether a file will probably be read again for the same snapshot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Changes {
    Expected,
    Unexpected,
}

/// Adds the content and the index of one snapshot. The caller holds the lock.
pub(super) struct Packer {
    pub(super) content: Content,
    pub(super) flush: Flush,
    pub(super) limits: Limits,
    folder: PathBuf,
    cutter: Cutter,
    /// The pieces of the index so far.
    index: Vec<Piece>,
    /// The pieces that were added and that the index does not name yet, with the bytes that they take.
    unclaimed: HashMap<Digest, (Piece, u64)>,
    added_bytes: u64,
    /// The kernel reports a failed write only once, so a later sync would prove nothing.
    has_failed_sync: bool,
}

impl Packer {
    pub(super) fn new(snapshots: &Snapshots, id: u64) -> Result<Self, SnapshotError> {
        let mut packer = Self {
            content: Content::in_format(snapshots, id, Format::Packed),
            flush: Flush::default(),
            limits: Limits::default(),
            folder: snapshots.folder(id),
            cutter: Cutter::default(),
            index: Vec::new(),
            unclaimed: HashMap::new(),
            added_bytes: 0,
            has_failed_sync: false,
        };
        packer.flush = packer.new_flush()?;
        Ok(packer)
    }

    fn new_flush(&self) -> Result<Flush, SnapshotError> {
        let mut flush = Flush::default();
        for folder in [self.content.store(), &self.folder] {
            flush.add(File::open(folder).at(folder)?);
        }
        Ok(flush)
    }

    /// Returns those `earlier` segments of a file that it still has, or that a patch brings up to date.
    pub(super) fn build_on(
        &mut self,
        earlier: &[Segment],
        file: &File,
        changes: Changes,
        shown: &Path,
    ) -> Result<Vec<Span>, SnapshotError> {
        let length = file.metadata().at(shown)?.len();
        let mut earlier = earlier;
        // Otherwise a file that grows would end in ever more small segments.
        if earlier.last().is_some_and(|last| last.end() < length) {
            let large = earlier.iter().rposition(|segment| segment.length() >= CHUNK_MAX as u64);
            earlier = &earlier[..large.map_or(0, |index| index + 1)];
        }

        // The earlier snapshot may be another machine's.
        let mut usable: Vec<Segment> = Vec::new();
        for segment in earlier {
            let overlaps = usable.last().is_some_and(|before| before.end() > segment.offset);
            if segment.length() <= SEGMENT_MAX as u64 && !overlaps {
                usable.push(segment.clone());
            }
        }

        let mut spans = Vec::new();
        for batch in usable.chunks(SEGMENTS_AT_ONCE) {
            self.limits.check_time()?;
            let content = &self.content;
            let compared = side_by_side(batch, shown, |segment| {
                let mut bytes = vec![0; usize::try_from(segment.length()).unwrap_or_default()];
                match file.read_exact_at(&mut bytes, segment.offset) {
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
                    read => read.at(shown)?,
                }
                let update = find_update(content, segment, &bytes)?;
                Ok(update.map(|Update { segment, patch }| (span(segment, &bytes, changes), patch)))
            })?;
            for (span, patch) in compared.into_iter().flatten() {
                if let Some(patch) = patch {
                    self.add_piece(&patch)?;
                }
                spans.push(span);
            }
        }
        Ok(spans)
    }

    /// Stores other bytes for the range of a segment.
    pub(super) fn replace(&mut self, earlier: &Segment, bytes: &[u8]) -> Result<Vec<Segment>, SnapshotError> {
        if let Some(Update { segment, patch }) = find_update(&self.content, earlier, bytes)? {
            if let Some(patch) = patch {
                self.add_piece(&patch)?;
            }
            return Ok(vec![segment]);
        }
        let lengths: Vec<usize> = cut(bytes).collect();
        let added = self.add_chunks(earlier.offset, bytes, &lengths, Changes::Unexpected)?;
        Ok(added.into_iter().map(|span| span.segment).collect())
    }

    /// Stores what no span covers of a file's first `length` bytes, and sorts the spans.
    pub(super) fn fill_gaps(
        &mut self,
        spans: &mut Vec<Span>,
        file: &File,
        length: u64,
        changes: Changes,
        shown: &Path,
    ) -> Result<(), SnapshotError> {
        spans.retain(|span| span.end() <= length);
        for mut gap in gaps(spans, length) {
            while let Some(data) = next_data(file, gap.clone()).at(shown)? {
                gap.start = data.end;
                spans.extend(self.add_range(file, data, changes, shown)?);
            }
        }
        spans.sort_by_key(|span| span.segment.offset);
        spans.shrink_to_fit();
        Ok(())
    }

    /// It has its own buffer, since `StreamCDC` would clear one of the largest chunk's size for every small file.
    fn add_range(
        &mut self,
        mut file: &File,
        range: Range<u64>,
        changes: Changes,
        shown: &Path,
    ) -> Result<Vec<Span>, SnapshotError> {
        let mut offset = file.seek(SeekFrom::Start(range.start)).at(shown)?;
        let mut source = file.take(range.end - range.start);
        let capacity = usize::try_from(source.limit()).unwrap_or(SEGMENT_MAX).min(SEGMENT_MAX);
        let mut buffer = Vec::with_capacity(capacity);
        let mut spans = Vec::new();
        loop {
            (&mut source).take((SEGMENT_MAX - buffer.len()) as u64).read_to_end(&mut buffer).at(shown)?;
            let mut lengths: Vec<usize> = cut(&buffer).collect();
            let has_more = buffer.len() == SEGMENT_MAX;
            if has_more {
                // The end of a full buffer is no boundary of the content.
                lengths.pop();
            }
            let used: usize = lengths.iter().sum();
            spans.extend(self.add_chunks(offset, &buffer[..used], &lengths, changes)?);
            if !has_more {
                return Ok(spans);
            }
            offset += used as u64;
            buffer.drain(..used);
        }
    }

    /// Stores `bytes` as chunks of these lengths, which make one segment. Returns `None` if there are none.
    fn add_chunks(
        &mut self,
        offset: u64,
        bytes: &[u8],
        lengths: &[usize],
        changes: Changes,
    ) -> Result<Option<Span>, SnapshotError> {
        let mut chunks = Vec::new();
        let mut start = 0;
        for length in lengths {
            chunks.push(self.add_piece(&bytes[start..start + length])?);
            start += length;
        }
        let segment = match chunks[..] {
            [] => return Ok(None),
            // This spares hashing the same bytes again.
            [chunk] => Segment::of_chunk(offset, chunk),
            _ => Segment { offset, digest: Digest::of(bytes), chunks, patches: Vec::new() },
        };
        Ok(Some(span(segment, bytes, changes)))
    }

    pub(super) fn add_piece(&mut self, bytes: &[u8]) -> Result<Piece, SnapshotError> {
        self.limits.check_time()?;
        let piece = Piece::of(bytes);
        if !self.content.has(&piece.at(0)) {
            self.limits.check_room(self.content.store())?;
            let stored_bytes = self.content.add_chunk(&piece.at(0), bytes, &mut self.flush)?;
            self.unclaimed.insert(piece.digest, (piece, stored_bytes));
        }
        Ok(piece)
    }

    /// Adds a record to the index. What it names stays.
    pub(super) fn push(&mut self, record: &Record) -> Result<(), SnapshotError> {
        if let Some(segment) = record.segment() {
            for piece in segment.pieces() {
                self.claim(piece);
            }
        }
        match self.cutter.push(record).at(&self.folder)? {
            Some(bytes) => self.add_to_index(&bytes),
            None => Ok(()),
        }
    }

    fn add_to_index(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        let piece = self.add_piece(bytes)?;
        self.claim(piece);
        self.index.push(piece);
        Ok(())
    }

    fn claim(&mut self, piece: Piece) {
        if let Some((_, stored_bytes)) = self.unclaimed.remove(&piece.digest) {
            self.added_bytes += stored_bytes;
        }
    }

    /// Makes the pieces so far durable.
    pub(super) fn sync(&mut self) -> Result<(), SnapshotError> {
        if self.has_failed_sync {
            return Err(io::Error::other("a write to it has failed; check the disk"))
                .at(self.content.store());
        }
        let next = self.new_flush()?;
        let synced = std::mem::replace(&mut self.flush, next).finish();
        self.has_failed_sync = synced.is_err();
        synced.at(self.content.store())
    }

    /// Removes what was stored in vain, and makes the rest durable with its index. Returns how many bytes that has added.
    pub(super) fn finish(&mut self) -> Result<u64, SnapshotError> {
        let rest = self.cutter.rest();
        if !rest.is_empty() {
            self.add_to_index(&rest)?;
        }
        for (piece, _) in self.unclaimed.values() {
            self.content.remove(&piece.at(0)).at(self.content.store())?;
        }

        let pieces = std::mem::take(&mut self.index);
        self.write_list(&pieces)?;
        Ok(self.added_bytes)
    }

    /// The list gets its name last, since it may replace that of a complete snapshot. The caller syncs the folder.
    fn write_list(&mut self, pieces: &[Piece]) -> Result<(), SnapshotError> {
        let path = self.folder.join(NEW_INDEX);
        let mut writer = index::Writer::at(path.clone())?;
        for piece in pieces {
            writer.push(&Record::Part(piece.at(0)))?;
        }
        self.flush.add(writer.finish()?);
        self.sync()?;
        std::fs::rename(&path, self.folder.join(PACKED_FILE)).at(&path)
    }
}

/// A segment that builds on an earlier one, and its last patch if that has yet to be stored.
struct Update {
    segment: Segment,
    patch: Option<Vec<u8>>,
}

/// Finds a segment that has these bytes and builds on `earlier`, unless storing them anew is better.
fn find_update(content: &Content, earlier: &Segment, bytes: &[u8]) -> Result<Option<Update>, SnapshotError> {
    let digest = Digest::of(bytes);
    if digest == earlier.digest {
        return Ok(content.has_all(earlier).then(|| Update { segment: earlier.clone(), patch: None }));
    }
    // Reading it verifies it, so no new snapshot builds on damage.
    let old = match content.read_segment(earlier) {
        Err(SnapshotError::Damaged { .. }) => return Ok(None),
        old => old?,
    };
    let bytes_max = bytes.len() / PATCHED_SHARE_DIVISOR;
    let Some(mut changed) = Ranges::between(&old, bytes, bytes_max) else { return Ok(None) };

    // The newest patches are merged first, and older ones only into one of their size. So each byte is stored again
    // only a few times.
    let mut patches = earlier.patches.clone();
    while let Some(last) = patches.last().copied() {
        let total = patches.iter().map(|patch| patch.length).sum::<u64>() + changed.patch_bytes() as u64;
        let must_merge = patches.len() >= PATCHES_MAX || total > bytes_max as u64;
        let is_merging = patches.len() < earlier.patches.len();
        let is_small = last.length <= changed.patch_bytes() as u64;
        if !(must_merge || (is_merging && is_small)) {
            break;
        }
        let Some((ranges, _)) = Ranges::of_patch(&content.read(last)?) else { return Ok(None) };
        changed = changed.union(ranges);
        patches.pop();
    }
    if changed.patch_bytes() > bytes_max {
        return Ok(None);
    }
    let Some(patch) = changed.to_patch(bytes) else { return Ok(None) };
    patches.push(Piece::of(&patch));
    let segment = Segment { offset: earlier.offset, digest, chunks: earlier.chunks.clone(), patches };
    Ok(Some(Update { segment, patch: Some(patch) }))
}

fn span(segment: Segment, bytes: &[u8], changes: Changes) -> Span {
    let mut span = Span::new(segment);
    if changes == Changes::Expected {
        span.expect_changes(bytes);
    }
    span
}

/// Returns the lengths of the chunks in `bytes`.
fn cut(bytes: &[u8]) -> impl Iterator<Item = usize> {
    FastCDC::new(bytes, CHUNK_MIN, CHUNK_AVERAGE, CHUNK_MAX).map(|chunk| chunk.length)
}

/// Returns the ranges of a file of this `length` that no span covers. Some may be empty.
fn gaps(spans: &[Span], length: u64) -> Vec<Range<u64>> {
    let starts = std::iter::once(0).chain(spans.iter().map(Span::end));
    let ends = spans.iter().map(|span| span.segment.offset).chain([length]);
    starts.zip(ends).map(|(start, end)| start..end).collect()
}

//! Unpacks a standby's copy while its owner still serves, so that the restore of a later copy writes only the changes.
//!
//! The files have no names until a restore links them into its stage. So no service can reach them, and neither a crash
//! nor a move that is given up leaves anything behind. Each takes a descriptor, so only the largest are unpacked.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_storage::beneath::Bounds;
use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate};

use super::content::{Content, side_by_side};
use super::error::{At, SnapshotError};
use super::index::{self, Kind, Record, Segment, to_path};
use super::{Snapshots, patch};

/// Changes are written in blocks of this size. The fewer bytes are written, the sooner they are durable.
const BLOCK: usize = 8 << 10;

/// Files that were unpacked ahead of a restore. Dropping it frees their space.
#[derive(Default)]
pub struct Unpacked {
    files: HashMap<PathBuf, UnpackedFile>,
    /// Finds a file by its first segment if it was renamed, as PostgreSQL does with its log when it stops.
    paths: HashMap<Digest, PathBuf>,
}

pub(super) struct UnpackedFile {
    file: File,
    /// What it holds, by offset.
    segments: HashMap<u64, Segment>,
}

/// A file as an index describes it.
struct Listed {
    root: PathBuf,
    path: PathBuf,
    length: u64,
    segments: Vec<Segment>,
}

impl Snapshots {
    /// Unpacks up to `files_max` files of the standby's copy, for [`Self::restore_onto`]. Newer copies may arrive
    /// meanwhile.
    pub fn unpack_standby_copy(&self, files_max: usize) -> Result<Unpacked, SnapshotError> {
        let mut unpacked = Unpacked::default();
        let lock = self.lock()?;
        let Some(copy) = self.standby_copy()? else { return Ok(unpacked) };
        let content = Content::of(self, copy.id);
        let mut listed = self.list_files(copy.id)?;
        drop(lock);

        listed.retain(|file| !file.segments.is_empty());
        listed.sort_by_key(|file| Reverse(file.length));
        for one in listed.into_iter().take(files_max) {
            // Some file systems have no such files. The restore then unpacks this one.
            let Ok(file) = create_unnamed(&self.bounds, &one.root) else { continue };
            unpacked.paths.insert(one.segments[0].digest, one.path.clone());
            let filled = UnpackedFile::fill(file, &one, &content)?;
            unpacked.files.insert(one.path, filled);
        }
        Ok(unpacked)
    }

    fn list_files(&self, id: u64) -> Result<Vec<Listed>, SnapshotError> {
        let mut listed: Vec<Listed> = Vec::new();
        let mut root = PathBuf::new();
        for record in index::read(self, id)? {
            match record? {
                Record::Root { path, .. } => root = self.data.join(to_path(&path)),
                Record::Entry { path, kind: Kind::File { length, .. }, .. } => {
                    let path = root.join(to_path(&path));
                    listed.push(Listed { root: root.clone(), path, length, segments: Vec::new() });
                }
                record => {
                    if let Some(file) = listed.last_mut() {
                        file.segments.extend(record.segment());
                    }
                }
            }
        }
        Ok(listed)
    }
}

impl Unpacked {
    pub fn file_count(&self) -> usize {
        self.files.len()
    }

    /// Returns how much of the disk it takes.
    pub fn bytes(&self) -> u64 {
        let segments = self.files.values().flat_map(|file| file.segments.values());
        segments.fold(0, |sum, segment| sum.saturating_add(segment.length()))
    }

    /// Takes the file that is likely to be an earlier version of the one at `path`.
    pub(super) fn take(&mut self, path: &Path, segments: &[Segment]) -> Option<UnpackedFile> {
        if let Some(file) = self.files.remove(path) {
            return Some(file);
        }
        let former_path = self.paths.get(&segments.first()?.digest)?;
        self.files.remove(former_path)
    }
}

impl UnpackedFile {
    fn fill(file: File, listed: &Listed, content: &Content) -> Result<Self, SnapshotError> {
        let shown = &listed.path;
        file.set_len(listed.length).at(shown)?;
        let written = side_by_side(&listed.segments, shown, |segment| match content.read_segment(segment) {
            Ok(bytes) => file.write_all_at(&bytes, segment.offset).map(|()| true).at(shown),
            // A newer copy has replaced its pieces.
            Err(SnapshotError::Damaged { .. }) => Ok(false),
            Err(error) => Err(error),
        })?;
        file.sync_all().at(shown)?;

        let mut segments = HashMap::new();
        for (segment, is_written) in listed.segments.iter().zip(written) {
            if is_written {
                segments.insert(segment.offset, segment.clone());
            }
        }
        Ok(Self { file, segments })
    }

    /// Returns the file, once it has this length and consists of `segments`.
    pub(super) fn update(
        self,
        length: u64,
        segments: &[Segment],
        content: &Content,
        shown: &Path,
    ) -> Result<File, SnapshotError> {
        self.file.set_len(length).at(shown)?;
        for hole in holes(segments, length) {
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            fallocate(&self.file, flags, hole.start, hole.end - hole.start).at(shown)?;
        }
        let mut changed = segments.to_vec();
        changed.retain(|new| self.segments.get(&new.offset).is_none_or(|old| old.digest != new.digest));
        side_by_side(&changed, shown, |segment| self.update_segment(segment, content, shown))?;
        Ok(self.file)
    }

    fn update_segment(
        &self,
        segment: &Segment,
        content: &Content,
        shown: &Path,
    ) -> Result<(), SnapshotError> {
        let read_present = |length: usize| {
            let mut bytes = vec![0; length];
            self.file.read_exact_at(&mut bytes, segment.offset).map(|()| bytes).at(shown)
        };
        let old = self.segments.get(&segment.offset).filter(|old| old.length() == segment.length());
        let (present, wanted) = if let Some(old) = old {
            // That length was in memory when the file was filled.
            let present = read_present(usize::try_from(old.length()).unwrap_or_default())?;
            let patched = apply_new_patches(present.clone(), old, segment, content);
            (present, patched.map_or_else(|| content.read_segment(segment), Ok)?)
        } else {
            let wanted = content.read_segment(segment)?;
            (read_present(wanted.len())?, wanted)
        };

        let offsets = (segment.offset..).step_by(BLOCK);
        for ((present, wanted), offset) in present.chunks(BLOCK).zip(wanted.chunks(BLOCK)).zip(offsets) {
            if present != wanted {
                self.file.write_all_at(wanted, offset).at(shown)?;
            }
        }
        Ok(())
    }
}

/// Turns the `bytes` of `old` into those of `new` without unpacking its chunks, if only patches tell the two apart.
fn apply_new_patches(mut bytes: Vec<u8>, old: &Segment, new: &Segment, content: &Content) -> Option<Vec<u8>> {
    let common = old.patches.iter().zip(&new.patches).take_while(|(old, new)| old.digest == new.digest);
    for piece in &new.patches[common.count()..] {
        patch::apply(&content.read(*piece).ok()?, &mut bytes)?;
    }
    (Digest::of(&bytes) == new.digest).then_some(bytes)
}

/// Returns the ranges of a file that none of its segments covers.
fn holes(segments: &[Segment], length: u64) -> Vec<Range<u64>> {
    let mut holes = Vec::new();
    let mut covered = 0;
    for segment in segments {
        holes.push(covered..segment.offset);
        covered = covered.max(segment.end());
    }
    holes.push(covered..length);
    holes.retain(|hole| !hole.is_empty());
    holes
}

/// Creates a file without a name, on the file system that has `folder` or will have it.
fn create_unnamed(bounds: &Bounds, folder: &Path) -> io::Result<File> {
    for path in folder.ancestors() {
        if let Some(existing) = bounds.folder(path)? {
            let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
            return Ok(rustix::fs::open(existing.at("."), flags, Mode::RUSR | Mode::WUSR)?.into());
        }
    }
    Err(io::ErrorKind::NotFound.into())
}

//! Walks state folders and writes a snapshot's index and content.
//!
//! A file's content is stored in the cheapest way that works: shared with the previous snapshot if the file has not
//! changed, else as a reflink (a copy-on-write clone), else in chunks. `shown` is always the path that errors name.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use fastcdc::v2020::FastCDC;
use groundswell_protocol::digest::Digest;

use super::attributes::Attributes;
use super::content::{Content, next_data};
use super::error::{At, SnapshotError, optional};
use super::flush::Flush;
use super::folder::{Handle, IfMissing, check_length, names};
use super::index::{self, Kind, Part, Record, Stamp, to_bytes};
use super::{Reason, Snapshot, Snapshots};

/// Chunks are larger than a release's, since each is a file to create while the service is down.
const CHUNK_MIN: usize = 64 * 1024;
const CHUNK_AVERAGE: usize = 256 * 1024;
const CHUNK_MAX: usize = 1024 * 1024;
const BUFFER: usize = 4 * CHUNK_MAX;
/// How many characters of a path a message shows.
const SHOWN_MAX: usize = 120;
/// ext4, XFS and btrfs, by their magic numbers. On others, such as tmpfs, a mapped file can change under its ctime.
const RELIABLE_CTIME: [i128; 3] = [0xEF53, 0x5846_5342, 0x9123_683E];

/// Records `folders` in a new snapshot. Makes everything but the summary durable, and adds the counts to `snapshot`.
pub(super) fn capture(
    snapshots: &Snapshots,
    folders: &[PathBuf],
    previous: Option<u64>,
    snapshot: &mut Snapshot,
) -> Result<(), SnapshotError> {
    let mut flush = Flush::default();
    for folder in [snapshots.chunks(), snapshots.folder(snapshot.id)] {
        flush.add(File::open(&folder).at(&folder)?);
    }
    let mut capture = Capture {
        snapshots,
        index: index::Writer::create(snapshots, snapshot.id)?,
        content: Content::of(snapshots, snapshot.id),
        previous: previous.and_then(|id| Previous::read(snapshots, id).ok()),
        snapshot,
        flush,
        root: PathBuf::new(),
        links: HashMap::new(),
    };
    for root in distinct_roots(folders, capture.snapshot)? {
        capture.add_root(root)?;
    }
    capture.flush.add(capture.index.finish()?);
    capture.flush.finish().at(&snapshots.root)
}

/// A state folder.
struct Root {
    /// The path under which it is recorded.
    named: PathBuf,
    /// Its path with links resolved.
    real: PathBuf,
    /// The open folder, or `None` if it is missing.
    handle: Option<Handle>,
}

/// Notes that `path` cannot be saved, if the snapshot is made for a switch or a restore. What a service has put into
/// its state must not keep the next version away. Other snapshots are whole, or fail.
fn leave_out(snapshot: &mut Snapshot, path: &Path, why: String) -> Result<(), SnapshotError> {
    if !matches!(snapshot.reason, Reason::Switch | Reason::BeforeRestore) {
        return Err(io::Error::other(why)).at(path);
    }
    let shown = format!("{path:?}");
    let more = if shown.chars().count() > SHOWN_MAX { "…" } else { "" };
    snapshot.left_out.get_or_insert_with(|| format!("{shown:.SHOWN_MAX$}{more}: {why}"));
    Ok(())
}

/// Opens the state folders. Leaves out folders that are part of another.
fn distinct_roots(folders: &[PathBuf], snapshot: &mut Snapshot) -> Result<Vec<Root>, SnapshotError> {
    let mut roots = Vec::new();
    for folder in folders {
        let named = std::path::absolute(folder).at(folder)?;
        let handle = match Handle::resolve(&named, IfMissing::Stop) {
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
                leave_out(snapshot, folder, error.to_string())?;
                continue;
            }
            handle => handle.at(folder)?,
        };
        let real = handle.as_ref().map_or_else(|| Ok(named.clone()), Handle::real_path).at(folder)?;
        // A link inside another state folder may be absent in the middle of a restore.
        let is_inner = folders.iter().any(|outer| outer != folder && folder.starts_with(outer));
        if !is_inner || handle.is_some() {
            roots.push(Root { named: if is_inner { real.clone() } else { named }, real, handle });
        }
    }
    roots.sort_by(|left, right| left.real.cmp(&right.real));
    roots.dedup_by(|inner, outer| inner.real.starts_with(&outer.real));
    Ok(roots)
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

/// The state of the walk.
struct Capture<'a> {
    snapshots: &'a Snapshots,
    snapshot: &'a mut Snapshot,
    index: index::Writer,
    content: Content,
    previous: Option<Previous>,
    flush: Flush,
    root: PathBuf,
    /// The first name of each file in this root that has several.
    links: HashMap<Stamp, Vec<u8>>,
}

impl Capture<'_> {
    /// Records a state folder and all that is in it.
    fn add_root(&mut self, Root { named, handle, .. }: Root) -> Result<(), SnapshotError> {
        // Relative, so that a data directory can be moved or copied.
        let path = to_bytes(named.strip_prefix(&self.snapshots.data).unwrap_or(&named));
        let Some(folder) = handle else { return self.index.push(&Record::Root { path, attributes: None }) };
        folder.check_replaceable(&self.snapshots.root).at(&named)?;
        let found = folder.metadata().at(&named)?;
        let _unlocked = folder.unlock(&found);
        let mut attributes = Attributes::read(&folder.at("."), &found).at(&named)?;
        attributes.limit().or_else(|why| leave_out(self.snapshot, &named, why))?;
        self.index.push(&Record::Root { path, attributes: Some(attributes) })?;

        self.root = named;
        self.links.clear();
        for name in folder.state_names().at(&self.root)? {
            self.add(&folder, Path::new(""), &name)?;
        }
        Ok(())
    }

    /// Records the entry `name` of `folder`, and all below it. `above` is the folder's path from the root. An entry
    /// that vanishes meanwhile is skipped.
    fn add(&mut self, folder: &Handle, above: &Path, name: &OsStr) -> Result<(), SnapshotError> {
        let path = above.join(name);
        let shown = self.root.join(&path);
        if let Err(why) = check_length(&path) {
            return leave_out(self.snapshot, &shown, why);
        }

        let Some(entry) = optional(folder.child(name)).at(&shown)? else { return Ok(()) };
        let found = entry.metadata().at(&shown)?;
        let _unlocked = entry.unlock(&found);
        let attributes = optional(Attributes::read(&folder.at(name), &found)).at(&shown)?;
        let Some(mut attributes) = attributes else { return Ok(()) };
        attributes.limit().or_else(|why| leave_out(self.snapshot, &shown, why))?;

        let Some(kind) = self.classify(&entry, &found, &path).at(&shown)? else { return Ok(()) };
        let has_content = matches!(kind, Kind::File { .. });
        self.index.push(&Record::Entry { path: to_bytes(&path), attributes, kind })?;
        if has_content {
            self.add_content(&entry, &found, &shown)?;
        } else if found.is_dir() {
            for name in optional(names(&entry.path())).at(&shown)?.unwrap_or_default() {
                self.add(&entry, &path, &name)?;
            }
        }
        Ok(())
    }

    /// Classifies an entry, and remembers it if it has further hard links. Returns `None` for sockets and devices.
    fn classify(&mut self, entry: &Handle, found: &Metadata, path: &Path) -> io::Result<Option<Kind>> {
        let stamp = Stamp::of(found);
        if let Some(first) = self.links.get(&stamp) {
            return Ok(Some(Kind::HardLink { first: first.clone() }));
        }
        let kind = match found.file_type() {
            kind if kind.is_dir() => return Ok(Some(Kind::Folder)),
            kind if kind.is_file() => {
                Kind::File { length: found.len(), stamp: self.is_at_rest(entry, found).then_some(stamp) }
            }
            kind if kind.is_symlink() => Kind::Symlink { target: to_bytes(&entry.target()?) },
            kind if kind.is_fifo() => Kind::Pipe,
            _ => return Ok(None),
        };
        if found.nlink() > 1 {
            self.links.insert(stamp, to_bytes(path));
        }
        Ok(Some(kind))
    }

    /// Whether any later write to the file is sure to change its ctime.
    fn is_at_rest(&self, entry: &Handle, found: &Metadata) -> bool {
        let settled = (self.snapshot.unix_ms / 1000).saturating_sub(self.snapshots.settle_time.as_secs());
        found.ctime() <= settled.cast_signed()
            && rustix::fs::statfs(entry.path()).is_ok_and(|disk| RELIABLE_CTIME.contains(&disk.f_type.into()))
    }

    fn add_content(&mut self, entry: &Handle, found: &Metadata, shown: &Path) -> Result<(), SnapshotError> {
        self.snapshot.files += 1;
        self.snapshot.bytes = self.snapshot.bytes.saturating_add(found.len());
        if let Some(parts) = self.adopt_unchanged(found) {
            return parts.into_iter().try_for_each(|part| self.add_part(part));
        }

        let file = entry.open().at(shown)?;
        if found.len() > CHUNK_MIN as u64 {
            let reflink = self.content.add_reflink(&file, self.snapshot.files, &mut self.flush);
            if let Some(part) = reflink.at(&self.snapshots.root)? {
                return self.add_part(part);
            }
        }

        let mut offset = 0;
        while let Some(data) = next_data(&file, offset..found.len()).at(shown)? {
            offset = data.end;
            self.add_range(&file, data, shown)?;
        }
        Ok(())
    }

    /// Takes over a file's parts from the previous snapshot, if it has not changed since.
    fn adopt_unchanged(&mut self, found: &Metadata) -> Option<Vec<Part>> {
        let previous = self.previous.as_mut()?;
        let parts = previous.files.remove(&Stamp::of(found))?;
        parts
            .into_iter()
            .map(|part| self.content.adopt(&previous.content, part, self.snapshot.files))
            .collect()
    }

    /// Cuts a range of a file into chunks, and stores them. It has its own buffer, since `StreamCDC` would clear a
    /// buffer of the largest chunk's size for every small file.
    fn add_range(&mut self, mut file: &File, range: Range<u64>, shown: &Path) -> Result<(), SnapshotError> {
        let mut offset = file.seek(SeekFrom::Start(range.start)).at(shown)?;
        let mut source = file.take(range.end - range.start);
        let mut buffer = Vec::with_capacity(usize::try_from(source.limit()).unwrap_or(BUFFER).min(BUFFER));
        loop {
            (&mut source).take((BUFFER - buffer.len()) as u64).read_to_end(&mut buffer).at(shown)?;
            let mut used = 0;
            // The end of a full buffer is no boundary of the content.
            let chunks = FastCDC::new(&buffer, CHUNK_MIN, CHUNK_AVERAGE, CHUNK_MAX);
            for chunk in chunks.take_while(|chunk| chunk.offset + chunk.length < BUFFER) {
                used += chunk.length;
                self.add_chunk(offset, &buffer[chunk.offset..used])?;
                offset += chunk.length as u64;
            }
            if used == buffer.len() {
                return Ok(());
            }
            buffer.drain(..used);
        }
    }

    fn add_chunk(&mut self, offset: u64, bytes: &[u8]) -> Result<(), SnapshotError> {
        let length = bytes.len() as u64;
        let part = Part::Chunk { offset, length, digest: Digest::of(bytes) };
        if !self.content.has(&part) {
            self.content.add_chunk(&part, bytes, &mut self.flush)?;
            self.snapshot.added_bytes += length;
        }
        self.add_part(part)
    }

    fn add_part(&mut self, part: Part) -> Result<(), SnapshotError> {
        if let Part::Reflink { length, .. } = part {
            self.snapshot.reflinked_bytes = self.snapshot.reflinked_bytes.saturating_add(length);
        }
        self.index.push(&Record::Part(part))
    }
}

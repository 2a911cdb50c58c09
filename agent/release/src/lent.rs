//! Large files that a deployment reads where they are, instead of copying them.
//!
//! A scratch tree holds a symbolic link to such a file. [`Directory`](crate::tree_files::Directory) shows it as the file,
//! and a release of the tree reads its chunks from there. A hard link would not cross file systems, and would change the
//! ctime by which the file's index is cached.
//!
//! The list of lent files belongs to the process and is never on disk, so no link in a user's folder or in a slot can
//! pass for one.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use groundswell_delta::{ChunkRef, Entry, EntryKind, TREE_ENCODING_BYTES_MAX, Tree, TreePath, chunks};
use groundswell_protocol::digest::Digest;

use crate::disk::{read_bounded, write_atomic};
use crate::problem::Problem;

/// A smaller file is copied in a moment.
const LENT_BYTES_MIN: u64 = 32 << 20;
/// The longest tick of a file system's clock, if it has fractions of seconds and if it has none.
const FINE_TICK: Duration = Duration::from_millis(20);
const COARSE_TICK: Duration = Duration::from_secs(2);

static LENT: Mutex<Vec<Arc<LentFile>>> = Mutex::new(Vec::new());

/// One state of a file. Unlike the mtime, a program cannot set the ctime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    device: u64,
    inode: u64,
    bytes: u64,
    mtime: [i64; 2],
    ctime: [i64; 2],
}

impl Stamp {
    pub fn of(file: &Metadata) -> Self {
        Self {
            device: file.dev(),
            inode: file.ino(),
            bytes: file.len(),
            mtime: [file.mtime(), file.mtime_nsec()],
            ctime: [file.ctime(), file.ctime_nsec()],
        }
    }

    fn check(self, path: &Path) -> Result<(), Problem> {
        if path.metadata().is_ok_and(|now| Self::of(&now) == self) {
            return Ok(());
        }
        Err(Problem::bad_input(
            format!("cannot release {}", path.display()),
            "it has changed during the deployment",
            "deploy again, and leave it alone until it is uploaded",
        ))
    }
}

pub(crate) struct LentFile {
    path: PathBuf,
    stamp: Stamp,
    pub(crate) entry: EntryKind,
    /// The offset and size of each chunk.
    places: BTreeMap<Digest, (u64, u32)>,
}

/// Whether a file is large, readable by all, and has no other mode that a release would have to keep or refuse.
pub fn can_lend(file: &Metadata) -> bool {
    file.is_file() && file.len() >= LENT_BYTES_MIN && file.mode() & 0o7104 == 0o004
}

/// Indexes the file at the absolute `path`, after which a link to it counts as the file. `check` may refuse its content.
///
/// The folder `cache` must be for this stamp alone. If it has the index, the file is neither read nor checked again.
pub fn lend(
    path: &Path,
    stamp: Stamp,
    cache: &Path,
    check: impl FnOnce() -> Result<(), Problem> + Send,
) -> Result<(), Problem> {
    let cached = cache.join("index");
    let known =
        read_bounded(&cached, TREE_ENCODING_BYTES_MAX).ok().and_then(|bytes| Tree::decode(&bytes).ok());
    let index = if let Some(index) = known {
        index
    } else {
        let index = index_and_check(path, stamp, check)?;
        write_atomic(&cached, &index.encode(), 0o600)?;
        index
    };

    for entry in index.entries() {
        let EntryKind::File { chunks, .. } = &entry.kind else { continue };
        let mut places = BTreeMap::new();
        let mut offset = 0;
        for chunk in chunks {
            places.insert(Digest(*chunk.digest.as_bytes()), (offset, chunk.bytes));
            offset += u64::from(chunk.bytes);
        }
        let mut files = lent_files();
        files.retain(|file| file.path != path);
        files.push(Arc::new(LentFile { path: path.to_owned(), stamp, entry: entry.kind.clone(), places }));
    }
    Ok(())
}

/// Returns a tree of this one file. Three threads read it at once, and share the page cache.
fn index_and_check(
    path: &Path,
    stamp: Stamp,
    check: impl FnOnce() -> Result<(), Problem> + Send,
) -> Result<Tree, Problem> {
    // A write in the same tick as the last one would leave the stamp as it is.
    std::thread::sleep(if stamp.ctime[1] == 0 { COARSE_TICK } else { FINE_TICK });
    let (chunks, digest, checked) = std::thread::scope(|scope| {
        let hashing = scope.spawn(|| hash(path));
        let checking = scope.spawn(check);
        (cut(path), hashing.join(), checking.join())
    });
    stamp.check(path)?;

    let unreadable = |error: io::Error| Problem::reading(path, &error);
    checked.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    let digest = digest.unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map_err(unreadable)?;
    let kind = EntryKind::File {
        executable: false,
        bytes: stamp.bytes,
        digest,
        chunks: chunks.map_err(unreadable)?,
    };
    let entry =
        Entry { path: TreePath::new("file").expect("BUG: a plain name is a path"), kind, private: None };
    Tree::new(vec![entry])
        .map_err(|error| Problem::of_tree(format!("cannot release {}", path.display()), &error))
}

fn hash(path: &Path) -> io::Result<blake3::Hash> {
    Ok(blake3::Hasher::new().update_reader(File::open(path)?)?.finalize())
}

fn cut(path: &Path) -> io::Result<Vec<ChunkRef>> {
    let mut found = Vec::new();
    for chunk in chunks(File::open(path)?) {
        let chunk = chunk?;
        let bytes = u32::try_from(chunk.bytes.len()).map_err(io::Error::other)?;
        found.push(ChunkRef { digest: chunk.digest, bytes });
    }
    Ok(found)
}

fn lent_files() -> MutexGuard<'static, Vec<Arc<LentFile>>> {
    LENT.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn at(path: &Path) -> Option<Arc<LentFile>> {
    lent_files().iter().find(|file| file.path == path).cloned()
}

pub(crate) fn behind(link: &Path) -> Option<Arc<LentFile>> {
    if lent_files().is_empty() {
        return None;
    }
    at(&link.read_link().ok()?)
}

/// Whether `path` is a link that stands for a lent file.
pub fn is_stand_in(path: &Path) -> bool {
    behind(path).is_some()
}

pub(crate) fn has_chunk(digest: &Digest) -> bool {
    lent_files().iter().any(|file| file.places.contains_key(digest))
}

/// Reads a chunk, if a lent file has it. Whoever receives the chunk verifies its digest.
pub(crate) fn read_chunk(digest: &Digest) -> Result<Option<Vec<u8>>, Problem> {
    let holder = lent_files().iter().find(|file| file.places.contains_key(digest)).cloned();
    let Some(holder) = holder else { return Ok(None) };
    let (offset, bytes) = holder.places[digest];
    let mut content = vec![0; bytes as usize];
    let read = holder.open().and_then(|file| file.read_exact_at(&mut content, offset));
    holder.check_unchanged()?;
    read.map_err(|error| Problem::reading(&holder.path, &error))?;
    Ok(Some(content))
}

impl LentFile {
    pub(crate) fn open(&self) -> io::Result<File> {
        File::open(&self.path)
    }

    pub(crate) fn check_unchanged(&self) -> Result<(), Problem> {
        self.stamp.check(&self.path)
    }
}

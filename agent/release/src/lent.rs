//! What a deployment reads where it is, instead of copying it.
//!
//! A scratch tree holds only a symbolic link to a large file. [`Directory`](crate::tree_files::Directory) shows it as the
//! file. A hard link would not cross file systems, and would change the ctime by which the file's index is cached.
//!
//! The scratch tree in turn is lent to its release, which has no chunks of its own, and reads those that an agent lacks.
//!
//! Both lists belong to the process and are never on disk, so no link in a user's folder or in a slot can pass for a lent
//! file, and no release from elsewhere can have a local file uploaded.

use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use groundswell_delta::{ChunkRef, Entry, EntryKind, TREE_ENCODING_BYTES_MAX, Tree, TreePath, chunks};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::{BLOB_BYTES_MAX, PieceHashes};

use crate::compression::LARGE_BYTES;
use crate::disk::{hash_pieces, read_bounded, write_atomic};
use crate::problem::Problem;

/// The longest tick of a file system's clock, if it has fractions of seconds and if it has none.
const FINE_TICK: Duration = Duration::from_millis(20);
const COARSE_TICK: Duration = Duration::from_secs(2);

static LENT: Mutex<Vec<Arc<LentFile>>> = Mutex::new(Vec::new());
static LENT_TREES: Mutex<Vec<Arc<LentTree>>> = Mutex::new(Vec::new());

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

    pub fn to_bytes(self) -> Vec<u8> {
        let numbers = [self.device, self.inode, self.bytes].map(u64::to_le_bytes);
        let times = [self.mtime[0], self.mtime[1], self.ctime[0], self.ctime[1]].map(i64::to_le_bytes);
        [numbers.as_flattened(), times.as_flattened()].concat()
    }

    /// Whether any write after `moment` gives the file another stamp.
    pub fn is_settled_at(self, moment: SystemTime) -> bool {
        let (Ok(seconds), Ok(nanoseconds)) = (self.ctime[0].try_into(), self.ctime[1].try_into()) else {
            return false;
        };
        let changed_at = Duration::new(seconds, nanoseconds);
        moment.duration_since(UNIX_EPOCH).is_ok_and(|moment| changed_at + self.tick() < moment)
    }

    /// A write in the same tick as the last one would leave the stamp as it is.
    fn tick(self) -> Duration {
        if self.ctime[1] == 0 { COARSE_TICK } else { FINE_TICK }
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
    /// They are known if this process has read the file.
    piece_hashes: Option<PieceHashes>,
}

/// Whether a file is large, readable by all, and has no other mode that a release would have to keep or refuse.
pub fn can_lend(file: &Metadata) -> bool {
    file.is_file() && file.len() >= LARGE_BYTES && file.mode() & 0o7104 == 0o004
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
    let (index, piece_hashes) = if let Some(index) = known {
        (index, None)
    } else {
        let (index, piece_hashes) = index_and_check(path, stamp, check)?;
        write_atomic(&cached, &index.encode(), 0o600)?;
        (index, piece_hashes)
    };

    if let Some(entry) = index.entries().first() {
        let mut files = lent_files();
        files.retain(|file| file.path != path);
        files.push(Arc::new(LentFile {
            path: path.to_owned(),
            stamp,
            entry: entry.kind.clone(),
            piece_hashes,
        }));
    }
    Ok(())
}

/// Returns a tree of this one file, and its piece hashes. Three threads read it at once, and share the page cache.
fn index_and_check(
    path: &Path,
    stamp: Stamp,
    check: impl FnOnce() -> Result<(), Problem> + Send,
) -> Result<(Tree, Option<PieceHashes>), Problem> {
    std::thread::sleep(stamp.tick());
    let (chunks, digest, checked) = std::thread::scope(|scope| {
        let hashing = scope.spawn(|| hash(path, stamp.bytes));
        let checking = scope.spawn(check);
        (cut(path), hashing.join(), checking.join())
    });
    stamp.check(path)?;

    let unreadable = |error: io::Error| Problem::reading(path, &error);
    checked.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    let (digest, piece_hashes) =
        digest.unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map_err(unreadable)?;
    let kind = EntryKind::File {
        executable: false,
        bytes: stamp.bytes,
        digest,
        chunks: chunks.map_err(unreadable)?,
    };
    let entry =
        Entry { path: TreePath::new("file").expect("BUG: a plain name is a path"), kind, private: None };
    let index = Tree::new(vec![entry])
        .map_err(|error| Problem::of_tree(format!("cannot release {}", path.display()), &error))?;
    Ok((index, piece_hashes))
}

/// Piece hashes merge to the digest, so they cost no pass of their own. A file that is too large for a blob has none.
fn hash(path: &Path, bytes: u64) -> io::Result<(blake3::Hash, Option<PieceHashes>)> {
    let file = File::open(path)?;
    if bytes > BLOB_BYTES_MAX {
        return Ok((blake3::Hasher::new().update_reader(file)?.finalize(), None));
    }
    let hashes = hash_pieces(bytes, |piece, offset| file.read_exact_at(piece, offset))?;
    Ok((hashes.blob().0.into(), Some(hashes)))
}

/// Returns the piece hashes of the lent file with this digest.
pub(crate) fn piece_hashes(file: &Digest) -> Option<PieceHashes> {
    lent_files()
        .iter()
        .filter_map(|lent| lent.piece_hashes.as_ref())
        .find(|hashes| hashes.blob() == *file)
        .cloned()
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

impl LentFile {
    pub(crate) fn open(&self) -> io::Result<File> {
        File::open(&self.path)
    }

    pub(crate) fn check_unchanged(&self) -> Result<(), Problem> {
        self.stamp.check(&self.path)
    }
}

/// A scratch tree that supplies the chunks of its releases.
#[derive(Debug)]
pub(crate) struct LentTree {
    digest: Digest,
    folder: PathBuf,
    files: Vec<TreePath>,
    places: HashMap<Digest, Place>,
}

/// Where a chunk lies.
#[derive(Debug)]
struct Place {
    /// The position in [`LentTree::files`].
    file: usize,
    offset: u64,
    bytes: u32,
}

/// Lets releases of the tree `digest` read from `folder`, for as long as that exists. Returns the number of distinct chunks.
pub(crate) fn lend_tree(digest: Digest, folder: &Path, index: &Tree) -> usize {
    let mut tree = LentTree { digest, folder: folder.to_owned(), files: Vec::new(), places: HashMap::new() };
    for entry in index.entries() {
        let EntryKind::File { chunks, .. } = &entry.kind else { continue };
        let mut offset = 0;
        for chunk in chunks {
            let place = Place { file: tree.files.len(), offset, bytes: chunk.bytes };
            tree.places.insert(Digest(*chunk.digest.as_bytes()), place);
            offset += u64::from(chunk.bytes);
        }
        tree.files.push(entry.path.clone());
    }
    let chunks = tree.places.len();
    let mut trees = lent_trees();
    trees.retain(|other| other.digest != digest);
    trees.push(Arc::new(tree));
    chunks
}

pub(crate) fn tree(digest: Digest) -> Option<Arc<LentTree>> {
    let mut trees = lent_trees();
    trees.retain(|tree| tree.folder.exists());
    trees.iter().find(|tree| tree.digest == digest).cloned()
}

fn lent_trees() -> MutexGuard<'static, Vec<Arc<LentTree>>> {
    LENT_TREES.lock().unwrap_or_else(PoisonError::into_inner)
}

impl LentTree {
    pub(crate) fn has_chunk(&self, digest: &Digest) -> bool {
        self.places.contains_key(digest)
    }

    /// Reads a chunk, if the tree has it. Whoever receives the chunk verifies its digest.
    pub(crate) fn read_chunk(&self, digest: &Digest) -> Result<Option<Vec<u8>>, Problem> {
        let Some(place) = self.places.get(digest) else { return Ok(None) };
        let path = self.folder.join(&self.files[place.file]);
        let mut content = vec![0; place.bytes as usize];
        let read = File::open(&path).and_then(|file| file.read_exact_at(&mut content, place.offset));
        if let Some(original) = behind(&path) {
            original.check_unchanged()?;
        }
        read.map_err(|error| Problem::reading(&path, &error))?;
        Ok(Some(content))
    }
}

//! Indexes and searches a deployment's own copy of the files, in one pass.
//!
//! Every file is hashed each time, so no timestamp is trusted. A file whose path and digest have passed before is neither
//! searched nor cut into chunks again.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use groundswell_delta::{
    CHUNK_BYTES_MIN, Entry, EntryKind, Listed, ListedKind, OpenFile, ReadAt, ReadTree, Reading, ScanError,
    TREE_ENCODING_BYTES_MAX, Tree, index_file,
};

use super::source::{check_privileges, open_directory, scan_problem};
use super::{BuildProgress, BuildStep};
use crate::contents::{self, BACKUP_MARK};
use crate::disk::read_bounded;
use crate::parallel;
use crate::problem::Problem;
use crate::tree_files::{Directory, LastFolder, SourceFolder, open_in};

/// A thread takes up to this many neighbours at a time, which mostly share their folder.
const BATCH_MAX: usize = 64;
/// There are at least this many batches, so that a few large files go to different threads.
const BATCHES_MIN: usize = 64;

/// A temporary folder that is indexed already, and that nothing writes to any more.
#[derive(Clone, Debug)]
pub struct ScratchTree {
    pub path: PathBuf,
    pub index: Tree,
    /// The entries in which a check may find something.
    notable: Vec<Listed>,
}

impl ScratchTree {
    /// Reads the folder. The file `cache` remembers what has passed, and must be for this very program alone.
    pub fn scan(path: &Path, cache: Option<&Path>, report: &dyn Fn(BuildProgress)) -> Result<Self, Problem> {
        let passed = cache.and_then(read_cache).unwrap_or_else(Tree::empty);
        let scanner = Scanner { files: open_directory(path)?, passed, read_bytes: AtomicU64::new(0) };
        let tree = scanner.scan(report).map_err(|error| scan_problem(path, error))?;
        if let Some(cache) = cache {
            let passed =
                tree.index_without(|entry| entry.kind != EntryKind::Directory && tree.is_notable(entry));
            // Without it, the next deployment only takes longer.
            let _ = write_cache(cache, &passed);
        }
        Ok(tree)
    }

    /// The base of a delta. Its folder may lack the files whose entries are the same in the new version.
    pub fn of_earlier_version(path: PathBuf, index: Tree) -> Self {
        Self { path, index, notable: Vec::new() }
    }

    pub fn to_search(&self) -> SourceFolder<'_> {
        SourceFolder { path: &self.path, notable: Some(&self.notable) }
    }

    /// Deletes these files.
    pub fn remove(&mut self, files: &[&str]) -> Result<(), Problem> {
        if files.is_empty() {
            return Ok(());
        }
        for file in files {
            let path = self.path.join(file);
            fs::remove_file(&path).map_err(|error| Problem::writing(&path, &error))?;
        }
        self.index = self.index_without(|entry| files.contains(&entry.path.as_str()));
        self.notable.retain(|entry| !files.contains(&entry.path.as_str()));
        Ok(())
    }

    /// Refuses what no release may carry.
    pub(super) fn check(&self) -> Result<(), Problem> {
        let files = self.to_search().open().map_err(|error| Problem::reading(&self.path, &error))?;
        check_privileges(&files)?;
        contents::check(&files)
    }

    fn is_notable(&self, entry: &Entry) -> bool {
        self.notable.binary_search_by(|notable| notable.path.cmp(&entry.path)).is_ok()
    }

    fn index_without(&self, leaves: impl Fn(&Entry) -> bool) -> Tree {
        let entries = self.index.entries().iter().filter(|entry| !leaves(entry));
        Tree::new(entries.cloned().collect()).expect("BUG: a tree needs none of its files")
    }
}

struct Scanner {
    files: Directory,
    /// No search has found anything in these files.
    passed: Tree,
    read_bytes: AtomicU64,
}

/// What a scan has learnt of one entry.
struct Scanned {
    kind: EntryKind,
    is_notable: bool,
}

impl Scanner {
    fn scan(&self, report: &dyn Fn(BuildProgress)) -> Result<ScratchTree, ScanError> {
        let mut listed = self.files.list().map_err(ScanError::List)?;
        listed.sort_by(|left, right| left.path.cmp(&right.path));
        let batches: Vec<&[Listed]> =
            listed.chunks((listed.len() / BATCHES_MIN).clamp(1, BATCH_MAX)).collect();
        let tick = || {
            let done = self.read_bytes.load(Ordering::Relaxed);
            report(BuildProgress { step: BuildStep::Scan, number: 0, done, total: None });
        };
        let scanned = parallel::map(&batches, |batch| self.scan_batch(batch), tick)?;

        let mut entries = Vec::with_capacity(listed.len());
        let mut notable = Vec::new();
        for (listed, Scanned { kind, is_notable }) in listed.into_iter().zip(scanned.into_iter().flatten()) {
            if is_notable || listed.path.name() == BACKUP_MARK {
                notable.push(listed.clone());
            }
            entries.push(Entry { path: listed.path, kind, private: listed.private });
        }
        Ok(ScratchTree { path: self.files.path().to_owned(), index: Tree::new(entries)?, notable })
    }

    fn scan_batch(&self, batch: &[Listed]) -> Result<Vec<Scanned>, ScanError> {
        let mut folder = LastFolder::default();
        let mut scanned = Vec::with_capacity(batch.len());
        for listed in batch {
            scanned.push(match &listed.kind {
                ListedKind::Directory => Scanned { kind: EntryKind::Directory, is_notable: false },
                ListedKind::Symlink { target } => {
                    Scanned { kind: EntryKind::Symlink { target: target.clone() }, is_notable: false }
                }
                ListedKind::File { executable } => self
                    .scan_file(listed, *executable, &mut folder)
                    .map_err(|error| ScanError::Read { file: listed.path.clone(), error })?,
            });
        }
        Ok(scanned)
    }

    fn scan_file(&self, listed: &Listed, executable: bool, folder: &mut LastFolder) -> io::Result<Scanned> {
        let path = &listed.path;
        // The checks know what is left to do for a lent file.
        if let Some(kind) = self.files.indexed(path) {
            return Ok(Scanned { kind, is_notable: true });
        }
        let file = open_in(folder.above(&self.files, path)?, path.name())?;
        let passed = self.passed.get(path).map(|entry| &entry.kind);
        let kind = index_like(passed, &file, executable)?;
        self.read_bytes.fetch_add(file.size(), Ordering::Relaxed);

        // A project's trees give every other file the usual mode.
        let may_have_privilege = executable || listed.private.is_some();
        let is_notable = (may_have_privilege && self.files.privilege_of(path)?.is_some())
            || (passed != Some(&kind) && contents::is_notable(path.as_ref(), &file)?);
        Ok(Scanned { kind, is_notable })
    }
}

/// Indexes a file, and takes the chunks of its `earlier` entry if the content is the same.
fn index_like(earlier: Option<&EntryKind>, file: &OpenFile, executable: bool) -> io::Result<EntryKind> {
    if let Some(EntryKind::File { bytes, digest, chunks, .. }) = earlier
        && *bytes == file.size()
        && *bytes > CHUNK_BYTES_MIN as u64
        && blake3::Hasher::new().update_reader(Reading::new(file))?.finalize() == *digest
    {
        return Ok(EntryKind::File { executable, bytes: *bytes, digest: *digest, chunks: chunks.clone() });
    }
    index_file(file, executable)
}

/// The cache begins with the digest of the rest, so it needs neither a sync nor a lock.
fn write_cache(cache: &Path, passed: &Tree) -> io::Result<()> {
    let encoding = passed.encode();
    fs::write(cache, [blake3::hash(&encoding).as_bytes().as_slice(), &encoding].concat())
}

fn read_cache(cache: &Path) -> Option<Tree> {
    let bytes = read_bounded(cache, blake3::OUT_LEN + TREE_ENCODING_BYTES_MAX).ok()?;
    let (digest, encoding) = bytes.split_first_chunk::<{ blake3::OUT_LEN }>()?;
    if blake3::hash(encoding) != *digest {
        return None;
    }
    Tree::decode(encoding).ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::contents::credentials::{Wishes, unasked};
    use crate::contents::file_with_state_variable;

    struct Fixture {
        tree: PathBuf,
        cache: PathBuf,
        _folder: tempfile::TempDir,
    }

    impl Fixture {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let tree = folder.path().join("tree");
            fs::create_dir_all(tree.join("lib")).unwrap();
            Self { tree, cache: folder.path().join("passed"), _folder: folder }
        }

        /// Leaves the file's modification time as it was.
        fn write(&self, file: &str, content: impl AsRef<[u8]>) {
            let path = self.tree.join(file);
            fs::write(&path, content).unwrap();
            fs::File::open(path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }

        fn scan(&self) -> ScratchTree {
            let scanned = ScratchTree::scan(&self.tree, Some(&self.cache), &|_| {}).unwrap();
            assert_eq!(
                scanned.index,
                groundswell_delta::scan(&Directory::open(&self.tree).unwrap()).unwrap()
            );
            scanned
        }

        fn credentials(&self) -> Vec<String> {
            let found = unasked(self.scan().to_search(), &Wishes::of(&self.tree)).unwrap();
            found.into_iter().map(|file| file.path).collect()
        }
    }

    #[test]
    fn the_index_follows_the_content_whatever_the_cache_and_the_times_say() {
        let fixture = Fixture::new();
        let mut content = vec![0; 600_000];
        blake3::Hasher::new().finalize_xof().fill(&mut content);
        fixture.write("lib/large", &content);
        fixture.write("lib/empty", "");
        fixture.write("small", "one");
        assert!(fixture.scan().notable.is_empty());
        fixture.scan();

        content[300_000] ^= 1;
        fixture.write("lib/large", &content);
        fixture.write("small", "two");
        fixture.scan();
        fs::set_permissions(fixture.tree.join("lib/large"), fs::Permissions::from_mode(0o755)).unwrap();
        fixture.scan();

        let mut damaged = fs::read(&fixture.cache).unwrap();
        let middle = damaged.len() / 2;
        damaged[middle] ^= 1;
        fs::write(&fixture.cache, damaged).unwrap();
        assert_eq!(read_cache(&fixture.cache), None);
        fixture.scan();
    }

    #[test]
    fn a_file_is_searched_again_if_it_has_changed_moved_or_had_a_finding() {
        let fixture = Fixture::new();
        let key = format!("-----BEGIN PRIVATE KEY-----\n{}", "A".repeat(64));
        fixture.write("tls.key", " ".repeat(key.len()));
        fixture.write("lib/settings", "PORT=1");
        assert!(fixture.credentials().is_empty());

        fixture.write("tls.key", &key);
        fs::rename(fixture.tree.join("lib/settings"), fixture.tree.join("lib/.env")).unwrap();
        fixture.write("app.py", "os.environ['STATE_DIRECTORY']");
        for _ in 0..2 {
            assert_eq!(fixture.credentials(), ["lib/.env", "tls.key"]);
            assert_eq!(file_with_state_variable(fixture.scan().to_search()).as_deref(), Some("app.py"));
        }

        let mut scanned = fixture.scan();
        scanned.remove(&["tls.key"]).unwrap();
        assert_eq!(scanned.index, fixture.scan().index);
    }

    #[test]
    fn a_privilege_or_a_backup_is_refused_although_the_content_has_passed() {
        let fixture = Fixture::new();
        fixture.write("server", "#!/bin/sh");
        let set_mode =
            |mode| fs::set_permissions(fixture.tree.join("server"), fs::Permissions::from_mode(mode));
        set_mode(0o755).unwrap();
        fixture.scan().check().unwrap();
        set_mode(0o4755).unwrap();
        assert!(fixture.scan().check().unwrap_err().why.contains("setuid"));

        set_mode(0o755).unwrap();
        fixture.write(&format!("lib/{BACKUP_MARK}"), "");
        assert!(fixture.scan().check().unwrap_err().why.contains("backup"));
    }
}

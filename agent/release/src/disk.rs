//! Size-limited reads, and atomic creation of files and directories.
//!
//! Writes are durable on return: the data is synced, then renamed, then the parent directory is synced.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use groundswell_protocol::transfer::{PIECE_BYTES, PieceHashes, PieceHashesBuilder};
use rustix::fs::OFlags;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::{NamedTempFile, TempDir};

use crate::problem::Problem;

/// Hashes a blob of `bytes` in its pieces. `read` fills a buffer with what follows an offset, from first to last.
pub fn hash_pieces(
    bytes: u64,
    mut read: impl FnMut(&mut [u8], u64) -> io::Result<()>,
) -> io::Result<PieceHashes> {
    let mut builder = PieceHashesBuilder::new(bytes).map_err(io::Error::other)?;
    let mut buffer = vec![0; PIECE_BYTES as usize];
    let mut offset = 0;
    while let Some(length) = builder.next_length().filter(|length| *length > 0) {
        let piece = &mut buffer[..length as usize];
        read(piece, offset)?;
        builder.push(piece).map_err(io::Error::other)?;
        offset += u64::from(length);
    }
    builder.finish().map_err(io::Error::other)
}

/// Opens a regular file for reading. Rejects anything else, and does not block on a named pipe.
pub fn open_regular(path: &Path) -> Result<File, Problem> {
    let flags = OFlags::NONBLOCK.bits().cast_signed();
    let file = OpenOptions::new()
        .read(true)
        .custom_flags(flags)
        .open(path)
        .map_err(|error| Problem::reading(path, &error))?;
    let meta = file.metadata().map_err(|error| Problem::reading(path, &error))?;
    if !meta.is_file() {
        let why = if meta.is_dir() { "it is a directory" } else { "it is not a regular file" };
        return Err(Problem::bad_input(
            format!("cannot read {}", path.display()),
            why,
            "name the file itself",
        ));
    }
    Ok(file)
}

/// Reads a file. Fails as soon as it exceeds `most` bytes.
pub fn read_bounded(path: &Path, most: usize) -> Result<Vec<u8>, Problem> {
    let file = open_regular(path)?;
    read_open(path, &file, most)
}

/// Reads the rest of an open file of at most `most` bytes; `path` names it in errors.
pub(super) fn read_open(path: &Path, file: &File, most: usize) -> Result<Vec<u8>, Problem> {
    let mut bytes = Vec::new();
    file.take(most as u64 + 1).read_to_end(&mut bytes).map_err(|error| Problem::reading(path, &error))?;
    if bytes.len() > most {
        return Err(Problem::bad_input(
            format!("cannot read {}", path.display()),
            format!("it is larger than the {most} bytes that such a file is limited to"),
            "name the right file: this one is damaged or something else",
        ));
    }
    Ok(bytes)
}

/// The parent directory; `.` for a bare file name.
pub fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Makes a directory's entries durable.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Makes everything durable on the file system that holds `file`.
pub fn sync_file_system(file: impl AsFd) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    return Ok(rustix::fs::syncfs(file)?);
    #[cfg(not(target_os = "linux"))]
    {
        rustix::fs::sync();
        File::from(file.as_fd().try_clone_to_owned()?).sync_all()
    }
}

fn write_temporary(path: &Path, bytes: &[u8], mode: u32) -> io::Result<NamedTempFile> {
    let mut file = tempfile::Builder::new()
        .prefix(".groundswell-")
        .permissions(Permissions::from_mode(mode))
        .tempfile_in(parent(path))?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    Ok(file)
}

/// Replaces a file atomically. After an error or crash, either the old or the new file is there.
pub fn write_atomic(path: &Path, bytes: &[u8], mode: u32) -> Result<(), Problem> {
    let write = || {
        write_temporary(path, bytes, mode)?.persist(path).map_err(|error| error.error)?;
        sync_directory(parent(path))
    };
    write().map_err(|error| Problem::writing(path, &error))
}

/// Reads a file that [`write_json`] wrote. `None` if there is none.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, Problem> {
    if !path.try_exists().map_err(|error| Problem::reading(path, &error))? {
        return Ok(None);
    }
    serde_json::from_reader(io::BufReader::new(open_regular(path)?)).map(Some).map_err(|error| {
        Problem::bad_input(
            format!("cannot read {}", path.display()),
            format!("it is damaged ({error})"),
            "put a good copy back, or remove it",
        )
    })
}

pub fn write_json(path: &Path, value: &impl Serialize, mode: u32) -> Result<(), Problem> {
    let text = serde_json::to_vec_pretty(value).map_err(|error| Problem::writing(path, &error.into()))?;
    write_atomic(path, &text, mode)
}

/// Creates a file atomically. Fails if it exists.
pub fn write_new(path: &Path, bytes: &[u8], mode: u32) -> Result<(), Problem> {
    let write = || {
        write_temporary(path, bytes, mode)?.persist_noclobber(path).map_err(|error| error.error)?;
        sync_directory(parent(path))
    };
    write().map_err(|error| Problem::writing(path, &error))
}

/// Adds files to a folder. None gets its name before its content is durable.
pub fn write_many(folder: &Path, files: &[(String, impl AsRef<[u8]>)]) -> io::Result<()> {
    /// Beyond this, one sync of the file system is quicker.
    const SYNCED_SINGLY_MAX: usize = 32;
    // Beside the folder, so that the search for abandoned ones need not list it.
    let (pending, lock) = super::unfinished::folder(parent(folder))?;
    for (name, bytes) in files {
        let mut file = File::create(pending.path().join(name))?;
        file.write_all(bytes.as_ref())?;
        if files.len() <= SYNCED_SINGLY_MAX {
            file.sync_all()?;
        }
    }
    if files.len() > SYNCED_SINGLY_MAX {
        sync_file_system(&lock)?;
    }
    files.iter().try_for_each(|(name, _)| fs::rename(pending.path().join(name), folder.join(name)))?;
    sync_directory(folder)
}

/// A directory being filled under a temporary name. Removed on drop unless finished.
#[derive(Debug)]
pub struct NewDirectory {
    pending: TempDir,
    target: PathBuf,
    /// Tells later commands that it is not abandoned.
    lock: File,
}

impl NewDirectory {
    /// `target` must not exist, or be an empty directory.
    pub fn begin(target: &Path) -> Result<Self, Problem> {
        if !is_vacant(target).map_err(|error| Problem::writing(target, &error))? {
            return Err(Problem::writing(target, &io::ErrorKind::AlreadyExists.into()));
        }
        let (pending, lock) =
            super::unfinished::folder(parent(target)).map_err(|error| Problem::writing(target, &error))?;
        Ok(Self { pending, target: target.to_owned(), lock })
    }

    /// The temporary path to write to.
    pub fn path(&self) -> &Path {
        self.pending.path()
    }

    /// Renames the directory to its target, for contents that nobody needs after a crash.
    pub(crate) fn finish_without_sync(self) -> Result<(), Problem> {
        fs::rename(self.pending.path(), &self.target)
            .map_err(|error| Problem::writing(&self.target, &error))?;
        let _ = self.pending.keep();
        Ok(())
    }

    /// Syncs the contents and renames the directory to its target.
    pub fn finish(self) -> Result<(), Problem> {
        let finish = || {
            // One call for thousands of small files, where an fsync of each would take seconds.
            sync_file_system(&self.lock)?;
            fs::rename(self.pending.path(), &self.target)?;
            sync_directory(parent(&self.target))
        };
        finish().map_err(|error| Problem::writing(&self.target, &error))?;
        // The temporary name is gone, so disable its clean-up.
        let _ = self.pending.keep();
        Ok(())
    }
}

/// Whether nothing, or an empty directory, is at `path`.
fn is_vacant(path: &Path) -> io::Result<bool> {
    match fs::read_dir(path) {
        Ok(mut entries) => Ok(entries.next().is_none()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problem::ProblemKind;

    #[test]
    fn bounded_read_rejects_one_byte_over_the_limit() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("file");
        fs::write(&path, [0; 10]).expect("write");
        assert_eq!(read_bounded(&path, 10).expect("fits").len(), 10);
        assert_eq!(read_bounded(&path, 9).expect_err("too large").kind, ProblemKind::BadInput);
    }

    #[test]
    fn pipes_and_directories_are_refused_at_once() {
        let dir = tempfile::tempdir().expect("temp dir");
        let pipe = dir.path().join("pipe");
        rustix::fs::mknodat(
            rustix::fs::CWD,
            &pipe,
            rustix::fs::FileType::Fifo,
            rustix::fs::Mode::from_raw_mode(0o600),
            0,
        )
        .expect("make a pipe");
        assert_eq!(read_bounded(&pipe, 9).expect_err("a pipe").kind, ProblemKind::BadInput);
        assert_eq!(read_bounded(dir.path(), 9).expect_err("a directory").kind, ProblemKind::BadInput);
    }

    #[test]
    fn write_new_never_overwrites_and_write_atomic_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("file");
        write_new(&path, b"one", 0o600).expect("new");
        assert!(write_new(&path, b"two", 0o600).is_err());
        assert_eq!(fs::read(&path).expect("read"), b"one");
        write_atomic(&path, b"three", 0o644).expect("replace");
        assert_eq!(fs::read(&path).expect("read"), b"three");
        assert_eq!(fs::metadata(&path).expect("metadata").permissions().mode() & 0o777, 0o644);
        assert_eq!(fs::read_dir(dir.path()).expect("list").count(), 1);
    }

    #[test]
    fn an_unfinished_directory_leaves_nothing() {
        let dir = tempfile::tempdir().expect("temp dir");
        let target = dir.path().join("target");
        let pending = NewDirectory::begin(&target).expect("begin");
        fs::write(pending.path().join("file"), b"x").expect("write");
        drop(pending);
        assert_eq!(fs::read_dir(dir.path()).expect("list").count(), 0);

        let pending = NewDirectory::begin(&target).expect("begin");
        fs::write(pending.path().join("file"), b"x").expect("write");
        pending.finish().expect("finish");
        assert_eq!(fs::read(target.join("file")).expect("read"), b"x");
        assert!(NewDirectory::begin(&target).is_err(), "never over something that is there");
    }
}

//! Creates a command's output file atomically.
//!
//! The file is written with `O_TMPFILE`, so a killed process leaves nothing behind, and is linked into place after
//! `fsync`. File systems without `O_TMPFILE` get a hidden temporary name instead.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, linkat};
use tempfile::TempPath;

use groundswell_release::disk::{parent, sync_directory};
use groundswell_release::problem::Problem;

const BUFFER_BYTES: usize = 128 << 10;
/// How temporary names begin.
const PREFIX: &str = ".groundswell-";
/// `linkat` reaches an `O_TMPFILE` file through this directory.
const OPEN_FILES: &str = "/proc/self/fd";

/// A file being written.
#[derive(Debug)]
pub struct NewFile {
    target: PathBuf,
    replaces: bool,
    out: BufWriter<File>,
    /// The temporary name, where `O_TMPFILE` is unavailable.
    hidden: Option<TempPath>,
}

impl NewFile {
    /// Starts a file that will appear as `target`. An existing file is an error unless `replaces` is set; it is then
    /// replaced atomically.
    pub fn begin(target: &Path, replaces: bool, mode: u32) -> Result<Self, Problem> {
        check_vacant(target, replaces)?;
        let (file, hidden) = match open_tmpfile(parent(target), mode) {
            Ok(file) => (file, None),
            Err(_) => {
                let (file, name) =
                    open_hidden(parent(target), mode).map_err(|error| Problem::writing(target, &error))?;
                (file, Some(name))
            }
        };
        let out = BufWriter::with_capacity(BUFFER_BYTES, file);
        Ok(Self { target: target.to_owned(), replaces, out, hidden })
    }

    /// Syncs the file, links it into place and syncs the directory. Without `replaces`, fails and leaves nothing behind
    /// if the name was taken meanwhile.
    pub fn finish(self) -> Result<(), Problem> {
        let target = self.target.clone();
        self.persist().map_err(|error| Problem::writing(&target, &error))
    }

    fn persist(self) -> io::Result<()> {
        let Self { target, replaces, out, hidden } = self;
        let file = out.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.sync_all()?;
        match hidden {
            Some(name) if replaces => name.persist(&target).map_err(|error| error.error)?,
            Some(name) => name.persist_noclobber(&target).map_err(|error| error.error)?,
            None => link_into_place(&file, &target, replaces)?,
        }
        sync_directory(parent(&target))
    }
}

impl Write for NewFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Fails early if `target` exists and may not be replaced, or is not a regular file.
pub(crate) fn check_vacant(target: &Path, replaces: bool) -> Result<(), Problem> {
    let found = match fs::symlink_metadata(target) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found.map_err(|error| Problem::writing(target, &error))?,
    };
    let what = format!("cannot write {}", target.display());
    if !found.is_file() {
        let why = if found.is_dir() { "it is a directory" } else { "it is not a regular file" };
        return Err(Problem::usage(what, why, "name a file with -o"));
    }
    if !replaces {
        let why = "something of that name exists";
        return Err(Problem::usage(what, why, "name another file with -o, or replace it with --force"));
    }
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn open_tmpfile(_: &Path, _: u32) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(target_os = "linux")]
fn open_tmpfile(directory: &Path, mode: u32) -> io::Result<File> {
    use std::fs::{OpenOptions, Permissions};
    use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};

    use rustix::fs::OFlags;

    if !Path::new(OPEN_FILES).is_dir() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let flags = OFlags::TMPFILE.bits().cast_signed();
    let file = OpenOptions::new().read(true).write(true).custom_flags(flags).mode(mode).open(directory)?;
    // The mode above is subject to the umask.
    file.set_permissions(Permissions::from_mode(mode))?;
    Ok(file)
}

fn open_hidden(directory: &Path, mode: u32) -> io::Result<(File, TempPath)> {
    Ok(groundswell_release::unfinished::file(directory, mode)?.into_parts())
}

fn link_into_place(file: &File, target: &Path, replaces: bool) -> io::Result<()> {
    let open = format!("{OPEN_FILES}/{}", file.as_raw_fd());
    let link = |name: &Path| linkat(CWD, open.as_str(), CWD, name, AtFlags::SYMLINK_FOLLOW);
    if !replaces {
        return Ok(link(target)?);
    }
    // A link never replaces; a rename does.
    let name = tempfile::Builder::new().prefix(PREFIX).make_in(parent(target), |name| Ok(link(name)?))?;
    name.into_temp_path().persist(target).map_err(|error| error.error)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use groundswell_release::problem::ProblemKind;

    fn names(directory: &Path) -> Vec<String> {
        let names = fs::read_dir(directory).expect("list").map(|entry| entry.expect("entry").file_name());
        names.map(|name| name.into_string().expect("UTF-8")).collect()
    }

    #[test]
    fn file_appears_only_when_finished() {
        let dir = tempfile::tempdir().expect("temp dir");
        let target = dir.path().join("file");
        let mut file = NewFile::begin(&target, false, 0o755).expect("begin");
        file.write_all(&[7; 300_000]).expect("write");
        assert!(!target.exists());
        drop(file);
        assert!(names(dir.path()).is_empty());

        let mut file = NewFile::begin(&target, false, 0o755).expect("begin");
        file.write_all(b"one").expect("write");
        file.finish().expect("finish");
        assert_eq!(fs::read(&target).expect("read"), b"one");
        assert_eq!(fs::metadata(&target).expect("metadata").permissions().mode() & 0o777, 0o755);
        assert_eq!(names(dir.path()), ["file"]);
    }

    #[test]
    fn existing_file_is_replaced_only_with_force() {
        let dir = tempfile::tempdir().expect("temp dir");
        let target = dir.path().join("file");
        let late = NewFile::begin(&target, false, 0o644).expect("begin");
        fs::write(&target, b"one").expect("write");
        late.finish().expect_err("the name was taken meanwhile");
        let problem = NewFile::begin(&target, false, 0o644).expect_err("taken");
        assert_eq!(problem.kind, ProblemKind::Usage);
        assert_eq!(fs::read(&target).expect("read"), b"one");

        let mut file = NewFile::begin(&target, true, 0o644).expect("begin");
        file.write_all(b"two").expect("write");
        file.finish().expect("finish");
        assert_eq!(fs::read(&target).expect("read"), b"two");
        assert_eq!(names(dir.path()), ["file"]);
        for odd in [dir.path(), Path::new("/dev/null")] {
            assert_eq!(check_vacant(odd, true).expect_err("no file").kind, ProblemKind::Usage);
        }
    }

    #[test]
    fn hidden_name_fallback_leaves_only_the_target() {
        let dir = tempfile::tempdir().expect("temp dir");
        let target = dir.path().join("file");
        let (file, name) = open_hidden(dir.path(), 0o644).expect("named");
        let new_file = NewFile {
            target: target.clone(),
            replaces: false,
            out: BufWriter::new(file),
            hidden: Some(name),
        };
        new_file.finish().expect("finish");
        assert_eq!(names(dir.path()), ["file"]);
    }
}

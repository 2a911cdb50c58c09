//! Writes the tar stream of `swell snapshot export`. A file or folder appears only when it is whole, is private, and
//! replaces nothing.

use std::error::Error;
use std::fs::{self, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use groundswell_release::disk::{NewDirectory, parent, sync_directory};
use groundswell_release::problem::Problem;
use groundswell_release::unfinished;
use tempfile::NamedTempFile;

/// Where the operator wants the files.
#[derive(Clone, Debug)]
pub enum Output {
    /// The function opens it.
    Pipe(fn() -> Box<dyn Write>),
    Path(PathBuf),
}

/// An output that is ready to be filled.
pub enum Destination {
    Pipe(Box<dyn Write>),
    File { path: PathBuf, pending: NamedTempFile, compression: Compression },
    Folder { path: PathBuf, pending: NewDirectory },
}

#[derive(Clone, Copy)]
pub enum Compression {
    Plain,
    Gzip,
    Zstd,
}

impl Destination {
    /// Chooses the form by the name, and fails early if nothing can be written there.
    pub fn prepare(output: &Output) -> Result<Self, Problem> {
        let path = match output {
            Output::Pipe(open) => return Ok(Self::Pipe(open())),
            Output::Path(path) => path,
        };
        let compression = match path.extension().unwrap_or_default().to_str() {
            Some("tar") => Compression::Plain,
            Some("gz" | "tgz") => Compression::Gzip,
            Some("zst") => Compression::Zstd,
            Some("xz" | "bz2" | "zip") => {
                return Err(Problem::usage(
                    "nothing was exported",
                    "this format is not written",
                    "use .tar, .tar.gz or .tar.zst",
                ));
            }
            _ => return Ok(Self::Folder { path: path.to_owned(), pending: NewDirectory::begin(path)? }),
        };
        if path.symlink_metadata().is_ok() {
            return Err(Problem::writing(path, &io::ErrorKind::AlreadyExists.into()));
        }
        let pending =
            unfinished::file(parent(path), 0o600).map_err(|error| Problem::writing(path, &error))?;
        Ok(Self::File { path: path.to_owned(), pending, compression })
    }

    pub fn fill(self, stream: &mut dyn Read) -> Result<(), Problem> {
        match self {
            Self::Pipe(mut output) => {
                let written = io::copy(stream, &mut output).and_then(|_| output.flush());
                written.map_err(|error| Problem::writing(Path::new("standard output"), &error))
            }
            Self::File { path, pending, compression } => write_file(stream, pending, compression, &path)
                .map_err(|error| Problem::writing(&path, &error)),
            Self::Folder { path, pending } => {
                unpack(stream, pending.path()).map_err(|error| Problem::writing(&path, &error))?;
                pending.finish()
            }
        }
    }
}

fn write_file(
    stream: &mut dyn Read,
    mut file: NamedTempFile,
    compression: Compression,
    path: &Path,
) -> io::Result<()> {
    match compression {
        Compression::Plain => io::copy(stream, &mut file)?,
        Compression::Gzip => {
            io::copy(&mut flate2::read::GzEncoder::new(stream, flate2::Compression::fast()), &mut file)?
        }
        Compression::Zstd => {
            let mut encoder = zstd::stream::read::Encoder::new(stream, 3)?;
            encoder.include_checksum(true)?;
            io::copy(&mut encoder, &mut file)?
        }
    };
    file.as_file().sync_all()?;
    file.persist_noclobber(path)?;
    sync_directory(parent(path))
}

fn unpack(stream: &mut dyn Read, folder: &Path) -> io::Result<()> {
    fs::set_permissions(folder, Permissions::from_mode(0o700))?;
    let mut archive = tar::Archive::new(stream);
    archive.set_preserve_ownerships(rustix::process::geteuid().is_root());
    // On a disk that ignores case, two files could become one.
    archive.set_overwrite(false);
    archive.unpack(folder).map_err(|error| with_root_cause(&error))?;
    // Only the end of the stream shows that it is whole.
    io::copy(archive.into_inner(), &mut io::sink()).map(drop)
}

/// The library's own text names the file, but not what went wrong.
fn with_root_cause(error: &io::Error) -> io::Error {
    let Some(mut cause) = error.source() else { return io::Error::other(error.to_string()) };
    while let Some(deeper) = Error::source(cause) {
        cause = deeper;
    }
    io::Error::other(format!("{error}: {cause}"))
}

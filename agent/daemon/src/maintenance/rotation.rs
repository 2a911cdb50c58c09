//! The job `rotate-logs`: compresses a component's logs into numbered archives, and empties them.
//!
//! A log is copied and truncated, so its program needs no signal. Lines written in that instant may be lost. The logs
//! folder belongs to the program's user, so nothing in it is reached through a link.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use groundswell_running::service::{Folders, rotate_output};
use groundswell_storage::beneath::Handle;
use rustix::fs::Mode;

/// How many levels of folders below the logs folder are searched.
const DEPTH_MAX: u8 = 4;
const ENTRIES_MAX: usize = 100_000;
/// A log that grows faster than it is compressed is cut off after this many attempts to reach its end.
const PASSES_MAX: usize = 4;

/// The totals of one component's rotation.
#[derive(Debug, Default)]
pub(super) struct Rotated {
    pub(super) files: u64,
    pub(super) bytes: u64,
    pub(super) errors: Vec<String>,
}

impl Rotated {
    fn add(&mut self, path: &Path, outcome: io::Result<u64>) {
        match outcome {
            Ok(0) => {}
            Ok(bytes) => {
                self.files += 1;
                self.bytes += bytes;
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => self.errors.push(format!("cannot rotate {}: {error}", path.display())),
        }
    }
}

/// Rotates each `*.log` in the component's logs folder, and the output that the agent keeps of it.
pub(super) fn rotate(data: &Path, component: &str, keep: u16) -> Rotated {
    let mut rotated = Rotated::default();
    let logs = Folders::of(data, component).logs;
    let listed = Handle::open_trusted(&logs)
        .and_then(|folder| rotate_folder(&folder, &logs, keep, DEPTH_MAX, &mut rotated));
    if let Err(error) = listed {
        rotated.add(&logs, Err(error));
    }

    let output = data.join("services").join(component).join("output");
    rotated.add(&output, archive_output(&output, keep));
    rotated
}

fn names(folder: &Handle) -> io::Result<Vec<OsString>> {
    let entries = fs::read_dir(folder.path())?.take(ENTRIES_MAX);
    let mut names = entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

fn is_log(name: &OsStr) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension.eq_ignore_ascii_case("log"))
}

/// Opens `name` in `folder`, if it is a regular file.
fn open_log(folder: &Handle, name: &OsStr) -> io::Result<Option<File>> {
    let entry = folder.child(name)?;
    if !entry.metadata()?.is_file() {
        return Ok(None);
    }
    File::options().read(true).write(true).open(entry.path()).map(Some)
}

fn rotate_folder(
    folder: &Handle,
    path: &Path,
    keep: u16,
    depth: u8,
    rotated: &mut Rotated,
) -> io::Result<()> {
    for name in names(folder)? {
        let Ok(entry) = folder.child(&name) else { continue };
        let path = path.join(&name);
        if entry.metadata()?.is_dir() && depth > 0 {
            if let Err(error) = rotate_folder(&entry, &path, keep, depth - 1, rotated) {
                rotated.add(&path, Err(error));
            }
        } else if is_log(&name) {
            rotated.add(&path, rotate_log(folder, &name, keep));
        }
    }
    Ok(())
}

/// Archives and empties one log. Returns how many bytes it had.
fn rotate_log(folder: &Handle, name: &OsStr, keep: u16) -> io::Result<u64> {
    let Some(log) = open_log(folder, name)? else { return Ok(0) };
    let metadata = log.metadata()?;
    // A second name may be that of somebody else's file.
    if metadata.nlink() != 1 || metadata.len() == 0 {
        return Ok(0);
    }

    let archives = Archives { folder, name: Path::new(name), keep };
    archives.add(&metadata, |archive| copy_growing(&log, archive), || log.set_len(0))
}

/// Copies a log to which its program may still be writing. Returns how many bytes were copied.
fn copy_growing(log: &File, archive: &mut GzEncoder<File>) -> io::Result<u64> {
    let mut copied = 0;
    for pass in 0..PASSES_MAX {
        let remaining = log.metadata()?.len().saturating_sub(copied);
        copied += io::copy(&mut log.take(remaining), archive)?;
        if pass == 0 {
            // This takes long, so the other passes copy what arrives meanwhile.
            archive.flush()?;
            archive.get_ref().sync_data()?;
        }
    }
    Ok(copied)
}

/// The output that the agent keeps of one process.
struct OutputFile {
    path: PathBuf,
    file: File,
    metadata: Metadata,
}

/// Puts all processes' output into one archive. `swell logs` still shows the end of each.
fn archive_output(path: &Path, keep: u16) -> io::Result<u64> {
    let folder = Handle::open_trusted(path)?;
    let mut outputs = Vec::new();
    for name in names(&folder)?.iter().filter(|name| is_log(name)) {
        let Some(file) = open_log(&folder, name)? else { continue };
        let metadata = file.metadata()?;
        if metadata.len() > 0 {
            outputs.push(OutputFile { path: path.join(name), file, metadata });
        }
    }
    let Some(first) = outputs.first() else { return Ok(0) };

    let archives = Archives { folder: &folder, name: Path::new("output"), keep };
    let empty = || outputs.iter().try_for_each(|output| rotate_output(&output.path, &output.file));
    archives.add(&first.metadata, |archive| copy_outputs(&outputs, archive), empty)
}

fn copy_outputs(outputs: &[OutputFile], archive: &mut GzEncoder<File>) -> io::Result<u64> {
    let mut copied = 0;
    for OutputFile { file, .. } in outputs {
        let length = file.metadata()?.len();
        copied += io::copy(&mut file.take(length), archive)?;
    }
    Ok(copied)
}

/// The archives of one log, from the newest, `NAME.1.gz`, to `NAME.KEEP.gz`.
struct Archives<'a> {
    folder: &'a Handle,
    name: &'a Path,
    keep: u16,
}

impl Archives<'_> {
    /// Adds an archive of what `copy` writes, with the owner and mode of `like`. `empty` is called only once the archive is
    /// in place. Returns how many bytes were copied.
    fn add(
        &self,
        like: &Metadata,
        copy: impl FnOnce(&mut GzEncoder<File>) -> io::Result<u64>,
        empty: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<u64> {
        let unfinished = self.name.with_added_extension("gz.unfinished");
        // A crash may have left one.
        let _ = self.remove(&unfinished);
        let file =
            File::options().write(true).create_new(true).mode(0o600).open(self.folder.at(&unfinished))?;
        let (file, bytes) = match compress_into(file, like, copy) {
            Ok(written) => written,
            Err(error) => {
                let _ = self.remove(&unfinished);
                return Err(error);
            }
        };

        // Lines that are written from here until `empty` are lost, so deleting and syncing come afterwards.
        self.shift()?;
        self.rename(&unfinished, &self.numbered(1))?;
        let emptied = empty();
        self.remove_surplus();
        let synced = file.sync_all();

        emptied?;
        synced?;
        Ok(bytes)
    }

    /// Raises each archive's number by one. The oldest becomes surplus.
    fn shift(&self) -> io::Result<()> {
        for number in (1..=u32::from(self.keep)).rev() {
            match self.rename(&self.numbered(number), &self.numbered(number + 1)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                outcome => outcome?,
            }
        }
        Ok(())
    }

    /// Removes the archives beyond `keep`, which may have been lowered.
    fn remove_surplus(&self) {
        let first = u32::from(self.keep) + 1;
        for number in (first..).take(ENTRIES_MAX) {
            if self.remove(&self.numbered(number)).is_err() {
                break;
            }
        }
    }

    fn numbered(&self, number: u32) -> PathBuf {
        self.name.with_added_extension(format!("{number}.gz"))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(self.folder.at(from), self.folder.at(to))
    }

    fn remove(&self, name: &Path) -> io::Result<()> {
        fs::remove_file(self.folder.at(name))
    }
}

/// Fills `file` with what `copy` writes, compressed. Returns the file, and how many bytes were copied.
fn compress_into(
    file: File,
    like: &Metadata,
    copy: impl FnOnce(&mut GzEncoder<File>) -> io::Result<u64>,
) -> io::Result<(File, u64)> {
    // Only root may give a file away.
    let _ = fchown(&file, Some(like.uid()), Some(like.gid()));
    rustix::fs::fchmod(&file, Mode::from_raw_mode(like.mode() & 0o666))?;

    let mut encoder = GzEncoder::new(file, Compression::fast());
    let bytes = copy(&mut encoder)?;
    Ok((encoder.finish()?, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unpack(path: &Path) -> String {
        io::read_to_string(flate2::read::GzDecoder::new(File::open(path).unwrap())).unwrap()
    }

    #[test]
    fn the_writer_goes_on_and_only_so_many_archives_stay() {
        let data = tempfile::tempdir().unwrap();
        let logs = data.path().join("logs/web/http");
        fs::create_dir_all(&logs).unwrap();
        let mut writer = File::options().create(true).append(true).open(logs.join("access.log")).unwrap();
        for (line, keep) in [("a", 3), ("b", 3), ("c", 3), ("d", 2), ("", 2)] {
            writer.write_all(line.as_bytes()).unwrap();
            let rotated = rotate(data.path(), "web", keep);
            assert_eq!((rotated.files, rotated.errors), (line.len() as u64, Vec::new()));
        }
        assert_eq!(
            names(&Handle::open_trusted(&logs).unwrap()).unwrap(),
            ["access.log", "access.log.1.gz", "access.log.2.gz"]
        );
        assert_eq!([1, 2].map(|number| unpack(&logs.join(format!("access.log.{number}.gz")))), ["d", "c"]);
        assert_eq!(rotate(data.path(), "absent", 1).errors, Vec::<String>::new());
    }

    #[test]
    fn a_log_stays_whole_if_its_archive_cannot_be_put_in_place() {
        let data = tempfile::tempdir().unwrap();
        let logs = data.path().join("logs/web");
        // This folder can neither be replaced by a file, nor replace one.
        fs::create_dir_all(logs.join("access.log.1.gz")).unwrap();
        fs::write(logs.join("access.log.2.gz"), "").unwrap();
        fs::write(logs.join("access.log"), "text").unwrap();

        assert_eq!(rotate(data.path(), "web", 1).errors.len(), 1);
        assert_eq!(fs::read_to_string(logs.join("access.log")).unwrap(), "text");
    }

    #[test]
    fn links_and_other_files_are_left_alone() {
        let data = tempfile::tempdir().unwrap();
        let logs = data.path().join("logs/web");
        let outside = data.path().join("outside");
        for folder in [&logs, &outside] {
            fs::create_dir_all(folder).unwrap();
        }
        let kept = [outside.join("other.log"), logs.join("notes.txt")];
        for file in kept.iter().chain([&logs.join("own.log")]) {
            fs::write(file, "text").unwrap();
        }
        fs::hard_link(&kept[0], logs.join("hard.log")).unwrap();
        for (target, name) in [(&kept[0], "soft.log"), (&kept[0], "own.log.1.gz"), (&outside, "folder")] {
            std::os::unix::fs::symlink(target, logs.join(name)).unwrap();
        }
        assert_eq!(rotate(data.path(), "web", 1).files, 1);
        assert_eq!(kept.map(|file| fs::read_to_string(file).unwrap()), ["text", "text"]);
    }
}

//! Compresses a component's logs into numbered archives, and empties them.
//!
//! A log is copied and truncated, so its program needs no signal. Lines written in that instant may be lost. The logs
//! folder belongs to the program's user, so nothing in it is reached through a link.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use groundswell_running::service::{Folders, rotate_output};
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, renameat, statat, unlinkat};
use rustix::io::Errno;

/// Levels of folders below the logs folder.
const DEPTH_MAX: u8 = 4;
const ENTRIES_MAX: usize = 100_000;
/// A log that grows faster than it is compressed is cut off after this many attempts to reach its end.
const PASSES_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Rotated {
    pub(super) files: u64,
    pub(super) bytes: u64,
    pub(super) errors: Vec<String>,
}

impl Rotated {
    fn add(&mut self, path: &Path, outcome: io::Result<u64>) {
        match outcome {
            Ok(bytes) => (self.files, self.bytes) = (self.files + u64::from(bytes > 0), self.bytes + bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => self.errors.push(format!("cannot rotate {}: {error}", path.display())),
        }
    }
}

/// Rotates each `*.log` in the component's logs folder, and the output that the agent keeps of it.
pub(super) fn rotate(data: &Path, component: &str, keep: u16) -> Rotated {
    let mut rotated = Rotated::default();
    let logs = Folders::of(data, component).logs;
    let listed =
        File::open(&logs).and_then(|folder| rotate_folder(&folder, &logs, keep, DEPTH_MAX, &mut rotated));
    rotated.add(&logs, listed.map(|()| 0));
    let output = data.join("services").join(component).join("output");
    rotated.add(&output, archive_output(&output, keep));
    rotated
}

fn names(folder: &File) -> io::Result<Vec<OsString>> {
    let entries = Dir::read_from(folder)?.take(ENTRIES_MAX);
    let names = entries.map(|entry| Ok(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| name != "." && name != "..");
    names.sort();
    Ok(names)
}

fn is_log(name: &OsStr) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension.eq_ignore_ascii_case("log"))
}

fn open(folder: &File, name: &OsStr, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(openat(folder, name, flags, Mode::RUSR | Mode::WUSR)?.into())
}

fn rotate_folder(folder: &File, path: &Path, keep: u16, depth: u8, rotated: &mut Rotated) -> io::Result<()> {
    for name in names(folder)? {
        let found = statat(folder, &name, AtFlags::SYMLINK_NOFOLLOW);
        let outcome = match found.map(|found| FileType::from_raw_mode(found.st_mode)) {
            Ok(FileType::Directory) if depth > 0 => open(folder, &name, OFlags::DIRECTORY)
                .and_then(|inner| rotate_folder(&inner, &path.join(&name), keep, depth - 1, rotated))
                .map(|()| 0),
            Ok(FileType::RegularFile) if is_log(&name) => rotate_log(folder, &name, keep),
            _ => continue,
        };
        rotated.add(&path.join(&name), outcome);
    }
    Ok(())
}

fn rotate_log(folder: &File, name: &OsStr, keep: u16) -> io::Result<u64> {
    let log = open(folder, name, OFlags::RDWR)?;
    let about = log.metadata()?;
    // A second name may be that of somebody else's file.
    if !about.is_file() || about.nlink() != 1 || about.len() == 0 {
        return Ok(0);
    }
    let copy = |archive: &mut GzEncoder<File>| {
        let mut bytes = 0;
        for pass in 0..PASSES_MAX {
            bytes += io::copy(&mut (&log).take(log.metadata()?.len().saturating_sub(bytes)), archive)?;
            if pass == 0 {
                // This takes long, so the other passes copy what arrives meanwhile.
                archive.flush()?;
                archive.get_ref().sync_data()?;
            }
        }
        Ok(bytes)
    };
    archive(folder, name, &about, keep, copy, || log.set_len(0))
}

/// All processes' output goes into one archive. `swell logs` still shows the end of each.
fn archive_output(path: &Path, keep: u16) -> io::Result<u64> {
    let folder = File::open(path)?;
    let mut logs = Vec::new();
    for name in names(&folder)?.iter().filter(|name| is_log(name)) {
        let log = open(&folder, name, OFlags::RDWR)?;
        let about = log.metadata()?;
        logs.extend((about.len() > 0).then(|| (path.join(name), log, about)));
    }
    let Some((.., about)) = logs.first() else { return Ok(0) };
    let copy = |archive: &mut GzEncoder<File>| {
        logs.iter().map(|(_, log, _)| io::copy(&mut log.take(log.metadata()?.len()), archive)).sum()
    };
    let empty = || logs.iter().try_for_each(|(path, log, _)| rotate_output(path, log));
    archive(&folder, "output".as_ref(), about, keep, copy, empty)
}

/// Writes `NAME.1.gz`, with the owner and mode of `like`. `empty` is called only once it is complete.
fn archive(
    folder: &File,
    name: &OsStr,
    like: &Metadata,
    keep: u16,
    copy: impl FnOnce(&mut GzEncoder<File>) -> io::Result<u64>,
    empty: impl FnOnce() -> io::Result<()>,
) -> io::Result<u64> {
    let numbered = |number: u32| Path::new(name).with_added_extension(format!("{number}.gz"));
    let unfinished = Path::new(name).with_added_extension("gz.unfinished");
    let remove = |name: &Path| unlinkat(folder, name, AtFlags::empty());
    // Left by a crash.
    let _ = remove(&unfinished);
    let file = open(folder, unfinished.as_os_str(), OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?;
    let write = || {
        // Only root may give a file away.
        let _ = fchown(&file, Some(like.uid()), Some(like.gid()));
        rustix::fs::fchmod(&file, Mode::from_raw_mode(like.mode() & 0o666))?;
        let mut encoder = GzEncoder::new(file, Compression::fast());
        let bytes = copy(&mut encoder)?;
        io::Result::Ok((encoder.finish()?, bytes))
    };
    let (file, bytes) = write().inspect_err(|_| _ = remove(&unfinished))?;
    let emptied = empty();
    for number in (1..u32::from(keep)).rev() {
        match renameat(folder, numbered(number), folder, numbered(number + 1)) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(error) => return Err(error.into()),
        }
    }
    renameat(folder, &unfinished, folder, numbered(1))?;
    // `keep` may have been lowered.
    (u32::from(keep) + 1..)
        .take(ENTRIES_MAX)
        .take_while(|number| remove(&numbered(*number)).is_ok())
        .for_each(drop);
    emptied.and(file.sync_all()).map(|()| bytes)
}

#[cfg(test)]
mod tests {
    use std::fs;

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
            names(&File::open(&logs).unwrap()).unwrap(),
            ["access.log", "access.log.1.gz", "access.log.2.gz"]
        );
        assert_eq!([1, 2].map(|number| unpack(&logs.join(format!("access.log.{number}.gz")))), ["d", "c"]);
        assert_eq!(rotate(data.path(), "absent", 1).errors, Vec::<String>::new());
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

//! Unpacks an image's files into a new volume, in a directory where others may be able to rename things.
//!
//! The library's own `unpack` turns its destination into a plain path, and a program that can write to the component's
//! state could put a link on that path. Here every entry is reached by descriptor, and no link is followed.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use groundswell_storage::beneath::Handle;
use rustix::process::geteuid;
use tar::{Archive, Entry, Header};

/// Unpacks all entries beneath `top`, with their modes and times. They keep their owners if this process is root.
pub(super) fn unpack(archive: &mut Archive<impl Read>, top: &Handle) -> io::Result<()> {
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(geteuid().is_root());

    let mut folders = BTreeMap::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = relative(&entry.path()?)?;
        if path.as_os_str().is_empty() {
            continue;
        }
        // Old formats mark a directory only by its last slash.
        if entry.header().entry_type().is_dir() || entry.path_bytes().ends_with(b"/") {
            create_all(top, &path)?;
            folders.insert(path, entry.header().clone());
        } else {
            unpack_entry(&mut entry, top, &path)?;
        }
    }

    // The innermost come first, since a directory's mode may lock this process out.
    for (path, header) in folders.iter().rev() {
        complete_folder(&top.beneath(path)?, header)?;
    }
    Ok(())
}

/// Returns an entry's name as a path from the top.
fn relative(name: &Path) -> io::Result<PathBuf> {
    if name.components().any(|part| part == Component::ParentDir) {
        return Err(io::Error::other(format!("the image's path {name:?} leads outside")));
    }
    Ok(name.components().filter(|part| matches!(part, Component::Normal(_))).collect())
}

/// Opens a directory beneath `top`, and creates what is missing of its path.
fn create_all(top: &Handle, path: &Path) -> io::Result<Handle> {
    let mut folder = top.beneath(Path::new(""))?;
    for name in path {
        folder = match folder.beneath(name.as_ref()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => folder.create_for(name, 0o755, None)?,
            opened => opened?,
        };
    }
    Ok(folder)
}

/// Creates a file or a link. For these, the library uses only calls that follow no link at the end of a path.
fn unpack_entry(entry: &mut Entry<'_, impl Read>, top: &Handle, path: &Path) -> io::Result<()> {
    let folder = create_all(top, path.parent().unwrap_or(path))?;
    let place = folder.at(path.file_name().unwrap_or_default());
    if entry.header().entry_type().is_hard_link() {
        let first_name = relative(&entry.link_name()?.unwrap_or_default())?;
        let (_first_folder, first) = top.locate(&first_name)?;
        return fs::hard_link(first, place);
    }
    entry.unpack(place).map(drop)
}

/// Gives a directory its time, owner and mode.
fn complete_folder(folder: &Handle, header: &Header) -> io::Result<()> {
    if let Some(time) = UNIX_EPOCH.checked_add(Duration::from_secs(header.mtime()?)) {
        folder.open()?.set_modified(time)?;
    }
    if geteuid().is_root() {
        let user = u32::try_from(header.uid()?).map_err(io::Error::other)?;
        let group = u32::try_from(header.gid()?).map_err(io::Error::other)?;
        chown(folder.path(), Some(user), Some(group))?;
    }
    fs::set_permissions(folder.path(), Permissions::from_mode(header.mode()?))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use tar::EntryType::{self, Directory, Link, Regular, Symlink};

    use super::*;

    /// Makes a stream of entries with their content or target.
    fn stream(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (kind, name, text) in entries {
            let content = if *kind == Regular { text.as_bytes() } else { &[] };
            let mut header = Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_link_name_literal(text).unwrap();
            header.set_entry_type(*kind);
            header.set_size(content.len() as u64);
            header.set_uid(999);
            header.set_gid(999);
            header.set_mode(0o750);
            header.set_mtime(1_000);
            header.set_cksum();
            builder.append(&header, content).unwrap();
        }
        builder.into_inner().unwrap()
    }

    /// Runs its function when it is read, and is empty.
    struct Pause<F>(F);

    impl<F: FnMut()> Read for Pause<F> {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            (self.0)();
            Ok(0)
        }
    }

    #[test]
    fn a_directory_that_becomes_a_link_meanwhile_redirects_nothing() {
        let machine = tempfile::tempdir().unwrap();
        let [scratch, moved, private] = ["scratch", "moved", "private"].map(|name| machine.path().join(name));
        fs::create_dir(&scratch).unwrap();
        fs::create_dir(&private).unwrap();
        let top = Handle::open_trusted(&scratch).unwrap();

        let whole = stream(&[
            (Directory, "data/", ""),
            (Regular, "data/unlisted/rows", "Ada"),
            (Link, "data/again", "data/unlisted/rows"),
            (Symlink, "data/socket", "/run/db.sock"),
        ]);
        let (first_entry, rest) = whole.split_at(512);
        let swap = Pause(|| {
            fs::rename(&scratch, &moved).unwrap();
            symlink(&private, &scratch).unwrap();
        });
        unpack(&mut Archive::new(first_entry.chain(swap).chain(rest)), &top).unwrap();

        assert_eq!(fs::read_dir(private).unwrap().count(), 0);
        assert_eq!(fs::read(moved.join("data/again")).unwrap(), b"Ada");
        assert_eq!(moved.join("data/socket").read_link().unwrap(), Path::new("/run/db.sock"));
        let user = if geteuid().is_root() { 999 } else { geteuid().as_raw() };
        for path in ["data", "data/unlisted/rows"] {
            let found = moved.join(path).metadata().unwrap();
            assert_eq!((found.uid(), found.mode() & 0o7777, found.mtime()), (user, 0o750, 1_000), "{path}");
        }
    }

    #[test]
    fn no_entry_is_reached_through_a_link_or_from_above() {
        let machine = tempfile::tempdir().unwrap();
        fs::write(machine.path().join("key"), "secret").unwrap();
        for entry in [
            (Regular, "up/new", ""),
            (Regular, "../new", ""),
            (Directory, "up", ""),
            (Link, "new", "up/key"),
            (Link, "new", "../key"),
        ] {
            let scratch = tempfile::tempdir_in(machine.path()).unwrap();
            let top = Handle::open_trusted(scratch.path()).unwrap();
            let bad = stream(&[(Symlink, "up", ".."), entry]);
            assert!(unpack(&mut Archive::new(bad.as_slice()), &top).is_err(), "{entry:?}");
        }
        assert_eq!(fs::read_dir(machine.path()).unwrap().count(), 1);
    }
}

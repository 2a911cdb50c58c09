//! Tests of how special files and symbolic links are handled when a tree is read or written.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;

use groundswell_delta::{ListedKind, ReadTree, TreePath, WriteTree, scan};
use tempfile::tempdir;

use super::super::new_files::NewFiles;
use super::*;
use groundswell_release::tree_files::Directory;

fn path(text: &str) -> TreePath {
    TreePath::new(text).unwrap()
}

#[test]
fn unsupported_entries_are_rejected_with_their_path() {
    let dir = tempdir().unwrap();
    let files = Directory::open(dir.path()).unwrap();
    fs::create_dir(dir.path().join("run")).unwrap();
    let refused = |expected: &str, name: &Path| {
        let error = scan(&files).unwrap_err().to_string();
        assert!(error.contains(expected) && error.contains(&*name.to_string_lossy()), "{error}");
    };

    let socket = dir.path().join("run/socket");
    let listener = UnixListener::bind(&socket).unwrap();
    refused("socket", &socket);
    drop(listener);
    fs::remove_file(&socket).unwrap();

    let pipe = dir.path().join("run/pipe");
    let status = std::process::Command::new("mkfifo").arg(&pipe).status().unwrap();
    assert!(status.success());
    refused("named pipe", &pipe);
    assert!(files.open(&path("run/pipe")).is_err());
    fs::remove_file(&pipe).unwrap();

    let name = dir.path().join(<std::ffi::OsStr as std::os::unix::ffi::OsStrExt>::from_bytes(b"run/\xff"));
    fs::write(&name, "").unwrap();
    refused("not UTF-8", &name);
    fs::remove_file(&name).unwrap();

    for target in ["/etc/passwd", "../outside"] {
        let link = dir.path().join("link");
        symlink(target, &link).unwrap();
        refused(target, Path::new("link"));
        fs::remove_file(link).unwrap();
    }
    scan(&files).unwrap();

    let missing = dir.path().join("missing");
    let error = Directory::open(&missing).unwrap_err().to_string();
    assert!(error.contains("missing"), "{error}");
    let file = dir.path().join("file");
    fs::write(&file, "").unwrap();
    assert!(Directory::open(&file).is_err());
}

#[test]
fn nothing_is_read_or_written_through_a_link() {
    let dir = tempdir().unwrap();
    let outside = tempdir().unwrap();
    fs::write(outside.path().join("secret"), "secret").unwrap();
    symlink(outside.path(), dir.path().join("out")).unwrap();
    symlink(outside.path().join("secret"), dir.path().join("link")).unwrap();
    let files = Directory::open(dir.path()).unwrap();
    let listed = files.list().unwrap();
    assert_eq!(listed.len(), 2);
    assert!(listed.iter().all(|listed| matches!(listed.kind, ListedKind::Symlink { .. })));
    assert!(files.open(&path("out/secret")).is_err());
    assert!(files.open(&path("link")).is_err());

    let mut new = NewFiles::new(files, &|_| ControlFlow::Continue(()));
    assert!(new.create(&path("out/new"), false, None).is_err());
    assert!(new.create(&path("link"), false, None).is_err());
    assert!(new.directory(&path("out/new"), None).is_err());
    assert!(new.symlink(&path("out/new"), "secret").is_err());
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 1);
    assert_eq!(fs::read(outside.path().join("secret")).unwrap(), b"secret");
}

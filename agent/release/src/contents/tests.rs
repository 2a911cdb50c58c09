//! Folders with things in them that no machine should get, or could start.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use data_encoding::BASE64;
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::trust::plan::Plan;

use super::programs::{self, Finding};
use super::{BACKUP_MARK, check_built, holds_key};
use crate::build::build;
use crate::definition::Definition;
use crate::keys;
use crate::problem::{Problem, ProblemKind};
use crate::refill::refill;
use crate::tests::Fixture;

fn put(tree: &Path, path: &str, content: impl AsRef<[u8]>) {
    let path = tree.join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, content).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

fn key() -> String {
    keys::text(&KeyPair::from_seed(&[7; 32]))
}

/// The paths in a release of `app`, which is written to `out`.
fn released(fixture: &Fixture, out: &str) -> Result<Vec<String>, Problem> {
    let built = build(&fixture.request(&fixture.path("app"), &[], &fixture.path(out)), &|_| {})?;
    Ok(built.release.read_tree()?.entries().iter().map(|entry| entry.path.as_str().to_owned()).collect())
}

#[test]
fn a_key_is_found_however_it_was_copied() {
    let key = key();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), Default::default());
    gzip.write_all(format!("{:1000}{key}", "").as_bytes()).unwrap();
    let mut zip = [&b"PK\x03\x04\0\0\0\0\x08\0"[..], &[0; 16], b"\x01\0\0\0k"].concat();
    flate2::write::DeflateEncoder::new(&mut zip, Default::default()).write_all(key.as_bytes()).unwrap();
    let locked = format!("{}2\nargon2id 65536 3 4 {}\n", keys::HEADING, "ab".repeat(16));
    let copies: [Vec<u8>; 10] = [
        key.clone().into(),
        locked.into(),
        format!("key: |\r\n  {}", key.replace('\n', "\r\n  ")).into(),
        serde_json::to_vec(&key).unwrap(),
        key.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        format!("key: {}\n", BASE64.encode(key.as_bytes())).into(),
        [&vec![0; (1 << 20) - 30], key.as_bytes()].concat(),
        gzip.finish().unwrap(),
        zstd::encode_all(key.as_bytes(), 1).unwrap(),
        zip,
    ];
    for (index, copy) in copies.iter().enumerate() {
        assert!(holds_key(copy.as_slice()).unwrap(), "copy {index}");
    }
    for harmless in [&include_bytes!("../keys.rs")[..], b"\x1f\x8b damaged", b"PK\x03\x04", b""] {
        assert!(!holds_key(harmless).unwrap());
    }
}

#[test]
fn keys_and_backups_are_refused_until_they_are_left_out() {
    let fixture = Fixture::new();
    let tree = fixture.path("app");
    put(&tree, "version", "1");
    put(&tree, "old/notes.txt", key());
    let refused = released(&fixture, "out").unwrap_err();
    assert!(refused.kind == ProblemKind::Refused && refused.why.ends_with("old/notes.txt"), "{refused}");
    put(&tree, ".swellignore", "old/");
    put(&tree, &format!("saved/{BACKUP_MARK}"), "");
    assert!(released(&fixture, "out").unwrap_err().why.contains("is a backup"));
    put(&tree, ".swellignore", "old/\n/saved");
    assert_eq!(released(&fixture, "out").unwrap(), ["version"]);

    let clean = crate::directory::ReleaseDirectory::open(&fixture.path("out")).unwrap();
    let unchecked = refill(&clean, &tree, &fixture.path("unchecked")).unwrap();
    assert!(check_built(&clean).is_ok() && check_built(&unchecked).is_err());
}

#[test]
fn version_control_earlier_output_and_ignored_files_stay_out() {
    let fixture = Fixture::new();
    let tree = fixture.path("app");
    for path in [".git/config", "a.log", "kept.log", "lib/.git", "lib/b.log", "lib/c", "gem/.git/HEAD", "c"] {
        put(&tree, path, "x");
    }
    put(&tree, ".swellignore", "\u{feff}# logs\r\n*.log\r\n!kept.log\r\n*.sock\r\n!/gem/.git\r\n");
    put(&tree, "lib/.swellignore", "!b.log\n/c");
    let _socket = std::os::unix::net::UnixListener::bind(tree.join("db.sock")).unwrap();
    let first = released(&fixture, "app/first").unwrap();
    assert_eq!(first, ["c", "gem", "gem/.git", "gem/.git/HEAD", "kept.log", "lib", "lib/b.log"]);
    assert_eq!(released(&fixture, "app/second").unwrap(), first);
    let why = Definition::parse_for("run = ['./lib/c']", Some(&tree)).unwrap_err()[0].to_string();
    assert!(why.contains("left out"), "{why}");
    put(&tree, ".swellignore", "\n[z-a]");
    assert!(released(&fixture, "out").unwrap_err().why.contains("line 2"));
}

#[test]
fn a_new_key_in_a_work_tree_is_ignored_by_git() {
    let folder = tempfile::tempdir().unwrap();
    let pair = KeyPair::from_seed(&[7; 32]);
    let ignored = || fs::read_to_string(folder.path().join(".gitignore")).unwrap_or_default();
    keys::write(&folder.path().join("outside.key"), &pair).unwrap();
    assert_eq!(ignored(), "");
    put(folder.path(), ".git/HEAD", "");
    put(folder.path(), ".gitignore", "bob.*");
    for name in ["my [1].key", "bob.key"] {
        keys::write(&folder.path().join(name), &pair).unwrap();
    }
    assert_eq!(ignored(), "bob.*\n/my\\ \\[1].key\n");
}

/// A 64-bit program with nothing but a loader.
fn elf(processor: u8, loader: &str) -> Vec<u8> {
    let mut bytes = vec![0; 120];
    bytes[..6].copy_from_slice(b"\x7fELF\x02\x01");
    let length = u8::try_from(loader.len()).unwrap();
    for (at, value) in [(18, processor), (32, 64), (54, 56), (56, 1), (64, 3), (72, 120), (96, length)] {
        bytes[at] = value;
    }
    [bytes, loader.into()].concat()
}

fn findings(tree: &Path, run: &str, before: Option<&[u8]>) -> Vec<Finding> {
    let earlier = |_: &str, offset, _| Some(before?[usize::try_from(offset).unwrap()..].to_vec());
    programs::check(
        (tree, ""),
        Some(&Definition::parse(&format!("run = {run}")).unwrap()),
        &Plan::default(),
        &earlier,
    )
}

#[test]
fn what_cannot_start_is_found() {
    let folder = tempfile::tempdir().unwrap();
    let tree: PathBuf = folder.path().to_owned();
    put(&tree, "venv/bin/python", elf(62, "/bin/sh"));
    let in_tree = format!("#!{}/venv/bin/python\n", tree.display());
    let cases: [(&[u8], bool, &str); 10] = [
        (&elf(8, "/lib/ld.so.1"), false, "processor mips"),
        (&elf(62, "/nix/store/x-glibc/lib/ld.so"), true, "/nix/store"),
        (in_tree.as_bytes(), true, "another path"),
        (b"#! /home/ci/.pyenv/bin/python3 -u\n", true, "machine that built it"),
        (b"#!/bin/sh\r\n", true, "Windows line endings"),
        (b"\xef\xbb\xbf#!/bin/sh\n", true, "byte order mark"),
        (b"#!/usr/bin/env node --inspect\n", true, "one word"),
        (b"#!python3\n", true, "not in the tree"),
        (b"\xcf\xfa\xed\xfe", true, "macOS"),
        (b"echo hello\n", false, "no #! line"),
    ];
    for (content, is_fatal, words) in cases {
        put(&tree, "server", content);
        let found = findings(&tree, "['./server']", None);
        assert!(
            found.len() == 1 && found[0].is_fatal == is_fatal && found[0].why.contains(words),
            "{found:?}"
        );
    }
    put(&tree, "server", "#!/usr/bin/env -S sh -e\n");
    assert_eq!(findings(&tree, "['./server']", None), []);
    put(&tree, "venv/pyvenv.cfg", "home = /root/.pyenv/versions/3.13.1/bin\n");
    assert!(findings(&tree, "['./venv/bin/python']", None).iter().any(|one| one.is_fatal));
}

#[test]
fn a_program_is_held_against_the_one_that_machines_run() {
    let folder = tempfile::tempdir().unwrap();
    let foreign = elf(8, "/nix/store/x/ld.so");
    put(folder.path(), "server", &foreign);
    assert_eq!(findings(folder.path(), "['./server']", Some(&foreign)), []);
    put(folder.path(), "server", elf(62, "/bin/sh"));
    let found = findings(folder.path(), "['sh', 'start']", Some(&foreign));
    assert!(found[0].why.ends_with("x86_64, and the release before has it for mips"), "{found:?}");
}

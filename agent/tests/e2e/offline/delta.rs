//! Tests `swell delta` with the real binary and real files. Bad input must give a clear error and the right exit code,
//! and leave no files behind.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Output;

use serde_json::Value;

use crate::support::Workspace;

const USAGE: i32 = 2;
const BAD_INPUT: i32 = 3;
const NOT_FOUND: i32 = 4;

/// A workspace in which commands are those of `swell delta`.
struct Fixture(Workspace);

impl Fixture {
    /// Creates two similar files, `old` and `new`.
    fn new() -> Self {
        let fixture = Self(Workspace::new());
        let old: Vec<u8> =
            (0..50_000_u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_be_bytes()).collect();
        let mut new = old[70_000..].to_vec();
        new[5..20].fill(7);
        new.extend_from_slice(&old[..60_000]);
        fixture.write("old", &old);
        fixture.write("new", &new);
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path(name)
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        self.0.write(name, bytes);
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).expect("read")
    }

    fn swell(&self, command_line: &str) -> Output {
        self.0.run(&format!("delta {command_line}"))
    }

    /// Runs a command that must succeed and returns its standard output.
    fn succeeds(&self, command_line: &str) -> String {
        let output = self.swell(command_line);
        assert!(output.status.success(), "{command_line}: {}", String::from_utf8_lossy(&output.stderr));
        assert!(output.stderr.is_empty(), "{command_line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("text")
    }

    fn json(&self, command_line: &str) -> Value {
        serde_json::from_str(&self.succeeds(&format!("{command_line} --json"))).expect("JSON")
    }

    /// Runs a command that must fail clearly and leave everything as it is.
    fn fails(&self, command_line: &str, code: i32) -> String {
        let before = self.names();
        let output = self.swell(command_line);
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{command_line}: {message}");
        assert!(
            message.starts_with("error: ") && message.contains("\n  hint: "),
            "{command_line}: {message}"
        );
        assert!(output.stdout.is_empty(), "{command_line} answered although it failed");
        assert_eq!(self.names(), before, "{command_line} left something behind");
        message
    }

    fn names(&self) -> Vec<PathBuf> {
        let mut found = Vec::new();
        let mut left = vec![self.path("")];
        while let Some(directory) = left.pop() {
            for entry in fs::read_dir(directory).expect("list") {
                let path = entry.expect("entry").path();
                if path.is_dir() && !path.is_symlink() {
                    left.push(path.clone());
                }
                found.push(path);
            }
        }
        found.sort();
        found
    }
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("metadata").permissions().mode() & 0o777
}

#[test]
fn file_round_trips() {
    let fixture = Fixture::new();
    fs::set_permissions(fixture.path("old"), Permissions::from_mode(0o755)).expect("chmod");
    let report = fixture.json("diff old new");
    assert_eq!((&report["delta"], &report["new_bytes"]), (&"new.delta".into(), &190_000.into()));
    let bytes = report["delta_bytes"].as_u64().expect("a size");
    assert!(bytes < 2_000 && bytes == fixture.read("new.delta").len() as u64, "{bytes}");

    fs::rename(fixture.path("new"), fixture.path("wanted")).expect("rename");
    let applied = fixture.json("apply old new.delta");
    assert_eq!((&applied["new"], &applied["new_bytes"]), (&"new".into(), &190_000.into()));
    assert_eq!(fixture.read("new"), fixture.read("wanted"));
    assert_eq!(mode(&fixture.path("new")), 0o755, "the executable bit is kept");

    let message = fixture.succeeds("diff old new -o other.delta --fast --threads 1");
    assert!(
        message.contains("200 kB to 190 kB in ") && message.contains("next: swell delta apply"),
        "{message}"
    );
    assert!(!message.contains('\u{1b}'), "no colour into a pipe");
    assert_eq!(fixture.succeeds("apply old other.delta -o fourth --quiet"), "");
    assert_eq!(fixture.read("fourth"), fixture.read("wanted"));
}

#[test]
fn directory_round_trips() {
    let fixture = Fixture::new();
    let old = fixture.read("old");
    let new = fixture.read("new");
    fixture.write("one/bin/server", &old);
    fixture.write("one/readme", b"one");
    fixture.write("two/bin/server", &new);
    fixture.write("two/sub/readme", b"two");
    fs::set_permissions(fixture.path("two/bin/server"), Permissions::from_mode(0o755)).expect("chmod");
    symlink("bin/server", fixture.path("two/run")).expect("link");
    fs::create_dir(fixture.path("two/empty")).expect("mkdir");

    let report = fixture.json("diff one two -o d");
    assert!(report["delta_bytes"].as_u64().expect("a size") < 3_000, "{report}");
    fixture.succeeds("apply one d -o three");
    assert_eq!(fixture.read("three/bin/server"), new);
    assert_eq!(fixture.read("three/sub/readme"), b"two");
    assert_eq!(mode(&fixture.path("three/bin/server")), 0o755);
    assert_eq!(fs::read_link(fixture.path("three/run")).expect("a link"), Path::new("bin/server"));
    assert!(fixture.path("three/empty").is_dir() && !fixture.path("three/readme").exists());

    let message = fixture.fails("apply one d -o three", USAGE);
    assert!(message.contains("never overwritten"), "{message}");
    fixture.fails("apply old d -o four", BAD_INPUT);
    fixture.fails("apply two d -o four", BAD_INPUT);
    fixture.write("one/readme", b"changed");
    let message = fixture.fails("apply one d -o four", BAD_INPUT);
    assert!(message.contains("is not what it was made from"), "{message}");
}

#[test]
fn existing_file_is_replaced_only_with_force() {
    let fixture = Fixture::new();
    fixture.succeeds("diff old new -o d");
    let delta = fixture.read("d");
    let message = fixture.fails("diff old new -o d", USAGE);
    assert!(message.contains("--force"), "{message}");
    fixture.fails("apply old d -o new", USAGE);
    fixture.fails("diff old new -o .", USAGE);
    fixture.succeeds("diff new old -o d --force");
    assert_ne!(fixture.read("d"), delta);
    fixture.succeeds("apply new d -o new --force");
    assert_eq!(fixture.read("new"), fixture.read("old"), "the input itself can be replaced");
}

#[test]
fn bad_deltas_give_clear_errors() {
    let fixture = Fixture::new();
    fixture.succeeds("diff old new -o d");
    let good = fixture.read("d");
    let mut other_version = good.clone();
    other_version[4] = 99;
    let mut flipped = good.clone();
    let last = flipped.len() - 20;
    flipped[last] ^= 1;
    for (bytes, expected) in [
        (Vec::new(), "not a delta"),
        (b"something else".to_vec(), "not a delta"),
        (good[..good.len() / 2].to_vec(), "ends too early"),
        (good[..20].to_vec(), "ends too early"),
        (other_version, "format 99"),
        ([&good[..], b"more"].concat(), "bytes follow"),
        (flipped, ""),
    ] {
        fixture.write("bad", &bytes);
        let message = fixture.fails("apply old bad -o made", BAD_INPUT);
        assert!(message.contains(expected), "{expected}: {message}");
    }
    let message = fixture.fails("apply new d -o made", BAD_INPUT);
    assert!(message.contains("new is not what it was made from"), "{message}");
    fixture.fails("apply nowhere d -o made", NOT_FOUND);
    fixture.fails("apply old nowhere -o made", NOT_FOUND);
    fixture.fails("apply old d -o nowhere/made", NOT_FOUND);
    fixture.fails("apply old d", USAGE);
    fixture.fails("diff old nowhere", NOT_FOUND);
    fixture.fails("diff old . -o e", USAGE);
}

/// Stream and framing bytes must add up to the delta's size.
#[track_caller]
fn assert_every_byte_is_accounted_for(found: &Value) {
    let packed: u64 = found["streams"]
        .as_array()
        .expect("streams")
        .iter()
        .filter_map(|it| it["packed_bytes"].as_u64())
        .sum();
    assert_eq!(found["delta_bytes"].as_u64(), found["framing_bytes"].as_u64().map(|it| it + packed));
}

#[test]
fn a_delta_is_explained_and_drawn() {
    let fixture = Fixture::new();
    fixture.succeeds("diff old new -o d");
    let found = fixture.json("inspect d");
    assert_eq!(found["delta_bytes"], fixture.read("d").len());
    assert_eq!((&found["old_bytes"], &found["new_bytes"]), (&200_000.into(), &190_000.into()));
    assert_every_byte_is_accounted_for(&found);
    assert_eq!(found["map"]["parts"].as_array().map(Vec::len), Some(512));

    let message = fixture.succeeds("inspect d --old old --svg d.svg");
    assert!(message.contains("STREAM") && message.contains("copied from elsewhere"), "{message}");
    let picture = String::from_utf8(fixture.read("d.svg")).expect("text");
    assert!(picture.starts_with("<svg ") && picture.ends_with("</svg>\n"));
    fixture.fails("inspect d --svg d.svg", USAGE);
    fixture.fails("inspect old", BAD_INPUT);
    fixture.fails("inspect nowhere", NOT_FOUND);
}

#[test]
fn a_delta_between_directories_is_explained_with_the_old_one() {
    let fixture = Fixture::new();
    let old = fixture.read("old");
    let new = fixture.read("new");
    fixture.write("before/kept", &old);
    fixture.write("before/app", &old);
    fixture.write("after/kept", &old);
    fixture.write("after/app", &new);
    fixture.write("after/added", b"something else");
    fixture.succeeds("diff before after -o d");
    let found = fixture.json("inspect d --old before");
    assert_eq!(found["subject"]["tree"], serde_json::json!({ "same": 1, "patched": 1, "whole": 1 }));
    assert_eq!(found["delta_bytes"], fixture.read("d").len());
    assert_eq!(found["new_bytes"], 200_000 + 190_000 + 14);
    assert_every_byte_is_accounted_for(&found);
    assert!(found["map"]["total"]["copied"].as_u64().is_some_and(|bytes| bytes >= 200_000), "{found}");

    let message = fixture.succeeds("inspect d --old before --svg d.svg");
    assert!(message.contains("1 the same, 1 patched, 1 whole"), "{message}");
    let message = fixture.fails("inspect d", BAD_INPUT);
    assert!(message.contains("--old"), "{message}");
    fixture.fails("inspect d --old after", BAD_INPUT);
}

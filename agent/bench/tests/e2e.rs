//! Tests `swell-bench delta` with the real programs.
//!
//! This target has the name of the tests of `swell`, so that `cargo test --workspace --test e2e` builds both programs.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

/// Runs it where no other tool is installed.
fn delta(folder: &Path, options: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_swell-bench"));
    command.args(["delta", "--cache", "cache"]).args(options.split_whitespace());
    command.current_dir(folder).env("PATH", folder.join("nothing")).output().expect("swell-bench runs")
}

fn report(folder: &Path, options: &str) -> Value {
    let output = delta(folder, &format!("{options} --json"));
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("no report: {output:?}"))
}

#[test]
fn a_pair_is_measured_and_missing_peers_are_named() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let old: Vec<u8> = (0..50_000_u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_be_bytes()).collect();
    fs::write(folder.join("old"), &old).unwrap();
    fs::write(folder.join("new"), [&old[70_000..], &old[..60_000]].concat()).unwrap();

    let report = report(folder, "--pair old new --runs 1");
    assert_eq!(report["missing"].as_array().map(Vec::len), Some(4), "{report}");
    assert_eq!(report["missing"][0]["why"], "bsdiff is not installed");
    let pair = &report["pairs"][0];
    assert_eq!((&pair["name"], &pair["kind"]), (&"new".into(), &"other".into()));
    for tool in pair["tools"].as_array().expect("tools") {
        assert!(tool["figures"]["bytes"].as_u64().is_some_and(|bytes| bytes < 2_000), "{tool}");
        assert!(tool["figures"]["apply_memory_bytes"].as_u64().is_some_and(|bytes| bytes > 1 << 20));
    }
    assert_eq!(fs::read_dir(folder.join("cache")).unwrap().count(), 0, "nothing is left");

    for (options, code, hint) in [
        ("", 2, "--corpus"),
        ("--pair old nowhere", 4, "check the path"),
        ("--pair old .", 3, "name two files"),
        ("--corpus --only rufff", 2, "did you mean `ruff`?"),
    ] {
        let output = delta(folder, options);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(hint), "{output:?}");
    }
}

#[test]
fn unavailable_corpus_pairs_are_skipped_with_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    let report = report(folder.path(), "--corpus --only libcrypto,minilm-bf16");
    let skipped = report["skipped"].as_array().expect("a list");
    assert_eq!(skipped.len(), 2);
    assert_eq!(skipped[0]["why"], "apt-get is not installed");
    assert!(skipped[1]["why"].as_str().is_some_and(|why| why.contains("minilm-bf16.old")), "{skipped:?}");
}

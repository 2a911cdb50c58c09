//! Output, exit codes and cleanup of `swell demo`. Its timing targets are not asserted, since other tests share the
//! host.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

use crate::support::{Permit, SWELL};

fn demo(directory: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(SWELL);
    command.arg("demo").args(arguments).env("TMPDIR", directory);
    command.output().expect("swell runs")
}

#[test]
#[ignore = "long"]
fn the_demo_reports_in_json_and_cleans_up() {
    let _permit = Permit::acquire(3);
    let directory = tempfile::Builder::new().prefix("gsw-").tempdir().expect("a directory");
    let output = demo(directory.path(), &["--nodes", "3", "--json"]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|error| {
        panic!("{error}\n{}", String::from_utf8_lossy(&output.stderr));
    });
    assert_eq!(output.status.success(), report["ok"] == true, "{report:#}");
    assert_eq!(report["trouble"], Value::Null, "{report:#}");
    assert_eq!(report["nodes"], 3);
    let expected = [("2.0", "completed"), ("3.0", "rolled_back"), ("4.0", "completed")];
    let releases = report["releases"].as_array().expect("releases");
    assert_eq!(releases.len(), expected.len());
    for (release, (version, outcome)) in releases.iter().zip(expected) {
        assert_eq!(
            (&release["version"], &release["outcome"]),
            (&version.into(), &outcome.into()),
            "{report:#}"
        );
        assert_eq!(release["requests_failed_elsewhere"], 0, "{report:#}");
        assert!(release["delta_bytes"].as_u64() < release["full_bytes"].as_u64(), "{report:#}");
    }
    assert_eq!(releases[0]["requests_failed"], 0, "{report:#}");
    assert_eq!(releases[1]["nodes_exposed"], 1, "with three nodes f = 0, so one failure stops it");
    assert!(releases[1]["rollback_seconds"].is_number() && report["leader_failover_seconds"].is_number());
    assert!(report["requests_total"].as_u64() > Some(0) && report["agent_rss_bytes_max"].as_u64() > Some(0));
    let left: Vec<_> = std::fs::read_dir(directory.path()).expect("the directory").collect();
    assert!(left.is_empty(), "{left:?}");
    assert!(!is_named_by_a_process(directory.path()), "a demo process is still running");
}

/// Whether any process has `path` in its command line. Agents do, through their configuration file.
fn is_named_by_a_process(path: &Path) -> bool {
    let path = path.display().to_string();
    let processes = std::fs::read_dir("/proc").expect("/proc").flatten();
    processes
        .filter_map(|process| std::fs::read(process.path().join("cmdline")).ok())
        .any(|cmdline| String::from_utf8_lossy(&cmdline).contains(&path))
}

#[test]
fn invalid_arguments_are_refused_before_anything_is_created() {
    let directory = tempfile::tempdir().expect("a directory");
    let deep = directory.path().join("d".repeat(100)).display().to_string();
    let cases: [(&[&str], i32, &str); 4] = [
        (&["--nodes", "0"], 2, "0"),
        (&["--out", "/"], 2, "exists"),
        (&["--out", &deep], 2, "shorter"),
        (&["--old", "/nowhere", "--new", "/tmp", "--trial", "true"], 4, "/nowhere"),
    ];
    for (arguments, code, word) in cases {
        let output = demo(directory.path(), arguments);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {stderr}");
        assert!(stderr.contains(word), "{arguments:?}: {stderr}");
        assert_eq!(std::fs::read_dir(directory.path()).expect("the directory").count(), 0);
    }
}

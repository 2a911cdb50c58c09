//! Tests that the service shim survives an unwritable standard error.

use std::fs::File;
use std::process::{Command, Stdio};

use crate::support::SWELL;

/// Runs `swell exec-service` with standard error on `/dev/full`. The missing record folder provokes a warning.
fn exit_code(args: &[&str]) -> Option<i32> {
    let full = File::options().write(true).open("/dev/full").expect("Linux has it");
    let mut command = Command::new(SWELL);
    command.arg("exec-service").args(args).env("SWELL_PROCESS_RECORDS", "/missing/folder");
    command.stdin(Stdio::null()).stderr(full).status().expect("swell runs").code()
}

#[test]
fn service_runs_when_stderr_is_full() {
    assert_eq!(exit_code(&["--", "sh", "-c", "exit 7"]), Some(7));
    assert_eq!(exit_code(&["--keep", "--", "sh", "-c", "exit 7"]), Some(7));
    assert_eq!(exit_code(&["--", "/missing/program"]), Some(127));
}

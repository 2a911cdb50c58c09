//! Processes by their ids, and the rights of this one.

use rustix::process::{Pid, Signal, geteuid, kill_process};

use super::{read, until};

/// One that has ended and is not reaped yet does not count.
pub(crate) fn is_running(pid: u32) -> bool {
    let stat = read(format!("/proc/{pid}/stat"));
    !stat.is_empty() && !stat.contains(") Z ")
}

#[track_caller]
pub(crate) fn until_gone(pid: u32) {
    until(&format!("the end of process {pid}"), || !is_running(pid));
}

#[track_caller]
pub(crate) fn signal(pid: u32, signal: Signal) {
    kill_process(Pid::from_raw(pid.cast_signed()).expect("a process id"), signal).expect("signalled");
}

/// For a test that is marked `#[ignore = "needs root"]`.
#[track_caller]
pub(crate) fn assert_root() {
    assert!(geteuid().is_root(), "this test needs root");
}

//! A process's identity: one word, `PID.START.BOOT`, that stays unique when its pid is used again.
//!
//! Containers, firewall tables and folders of secrets carry their owner's identity in their names. So any process can
//! tell which of them a killed owner has abandoned.

use std::io;

use rustix::process::{Pid, getpid};

use super::proc;

/// Returns the identity of a process, or `None` if it has ended.
pub(super) fn identity(pid: Pid) -> Option<String> {
    let stat = proc::stat(pid).filter(|stat| !stat.zombie)?;
    Some(format!("{}.{:x}.{:.6}", pid.as_raw_nonzero(), stat.started_ticks, proc::boot_id().ok()?))
}

pub(super) fn own_identity() -> io::Result<String> {
    identity(getpid()).ok_or_else(|| io::Error::other("/proc shows no entry of this process"))
}

/// Returns whether the process with this identity still runs.
pub(super) fn is_alive(owner: &str) -> bool {
    let pid = owner.split_once('.').and_then(|(pid, _)| pid.parse().ok()).filter(|pid| *pid > 0);
    pid.and_then(Pid::from_raw).and_then(identity).is_some_and(|current| current == owner)
}

/// Returns the start time in an identity, which orders those of one boot by their age.
pub(super) fn started_ticks(owner: &str) -> Option<u64> {
    u64::from_str_radix(owner.split('.').nth(1)?, 16).ok()
}

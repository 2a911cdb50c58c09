//! Reads process information from /proc, without caching.

use crate::directory::readable_entries;
use rustix::param::clock_ticks_per_second;
use rustix::process::Pid;
use rustix::time::{ClockId, clock_gettime};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read};
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use std::time::Duration;

/// Read limit in bytes; stat and status have a few hundred.
const FILE_MAX: u64 = 64 * 1024;
const FILE_USUAL_BYTES: usize = 4 * 1024;
pub(super) const GROUP_MEMBERS_MAX: usize = 1_024;

/// The fields of /proc/PID/stat that matter here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ProcessStat {
    /// Ended and not reaped yet.
    pub(super) zombie: bool,
    pub(super) parent: i32,
    /// Process group.
    pub(super) group: i32,
    /// Start time in clock ticks since boot. With the pid it identifies a process uniquely.
    pub(super) started_ticks: u64,
}

/// The state of a process, `None` when it does not exist.
pub(super) fn stat(pid: Pid) -> Option<ProcessStat> {
    // QEMU shows an emulated process a start time of its own making in /proc/PID/stat, but not here.
    parse_stat(&read_bounded(Path::new(&format!("/proc/{0}/task/{0}/stat", pid.as_raw_nonzero()))).ok()?)
}

fn parse_stat(text: &str) -> Option<ProcessStat> {
    // The second field is the program's name in parentheses and may itself hold blanks and parentheses.
    let (_, fields) = text.rsplit_once(')')?;
    let fields: Vec<&str> = fields.split_ascii_whitespace().collect();
    Some(ProcessStat {
        zombie: matches!(*fields.first()?, "Z" | "X"),
        parent: fields.get(1)?.parse().ok()?,
        group: fields.get(2)?.parse().ok()?,
        started_ticks: fields.get(19)?.parse().ok()?,
    })
}

/// Whether the process exists, and has not ended.
pub fn is_running(pid: Pid) -> bool {
    stat(pid).is_some_and(|stat| !stat.zombie)
}

/// How long the process has been running, to a hundredth of a second.
pub fn age(pid: Pid) -> Option<Duration> {
    let started_ms = stat(pid).filter(|stat| !stat.zombie)?.started_ticks * 1000 / clock_ticks_per_second();
    let since_boot = Duration::try_from(clock_gettime(ClockId::Boottime)).ok()?;
    Some(since_boot.saturating_sub(Duration::from_millis(started_ms)))
}

pub fn parent(pid: Pid) -> Option<Pid> {
    Pid::from_raw(stat(pid)?.parent)
}

/// Whether the process is in this one's pid namespace, and so not in a container of this machine.
pub fn shares_namespace(pid: Pid) -> bool {
    // It has an id in each namespace that it is nested in. Unlike `ns/pid`, this can be read of any process.
    let depth = |pid| status_field(pid, "NSpid:").map(|ids| ids.split_whitespace().count());
    depth(pid) == depth(rustix::process::getpid())
}

fn status_field(pid: Pid, field: &str) -> Option<String> {
    let status = read_bounded(Path::new(&format!("/proc/{}/status", pid.as_raw_nonzero()))).ok()?;
    status.lines().find_map(|line| line.strip_prefix(field)).map(str::to_owned)
}

/// The real user id of a process that has not ended.
pub fn user_of(pid: Pid) -> Option<u32> {
    if !is_running(pid) {
        return None;
    }
    status_field(pid, "Uid:")?.split_whitespace().next()?.parse().ok()
}

/// Identifies the current boot, from which start times are counted.
pub fn boot_id() -> io::Result<String> {
    Ok(read_bounded(Path::new("/proc/sys/kernel/random/boot_id"))?.trim().to_owned())
}

/// The processes of a group that still run, at most [`GROUP_MEMBERS_MAX`] of them.
pub(super) fn group_members(group: Pid) -> Vec<Pid> {
    let raw = group.as_raw_nonzero().get();
    all_processes()
        .filter(|pid| stat(*pid).is_some_and(|stat| stat.group == raw && !stat.zombie))
        .take(GROUP_MEMBERS_MAX)
        .collect()
}

/// All live descendants of a process, parents first.
pub(super) fn descendants(ancestor: Pid) -> Vec<(Pid, ProcessStat)> {
    let mut rest: Vec<(Pid, ProcessStat)> =
        all_processes().filter_map(|pid| Some((pid, stat(pid)?))).filter(|(_, stat)| !stat.zombie).collect();
    let mut found = Vec::new();
    let mut parents = BTreeSet::from([ancestor.as_raw_nonzero().get()]);
    while !parents.is_empty() {
        let (children, others) = rest.into_iter().partition(|(_, stat)| parents.contains(&stat.parent));
        rest = others;
        let children: Vec<(Pid, ProcessStat)> = children;
        parents = children.iter().map(|(pid, _)| pid.as_raw_nonzero().get()).collect();
        found.extend(children);
    }
    found
}

/// The program and arguments of a process, as it was started.
pub fn command_line(pid: Pid) -> Vec<String> {
    let text =
        read_bounded(Path::new(&format!("/proc/{}/cmdline", pid.as_raw_nonzero()))).unwrap_or_default();
    text.split_terminator('\0').map(str::to_owned).collect()
}

/// A variable of the environment that a process was started with, if this user may read that.
pub(super) fn variable(pid: Pid, name: &str) -> Option<OsString> {
    let environment = fs::read(format!("/proc/{}/environ", pid.as_raw_nonzero())).ok()?;
    let prefix = format!("{name}=");
    let mut entries = environment.split(|byte| *byte == 0);
    let value = entries.find_map(|entry| entry.strip_prefix(prefix.as_bytes()))?;
    Some(OsString::from_vec(value.to_vec()))
}

pub fn all_processes() -> impl Iterator<Item = Pid> {
    let entries = readable_entries("/proc");
    entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?))
}

/// A process's short name.
pub(super) fn command_name(pid: Pid) -> Option<String> {
    let name = read_bounded(Path::new(&format!("/proc/{}/comm", pid.as_raw_nonzero()))).ok()?;
    Some(name.trim_end().to_owned())
}

/// Resident memory of a process in bytes, `None` when it does not exist.
#[must_use]
pub fn resident_bytes(pid: u32) -> Option<u64> {
    let status = read_bounded(Path::new(&format!("/proc/{pid}/status"))).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kibibytes.checked_mul(1_024)
}

/// Returns a process's memory in bytes. This is cheap, but counts shared pages for each process. Pages of files are
/// left out, since the kernel can drop them.
pub fn resident(pid: i32) -> Option<u64> {
    sum_of_fields(pid, "status", ["RssAnon:", "RssShmem:"])
}

/// Like [`resident`], but divides shared pages among their users, for which the kernel walks the page tables.
pub fn proportional(pid: i32) -> Option<u64> {
    sum_of_fields(pid, "smaps_rollup", ["Pss_Anon:", "Pss_Shmem:"]).or_else(|| resident(pid))
}

fn sum_of_fields(pid: i32, file: &str, fields: [&str; 2]) -> Option<u64> {
    let text = read_bounded(Path::new(&format!("/proc/{pid}/{file}"))).ok()?;
    let bytes = |field| {
        let value = text.lines().find_map(|line| line.strip_prefix(field))?;
        value.strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
    };
    fields.into_iter().map(bytes).sum()
}

/// Reads a small file. Invalid UTF-8 is replaced, since a process name can be any bytes.
pub fn read_bounded(path: &Path) -> io::Result<String> {
    // Such a file does not tell its size, and a buffer that grows takes a system call for each step.
    let mut bytes = Vec::with_capacity(FILE_USUAL_BYTES);
    fs::File::open(path)?.take(FILE_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy_owned(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hostile_program_name_does_not_shift_the_fields() {
        let line = "42 (a) Z 1 1 (b c) S 1 77 77 0 -1 4194560 1 0 0 0 1 2 3 4 20 0 1 0 987654 100 5 x\n";
        assert_eq!(
            parse_stat(line),
            Some(ProcessStat { zombie: false, parent: 1, group: 77, started_ticks: 987_654 })
        );
        assert_eq!(parse_stat("42 (truncated) S 1"), None);
        assert_eq!(parse_stat(""), None);
    }

    #[test]
    fn this_process_is_found_with_its_memory() {
        let own = rustix::process::getpid();
        assert!(!stat(own).expect("own stat").zombie);
        assert!(resident_bytes(std::process::id()).expect("own memory") > 100 * 1_024);
        assert!(all_processes().any(|pid| pid == own));
        assert!(!boot_id().expect("boot id").is_empty());
    }
}

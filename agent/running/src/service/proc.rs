//! Reads process information from /proc, without caching.

use crate::directory::readable_entries;
use groundswell_http::sockets::inode_of;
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

/// The fields of /proc/PID/stat that matter here. Times are in clock ticks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessStat {
    /// Ended and not reaped yet.
    pub zombie: bool,
    /// Stopped by a signal or a debugger.
    pub is_stopped: bool,
    /// Whether it is `swell-keeper`, which watches over a program where systemd does not.
    pub is_keeper: bool,
    pub parent: i32,
    /// Process group.
    pub group: i32,
    /// Start time since boot. With the pid it identifies a process uniquely.
    pub started_ticks: u64,
    pub own_time: u64,
    /// The CPU time of the children that it has reaped.
    pub reaped_time: u64,
    pub page_faults: u64,
}

impl ProcessStat {
    /// Parses the file of a process, or of one of its threads.
    pub fn parse(text: &str) -> Option<Self> {
        // The fields of proc_pid_stat(5), counted from the first after the name.
        const STATE: usize = 0;
        const PPID: usize = 1;
        const PGRP: usize = 2;
        const MINFLT: usize = 7;
        const MAJFLT: usize = 9;
        const UTIME: usize = 11;
        const STIME: usize = 12;
        const CUTIME: usize = 13;
        const CSTIME: usize = 14;
        const STARTTIME: usize = 19;

        // The name stands in parentheses, and may itself hold blanks and parentheses.
        let (name, fields) = text.rsplit_once(')')?;
        let fields: Vec<&str> = fields.split_ascii_whitespace().take(STARTTIME + 1).collect();
        let number = |index: usize| fields.get(index)?.parse::<u64>().ok();
        let state = *fields.get(STATE)?;
        Some(Self {
            zombie: matches!(state, "Z" | "X"),
            is_stopped: matches!(state, "T" | "t"),
            is_keeper: name.ends_with("(swell-keeper"),
            parent: fields.get(PPID)?.parse().ok()?,
            group: fields.get(PGRP)?.parse().ok()?,
            started_ticks: number(STARTTIME)?,
            own_time: number(UTIME)?.saturating_add(number(STIME)?),
            reaped_time: number(CUTIME)?.saturating_add(number(CSTIME)?),
            page_faults: number(MINFLT)?.saturating_add(number(MAJFLT)?),
        })
    }
}

/// The state of a process, `None` when it does not exist. Its CPU time and faults are those of its first thread.
pub(super) fn stat(pid: Pid) -> Option<ProcessStat> {
    // QEMU shows an emulated process a start time of its own making in /proc/PID/stat, but not here.
    ProcessStat::parse(&read(pid, &format!("task/{}/stat", pid.as_raw_nonzero()))?)
}

/// Reads a small file of /proc/PID.
pub(super) fn read(pid: Pid, file: &str) -> Option<String> {
    read_bounded(Path::new(&format!("/proc/{}/{file}", pid.as_raw_nonzero()))).ok()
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
    read(pid, "status")?.lines().find_map(|line| line.strip_prefix(field)).map(str::to_owned)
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
    read(pid, "cmdline").unwrap_or_default().split_terminator('\0').map(str::to_owned).collect()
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

/// Lists a process's descriptors, each with what it links to, such as `socket:[1234]`.
pub(super) fn descriptors(pid: Pid) -> impl Iterator<Item = (i32, String)> {
    readable_entries(format!("/proc/{}/fd", pid.as_raw_nonzero())).filter_map(|entry| {
        let target = fs::read_link(entry.path()).ok()?.into_os_string().into_string().ok()?;
        Some((entry.file_name().to_str()?.parse().ok()?, target))
    })
}

/// Lists the inodes of the sockets that a process has open.
pub fn open_sockets(pid: Pid) -> impl Iterator<Item = u32> {
    descriptors(pid).filter_map(|(_, target)| inode_of(&target))
}

/// A process's short name.
pub(super) fn command_name(pid: Pid) -> Option<String> {
    Some(read(pid, "comm")?.trim_end().to_owned())
}

/// Resident memory of a process in bytes, `None` when it does not exist.
#[must_use]
pub fn resident_bytes(pid: u32) -> Option<u64> {
    sum_of_fields(pid.cast_signed(), "status", &["VmRSS:"])
}

/// Returns a process's memory in bytes. This is cheap, but counts shared pages for each process. Pages of files are
/// left out, since the kernel can drop them.
pub fn resident(pid: i32) -> Option<u64> {
    sum_of_fields(pid, "status", &["RssAnon:", "RssShmem:"])
}

/// Like [`resident`], but divides shared pages among their users, for which the kernel walks the page tables.
pub fn proportional(pid: i32) -> Option<u64> {
    sum_of_fields(pid, "smaps_rollup", &["Pss_Anon:", "Pss_Shmem:"]).or_else(|| resident(pid))
}

fn sum_of_fields(pid: i32, file: &str, fields: &[&str]) -> Option<u64> {
    let text = read_bounded(Path::new(&format!("/proc/{pid}/{file}"))).ok()?;
    let bytes = |field: &&str| {
        let value = text.lines().find_map(|line| line.strip_prefix(*field))?;
        value.strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
    };
    fields.iter().map(bytes).sum()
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
        let stat = ProcessStat::parse(line).expect("a whole line");
        assert_eq!((stat.zombie, stat.parent, stat.group, stat.started_ticks), (false, 1, 77, 987_654));
        assert_eq!((stat.own_time, stat.reaped_time, stat.page_faults), (3, 7, 1));
        assert_eq!(ProcessStat::parse("42 (truncated) S 1"), None);
        assert_eq!(ProcessStat::parse(""), None);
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

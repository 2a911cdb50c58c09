//! Reads the control group of a unit or a container, in version 2 or 1.
//!
//! Version 2 has one hierarchy of groups, and version 1 has one for each controller. Each figure is looked up in
//! version 2 first.

use std::path::{Path, PathBuf};

use groundswell_protocol::measure::{ONE, Value};
use groundswell_running::directory::readable_entries;

use crate::kernel_files::{field, read};

const MOUNT: &str = "/sys/fs/cgroup";
/// The hierarchy of version 2, which is the mount point itself.
const V2: &str = "";
const CONTAINER_ID_DIGITS: usize = 64;
/// Where processes are grouped: version 2, version 2 beside 1, and version 1.
const HIERARCHIES: [&str; 4] = [V2, "unified", "systemd", "memory"];
/// Groups that are searched below a unit's own.
const SUBGROUPS_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cgroup {
    mount: PathBuf,
    /// The group's path, relative to each hierarchy.
    path: String,
}

impl Cgroup {
    /// Finds the group of a systemd unit. A unit that forks may have no main process.
    pub(super) fn of_unit(unit: &str, main: Option<u32>) -> Option<Self> {
        let Some(pid) = main else { return Self::existing(format!("system.slice/{unit}")) };
        Self::of_process(pid, |part| part.ends_with(".service"))
    }

    /// Finds the group of the container that a process is in. Engines name the group after the container's id.
    /// Without cgroups, a container stays in that of its engine.
    pub(super) fn of_container(pid: u32) -> Option<Self> {
        Self::of_process(pid, |part| {
            part.split(|letter: char| !letter.is_ascii_hexdigit()).any(|id| id.len() == CONTAINER_ID_DIGITS)
        })
    }

    fn of_process(pid: u32, is_own: impl Fn(&str) -> bool) -> Option<Self> {
        read(format!("/proc/{pid}/cgroup"))
            .lines()
            .rev()
            .find_map(|line| Self::existing(group_path(line, &is_own)?))
    }

    fn existing(path: String) -> Option<Self> {
        let group = Self { mount: MOUNT.into(), path };
        group.folder().is_some().then_some(group)
    }

    fn folder(&self) -> Option<PathBuf> {
        HIERARCHIES.iter().map(|name| self.mount.join(name).join(&self.path)).find(|folder| folder.is_dir())
    }

    fn read(&self, hierarchy: &str, file: &str) -> String {
        read(self.mount.join(hierarchy).join(&self.path).join(file))
    }

    /// Lists the processes of this group and of those below it.
    pub(super) fn members(&self) -> Vec<u32> {
        let mut folders = Vec::from_iter(self.folder());
        let mut members = Vec::new();
        for _ in 0..SUBGROUPS_MAX {
            let Some(folder) = folders.pop() else { break };
            members
                .extend(read(folder.join("cgroup.procs")).lines().filter_map(|pid| pid.parse::<u32>().ok()));
            folders.extend(subfolders(&folder));
        }
        members
    }

    /// Returns the memory in use, without the page cache, which the kernel can drop. `None` if memory is not
    /// accounted.
    pub(super) fn memory_bytes(&self) -> Option<u64> {
        let sum = |hierarchy, [own, shared]: [&str; 2]| {
            let text = self.read(hierarchy, "memory.stat");
            Some(field(&text, own)?.saturating_add(field(&text, shared).unwrap_or(0)))
        };
        sum(V2, ["anon", "shmem"]).or_else(|| sum("memory", ["total_rss", "total_shmem"]))
    }

    pub(super) fn memory_max(&self) -> Option<u64> {
        let limit = |hierarchy, file| self.read(hierarchy, file).trim().parse().ok();
        limit(V2, "memory.max").or_else(|| limit("memory", "memory.limit_in_bytes"))
    }

    /// Returns what is left of the limit. Inactive page cache counts as free. `None` without a limit.
    fn memory_free(&self) -> Option<u64> {
        let used = |hierarchy, file, cache| {
            let usage: u64 = self.read(hierarchy, file).trim().parse().ok()?;
            Some(usage.saturating_sub(field(&self.read(hierarchy, "memory.stat"), cache).unwrap_or(0)))
        };
        let used = used(V2, "memory.current", "inactive_file")
            .or_else(|| used("memory", "memory.usage_in_bytes", "total_inactive_file"));
        Some(self.memory_max()?.saturating_sub(used.unwrap_or(0)))
    }

    /// Returns the CPU limit, in millionths of a core.
    pub(super) fn cpu_max(&self) -> Option<Value> {
        if let Some(cores) = parse_cpu_limit(&self.read(V2, "cpu.max")) {
            return Some(cores);
        }
        let quota_and_period = self.read("cpu", "cpu.cfs_quota_us") + &self.read("cpu", "cpu.cfs_period_us");
        parse_cpu_limit(&quota_and_period)
    }
}

/// Parses `QUOTA PERIOD` as millionths of a core. Without a limit, the quota is `max` or -1.
fn parse_cpu_limit(text: &str) -> Option<Value> {
    let mut words = text.split_ascii_whitespace();
    let quota: Value = words.next()?.parse().ok()?;
    let period: Value = words.next()?.parse().ok()?;
    if quota <= 0 {
        return None;
    }
    quota.saturating_mul(ONE).checked_div(period)
}

/// The limit and what is free of it, in bytes, if the agent itself runs in a container that has one.
pub fn container_memory() -> Option<(u64, u64)> {
    let root = Cgroup { mount: MOUNT.into(), path: String::new() };
    Some((root.memory_max()?, root.memory_free()?))
}

fn subfolders(folder: &Path) -> impl Iterator<Item = PathBuf> {
    readable_entries(folder)
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
}

/// The path in a line of /proc/PID/cgroup, up to its last part that `is_own`. A program may make groups below that.
fn group_path(line: &str, is_own: impl Fn(&str) -> bool) -> Option<String> {
    let parts: Vec<&str> = line.splitn(3, ':').nth(2)?.split('/').filter(|part| !part.is_empty()).collect();
    let last = parts.iter().rposition(|part| is_own(part))?;
    Some(parts[..=last].join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(mount: &Path, files: &[(&str, &str)]) -> Cgroup {
        for (file, text) in files {
            std::fs::create_dir_all(mount.join(file).parent().unwrap()).unwrap();
            std::fs::write(mount.join(file), text).unwrap();
        }
        Cgroup { mount: mount.to_owned(), path: "a.service".to_owned() }
    }

    #[test]
    fn both_versions_give_members_limits_and_memory_without_the_cache() {
        let [one, two] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let second = [
            ("a.service/cgroup.procs", "7\n"),
            ("a.service/worker/cgroup.procs", "8\n"),
            ("a.service/memory.stat", "anon 100\nfile 9000\nanon_thp 50\nshmem 20\ninactive_file 900\n"),
            ("a.service/memory.current", "1000\n"),
            ("a.service/memory.max", "4096\n"),
            ("a.service/cpu.max", "50000 100000\n"),
        ];
        let first = [
            ("systemd/a.service/cgroup.procs", "7\n8\n"),
            (
                "memory/a.service/memory.stat",
                "rss 1\ntotal_cache 9000\ntotal_rss 100\ntotal_shmem 20\ntotal_inactive_file 900\n",
            ),
            ("memory/a.service/memory.usage_in_bytes", "1000\n"),
            ("memory/a.service/memory.limit_in_bytes", "4096\n"),
            ("cpu/a.service/cpu.cfs_quota_us", "50000\n"),
            ("cpu/a.service/cpu.cfs_period_us", "100000\n"),
        ];
        for group in [group(one.path(), &first), group(two.path(), &second)] {
            assert_eq!(group.members(), [7, 8]);
            assert_eq!((group.memory_bytes(), group.memory_max()), (Some(120), Some(4096)));
            assert_eq!(group.memory_free(), Some(3996));
            assert_eq!(group.cpu_max(), Some(ONE / 2));
        }
        let free =
            group(two.path(), &[("a.service/memory.max", "max\n"), ("a.service/cpu.max", "max 100000\n")]);
        assert_eq!((free.memory_max(), free.memory_free(), free.cpu_max()), (None, None, None));
    }

    #[test]
    fn a_process_in_a_subgroup_belongs_to_its_unit() {
        let unit = |line| group_path(line, |part| part.ends_with(".service"));
        assert_eq!(unit("0::/system.slice/db.service/payload").as_deref(), Some("system.slice/db.service"));
        assert_eq!(unit("3:cpuset:/"), None);
    }
}

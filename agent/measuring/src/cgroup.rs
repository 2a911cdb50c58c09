//! Reads the control group of a unit or a container, in version 2 or 1.

use std::path::{Path, PathBuf};

use groundswell_protocol::measure::{ONE, Value};

use crate::kernel_files::{field, read};

const MOUNT: &str = "/sys/fs/cgroup";
/// Where processes are grouped: version 2, version 2 beside 1, and version 1.
const HIERARCHIES: [&str; 4] = ["", "unified", "systemd", "memory"];
/// Groups that are searched below a unit's own.
const SUBGROUPS_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cgroup {
    mount: PathBuf,
    /// Relative to each hierarchy.
    path: String,
}

impl Cgroup {
    /// A unit that forks may have no main process.
    pub(super) fn of_unit(unit: &str, main: Option<u32>) -> Option<Self> {
        let Some(pid) = main else { return Self::existing(format!("system.slice/{unit}")) };
        Self::of_process(pid, |part| part.ends_with(".service"))
    }

    /// Engines name the group after the container's id. Without cgroups, a container stays in that of its engine.
    pub(super) fn of_container(pid: u32) -> Option<Self> {
        Self::of_process(pid, |part| {
            part.split(|letter: char| !letter.is_ascii_hexdigit()).any(|id| id.len() == 64)
        })
    }

    fn of_process(pid: u32, is_own: impl Fn(&str) -> bool) -> Option<Self> {
        read(format!("/proc/{pid}/cgroup")).lines().rev().find_map(|line| Self::existing(cut(line, &is_own)?))
    }

    fn existing(path: String) -> Option<Self> {
        Some(Self { mount: MOUNT.into(), path }).filter(|group| group.folder().is_some())
    }

    fn folder(&self) -> Option<PathBuf> {
        HIERARCHIES.iter().map(|name| self.mount.join(name).join(&self.path)).find(|folder| folder.is_dir())
    }

    fn read(&self, hierarchy: &str, file: &str) -> String {
        read(self.mount.join(hierarchy).join(&self.path).join(file))
    }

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

    /// Without the page cache, which the kernel can drop. `None` if memory is not accounted.
    pub(super) fn memory_bytes(&self) -> Option<u64> {
        let sum = |hierarchy, [own, shared]: [&str; 2]| {
            let text = self.read(hierarchy, "memory.stat");
            Some(field(&text, own)?.saturating_add(field(&text, shared).unwrap_or(0)))
        };
        sum("", ["anon", "shmem"]).or_else(|| sum("memory", ["total_rss", "total_shmem"]))
    }

    pub(super) fn memory_max(&self) -> Option<u64> {
        let limit = |hierarchy, file| self.read(hierarchy, file).trim().parse().ok();
        limit("", "memory.max").or_else(|| limit("memory", "memory.limit_in_bytes"))
    }

    /// Inactive page cache counts as free. `None` without a limit.
    fn memory_free(&self) -> Option<u64> {
        let used = |hierarchy, file, cache| {
            let all: u64 = self.read(hierarchy, file).trim().parse().ok()?;
            Some(all.saturating_sub(field(&self.read(hierarchy, "memory.stat"), cache).unwrap_or(0)))
        };
        let used = used("", "memory.current", "inactive_file")
            .or_else(|| used("memory", "memory.usage_in_bytes", "total_inactive_file"));
        Some(self.memory_max()?.saturating_sub(used.unwrap_or(0)))
    }

    /// In millionths of a core.
    pub(super) fn cpu_max(&self) -> Option<Value> {
        let cores = |text: String| {
            let mut numbers = text.split_ascii_whitespace().map(|word| word.parse::<Value>().ok());
            let quota = numbers.next()?.filter(|quota| *quota > 0)?;
            quota.saturating_mul(ONE).checked_div(numbers.next()??)
        };
        cores(self.read("", "cpu.max"))
            .or_else(|| cores(self.read("cpu", "cpu.cfs_quota_us") + &self.read("cpu", "cpu.cfs_period_us")))
    }
}

/// The limit and what is free of it, in bytes, if the agent itself runs in a container that has one.
pub fn container_memory() -> Option<(u64, u64)> {
    let root = Cgroup { mount: MOUNT.into(), path: String::new() };
    Some((root.memory_max()?, root.memory_free()?))
}

fn subfolders(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = folder.read_dir().into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
}

/// The path in a line of /proc/PID/cgroup, up to its last part that `is_own`. A program may make groups below that.
fn cut(line: &str, is_own: impl Fn(&str) -> bool) -> Option<String> {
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
        let unit = |line| cut(line, |part| part.ends_with(".service"));
        assert_eq!(unit("0::/system.slice/db.service/payload").as_deref(), Some("system.slice/db.service"));
        assert_eq!(unit("3:cpuset:/"), None);
    }
}

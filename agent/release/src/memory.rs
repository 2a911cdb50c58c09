//! Estimates the memory needed to make a delta, and reads the available memory from `/proc`, cgroups and rlimits. This
//! is checked up front because a failed allocation aborts the process.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};

use groundswell_delta::{
    Effort, Entry, EntryKind, Options, ReadAt, ReadTree, Tree, WINDOW_BYTES_MAX, is_streamed,
};
use rustix::process::{Resource, getrlimit};

/// Compressors' tables and buffers.
const BASE_BYTES: u64 = 32 << 20;
/// Small files are compared in groups of up to this size.
const GROUP_BYTES: u64 = 8 << 20;
/// Archives are diffed decompressed; this is their typical expansion.
const EXPANSION_FACTOR: u64 = 4;
/// Address space reserved per thread: an allocator arena and a stack.
const THREAD_BYTES: u64 = 66 << 20;
const THREADS_WHEN_LIMITED: usize = 2;
/// How xz, zstd and Debian packages begin, whose compressors have large dictionaries.
const LARGE_DICTIONARY_MAGICS: &[&[u8]] = &[b"\xfd7zXZ", b"\x28\xb5\x2f\xfd", b"!<arch>\ndebian"];
/// How gzip and zip files begin.
const DEFLATE_MAGICS: &[&[u8]] = &[b"\x1f\x8b", b"PK\x03\x04"];
const MAGIC_BYTES_MAX: usize = 14;

/// Inputs to the estimate. Files are diffed one at a time, so the largest one counts.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiffWorkload {
    bytes: u64,
    /// Whether a compressor with a large dictionary may have to run.
    recompresses: bool,
}

impl DiffWorkload {
    pub fn of_file(old_bytes: u64, new: &impl ReadAt) -> Self {
        if is_streamed(new) {
            return Self { bytes: GROUP_BYTES, recompresses: false };
        }
        let mut head = [0; MAGIC_BYTES_MAX];
        let has_head = new.read_exact_at(&mut head, 0).is_ok();
        let begins = |magics: &[&[u8]]| has_head && magics.iter().any(|magic| head.starts_with(magic));
        let recompresses = begins(LARGE_DICTIONARY_MAGICS);
        let expansion = if recompresses || begins(DEFLATE_MAGICS) { EXPANSION_FACTOR } else { 1 };
        Self { bytes: old_bytes.max(new.size()).saturating_mul(expansion), recompresses }
    }

    /// Measures the files of `new` whose content `old` does not have.
    pub fn of_trees(old: &Tree, new: &Tree, new_files: &impl ReadTree) -> Self {
        let content = |entry: &Entry| match entry.kind {
            EntryKind::File { digest, bytes, .. } => Some((digest, bytes)),
            _ => None,
        };
        let known: HashSet<_> = old.entries().iter().filter_map(content).collect();
        let mut most = Self::default();
        let mut changed = 0;
        for entry in new.entries() {
            let Some((_, bytes)) = content(entry).filter(|file| !known.contains(file)) else { continue };
            changed += bytes;
            // Read errors are reported later, by the diff.
            let Ok(file) = new_files.open(&entry.path) else { continue };
            let old_bytes = old.get(&entry.path).and_then(content).map_or(0, |(_, bytes)| bytes);
            let workload = Self::of_file(old_bytes, &file);
            most.bytes = most.bytes.max(workload.bytes);
            most.recompresses |= workload.recompresses;
        }
        Self { bytes: most.bytes.max(changed.min(GROUP_BYTES)), ..most }
    }

    pub fn estimated_peak_bytes(self, options: &Options) -> u64 {
        let bytes_per_input_byte = match options.effort {
            Effort::Best => 8,
            Effort::Fast => 6,
        };
        let compressor = if self.recompresses { options.container_memory_bytes } else { 0 };
        let compressor = compressor.min(groundswell_delta::CONTAINER_MEMORY_BYTES);
        BASE_BYTES + bytes_per_input_byte * self.bytes.min(WINDOW_BYTES_MAX.into()) + compressor
    }
}

/// Threads for making a delta: one per CPU, but fewer if address space is limited.
pub fn threads() -> usize {
    let most = getrlimit(Resource::As).current.map_or(usize::MAX, |_| THREADS_WHEN_LIMITED);
    std::thread::available_parallelism().map_or(1, usize::from).min(most)
}

/// Bytes that this process can still allocate; `u64::MAX` if no limit is known.
pub fn available() -> u64 {
    let [space, data] = [Resource::As, Resource::Data].map(|resource| getrlimit(resource).current);
    available_by(space, data, &|path| fs::read_to_string(path).ok())
}

pub fn describe_shortage(need: u64, free: u64) -> String {
    format!("it needs about {} MiB of memory, and {} MiB are available", need.div_ceil(1 << 20), free >> 20)
}

/// Reads a file of the kernel's. Tests replace it.
type ReadFile<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// Returns what the tightest limit leaves: the machine's memory, the two rlimits, or any cgroup above this process.
fn available_by(address_space_limit: Option<u64>, data_limit: Option<u64>, read: ReadFile<'_>) -> u64 {
    let proc_bytes = |path: &str, name: &str| read_number(read, Path::new(path), name).map(|kib| kib << 10);
    let used_bytes = |name| proc_bytes("/proc/self/status", name).unwrap_or(0);

    let mut available = proc_bytes("/proc/meminfo", "MemAvailable:").unwrap_or(u64::MAX);
    if let Some(limit) = address_space_limit {
        let reserved = used_bytes("VmSize:") + THREADS_WHEN_LIMITED as u64 * THREAD_BYTES;
        available = available.min(limit.saturating_sub(reserved));
    }
    if let Some(limit) = data_limit {
        available = available.min(limit.saturating_sub(used_bytes("VmData:")));
    }

    let free = own_groups(read).into_iter().filter_map(|(folder, layout)| layout.free_bytes(&folder, read));
    free.fold(available, u64::min)
}

/// Returns the lowest limit of this process's control group and those above it.
pub fn cap() -> Option<u64> {
    cap_by(&|path| fs::read_to_string(path).ok())
}

fn cap_by(read: ReadFile<'_>) -> Option<u64> {
    let files = own_groups(read).into_iter().map(|(folder, layout)| folder.join(layout.limit_file));
    files.filter_map(|file| read_number(read, &file, "")).min()
}

/// Returns the folders of this process's control group and those above it.
fn own_groups(read: ReadFile<'_>) -> Vec<(PathBuf, &'static CgroupLayout)> {
    let mut groups = Vec::new();
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (own_group, layout) = if let Some(group) = line.strip_prefix("0::/") {
            (group, &CGROUP_V2)
        } else if let Some((_, group)) = line.split_once(":memory:/") {
            (group, &CGROUP_V1)
        } else {
            continue;
        };
        for group in Path::new(own_group).ancestors() {
            groups.push((Path::new(layout.root).join(group), layout));
        }
    }
    groups
}

/// Reads the number that follows `prefix` at the start of a line.
fn read_number(read: ReadFile<'_>, path: &Path, prefix: &str) -> Option<u64> {
    let text = read(path)?;
    let mut values = text.lines().filter_map(|line| line.strip_prefix(prefix));
    values.find_map(|value| value.split_whitespace().next()?.parse().ok())
}

/// Where one version of cgroups shows a group's memory.
struct CgroupLayout {
    root: &'static str,
    limit_file: &'static str,
    usage_file: &'static str,
    /// How the lines of `memory.stat` begin that count the page cache.
    cache_lines: [&'static str; 2],
}

const CGROUP_V1: CgroupLayout = CgroupLayout {
    root: "/sys/fs/cgroup/memory",
    limit_file: "memory.limit_in_bytes",
    usage_file: "memory.usage_in_bytes",
    cache_lines: ["total_active_file ", "total_inactive_file "],
};
const CGROUP_V2: CgroupLayout = CgroupLayout {
    root: "/sys/fs/cgroup",
    limit_file: "memory.max",
    usage_file: "memory.current",
    cache_lines: ["active_file ", "inactive_file "],
};

impl CgroupLayout {
    /// Returns what the group's limit leaves, or `None` if it has no limit.
    fn free_bytes(&self, folder: &Path, read: ReadFile<'_>) -> Option<u64> {
        let number = |file: &str, prefix: &str| read_number(read, &folder.join(file), prefix);
        let limit = number(self.limit_file, "")?;
        let used = number(self.usage_file, "").unwrap_or(0);
        // The page cache counts as used, but can be reclaimed.
        let cached: u64 = self.cache_lines.iter().filter_map(|line| number("memory.stat", line)).sum();
        Some(limit.saturating_sub(used.saturating_sub(cached)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cap_above_the_own_group_is_found_in_either_version_of_cgroups() {
        for (line, file) in [("0::/a/b", "a/memory.max"), ("4:memory:/a/b", "memory/a/memory.limit_in_bytes")]
        {
            let read = |path: &Path| {
                if path == Path::new("/proc/self/cgroup") {
                    return Some(line.to_owned());
                }
                Some(if path.ends_with(file) { "700" } else { "max" }.to_owned())
            };
            assert_eq!(cap_by(&read), Some(700));
        }
    }

    #[test]
    fn available_memory_is_the_tightest_limit() {
        let with = |space, group: &str| {
            let files = [
                ("/proc/meminfo", "MemTotal: 99 kB\nMemAvailable:  9 kB"),
                ("/proc/self/status", "VmSize:\t1 kB"),
                ("/proc/self/cgroup", group),
                ("/sys/fs/cgroup/a/b/memory.max", "max"),
                ("/sys/fs/cgroup/a/memory.max", "1000"),
                ("/sys/fs/cgroup/a/memory.current", "900"),
                ("/sys/fs/cgroup/a/memory.stat", "inactive_file 300\nactive_file 200"),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "700"),
            ];
            let read = |path: &Path| {
                files.iter().find(|file| Path::new(file.0) == path).map(|file| file.1.to_owned())
            };
            available_by(space, None, &read)
        };
        assert_eq!(with(None, ""), 9 << 10);
        assert_eq!(with(None, "0::/a/b"), 600);
        assert_eq!(with(None, "4:memory:/docker/x"), 700);
        assert_eq!(with(Some(2 * THREAD_BYTES + 1030), "0::/a/b"), 6);
    }
}

//! Estimates the memory needed to make a delta, and reads the available memory from `/proc`, cgroups and rlimits. This
//! is checked up front because a failed allocation aborts the process.

use std::collections::HashSet;
use std::fs;
use std::path::Path;

use groundswell_delta::{Effort, Entry, EntryKind, Options, ReadAt, ReadTree, Tree, WINDOW_BYTES_MAX};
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

/// Inputs to the estimate. Files are diffed one at a time, so the largest one counts.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiffWorkload {
    bytes: u64,
    /// Whether a compressor with a large dictionary may have to run.
    recompresses: bool,
}

impl DiffWorkload {
    pub fn of_file(old_bytes: u64, new: &impl ReadAt) -> Self {
        let mut head = [0; 14];
        let read = new.read_exact_at(&mut head, 0).is_ok();
        let begins = |magics: &[&[u8]]| read && magics.iter().any(|magic| head.starts_with(magic));
        let recompresses = begins(&[b"\xfd7zXZ", b"\x28\xb5\x2f\xfd", b"!<arch>\ndebian"]);
        let times = if recompresses || begins(&[b"\x1f\x8b", b"PK\x03\x04"]) { EXPANSION_FACTOR } else { 1 };
        Self { bytes: old_bytes.max(new.size()).saturating_mul(times), recompresses }
    }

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
            let one = Self::of_file(old.get(&entry.path).and_then(content).map_or(0, |old| old.1), &file);
            most = Self {
                bytes: most.bytes.max(one.bytes),
                recompresses: most.recompresses || one.recompresses,
            };
        }
        Self { bytes: most.bytes.max(changed.min(GROUP_BYTES)), ..most }
    }

    pub fn estimated_peak_bytes(self, options: &Options) -> u64 {
        let times = match options.effort {
            Effort::Best => 8,
            Effort::Fast => 6,
        };
        let compressor = if self.recompresses { options.container_memory_bytes } else { 0 };
        let compressor = compressor.min(groundswell_delta::CONTAINER_MEMORY_BYTES);
        BASE_BYTES + times * self.bytes.min(WINDOW_BYTES_MAX.into()) + compressor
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

fn available_by(space: Option<u64>, data: Option<u64>, read: &dyn Fn(&Path) -> Option<String>) -> u64 {
    let field = |path: &Path, name: &str| -> Option<u64> {
        read(path)?.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
    };
    let own = |name| field(Path::new("/proc/self/status"), name).unwrap_or(0) << 10;
    let mut bounds = vec![
        field(Path::new("/proc/meminfo"), "MemAvailable:").map(|kib| kib << 10),
        space.map(|limit| limit.saturating_sub(own("VmSize:") + THREADS_WHEN_LIMITED as u64 * THREAD_BYTES)),
        data.map(|limit| limit.saturating_sub(own("VmData:"))),
    ];
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (group, [root, limit, used, stat]) = if let Some(group) = line.strip_prefix("0::/") {
            (group, ["/sys/fs/cgroup", "memory.max", "memory.current", ""])
        } else if let Some((_, group)) = line.split_once(":memory:/") {
            (group, ["/sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.usage_in_bytes", "total_"])
        } else {
            continue;
        };
        for group in Path::new(group).ancestors() {
            let of = |file: &str, name: &str| field(&Path::new(root).join(group).join(file), name);
            // The page cache counts as used, but can be reclaimed.
            let cached = |list| of("memory.stat", &format!("{stat}{list}_file ")).unwrap_or(0);
            let used = of(used, "").unwrap_or(0).saturating_sub(cached("active") + cached("inactive"));
            bounds.push(of(limit, "").map(|limit| limit.saturating_sub(used)));
        }
    }
    bounds.into_iter().flatten().min().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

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

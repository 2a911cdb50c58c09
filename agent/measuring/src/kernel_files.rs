//! Reads the text files of /proc and /sys.

use std::path::Path;

use groundswell_running::service::proc;

/// Empty if it cannot be read: processes and their groups end at any time.
pub fn read(path: impl AsRef<Path>) -> String {
    proc::read_bounded(path.as_ref()).unwrap_or_default()
}

/// The number after `key` in a file of lines like `anon 4096`.
pub fn field(text: &str, key: &str) -> Option<u64> {
    let mut lines = text.lines().map(str::split_ascii_whitespace);
    lines.find_map(|mut words| (words.next()? == key).then(|| words.next()?.parse().ok())?)
}

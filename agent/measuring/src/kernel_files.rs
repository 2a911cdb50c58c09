//! Reads the text files of /proc and /sys.

use std::path::Path;

use groundswell_running::service::proc;

/// Returns a file's text, which is empty if it cannot be read: processes and their groups end at any time.
pub fn read(path: impl AsRef<Path>) -> String {
    proc::read_bounded(path.as_ref()).unwrap_or_default()
}

/// The number after `key` in a file of lines like `anon 4096`.
pub fn field(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let mut words = line.split_ascii_whitespace();
        if words.next()? != key {
            return None;
        }
        words.next()?.parse().ok()
    })
}

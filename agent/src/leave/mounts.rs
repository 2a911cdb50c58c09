//! Other file systems inside the data folder. They may be shared with other machines, so leaving changes nothing there.

use std::fs;
use std::path::{Path, PathBuf};

/// The mount points below `data`, as paths that begin with it. The folder itself may be one too.
pub(super) fn inside(data: &Path) -> Vec<PathBuf> {
    let Ok(resolved) = data.canonicalize() else { return Vec::new() };
    let table = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    below(&table, &resolved).iter().map(|point| data.join(point)).collect()
}

/// Returns the mount points in `table` that lie below `folder`, relative to it. The table writes a space as `\040`.
fn below(table: &str, folder: &Path) -> Vec<PathBuf> {
    let points = table.lines().filter_map(|line| line.split(' ').nth(1));
    let points = points.map(|point| PathBuf::from(point.replace("\\040", " ")));
    points
        .filter(|point| point != folder)
        .filter_map(|point| Some(point.strip_prefix(folder).ok()?.to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mounts_inside_the_folder_count() {
        let table = "/dev/a /my\\040data ext4 rw 0 0\n/dev/b /my\\040data/state ext4 rw 0 0\n";
        assert_eq!(below(table, Path::new("/my data")), [Path::new("state")]);
        assert!(below(table, Path::new("/my data/state")).is_empty());
    }
}

//! Measures the free space of the disks that the agent and its components write to: all the time for the status
//! ([`watch()`]), and on demand for the job `check-disks` ([`check`]).

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::maintenance::{DiskView, FolderSize, Outcome};
use groundswell_config::FreeSpace;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::disk::{read_json, write_json};
use groundswell_running::service::Folders;
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, roughly};
use tokio::sync::watch;

use super::jobs::JobContext;
use super::record::summary;
use super::trend::Samples;

/// The file in the data folder that keeps the samples across restarts.
const FILE: &str = "disks.json";
const MEASURE_EVERY: Duration = Duration::from_secs(5);
/// How often a low disk is searched for its largest folder, which takes far longer than asking for free space.
const SEARCH_EVERY: Duration = Duration::from_secs(300);
/// How many entries of a folder are added up.
const ENTRIES_MAX: usize = 20_000;
/// A disk is low if it has less than both.
const LOW_PERCENT: u64 = 10;
const LOW_BYTES: u64 = 5_000_000_000;
const LOW_INODES_PERCENT: u64 = 5;

/// Returns the folders that the agent and these components write to, the data folder first.
pub(super) fn folders(context: &JobContext, components: &[ComponentName]) -> Vec<PathBuf> {
    let data = &context.data;
    let mut folders = vec![data.clone()];
    folders.extend(["blobs", "components", "snapshots", "copies"].map(|name| data.join(name)));
    for component in components {
        let Folders { state, cache, logs } = Folders::of(data, component.as_str());
        folders.extend([state.clone(), cache, logs]);
        if let Some(status) = context.statuses.get(component) {
            folders.extend(status.borrow().state_folders.iter().map(|folder| state.join(folder)));
        }
    }
    folders
}

fn device_of(path: impl AsRef<Path>) -> Option<u64> {
    path.as_ref().metadata().ok().map(|metadata| metadata.dev())
}

/// Measures each disk of `folders` once. Folders that do not exist are left out. It blocks.
fn measure<'a>(folders: impl Iterator<Item = &'a PathBuf>) -> Vec<DiskView> {
    let mut devices = BTreeSet::new();
    let mut disks = Vec::new();
    for folder in folders {
        let Some(device) = device_of(folder) else { continue };
        let is_new = devices.insert(device);
        if is_new
            && let Ok(disk) = measure_one(folder)
            && disk.bytes > 0
        {
            disks.push(disk);
        }
    }
    disks
}

fn measure_one(folder: &Path) -> io::Result<DiskView> {
    let disk = rustix::fs::statvfs(folder)?;
    Ok(DiskView {
        path: folder.display().to_string(),
        bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
        free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
        inodes: disk.f_files,
        free_inodes: disk.f_favail,
        full_in_s: None,
        largest: None,
    })
}

/// Finds which of the [`folders`] takes most of the disk, other than the data folder as a whole. It blocks.
fn largest(disk: &DiskView, folders: &[PathBuf]) -> Option<FolderSize> {
    let (data, folders) = folders.split_first()?;
    let device = device_of(&disk.path)?;
    let sizes = folders.iter().map(|folder| FolderSize {
        path: folder.display().to_string(),
        component: component_of(folder, data),
        bytes: bytes_on_device(folder, device),
    });
    sizes.max_by_key(|folder| folder.bytes)
}

/// Returns the component of a folder such as `state/NAME`. The agent's own folders lie directly in its data folder.
fn component_of(folder: &Path, data: &Path) -> Option<ComponentName> {
    let inside = folder.strip_prefix(data).ok()?;
    let name = inside.iter().nth(1)?.to_str()?;
    ComponentName::new(name).ok()
}

/// Adds up the blocks below `folder` that are on `device`. What cannot be read is left out.
fn bytes_on_device(folder: &Path, device: u64) -> u64 {
    let mut pending = vec![folder.to_owned()];
    let mut bytes = 0;
    let mut seen = 0;
    while let Some(folder) = pending.pop() {
        let Ok(entries) = std::fs::read_dir(folder) else { continue };
        for entry in entries.filter_map(Result::ok).take(ENTRIES_MAX - seen) {
            seen += 1;
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.dev() != device {
                continue;
            }
            bytes += metadata.blocks() * 512;
            if metadata.is_dir() {
                pending.push(entry.path());
            }
        }
    }
    bytes
}

fn describe(disk: &DiskView) -> String {
    format!("the disk of {} has {} of {} free", disk.path, bytes(disk.free_bytes), bytes(disk.bytes))
}

/// Says what is wrong with a disk, if anything is. `wanted` replaces the usual limit of free space.
pub(super) fn shortage(disk: &DiskView, wanted: Option<FreeSpace>) -> Option<String> {
    let least = match wanted {
        Some(FreeSpace::Bytes(bytes)) => bytes,
        Some(FreeSpace::Percent(percent)) => disk.bytes / 100 * u64::from(percent),
        None => LOW_BYTES.min(disk.bytes / 100 * LOW_PERCENT),
    };

    let problem = if let Some(left) = disk.full_in_s {
        format!("and at its pace is full in {}", roughly(left))
    } else if disk.free_bytes < least {
        format!("which is less than {}", bytes(least))
    } else if disk.free_inodes < disk.inodes / 100 * LOW_INODES_PERCENT {
        format!("but room for only {} more files", disk.free_inodes)
    } else {
        return None;
    };
    Some(format!("{}, {problem}", describe(disk)))
}

/// Performs the job `check-disks` on the agent's `own` folders and the job's `paths`. The trends are taken from
/// `known`. It blocks.
pub(super) fn check(
    own: &[PathBuf],
    paths: &[PathBuf],
    wanted: Option<FreeSpace>,
    known: &[DiskView],
) -> (Outcome, String) {
    let mut disks = measure(own.iter().chain(paths));
    for disk in &mut disks {
        let device = device_of(&disk.path);
        if let Some(known) = known.iter().find(|known| device_of(&known.path) == device) {
            disk.full_in_s = known.full_in_s;
        }
    }

    let mut problems = Vec::new();
    for path in paths {
        if let Err(error) = measure_one(path) {
            problems.push(format!("cannot measure {}: {error}", path.display()));
        }
    }
    problems.extend(disks.iter().filter_map(|disk| shortage(disk, wanted)));
    if !problems.is_empty() {
        return (Outcome::Failed, summary(&problems));
    }

    let descriptions: Vec<String> = disks.iter().map(describe).collect();
    (Outcome::Ok, summary(&descriptions))
}

/// Starts a task that measures the agent's disks and those of `paths`, until the sender of `paths` is dropped.
pub(super) fn watch(
    context: Arc<JobContext>,
    paths: watch::Receiver<Vec<PathBuf>>,
) -> watch::Receiver<Vec<DiskView>> {
    let (measured, disks) = watch::channel(Vec::new());
    tokio::spawn(measure_regularly(context, paths, measured));
    disks
}

async fn measure_regularly(
    context: Arc<JobContext>,
    mut paths: watch::Receiver<Vec<PathBuf>>,
    measured: watch::Sender<Vec<DiskView>>,
) {
    let mut samples = None;
    let mut searched_at: Option<Instant> = None;
    loop {
        let mut folders = folders(&context, &context.statuses.names());
        folders.extend(paths.borrow_and_update().iter().cloned());
        let is_search_due = searched_at.is_none_or(|at| at.elapsed() > SEARCH_EVERY);
        let round = Round {
            folders,
            file: context.data.join(FILE),
            samples: samples.take(),
            cache: if is_search_due { Vec::new() } else { measured.borrow().clone() },
        };

        if let Ok((updated, disks)) = tokio::task::spawn_blocking(move || round.run()).await {
            samples = Some(updated);
            if is_search_due {
                searched_at = Some(Instant::now());
            }
            measured.send_replace(disks);
        }

        if let Ok(Err(_closed)) = tokio::time::timeout(MEASURE_EVERY, paths.changed()).await {
            return;
        }
    }
}

/// One measurement of all disks, for a thread that may block.
struct Round {
    folders: Vec<PathBuf>,
    file: PathBuf,
    /// The samples so far, or `None` if they must be read from `file`.
    samples: Option<Samples>,
    /// Earlier measurements, whose largest folders need no new search.
    cache: Vec<DiskView>,
}

impl Round {
    fn run(self) -> (Samples, Vec<DiskView>) {
        let mut samples = self.samples.unwrap_or_else(|| read_samples(&self.file));
        let mut disks = measure(self.folders.iter());
        if samples.add(&mut disks, unix_seconds()) {
            // On a full disk the trend lasts only until a restart.
            let _ = write_json(&self.file, &samples, 0o600);
        }

        for disk in &mut disks {
            if shortage(disk, None).is_none() {
                continue;
            }
            let earlier = self.cache.iter().find(|earlier| earlier.path == disk.path);
            let cached = earlier.and_then(|earlier| earlier.largest.clone());
            disk.largest = cached.or_else(|| largest(disk, &self.folders));
        }
        (samples, disks)
    }
}

fn read_samples(file: &Path) -> Samples {
    match read_json(file) {
        Ok(Some(samples)) => samples,
        Ok(None) | Err(_) => Samples::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600;
    const GB: u64 = 1_000_000_000;

    fn disk(free_bytes: u64) -> DiskView {
        DiskView {
            path: "/d".to_owned(),
            bytes: 500 * GB,
            free_bytes,
            inodes: 0,
            free_inodes: 0,
            full_in_s: None,
            largest: None,
        }
    }

    #[test]
    fn a_disk_is_short_by_space_trend_or_files() {
        assert_eq!(shortage(&disk(6 * GB), None), None);
        for (disk, wanted, words) in [
            (disk(4 * GB), None, "has 4.00 GB of 500 GB free, which is less than 5.00 GB"),
            (disk(40 * GB), Some(FreeSpace::Percent(10)), "less than 50.0 GB"),
            (DiskView { full_in_s: Some(72 * HOUR), ..disk(40 * GB) }, None, "full in 3 days"),
            (DiskView { inodes: 1_000, free_inodes: 7, ..disk(40 * GB) }, None, "only 7 more files"),
        ] {
            assert!(shortage(&disk, wanted).unwrap().contains(words), "{words}");
        }
    }
}

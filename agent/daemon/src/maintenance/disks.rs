//! Measures free space, and foresees from its trend when a disk will be full.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::maintenance::{DiskView, FolderSize};
use groundswell_config::FreeSpace;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::disk::{read_json, write_json};
use groundswell_running::service::Folders;
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, roughly};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::jobs::Surroundings;
use super::record::summary;

/// In the data folder.
const FILE: &str = "disks.json";
const MEASURE_EVERY: Duration = Duration::from_secs(5);
/// Adding files up takes far longer than asking for free space.
const SEARCH_EVERY: Duration = Duration::from_secs(300);
const ENTRIES_MAX: usize = 20_000;
const HOUR: u64 = 3_600;
const SAMPLE_EVERY: u64 = HOUR / 4;
/// Over how long a trend is taken, and how far ahead it is believed: a runaway log, half a day, and daily growth.
const TRENDS: [(u64, u64); 3] = [(HOUR, 12 * HOUR), (12 * HOUR, 72 * HOUR), (72 * HOUR, 14 * 24 * HOUR)];
/// A disk is low if it has less than both.
const LOW_PERCENT: u64 = 10;
const LOW_BYTES: u64 = 5_000_000_000;
const LOW_INODES_PERCENT: u64 = 5;

/// Unix seconds and free bytes of each disk, oldest first.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Samples(BTreeMap<String, Vec<(u64, u64)>>);

impl Samples {
    /// Fills in the trends. Returns whether a sample was added.
    fn add(&mut self, disks: &mut [DiskView], now: u64) -> bool {
        let mut is_added = false;
        for samples in self.0.values_mut() {
            samples.retain(|(at, _)| *at <= now && now - at <= TRENDS[2].0 + 2 * SAMPLE_EVERY);
        }
        self.0.retain(|_, samples| !samples.is_empty());
        for disk in disks {
            let samples = self.0.entry(disk.path.clone()).or_default();
            disk.full_in_s = full_in(samples, now, disk.free_bytes);
            if samples.last().is_none_or(|(at, _)| now - at >= SAMPLE_EVERY) {
                samples.push((now, disk.free_bytes));
                is_added = true;
            }
        }
        is_added
    }
}

/// A trend is the slowest loss of three stretches, so that one large release or backup is none.
fn full_in(samples: &[(u64, u64)], now: u64, free: u64) -> Option<u64> {
    let by_trend = |(span, horizon): (u64, u64)| {
        let before = |thirds: u64| samples.iter().rfind(|(at, _)| at + span * thirds / 3 <= now).copied();
        let points = [before(3)?, before(2)?, before(1)?, (now, free)];
        let at_this_pace = |pair: &[(u64, u64)]| {
            let seconds = pair[1].0 - pair[0].0;
            let lost = pair[0].1.saturating_sub(pair[1].1);
            (u128::from(free) * u128::from(seconds)).checked_div(lost.into()).unwrap_or(u128::MAX)
        };
        u64::try_from(points.windows(2).map(at_this_pace).max()?).ok().filter(|left| *left <= horizon)
    };
    TRENDS.into_iter().filter_map(by_trend).min()
}

/// Those that the agent and these components write to.
pub(super) fn folders(surroundings: &Surroundings, components: &[ComponentName]) -> Vec<PathBuf> {
    let data = &surroundings.data;
    let mut folders = vec![data.clone()];
    folders.extend(["blobs", "components", "snapshots", "copies"].map(|name| data.join(name)));
    for component in components {
        let Folders { state, cache, logs } = Folders::of(data, component.as_str());
        let declared =
            surroundings.statuses.get(component).map(|status| status.borrow().state_folders.clone());
        let declared: Vec<PathBuf> = declared.iter().flatten().map(|folder| state.join(folder)).collect();
        folders.extend([state, cache, logs].into_iter().chain(declared));
    }
    folders
}

/// Each disk once. Folders that do not exist are left out. Blocks.
fn measure<'a>(folders: impl Iterator<Item = &'a PathBuf>) -> Vec<DiskView> {
    let mut seen = BTreeSet::new();
    let folders = folders.filter(|folder| folder.metadata().is_ok_and(|found| seen.insert(found.dev())));
    folders.filter_map(|folder| measure_one(folder).ok()).filter(|disk| disk.bytes > 0).collect()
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

/// Of the [`folders`] that are on the disk, other than the data folder as a whole. Blocks.
fn largest(disk: &DiskView, folders: &[PathBuf]) -> Option<FolderSize> {
    let (data, folders) = folders.split_first()?;
    let device = Path::new(&disk.path).metadata().ok()?.dev();
    let size = |folder: &PathBuf| {
        let mut waiting = vec![folder.clone()];
        let mut bytes = 0;
        let mut seen = 0;
        while let Some(next) = waiting.pop() {
            for entry in std::fs::read_dir(next).into_iter().flatten().flatten().take(ENTRIES_MAX - seen) {
                seen += 1;
                let Some(found) = entry.metadata().ok().filter(|found| found.dev() == device) else {
                    continue;
                };
                bytes += found.blocks() * 512;
                waiting.extend(found.is_dir().then(|| entry.path()));
            }
        }
        // As in `state/NAME`. The agent's own folders lie directly in its data folder.
        let name = folder.strip_prefix(data).ok().and_then(|inside| inside.iter().nth(1)?.to_str());
        FolderSize {
            path: folder.display().to_string(),
            component: name.and_then(|name| ComponentName::new(name).ok()),
            bytes,
        }
    };
    folders.iter().map(size).max_by_key(|folder| folder.bytes)
}

fn describe(disk: &DiskView) -> String {
    format!("the disk of {} has {} of {} free", disk.path, bytes(disk.free_bytes), bytes(disk.bytes))
}

/// What is wrong with a disk, if anything.
pub(super) fn shortage(disk: &DiskView, wanted: Option<FreeSpace>) -> Option<String> {
    let least = match wanted {
        Some(FreeSpace::Bytes(bytes)) => bytes,
        Some(FreeSpace::Percent(percent)) => disk.bytes / 100 * u64::from(percent),
        None => LOW_BYTES.min(disk.bytes / 100 * LOW_PERCENT),
    };
    let more = match disk.full_in_s {
        Some(left) => format!("and at its pace is full in {}", roughly(left)),
        None if disk.free_bytes < least => format!("which is less than {}", bytes(least)),
        None if disk.free_inodes < disk.inodes / 100 * LOW_INODES_PERCENT => {
            format!("but room for only {} more files", disk.free_inodes)
        }
        None => return None,
    };
    Some(format!("{}, {more}", describe(disk)))
}

/// The job `check-disks`. `known` has the trends. Blocks.
pub(super) fn check(
    own: &[PathBuf],
    paths: &[PathBuf],
    wanted: Option<FreeSpace>,
    known: &[DiskView],
) -> Result<String, String> {
    let device = |disk: &DiskView| Path::new(&disk.path).metadata().ok().map(|found| found.dev());
    let mut disks = measure(own.iter().chain(paths));
    for disk in &mut disks {
        disk.full_in_s =
            known.iter().find(|other| device(other) == device(disk)).and_then(|known| known.full_in_s);
    }
    let absent = paths
        .iter()
        .filter_map(|path| Some(format!("cannot measure {}: {}", path.display(), measure_one(path).err()?)));
    let problems: Vec<String> =
        absent.chain(disks.iter().filter_map(|disk| shortage(disk, wanted))).collect();
    match problems.is_empty() {
        true => Ok(summary(&disks.iter().map(describe).collect::<Vec<_>>())),
        false => Err(summary(&problems)),
    }
}

/// Measures the agent's disks and those of `paths`, until the sender of that is dropped.
pub(super) fn watch(
    surroundings: Arc<Surroundings>,
    mut paths: watch::Receiver<Vec<PathBuf>>,
) -> watch::Receiver<Vec<DiskView>> {
    let (measured, disks) = watch::channel(Vec::new());
    tokio::spawn(async move {
        let mut kept: Option<Samples> = None;
        let mut searched_at: Option<Instant> = None;
        loop {
            let mut folders = folders(&surroundings, &surroundings.statuses.names());
            folders.extend(paths.borrow_and_update().iter().cloned());
            let file = surroundings.data.join(FILE);
            let samples = kept.take();
            let searches = searched_at.is_none_or(|at| at.elapsed() > SEARCH_EVERY);
            let before = if searches { Vec::new() } else { measured.borrow().clone() };
            let sample = move || {
                let mut samples = samples.or_else(|| read_json(&file).ok()?).unwrap_or_default();
                let mut disks = measure(folders.iter());
                if samples.add(&mut disks, unix_seconds()) {
                    // On a full disk the trend lasts only until a restart.
                    let _ = write_json(&file, &samples, 0o600);
                }
                for disk in disks.iter_mut().filter(|disk| shortage(disk, None).is_some()) {
                    let known = before.iter().find(|known: &&DiskView| known.path == disk.path);
                    disk.largest =
                        known.and_then(|known| known.largest.clone()).or_else(|| largest(disk, &folders));
                }
                (samples, disks)
            };
            if let Ok((samples, disks)) = tokio::task::spawn_blocking(sample).await {
                kept = Some(samples);
                searched_at = if searches { Some(Instant::now()) } else { searched_at };
                measured.send_replace(disks);
            }
            if let Ok(Err(_)) = tokio::time::timeout(MEASURE_EVERY, paths.changed()).await {
                return;
            }
        }
    });
    disks
}

#[cfg(test)]
mod tests {
    use super::*;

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

    /// The hours left, as foreseen in each minute.
    fn forecasts(hours: u64, free: impl Fn(u64) -> u64) -> Vec<Option<u64>> {
        let mut samples = Samples::default();
        let forecast = |minute: u64| {
            let mut disks = [disk(free(minute))];
            samples.add(&mut disks, 1_000_000 + minute * 60);
            assert!(samples.0["/d"].len() < 300);
            disks[0].full_in_s.map(|left| (left + HOUR / 2) / HOUR)
        };
        (0..=hours * 60).map(forecast).collect()
    }

    #[test]
    fn steady_and_nightly_growth_and_a_runaway_are_foreseen() {
        assert_eq!(forecasts(13, |minute| 60 * GB - minute * GB / 60).pop(), Some(Some(47)));
        let nightly = forecasts(80, |minute| 100 * GB - minute / 1_440 * 10 * GB).pop().flatten().unwrap();
        assert!((165..=171).contains(&nightly), "{nightly}");
        let runaway = forecasts(82, |minute| 300 * GB - minute.saturating_sub(80 * 60) * GB / 2);
        assert_eq!((runaway[80 * 60], runaway[82 * 60]), (None, Some(8)));
    }

    #[test]
    fn one_large_write_and_a_daily_cycle_are_no_trend() {
        let step = forecasts(160, |minute| if minute < 80 * 60 { 300 * GB } else { 20 * GB });
        let cycle = forecasts(160, |minute| 100 * GB - minute % 1_440 * GB / 144);
        assert!(step.iter().chain(&cycle).all(Option::is_none));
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

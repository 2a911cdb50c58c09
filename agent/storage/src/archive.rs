//! The signed manifests of past releases, which the core forgets and `swell rollback` needs.
//!
//! Each is a file in `releases/COMPONENT`, named so that they sort by order. An empty file beside it says that its
//! rollout completed, and was not recalled.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use groundswell_protocol::bounds::{AUDIENCES_MAX, MANIFEST_MAX};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::time::UnixSeconds;
use groundswell_protocol::trust::manifest::{Manifest, ReleaseOrder, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::wire::codec;
use groundswell_release::disk::{parent, read_bounded, sync_directory, write_atomic};
use groundswell_release::rollback::ArchivedRelease;

/// For each component, this many completed releases are kept and as many others, which so never displace them.
const KEPT_MAX: usize = 64;
/// Beyond those, so many completed releases stay for each audience (the machines that a release selects), so that a
/// busy audience displaces no other's way back.
const KEPT_OF_AUDIENCE: usize = 4;
const QUEUE_MAX: usize = 4_096;
const RETRY_EVERY: Duration = Duration::from_secs(10);
const MANIFEST: &str = "manifest";
const COMPLETED: &str = "completed";

/// A release to be written to the archive.
#[derive(Clone, Debug)]
struct Entry {
    path: PathBuf,
    signed: SignedFact,
    completed: bool,
    is_recalled: bool,
}

/// Writes on its own thread. It compares states, so what a crash lost is written at the next start.
#[derive(Debug)]
pub struct Archive {
    data: PathBuf,
    /// The rollouts that the core keeps, as they were last queued.
    queued: BTreeMap<RolloutId, Entry>,
    queue: SyncSender<Entry>,
    thread: JoinHandle<()>,
}

impl Archive {
    pub fn start(data: &Path) -> io::Result<Self> {
        let (queue, entries) = sync_channel(QUEUE_MAX);
        let thread =
            std::thread::Builder::new().name("archive".to_owned()).spawn(move || write_loop(&entries))?;
        Ok(Self { data: data.to_owned(), queued: BTreeMap::new(), queue, thread })
    }

    /// Queues the releases that are new, or have completed or been recalled since the last call. Never blocks.
    pub fn update(&mut self, status: &Status, manifest: impl Fn(RolloutId) -> Option<SignedFact>) {
        let mut before = std::mem::take(&mut self.queued);
        for rollout in &status.rollouts {
            let id = rollout.rollout;
            let completed = rollout.ending == Some(Ending::Done);
            let is_recalled = rollout.is_recalled;
            if let Some(entry) = before.remove(&id)
                && (entry.completed, entry.is_recalled) == (completed, is_recalled)
            {
                self.queued.insert(id, entry);
                continue;
            }

            let Some(signed) = manifest(id) else { continue };
            let ReleaseOrder { epoch, sequence } = rollout.order;
            let name = format!("{epoch:010}-{sequence:020}-{id}.{MANIFEST}");
            let path = folder(&self.data, &rollout.component).join(name);
            let entry = Entry { path, signed, completed, is_recalled };
            // If the queue is full, the next call tries again.
            if self.queue.try_send(entry.clone()).is_ok() {
                self.queued.insert(id, entry);
            }
        }

        // A rollout can complete and be retired in one step.
        for ended in &status.ended {
            if ended.ending == Ending::Done
                && let Some(entry) = before.remove(&ended.rollout)
                && !entry.completed
            {
                let _ = self.queue.try_send(Entry { completed: true, ..entry });
            }
        }
    }

    /// Blocks until all is written or a write has failed.
    pub fn finish(self) {
        drop(self.queue);
        // A panic has been logged already.
        let _ = self.thread.join();
    }
}

/// A component's releases, the oldest first, without those whose files are damaged.
pub fn read(
    data: &Path,
    component: &ComponentName,
    has_tree: impl Fn(&Digest) -> bool,
) -> io::Result<Vec<ArchivedRelease>> {
    let release = |path: PathBuf| {
        let (signed, manifest) = read_manifest(&path)?;
        Some(ArchivedRelease {
            signed,
            completed: is_completed(&path),
            has_files: manifest.trees().any(|tree| has_tree(&tree)),
        })
    };
    Ok(manifests(&folder(data, component))?.into_iter().filter_map(release).collect())
}

/// A release, and when this machine heard of it and of its completion.
#[derive(Debug)]
pub struct DatedRelease {
    pub manifest: Arc<Manifest>,
    pub arrived: UnixSeconds,
    pub completed: Option<UnixSeconds>,
}

/// Returns a component's releases, the oldest first. Their files are written once, and so tell the times.
pub fn read_dated(data: &Path, component: &ComponentName) -> io::Result<Vec<DatedRelease>> {
    let release = |path: PathBuf| {
        let (_, manifest) = read_manifest(&path)?;
        let completed = written_at(&path.with_extension(COMPLETED));
        Some(DatedRelease { manifest, arrived: written_at(&path)?, completed })
    };
    Ok(manifests(&folder(data, component))?.into_iter().filter_map(release).collect())
}

fn written_at(path: &Path) -> Option<UnixSeconds> {
    let modified = fs::metadata(path).ok()?.modified().ok()?;
    Some(modified.duration_since(UNIX_EPOCH).ok()?.as_secs())
}

/// Returns an archived file's bytes, and the manifest in them.
fn read_manifest(path: &Path) -> Option<(Vec<u8>, Arc<Manifest>)> {
    let signed = read_bounded(path, 2 * MANIFEST_MAX).ok()?;
    let fact: SignedFact = codec::decode(&signed).ok()?;
    let (_, Statement::Manifest(manifest)) = Fact::read_body(&fact.body, None).ok()? else { return None };
    Some((signed, manifest))
}

/// Chooses the completed releases that may be removed. `done` has the newest first.
fn surplus(done: &[PathBuf]) -> Vec<&PathBuf> {
    if done.len() <= KEPT_MAX {
        return Vec::new();
    }
    let audiences: Vec<Option<Select>> =
        done.iter().map(|path| Some(read_manifest(path)?.1.select.clone())).collect();

    let hard_limit = KEPT_MAX + AUDIENCES_MAX * KEPT_OF_AUDIENCE;
    let mut removable = Vec::new();
    for (index, path) in done.iter().enumerate().skip(KEPT_MAX) {
        let newer = audiences[..index].iter().flatten();
        let covering = newer.filter(|newer| audiences[index].as_ref().is_none_or(|own| newer.covers(own)));
        if index >= hard_limit || covering.count() >= KEPT_OF_AUDIENCE {
            removable.push(path);
        }
    }
    removable
}

fn folder(data: &Path, component: &ComponentName) -> PathBuf {
    data.join("releases").join(component.as_str())
}

fn is_completed(manifest: &Path) -> bool {
    manifest.with_extension(COMPLETED).exists()
}

fn manifests(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        entries => entries?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?,
    };
    paths.retain(|path| path.extension().is_some_and(|extension| extension == MANIFEST));
    paths.sort();
    Ok(paths)
}

/// Writes entries in their order until the queue is closed, and retries one that fails.
fn write_loop(entries: &Receiver<Entry>) {
    let mut waiting = VecDeque::new();
    loop {
        let received = entries.recv_timeout(if waiting.is_empty() { Duration::MAX } else { RETRY_EVERY });
        let has_ended = matches!(received, Err(RecvTimeoutError::Disconnected));
        if let Ok(entry) = received
            && waiting.len() < QUEUE_MAX
        {
            waiting.push_back(entry);
        }
        while let Some(entry) = waiting.front() {
            if let Err(error) = write(entry) {
                tracing::warn!("A release is not yet archived for `swell rollback`: {error}.");
                break;
            }
            waiting.pop_front();
        }
        if has_ended {
            return;
        }
    }
}

/// Writes what the disk lacks of an entry, and prunes its folder.
fn write(Entry { path, signed, completed, is_recalled }: &Entry) -> io::Result<()> {
    let folder = parent(path);
    let bytes = codec::encode(signed);
    if !folder.exists() {
        crate::access::create_private(parent(folder))?;
        fs::create_dir_all(folder)?;
        sync_directory(parent(folder))?;
    }
    if !fs::read(path).is_ok_and(|stored| stored == bytes) {
        write_atomic(path, &bytes, 0o600).map_err(io::Error::other)?;
    }
    if *completed && !is_completed(path) {
        write_atomic(&path.with_extension(COMPLETED), &[], 0o600).map_err(io::Error::other)?;
    }
    if *is_recalled && is_completed(path) {
        fs::remove_file(path.with_extension(COMPLETED))?;
        sync_directory(folder)?;
    }
    prune(folder)
}

/// Removes a component's oldest releases beyond the limits.
fn prune(folder: &Path) -> io::Result<()> {
    let (done, others): (Vec<_>, Vec<_>) =
        manifests(folder)?.into_iter().rev().partition(|path| is_completed(path));
    for old in surplus(&done) {
        fs::remove_file(old.with_extension(COMPLETED))?;
        fs::remove_file(old)?;
    }
    others.iter().skip(KEPT_MAX).try_for_each(fs::remove_file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use groundswell_release::sample::{rollout, status};
    use groundswell_release::testing::{released, small_fleet};

    #[test]
    fn the_archive_is_bounded_and_failures_do_not_displace_a_completed_release() {
        let data = tempfile::tempdir().unwrap();
        let (keys, bundle) = small_fleet();
        let (web, signed) = released(&bundle, "web", &keys.release);
        let mut archive = Archive::start(data.path()).unwrap();
        for (sequence, ending) in
            [(1, None), (1, Some(Ending::Done))].into_iter().chain((2..70).map(|n| (n, None)))
        {
            let mut one = rollout("web", sequence);
            one.ending = ending;
            archive.update(&status(vec![one]), |_| Some(signed.clone()));
        }
        archive.finish();
        fs::write(data.path().join("releases/web/9.manifest"), "damaged").unwrap();
        let kept = read(data.path(), &web.component, |_| false).unwrap();
        assert_eq!(kept.len(), KEPT_MAX + 1);
        assert!(kept[0].completed && !kept[1].completed);
    }

    #[test]
    fn many_releases_for_one_audience_displace_none_of_another() {
        let data = tempfile::tempdir().unwrap();
        let (keys, bundle) = small_fleet();
        let (web, for_all) = released(&bundle, "web", &keys.release);
        let Ok((_, Statement::Manifest(base))) = Fact::read_body(&for_all.body, None) else {
            panic!("a manifest")
        };
        let select = Select { rings: vec!["staging".to_owned()], ..Select::default() };
        let statement = Statement::Manifest(Manifest { select, ..Manifest::clone(&base) }.into());
        let for_staging = Fact::sign(bundle.fleet(), statement, &[&keys.release]).signed;
        let mut archive = Archive::start(data.path()).unwrap();
        for sequence in 1..70 {
            let mut one = rollout("web", sequence);
            one.ending = Some(Ending::Done);
            let signed = if sequence == 1 { &for_all } else { &for_staging };
            archive.update(&status(vec![one]), |_| Some(signed.clone()));
        }
        archive.finish();
        let kept = read(data.path(), &web.component, |_| false).unwrap();
        assert_eq!((kept.len(), &kept[0].signed), (KEPT_MAX + 1, &codec::encode(&for_all)));
    }

    #[test]
    fn a_recalled_release_is_no_longer_one_to_roll_back_to() {
        let data = tempfile::tempdir().unwrap();
        let (keys, bundle) = small_fleet();
        let (web, signed) = released(&bundle, "web", &keys.release);
        let mut archive = Archive::start(data.path()).unwrap();
        for (ending, is_recalled) in [(Ending::Done, false), (Ending::Stopped, true)] {
            let mut one = rollout("web", 1);
            one.ending = Some(ending);
            one.is_recalled = is_recalled;
            archive.update(&status(vec![one]), |_| Some(signed.clone()));
        }
        archive.finish();
        assert!(!read(data.path(), &web.component, |_| false).unwrap()[0].completed);
    }
}

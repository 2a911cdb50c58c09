//! Chooses a backup in a bucket, and writes it into a folder like any other.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use groundswell_api::calls::message::{batch_items, fill_batch};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_state::copies::{CopyStore, StateCopy};
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::{ProgressDisplay, spinner};
use groundswell_terminal::prompt::print_note;
use groundswell_terminal::screen::Screen;
use jiff::Timestamp;

use super::bucket::Bucket;
use super::series::{Record, RecordName, Series};
use crate::fleet::recovery::folder::{BackupFolder, Contents};

/// How much of a backup is fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    Documents,
    All,
}

/// Fetches the newest backup, or the newest up to `at`, into the new folder `path`.
pub(crate) fn download(
    bucket: &Bucket,
    recovery: &KeyPair,
    at: Option<Timestamp>,
    extent: Extent,
    path: &Path,
    screen: Screen,
) -> Result<(BackupFolder, Contents), CliError> {
    let mut names = RecordName::list(bucket)?;
    names.retain(|name| at.is_none_or(|at| time_of(name) <= at));
    let Some(name) = names.pop() else {
        return Err(bucket.error(
            Code::NotFound,
            "it has no finished backup",
            "check the directory in the address, and any --at",
        ));
    };
    let way_out = WayOut { bucket, recovery, earlier: &names, screen };
    let Some((series, record)) = open(bucket, &name, recovery)? else {
        let why =
            format!("{} is damaged, of a newer swell, or not encrypted for this recovery key", name.object());
        return Err(bucket.error(
            Code::BadInput,
            why,
            format!("name its key with --recovery-key, or {}", way_out.advice(None)),
        ));
    };
    if at.is_none() {
        check_against_other_senders(bucket, recovery, &name, &record, &names)?;
    }
    if !screen.json {
        print_note(&format!("reading the backup of {}", time_of(&name)));
    }

    let download = Download { series, record, folder: BackupFolder::for_writing(path)?, path, way_out };
    let documents = download.fetch_documents()?;
    let history =
        serde_json::from_slice(download.document(&documents, &download.record.history)?).unwrap_or_default();
    if extent == Extent::All {
        download.fetch_data(&documents, screen)?;
    }
    let contents = Contents { history, ..download.record.contents };
    download.folder.finish(&contents)?;
    Ok((download.folder, contents))
}

fn open<'a>(
    bucket: &'a Bucket,
    name: &RecordName,
    recovery: &KeyPair,
) -> Result<Option<(Series<'a>, Record)>, CliError> {
    let Some(series) = Series::of(bucket, name, recovery)? else { return Ok(None) };
    let record = series.read_record(name)?;
    Ok(record.map(|record| (series, record)))
}

fn time_of(name: &RecordName) -> Timestamp {
    Timestamp::from_millisecond(name.unix_ms.cast_signed()).unwrap_or(Timestamp::MAX)
}

/// Refuses to choose the backup of a fleet that was only half restored, although that is the newest.
fn check_against_other_senders(
    bucket: &Bucket,
    recovery: &KeyPair,
    name: &RecordName,
    record: &Record,
    earlier: &[RecordName],
) -> Result<(), CliError> {
    let mut seen = BTreeSet::from([&name.series]);
    for other in earlier.iter().rev() {
        if !seen.insert(&other.series) {
            continue;
        }
        let Some((_, older)) = open(bucket, other, recovery)? else { continue };
        if let Some(lack) = first_lack(record, &older) {
            let why = format!("its newest backup lacks {lack}, which an earlier machine's has");
            let todo = format!(
                "choose that one with --at {}, or the newest with --at {}",
                time_of(other),
                time_of(name)
            );
            return Err(bucket.error(Code::Refused, why, todo));
        }
    }
    Ok(())
}

fn first_lack(newer: &Record, older: &Record) -> Option<String> {
    let newest_order = |record: &Record, component: &ComponentName| {
        let releases = record.contents.releases.iter().filter(|release| release.is_completed());
        releases.filter(|release| release.component == *component).map(|release| release.order).max()
    };
    let with_state = |record: &Record| -> BTreeSet<ComponentName> {
        record.copies.iter().cloned().filter_map(StateCopy::open).map(|copy| copy.head.component).collect()
    };
    for release in older.contents.releases.iter().filter(|release| release.is_completed()) {
        if newest_order(newer, &release.component).is_none() {
            return Some(release.name());
        }
    }
    for component in with_state(older).difference(&with_state(newer)) {
        // A later release may have removed the component, or its state.
        if newest_order(newer, component) <= newest_order(older, component) {
            return Some(format!("the state of {component}"));
        }
    }
    None
}

/// Finds what to take in the place of a damaged backup. Backups share packs, so the one before is often damaged too.
struct WayOut<'a> {
    bucket: &'a Bucket,
    recovery: &'a KeyPair,
    earlier: &'a [RecordName],
    screen: Screen,
}

impl WayOut<'_> {
    fn advice(&self, damaged_object: Option<String>) -> String {
        let _spinner = spinner("this backup cannot be read; checking earlier ones", self.screen);
        match self.newest_readable(damaged_object.into_iter().collect()) {
            Ok(Some(time)) => format!("add --at {time} for the newest backup that can be read"),
            Ok(None) => "use a backup elsewhere, since no earlier one here can be read".to_owned(),
            Err(error) => format!("try again, since earlier backups were not checked: {}", error.why),
        }
    }

    /// Reads each pack at most once.
    fn newest_readable(&self, mut damaged: BTreeSet<String>) -> Result<Option<Timestamp>, CliError> {
        let mut sound = BTreeSet::new();
        'backups: for name in self.earlier.iter().rev() {
            let Some((series, record)) = open(self.bucket, name, self.recovery)? else { continue };
            let packs = record.document_packs.union(&record.data_packs);
            if packs.clone().any(|pack| damaged.contains(&series.pack_object(pack))) {
                continue;
            }
            for pack in packs {
                let object = series.pack_object(pack);
                if !sound.contains(&object) && series.read_pack(pack)?.is_none() {
                    damaged.insert(object);
                    continue 'backups;
                }
                sound.insert(object);
            }
            return Ok(Some(time_of(name)));
        }
        Ok(None)
    }
}

type Documents = BTreeMap<Digest, Vec<u8>>;

struct Download<'a> {
    series: Series<'a>,
    record: Record,
    folder: BackupFolder,
    path: &'a Path,
    way_out: WayOut<'a>,
}

impl Download<'_> {
    fn fetch_documents(&self) -> Result<Documents, CliError> {
        let mut documents = Documents::new();
        for pack in &self.record.document_packs {
            let items = self.series.read_pack(pack)?.ok_or_else(|| self.damaged(pack))?;
            documents.extend(batch_items(&items).map(|(name, bytes)| (name, bytes.to_vec())));
        }
        for digest in self.record.contents.documents() {
            self.folder.add_blob(self.document(&documents, &digest)?)?;
        }
        Ok(documents)
    }

    fn document<'d>(&self, documents: &'d Documents, digest: &Digest) -> Result<&'d [u8], CliError> {
        documents.get(digest).map(Vec::as_slice).ok_or_else(|| self.incomplete())
    }

    fn fetch_data(&self, documents: &Documents, screen: Screen) -> Result<(), CliError> {
        let writing = |error: io::Error| Problem::writing(self.path, &error);
        let store = &self.folder.copies;
        let mut chunks = self.folder.all_chunks(&self.record.contents.releases)?;
        let mut arrivals = Vec::new();
        for head in &self.record.copies {
            let copy = StateCopy::open(head.clone()).ok_or_else(|| self.incomplete())?;
            let missing =
                store.begin(&copy.head, self.document(documents, &copy.head.list)?).map_err(writing)?;
            arrivals.push(Arrival { copy, missing: missing.into_iter().collect() });
        }

        let progress = ProgressDisplay::new(screen);
        for (done, pack) in self.record.data_packs.iter().enumerate() {
            progress.step("parts fetched", done as u64, self.record.data_packs.len() as u64);
            let Some(items) = self.series.read_pack(pack)? else {
                drop(progress);
                return Err(self.damaged(pack));
            };
            let mut blobs = Vec::new();
            for (name, bytes) in batch_items(&items) {
                if chunks.remove(&name).is_some() {
                    blobs.push(bytes);
                }
            }
            self.folder.add_blobs(blobs)?;
            for arrival in &mut arrivals {
                arrival.take_from(&items, store).map_err(writing)?;
            }
        }

        if !chunks.is_empty() || arrivals.iter().any(|arrival| !arrival.missing.is_empty()) {
            return Err(self.incomplete());
        }
        for arrival in &arrivals {
            store.commit(&arrival.copy).map_err(writing)?;
        }
        Ok(())
    }

    fn damaged(&self, pack: &str) -> CliError {
        let why = format!("{} is missing or damaged", self.series.pack_object(pack));
        let todo = format!(
            "{}; if the fleet still runs, delete that object, and its next backup will be complete",
            self.way_out.advice(Some(self.series.pack_object(pack)))
        );
        self.series.bucket.error(Code::BadInput, why, todo)
    }

    fn incomplete(&self) -> CliError {
        self.series.bucket.error(
            Code::BadInput,
            "the backup lacks a part of what it lists",
            self.way_out.advice(None),
        )
    }
}

/// A copy of state whose objects are being collected.
struct Arrival {
    copy: StateCopy,
    missing: BTreeSet<Digest>,
}

impl Arrival {
    fn take_from(&mut self, items: &[u8], store: &CopyStore) -> io::Result<()> {
        let mut batch = Vec::new();
        for (name, bytes) in batch_items(items) {
            if self.missing.remove(&name) {
                batch.extend(fill_batch(&[name], |_| Ok(bytes.to_vec()))?.0);
            }
        }
        if batch.is_empty() {
            return Ok(());
        }
        store.put(&self.copy.head, &batch)
    }
}

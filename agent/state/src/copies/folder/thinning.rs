//! Removes the copies that have expired, or that there is no room for. Each component keeps its newest.

use std::collections::HashSet;
use std::path::Path;
use std::sync::PoisonError;
use std::time::{Duration, Instant};
use std::{fs, io};

use groundswell_api::calls::message::decode_names;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::history::{Point, expired, next_to_thin};
use groundswell_storage::failures::optional;
use groundswell_storage::listing::paths_in;

use super::{ARRIVING, Books, Budget, CopyStore, FoundCopies, OBJECTS, Reading, VERIFIED, parse_stem};
use crate::copies::{CopyError, Head, StateCopy};
use crate::room::Disk;

/// How long a copy stays after a read. A backup on the slowest line that it allows asks again within this time.
const KEEP_READ: Duration = Duration::from_secs(900);
/// How long copies stay once their owner is no member any more.
const KEEP_RETIRED: Duration = Duration::from_secs(30 * 86_400);
/// Not even the newest copies take the last tenth of a disk, or if that is less, this much.
const RESERVE_MAX: u64 = 2 << 30;

/// Whether a copy that somebody is reading may go.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Readers {
    Spared,
    Ignored,
}

impl CopyStore {
    /// Thins the history until the disk has room for this machine to restore so much of its own state.
    pub fn leave_room_for(&self, restore_bytes: u64) -> Result<(), CopyError> {
        let mut books = self.lock();
        while Disk::of(&self.root).is_ok_and(|disk| disk.is_short(restore_bytes)) {
            if !self.thin_longest(Readers::Spared, &mut books)? {
                break;
            }
        }
        Ok(())
    }

    /// Removes the copies of machines that were retired long ago.
    pub fn remove_retired(&self, is_member: impl Fn(&NodeId) -> bool) -> io::Result<()> {
        for folder in paths_in(&self.root) {
            let Some(owner) = parse_stem(&folder) else { continue };
            // The mark's time says when the owner was first found to be no member.
            let mark = folder.join(".retired");
            match mark.metadata().and_then(|found| found.modified()) {
                Ok(_) if is_member(&owner) => fs::remove_file(mark)?,
                Ok(since) if since.elapsed().is_ok_and(|time| time > KEEP_RETIRED) => {
                    self.lock().used = None;
                    fs::remove_dir_all(folder)?;
                }
                Err(_) if !is_member(&owner) => fs::write(mark, [])?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Keeps a copy for a while, since newer ones would push it out before a slow reader has all of it.
    pub(super) fn note_reading(&self, head: &Head) {
        if !self.file(head, "head").exists() {
            return;
        }
        let reading = Reading { copy_unix_ms: head.unix_ms, at: Instant::now() };
        self.readings.lock().unwrap_or_else(PoisonError::into_inner).insert(self.folder(head), reading);
    }

    fn is_being_read(&self, head: &Head) -> bool {
        let readings = self.readings.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(reading) = readings.get(&self.folder(head)) else { return false };
        reading.copy_unix_ms == head.unix_ms && reading.at.elapsed() < KEEP_READ
    }

    /// Removes the expired copies beside the one that has `arrived`.
    pub(super) fn expire(&self, arrived: &Head, books: &mut Books) -> Result<(), CopyError> {
        let folder = self.folder(arrived);
        let copies = FoundCopies::read(&folder).copies;
        let mut has_removed = false;
        for index in expired(&points(&copies)) {
            let head = &copies[index].head;
            if head.unix_ms != arrived.unix_ms && !self.is_being_read(head) {
                fs::remove_file(self.file(head, "head"))?;
                has_removed = true;
            }
        }
        if has_removed { self.remove_unused(&folder, books) } else { Ok(()) }
    }

    /// Makes `bytes` more of a copy fit: first at the cost of its own history, then at that of others.
    pub(super) fn make_room(&self, head: &Head, bytes: u64, books: &mut Books) -> Result<(), CopyError> {
        let own = self.folder(head);
        for readers in [Readers::Spared, Readers::Ignored] {
            while self.check_space(bytes, books).is_err() && self.thin(&own, readers, books)? {}
            if self.check_space(bytes, books).is_err() && self.could_fit(head) {
                while self.check_space(bytes, books).is_err() && self.thin_longest(readers, books)? {}
            }
        }
        self.check_space(bytes, books)
    }

    /// Nobody gives up a copy for one that could not fit anyway. The estimate ignores compression.
    fn could_fit(&self, head: &Head) -> bool {
        let Some(Budget::Bytes(limit)) = self.budget else { return true };
        let others = self.component_folders().filter(|folder| *folder != self.folder(head));
        let newest = others.filter_map(|folder| FoundCopies::read(&folder).copies.pop());
        newest.map(|copy| copy.head.bytes).fold(head.bytes, u64::saturating_add) <= limit
    }

    /// Removes one copy from the longest history that can spare one. Returns whether there was any.
    fn thin_longest(&self, readers: Readers, books: &mut Books) -> Result<bool, CopyError> {
        let mut folders: Vec<_> = self.component_folders().collect();
        folders.sort_by_cached_key(|folder| std::cmp::Reverse(paths_in(folder).len()));
        for folder in folders {
            if self.thin(&folder, readers, books)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Removes the copy that a component can spare best. Returns whether there was any.
    fn thin(&self, folder: &Path, readers: Readers, books: &mut Books) -> Result<bool, CopyError> {
        let copies = FoundCopies::read(folder).copies;
        let [_, .., newest] = &copies[..] else { return Ok(false) };
        let choose = || {
            let verified = self.verified_in(folder);
            // Without a verified copy, none is known to be able to stand in for the others.
            let is_spared = |head: &Head| {
                let is_read = readers == Readers::Spared && self.is_being_read(head);
                is_read || verified.is_none_or(|unix_ms| unix_ms == head.unix_ms)
            };
            let spared: Vec<usize> =
                (0..copies.len()).filter(|index| is_spared(&copies[*index].head)).collect();
            next_to_thin(&points(&copies), &spared)
        };
        let mut chosen = choose();
        if chosen.is_none() && self.verified_in(folder) != Some(newest.head.unix_ms) {
            self.check_whole(&newest.head);
            chosen = choose();
        }
        let Some(index) = chosen else { return Ok(false) };
        fs::remove_file(self.file(&copies[index].head, "head"))?;
        self.remove_unused(folder, books)?;
        Ok(true)
    }

    /// Removes the objects and lists in a component's folder that neither a copy needs, nor the one that is arriving.
    pub(super) fn remove_unused(&self, folder: &Path, books: &mut Books) -> Result<(), CopyError> {
        let found = FoundCopies::read(folder);
        // A copy that cannot be read just now may need any of the objects.
        if !found.is_all {
            return Ok(());
        }
        let arriving = optional(fs::read(folder.join(ARRIVING)))?.unwrap_or_default();
        let mut needed: HashSet<Digest> = decode_names(&arriving).into_iter().collect();
        for copy in &found.copies {
            match self.read_list(&copy.head) {
                Ok(names) => needed.extend(names),
                Err(CopyError::DamagedList) => {}
                // Unlike damage, this may pass.
                Err(_) => return Ok(()),
            }
        }
        for object in paths_in(&folder.join(OBJECTS)) {
            if parse_stem(&object).is_some_and(|name| !needed.contains(&name)) {
                books.used = books.used.map(|used| used.saturating_sub(size(&object)));
                fs::remove_file(object)?;
            }
        }

        for path in paths_in(folder) {
            let is_kept = found.copies.iter().any(|copy| parse_stem(&path) == Some(copy.head.unix_ms));
            if path.is_file() && !is_kept && !path.ends_with(ARRIVING) && !path.ends_with(VERIFIED) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Checks that `bytes` more fit within the budget and on the disk.
    fn check_space(&self, bytes: u64, books: &mut Books) -> Result<(), CopyError> {
        let Some(budget) = self.budget else { return Ok(()) };
        let used = *books.used.get_or_insert_with(|| self.count_bytes());
        let disk = Disk::of(&self.root)?;
        let limit = match budget {
            Budget::Bytes(limit) => limit,
            Budget::HalfTheDisk => disk.total / 2,
        };
        if used.saturating_add(bytes) > limit {
            return Err(CopyError::OverBudget);
        }
        if disk.free < bytes.saturating_add(RESERVE_MAX.min(disk.total / 10)) {
            return Err(CopyError::DiskFull);
        }
        Ok(())
    }

    fn count_bytes(&self) -> u64 {
        let objects = self.component_folders().flat_map(|folder| paths_in(&folder.join(OBJECTS)));
        objects.map(|object| size(&object)).sum()
    }
}

fn points(copies: &[StateCopy]) -> Vec<Point> {
    copies.iter().map(|copy| copy.head.point()).collect()
}

fn size(path: &Path) -> u64 {
    path.metadata().map_or(0, |found| found.len())
}

//! Finds the objects that a disk has damaged, and gets them again from another place that has the copy.
//!
//! A damaged object is removed. If the newest copy needs it, its owner sends it with the next offer.

use std::fs;
use std::ops::ControlFlow;
use std::path::Path;

use groundswell_api::calls::message::encode_names;
use groundswell_protocol::digest::Digest;
use groundswell_storage::listing::paths_in;

use super::{Books, CopyStore, FoundCopies, OBJECTS, VERIFIED, read_object, write};
use crate::copies::store::{Source, TransferError, move_objects};
use crate::copies::{CopyError, Head, StateCopy};

/// So much of what a new copy shares with earlier ones is read before it counts as present. That is all of a small state.
const SAMPLE_BYTES: usize = 32 << 20;
const SAMPLE_OBJECTS: usize = 4_096;

impl CopyStore {
    /// Reads the next few of these objects, going round from copy to copy.
    pub(super) fn check_sample(&self, head: &Head, names: &[Digest], books: &mut Books) {
        let folder = self.folder(head);
        let mut sorted = names.to_vec();
        sorted.sort_unstable();
        let start = sorted.partition_point(|name| Some(name) <= books.sampled.get(&folder));
        sorted.rotate_left(start);

        let mut bytes = 0;
        for name in sorted.into_iter().take(SAMPLE_OBJECTS) {
            bytes += read_object(&self.object(head, &name)).map_or(0, |object| object.len());
            books.sampled.insert(folder.clone(), name);
            if bytes >= SAMPLE_BYTES {
                return;
            }
        }
    }

    /// Reads all of a copy, and notes it as verified if it is intact.
    pub(super) fn check_whole(&self, head: &Head) {
        let Ok(names) = self.read_list(head) else { return };
        if names.iter().all(|name| read_object(&self.object(head, name)).is_ok()) {
            self.note_verified(head);
        }
    }

    /// Returns the time of the newest copy in a component's folder that was found intact, if that is still there.
    pub(super) fn verified_in(&self, folder: &Path) -> Option<u64> {
        let unix_ms: u64 = fs::read_to_string(folder.join(VERIFIED)).ok()?.parse().ok()?;
        folder.join(format!("{unix_ms}.head")).exists().then_some(unix_ms)
    }

    fn note_verified(&self, head: &Head) {
        // Without the note, the copy is read again when that matters.
        let _ = write(&self.folder(head).join(VERIFIED), head.unix_ms.to_string().as_bytes());
    }

    /// Reads every object, and returns the copies that are no longer whole. `read` is told the size of each object, and
    /// may wait or end the work.
    pub fn scrub(&self, mut read: impl FnMut(usize) -> ControlFlow<()>) -> Vec<StateCopy> {
        let mut damaged = Vec::new();
        for folder in self.component_folders() {
            let copies = FoundCopies::read(&folder).copies;
            for object in paths_in(&folder.join(OBJECTS)) {
                if read(read_object(&object).map_or(0, |bytes| bytes.len())).is_break() {
                    return damaged;
                }
            }

            let mut books = self.lock();
            books.used = None;
            let mut newest_intact = None;
            for copy in copies.into_iter().filter(|copy| self.file(&copy.head, "head").exists()) {
                match self.read_list(&copy.head) {
                    Ok(names) if self.missing(&copy.head, &names).is_empty() => newest_intact = Some(copy),
                    Ok(_) | Err(CopyError::DamagedList) => damaged.push(copy),
                    Err(_) => {}
                }
            }
            if let Some(copy) = newest_intact {
                self.note_verified(&copy.head);
            }
        }
        damaged
    }

    /// Gets what a copy lacks from another place. What has arrived stays even if the rest fails.
    pub fn repair(&self, copy: &StateCopy, from: &dyn Source) -> Result<(), CopyError> {
        let names = match self.read_list(&copy.head) {
            Err(CopyError::DamagedList) => {
                let names = from.names(copy)?;
                write(&self.file(&copy.head, "list"), &encode_names(&names))?;
                names
            }
            names => names?,
        };
        match move_objects(copy, self.missing(&copy.head, &names), from, self, &mut drop) {
            Ok(()) => Ok(()),
            Err(TransferError::Source(error) | TransferError::Target(error)) => Err(error),
        }
    }

    /// Stops listing a copy that cannot be repaired, since nobody could restore it.
    pub fn abandon(&self, head: &Head) -> Result<(), CopyError> {
        let mut books = self.lock();
        fs::remove_file(self.file(head, "head"))?;
        self.remove_unused(&self.folder(head), &mut books)
    }
}

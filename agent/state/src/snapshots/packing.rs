//! Turns the reflinks of a complete snapshot into segments.
//!
//! A reflink is made at once, which keeps a service's pause short. But it comes to hold every block that is overwritten,
//! and tells nobody what has changed. Segments keep a long history small, and let only changes travel.

use std::fs;
use std::path::PathBuf;

use super::content::Content;
use super::error::{At, SnapshotError};
use super::files::Previous;
use super::index::{self, Part, Record, to_path};
use super::limits::Limits;
use super::packer::{Changes, Packer};
use super::{Snapshot, Snapshots};
use crate::Format;

/// No snapshot has this id. Its folder is the sign that there may be pieces which nothing names.
const UNFINISHED: u64 = 0;

impl Snapshots {
    /// Packs a snapshot that has reflinks, unless it is in the plain format or in use.
    pub fn pack(&self, id: u64, limits: &Limits) -> Result<(), SnapshotError> {
        if self.get(id)?.reflinked_bytes == 0 || self.format_of(id) == Format::Plain {
            return Ok(());
        }
        let _lock = self.lock_to_add()?;
        let snapshot = self.get(id)?;
        if snapshot.reflinked_bytes == 0 || self.is_in_use(id) {
            return Ok(());
        }
        let sign = self.folder(UNFINISHED);
        fs::create_dir(&sign).and_then(|()| super::sync_directory(&self.root)).at(&sign)?;
        let packed = self.replace_reflinks(snapshot, limits);
        packed.and(self.collect_garbage())
    }

    fn replace_reflinks(&self, mut snapshot: Snapshot, limits: &Limits) -> Result<(), SnapshotError> {
        let id = snapshot.id;
        let is_packed =
            |other: &Snapshot| other.reflinked_bytes == 0 && self.format_of(other.id) == Format::Packed;
        let previous = Previous::read(self, self.list()?.into_iter().rfind(is_packed).map(|other| other.id));
        let content = Content::of(self, id);
        let mut packer = Packer::new(self, id)?;
        packer.limits.clone_from(limits);

        let mut reflinks = Vec::new();
        let mut root = PathBuf::new();
        let mut shown = PathBuf::new();
        for record in index::read(self, id)? {
            let record = record?;
            match &record {
                Record::Root { path, .. } => root = self.data.join(to_path(path)),
                Record::Entry { path, .. } => shown = root.join(to_path(path)),
                Record::Part(part @ Part::Reflink { length, .. }) => {
                    let file = content.open_reflink(part)?;
                    let mut spans =
                        packer.build_on(previous.segments_of(&shown), &file, Changes::Unexpected, &shown)?;
                    packer.fill_gaps(&mut spans, &file, *length, Changes::Unexpected, &shown)?;
                    for span in spans {
                        packer.push(&span.segment.into_record())?;
                    }
                    reflinks.push(*part);
                    continue;
                }
                _ => {}
            }
            packer.push(&record)?;
        }

        snapshot.added_bytes += packer.finish()?;
        snapshot.reflinked_bytes = 0;
        self.commit(&snapshot)?;
        reflinks.iter().try_for_each(|part| content.remove(part)).at(&self.folder(id))
    }
}

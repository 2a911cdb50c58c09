//! Writes one folder of a snapshot as a tar stream, with numeric owners.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use groundswell_api::calls::tar::Contents;
use tar::{Builder, EntryType, Header};

use super::Place;
use crate::snapshots::Snapshots;
use crate::snapshots::attributes::Attributes;
use crate::snapshots::content::{Content, for_each_block};
use crate::snapshots::error::{At, SnapshotError};
use crate::snapshots::index::{self, Kind, Part, Record, to_path};

const BLOCK: u64 = 512;

impl Snapshots {
    /// Counts what [`Self::export_tar`] would write. Fails if the snapshot has no such folder.
    pub fn contents(&self, id: u64, place: &Place) -> Result<Contents, SnapshotError> {
        let mut contents = Contents::default();
        contents.lacks.extend(self.get(id)?.left_out);
        if !place.is_excluded() {
            let inside = place.excluded.iter().filter(|path| path.starts_with(&place.top));
            contents.lacks.extend(inside.map(|path| path.display().to_string()));
        }
        let mut root = PathBuf::new();
        let mut is_found = false;
        for record in index::read(self, id)? {
            match record? {
                Record::Root { path, attributes: Some(_) } => {
                    root = self.data.join(to_path(&path));
                    if root.starts_with(&place.top) {
                        is_found = true;
                    } else if place.top == place.state {
                        contents.lacks.push(root.display().to_string());
                    }
                }
                Record::Entry { path, kind, .. } if root.join(to_path(&path)).starts_with(&place.top) => {
                    is_found |= matches!(kind, Kind::Folder);
                    if let Kind::File { length, .. } = kind {
                        contents.files += 1;
                        contents.bytes = contents.bytes.saturating_add(length);
                    }
                }
                _ => {}
            }
        }
        if !is_found {
            return Err(io::Error::other("the snapshot has no such directory")).at(&place.top);
        }
        Ok(contents)
    }

    /// Writes what a snapshot has of `place`, and verifies it on the way.
    pub fn export_tar(&self, id: u64, place: &Place, stream: &mut dyn Write) -> Result<(), SnapshotError> {
        let _in_use = self.hold(id)?;
        let content = Content::of(self, id);
        let top = &place.top;
        let mut tar =
            TarWriter { builder: Builder::new(stream), top, root: PathBuf::new(), written: 0, end: 0 };
        for record in index::read(self, id)? {
            match record? {
                Record::Root { path, attributes: Some(attributes) } => {
                    tar.root = self.data.join(to_path(&path));
                    tar.begin_entry(b"", &attributes, &Kind::Folder).at(top)?;
                }
                Record::Entry { path, attributes, kind } => {
                    tar.begin_entry(&path, &attributes, &kind).at(top)?;
                }
                Record::Part(part @ Part::Reflink { .. }) if tar.end > 0 => {
                    let file = content.open_reflink(&part)?;
                    for_each_block(&file, |offset, block| tar.write_at(offset, block)).at(top)?;
                }
                record => {
                    if let Some(segment) = record.segment().filter(|_| tar.end > 0) {
                        tar.write_at(segment.offset, &content.read_segment(&segment)?).at(top)?;
                    }
                }
            }
        }
        tar.end_entry().at(top)?;
        tar.builder.finish().at(top)
    }
}

struct TarWriter<'a, W: Write> {
    builder: Builder<W>,
    top: &'a Path,
    /// The state folder whose entries are being read.
    root: PathBuf,
    /// How much of the latest entry's content is written.
    written: u64,
    /// The length of that content with its padding. It is zero for an entry that is skipped.
    end: u64,
}

impl<W: Write> TarWriter<'_, W> {
    /// Returns an entry's name in the stream, unless it lies outside.
    fn name_of(&self, path: &[u8]) -> Option<PathBuf> {
        let path = self.root.join(to_path(path));
        let below = path.strip_prefix(self.top).ok()?;
        Some(if below.as_os_str().is_empty() { PathBuf::from(".") } else { below.to_owned() })
    }

    fn begin_entry(&mut self, path: &[u8], attributes: &Attributes, kind: &Kind) -> io::Result<()> {
        self.end_entry()?;
        let Some(name) = self.name_of(path) else { return Ok(()) };
        let mut header = Header::new_gnu();
        header.set_uid(attributes.user.into());
        header.set_gid(attributes.group.into());
        header.set_mode(attributes.mode & 0o7777);
        header.set_mtime(attributes.mtime[0].max(0).cast_unsigned());
        header.set_size(0);
        match kind {
            Kind::Folder => header.set_entry_type(EntryType::Directory),
            Kind::Pipe => header.set_entry_type(EntryType::Fifo),
            Kind::File { length, .. } => {
                header.set_entry_type(EntryType::Regular);
                header.set_size(*length);
                self.end = length.next_multiple_of(BLOCK);
            }
            Kind::Symlink { target } => {
                header.set_entry_type(EntryType::Symlink);
                return self.builder.append_link(&mut header, name, to_path(target));
            }
            Kind::HardLink { first } => {
                let Some(first) = self.name_of(first) else {
                    let why =
                        format!("{name:?} is a hard link to a file outside it; export the directory above");
                    return Err(io::Error::other(why));
                };
                header.set_entry_type(EntryType::Link);
                return self.builder.append_link(&mut header, name, first);
            }
        }
        // A file's content follows part by part.
        self.builder.append_data(&mut header, name, io::empty())
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let Some(hole) = offset.checked_sub(self.written) else {
            return Err(io::Error::other("a file changed while the snapshot was made; use another"));
        };
        io::copy(&mut io::repeat(0).take(hole), self.builder.get_mut())?;
        self.written = offset + bytes.len() as u64;
        self.builder.get_mut().write_all(bytes)
    }

    fn end_entry(&mut self) -> io::Result<()> {
        self.write_at(self.end, &[])?;
        self.written = 0;
        self.end = 0;
        Ok(())
    }
}

//! Makes a snapshot from the pieces that another machine exported.
//!
//! That machine may have been replaced because it was broken into. So nothing in its index may lead out of the folders
//! that this machine allows for the component's state.

use std::collections::HashSet;
use std::io;
use std::path::{Component, Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;

use super::error::{At, SnapshotError};
use super::index::{self, Kind, Record, to_path};
use super::packer::Packer;
use super::{Reason, Snapshot, Snapshots};
use crate::order::Made;

/// What a copy says of the snapshot that it was made from.
pub(crate) struct Foreign<'a> {
    pub(crate) owner: NodeId,
    pub(crate) version: &'a str,
    pub(crate) made: Made,
    pub(crate) is_incomplete: bool,
    pub(crate) is_standby_copy: bool,
}

impl Snapshots {
    /// Makes a snapshot from the pieces of another's `index`. `read` returns the piece of content with a digest. The
    /// `allowed` folders are absolute, or relative to the agent's data.
    pub(crate) fn import(
        &self,
        foreign: &Foreign<'_>,
        allowed: &[PathBuf],
        index: impl Iterator<Item = io::Result<Vec<u8>>>,
        read: impl Fn(&Digest) -> io::Result<Vec<u8>>,
    ) -> Result<Snapshot, SnapshotError> {
        self.add(foreign.version, Reason::Fetched, |_, snapshot| {
            snapshot.copy_of = Some(foreign.owner);
            snapshot.is_standby_copy = foreign.is_standby_copy;
            snapshot.unix_ms = foreign.made.unix_ms;
            (snapshot.dataset, snapshot.position) = foreign.made.stamp.unzip();
            snapshot.left_out = foreign.is_incomplete.then(|| "what its machine could not save".to_owned());
            let mut packer = Packer::new(self, snapshot.id)?;
            let mut folders = HashSet::new();

            for piece in index {
                let mut rest = &piece.at(&self.root)?[..];
                while !rest.is_empty() {
                    let record = index::read_record(&mut rest).at(&self.root)?;
                    check(&record, allowed, &mut folders)?;
                    if let Record::Entry { kind: Kind::File { length, .. }, .. } = &record {
                        snapshot.files += 1;
                        snapshot.bytes = snapshot.bytes.saturating_add(*length);
                    }
                    if let Some(segment) = record.segment() {
                        for piece in segment.pieces() {
                            // What this machine has may be the damage for which the copy was fetched. A standby
                            // fetches too often to read all of it each time, and verifies on its own schedule.
                            let has_piece = if foreign.is_standby_copy {
                                packer.content.has(&piece.at(0))
                            } else {
                                packer.content.read(piece).is_ok()
                            };
                            if !has_piece {
                                packer.add_piece(&read(&piece.digest).at(&self.root)?)?;
                            }
                        }
                    }
                    packer.push(&record)?;
                }
            }
            snapshot.added_bytes = packer.finish()?;
            Ok(())
        })
    }
}

/// Checks that a record stays within the `allowed` folders. `folders` are those of the present root. An entry whose
/// parent is not among them could be below a link.
fn check(record: &Record, allowed: &[PathBuf], folders: &mut HashSet<PathBuf>) -> Result<(), SnapshotError> {
    match record {
        Record::Root { path, .. } => {
            let path = to_path(path);
            let leads_up = path.components().any(|part| part == Component::ParentDir);
            let is_allowed = allowed.iter().any(|above| path.starts_with(above));
            if leads_up || !is_allowed {
                let why = "the copy has state there, which `allow.paths` in agent.toml does not allow";
                return Err(io::Error::other(why)).at(path);
            }
            *folders = HashSet::from([PathBuf::new()]);
        }
        Record::Entry { path, kind, .. } => {
            let is_inside = |path: &Path| {
                path.file_name().is_some() && path.parent().is_some_and(|parent| folders.contains(parent))
            };
            let path = to_path(path);
            let links_outside = matches!(kind, Kind::HardLink { first } if !is_inside(to_path(first)));
            if !is_inside(path) || links_outside {
                return Err(io::Error::other("the copy has an entry outside its state directory")).at(path);
            }
            if matches!(kind, Kind::Folder) {
                folders.insert(path.to_owned());
            }
        }
        Record::Part(_) | Record::Segment(_) | Record::Excluded { .. } => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::attributes::Attributes;
    use super::*;

    #[test]
    fn no_record_leads_out_of_the_allowed_folders() {
        let here = Path::new(".");
        let entry = |path: &str, kind| Record::Entry {
            path: path.into(),
            attributes: Attributes::read(here, &here.metadata().unwrap()).unwrap(),
            kind,
        };
        let root = |path: &str| Record::Root { path: path.into(), attributes: None };
        let mut folders = HashSet::new();
        let mut passes = |record: Record| check(&record, &["state/db".into()], &mut folders).is_ok();
        for good in [
            root("state/db"),
            entry("a", Kind::Folder),
            entry("a/link", Kind::Symlink { target: "/etc".into() }),
        ] {
            assert!(passes(good));
        }
        for path in ["/etc", "state/db/../web", "state/db2", ""] {
            assert!(!passes(root(path)), "{path}");
        }
        for path in ["/x", "../x", "..", "a/..", "a/link/x", "b/x", ""] {
            assert!(!passes(entry(path, Kind::Pipe)), "{path}");
            assert!(!passes(entry("new", Kind::HardLink { first: path.into() })), "{path}");
        }
    }
}

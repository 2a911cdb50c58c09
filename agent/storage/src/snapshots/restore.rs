//! Unpacks a snapshot into a private stage in each state folder, then swaps the entries by renaming.
//!
//! Nothing depends on what an earlier attempt left, so a restore can always begin again.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::process::geteuid;

use super::Snapshots;
use super::attributes::{Attributes, clear_extended};
use super::content::Content;
use super::error::{At, SnapshotError};
use super::flush::Flush;
use super::folder::{self, Handle, IfMissing, STAGE};
use super::index::{self, Kind, Record, to_path};

/// The folder in a stage into which the snapshot is unpacked.
const NEW: &str = "new";
/// The folder in a stage to which the present state is moved.
const OLD: &str = "old";

/// Restores all state folders of a snapshot. If one cannot be swapped, the renames so far are undone.
pub(super) fn restore(snapshots: &Snapshots, id: u64) -> Result<(), SnapshotError> {
    let mut stages = Vec::new();
    let mut moves = Vec::new();
    let swapped = unpack(snapshots, id, &mut stages)
        .and_then(|()| stages.iter().try_for_each(|stage| stage.swap(&mut moves).at(&stage.shown)));
    if swapped.is_ok() {
        return stages.iter().try_for_each(|stage| stage.finish().at(&stage.shown));
    }
    // A stage that still holds some of the present state must stay.
    if undo(&moves).is_ok() {
        for stage in &stages {
            let _ = stage.remove();
        }
    }
    swapped
}

/// Takes renames back, the last one first.
fn undo(moves: &[(PathBuf, PathBuf)]) -> io::Result<()> {
    moves.iter().rev().try_for_each(|(from, to)| folder::rename(to, from))
}

/// Fills a stage for each state folder. After a failure, `stages` has those that were begun.
fn unpack(snapshots: &Snapshots, id: u64, stages: &mut Vec<Stage>) -> Result<(), SnapshotError> {
    let content = Content::of(snapshots, id);
    for record in index::read(snapshots, id)? {
        match (record?, stages.last_mut()) {
            (Record::Root { path, attributes }, _) => {
                let path = snapshots.data.join(to_path(&path));
                let if_missing = if attributes.is_some() { IfMissing::Create } else { IfMissing::Stop };
                if let Some(folder) = Handle::resolve(&path, if_missing).at(&path)? {
                    folder.check_replaceable(&snapshots.root).at(&path)?;
                    check_apart(&folder, stages).at(&path)?;
                    stages.push(Stage::begin(folder, &path, attributes).at(&path)?);
                }
            }
            (Record::Entry { path, attributes, kind }, Some(stage)) => {
                stage.add(to_path(&path), attributes, &kind)?;
            }
            (Record::Part(part), Some(Stage { file: Some(file), shown, .. })) => {
                content.unpack(&part, file, shown)?;
            }
            _ => return Err(SnapshotError::Damaged { id, path: snapshots.folder(id) }),
        }
    }
    stages.iter_mut().try_for_each(Stage::seal)
}

/// Checks that `folder` overlaps with none that has a stage already. Links may have changed since the snapshot.
fn check_apart(folder: &Handle, stages: &[Stage]) -> io::Result<()> {
    for stage in stages {
        let path = folder.real_path()?;
        let other = stage.folder.real_path()?;
        if path.starts_with(&other) || other.starts_with(&path) {
            return Err(io::Error::other(format!(
                "it now overlaps with {:?}; separate them again",
                stage.shown
            )));
        }
    }
    Ok(())
}

/// The restore of one state folder.
struct Stage {
    /// The state folder's path, for errors.
    shown: PathBuf,
    folder: Handle,
    attributes: Option<Attributes>,
    /// The stage's own folder. Only the agent can enter it, so paths below it are safe.
    private: Handle,
    /// The latest entry and the folders above it. They get their attributes when they are complete.
    unfinished: Vec<(PathBuf, Attributes)>,
    /// The latest entry, if it is a file.
    file: Option<File>,
    flush: Flush,
}

impl Stage {
    fn begin(folder: Handle, shown: &Path, attributes: Option<Attributes>) -> io::Result<Self> {
        folder.remove_stage()?;
        let private = create_private(&folder).inspect_err(|_| drop(folder.remove_stage()))?;
        let shown = shown.to_owned();
        let flush = Flush::default();
        Ok(Self { shown, folder, attributes, private, unfinished: Vec::new(), file: None, flush })
    }

    fn staged(&self, path: &Path) -> PathBuf {
        self.private.at(NEW).join(path)
    }

    fn add(&mut self, path: &Path, attributes: Attributes, kind: &Kind) -> Result<(), SnapshotError> {
        self.complete_all_but_above(path)?;
        self.create(&self.staged(path), kind).at(&self.shown.join(path))?;
        if !matches!(kind, Kind::HardLink { .. }) {
            self.unfinished.push((path.to_owned(), attributes));
        }
        Ok(())
    }

    fn create(&mut self, path: &Path, kind: &Kind) -> io::Result<()> {
        match kind {
            Kind::Folder => {
                fs::create_dir(path).and_then(|()| File::open(path)).map(|new| self.flush.add(new))
            }
            Kind::File { length, .. } => self.file.insert(File::create_new(path)?).set_len(*length),
            Kind::Symlink { target } => symlink(to_path(target), path),
            Kind::HardLink { first } => fs::hard_link(self.staged(to_path(first)), path),
            Kind::Pipe => Ok(mknodat(CWD, path, FileType::Fifo, Mode::RUSR, 0)?),
        }
    }

    /// Gives the unfinished entries their attributes, except the folders above `next`.
    fn complete_all_but_above(&mut self, next: &Path) -> Result<(), SnapshotError> {
        if let Some(file) = self.file.take() {
            self.flush.add(file);
        }
        while let Some((path, attributes)) = self.unfinished.pop_if(|(path, _)| !next.starts_with(path)) {
            attributes.apply(&self.staged(&path)).at(&self.shown.join(path))?;
        }
        Ok(())
    }

    /// Completes all entries, and makes them durable.
    fn seal(&mut self) -> Result<(), SnapshotError> {
        self.complete_all_but_above(Path::new(""))?;
        std::mem::take(&mut self.flush).finish().at(&self.shown)
    }

    /// Moves the present entries out of the state folder, and the unpacked ones in. Notes every rename, so that it
    /// can be undone.
    fn swap(&self, moves: &mut Vec<(PathBuf, PathBuf)>) -> io::Result<()> {
        let present = self.folder.path();
        let old = self.private.at(OLD);
        let new = self.private.at(NEW);
        let present_names = self.folder.state_names()?;
        let new_names = folder::names(&new)?;
        move_entries(&present_names, &present, &old, moves)?;
        move_entries(&new_names, &new, &present, moves)
    }

    fn remove(&self) -> io::Result<()> {
        self.folder.remove_stage()
    }

    /// Removes the stage, and gives the state folder its own attributes back.
    fn finish(&self) -> io::Result<()> {
        self.remove()?;
        // An agent that is not root may have been given a folder that is not its own.
        let may_change = geteuid().is_root() || self.folder.metadata()?.uid() == geteuid().as_raw();
        if may_change && let Some(attributes) = &self.attributes {
            clear_extended(&self.folder.at("."))?;
            attributes.apply(&self.folder.at("."))?;
        }
        self.folder.open()?.sync_all()
    }
}

/// Moves entries from one folder to another, and notes each rename in `moves`.
fn move_entries(
    names: &[OsString],
    source: &Path,
    target: &Path,
    moves: &mut Vec<(PathBuf, PathBuf)>,
) -> io::Result<()> {
    for name in names {
        let from = source.join(name);
        let to = target.join(name);
        folder::rename(&from, &to)?;
        moves.push((from, to));
    }
    Ok(())
}

/// Creates the stage's folder, and checks that what was opened is the agent's alone.
fn create_private(folder: &Handle) -> io::Result<Handle> {
    DirBuilder::new().mode(0o700).create(folder.at(STAGE))?;
    let private = folder.child(STAGE.as_ref())?;
    let found = private.metadata()?;
    if !found.is_dir() || found.uid() != geteuid().as_raw() || found.mode() & 0o077 != 0 {
        return Err(io::Error::other(
            "the agent cannot keep a folder in it to itself; stop what else uses it",
        ));
    }
    // Restored files would inherit a default ACL.
    clear_extended(&private.at("."))?;
    fs::create_dir(private.at(NEW))?;
    fs::create_dir(private.at(OLD))?;
    Ok(private)
}

//! Unpacks a snapshot into a private stage in each state folder, then swaps the entries by renaming.
//!
//! Nothing depends on what an earlier attempt left, so a restore can always begin again. An excluded folder never
//! enters a stage, since the next attempt would delete it with that.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::iter::Peekable;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, symlink};
use std::path::{Component, Path, PathBuf};

use groundswell_release::disk::{parent, sync_directory};
use groundswell_storage::failures::optional;
use rustix::fs::{AtFlags, CWD, FileType, Mode, linkat, mknodat};
use rustix::process::geteuid;

use super::ahead::Unpacked;
use super::attributes::{Attributes, clear_extended};
use super::content::{Content, side_by_side};
use super::error::{At, SnapshotError};
use super::flush::Flush;
use super::folder::{self, FOREIGN_LINK_OWNER, STAGE, check_replaceable, remove_stage, state_names};
use super::index::{self, Kind, Part, Record, Segment, to_path};
use super::{Reason, Snapshot, Snapshots};
use groundswell_storage::beneath::Handle;
use groundswell_storage::listing::sorted_names;

/// The folder in a stage into which the snapshot is unpacked.
const NEW: &str = "new";
/// The folder in a stage to which the present state is moved.
const OLD: &str = "old";
/// The name in a stage that a file from [`Unpacked`] has on its way.
const ARRIVING: &str = "arriving";

/// Restores all state folders of a snapshot. If one cannot be swapped, the renames so far are undone.
/// The caller removes the mark of an unfinished restore.
pub(super) fn restore(
    snapshots: &Snapshots,
    snapshot: &Snapshot,
    ahead: Unpacked,
) -> Result<(), SnapshotError> {
    let mut stages = Vec::new();
    let mut moves = Vec::new();
    let earlier = snapshots.interrupted_restore();
    let swapped = unpack(snapshots, snapshot, ahead, &mut stages)
        // Without the mark, nothing would tell after a crash that the folders are half of each.
        .and_then(|()| snapshots.set_restoring(Some(snapshot.id)))
        .and_then(|()| stages.iter_mut().try_for_each(|stage| stage.swap(&mut moves).at(&stage.shown)));
    if let Err(error) = swapped {
        let error = abandon(&stages, &moves, error);
        if !matches!(error, SnapshotError::HalfRestored(_)) && snapshots.interrupted_restore() != earlier {
            snapshots.set_restoring(earlier)?;
        }
        return Err(error);
    }
    stages.iter().try_for_each(|stage| stage.finish().at(&stage.shown))
}

/// Takes back a restore that has failed, and returns the error to report.
fn abandon(stages: &[Stage], moves: &[(PathBuf, PathBuf)], error: SnapshotError) -> SnapshotError {
    // A stage that still holds some of the present state must stay.
    if undo(moves).is_err() {
        return SnapshotError::HalfRestored(Box::new(error));
    }
    for stage in stages {
        let _ = stage.remove();
    }
    error
}

/// Takes renames back, the last one first.
fn undo(moves: &[(PathBuf, PathBuf)]) -> io::Result<()> {
    for (from, to) in moves.iter().rev() {
        folder::rename(to, from)?;
    }
    // The caller will record that nothing has changed, perhaps on another disk.
    let folders: BTreeSet<&Path> = moves.iter().map(|(from, _)| parent(from)).collect();
    folders.into_iter().try_for_each(sync_directory)
}

/// Fills a stage for each state folder. After a failure, `stages` has those that were begun.
fn unpack(
    snapshots: &Snapshots,
    snapshot: &Snapshot,
    mut ahead: Unpacked,
    stages: &mut Vec<Stage>,
) -> Result<(), SnapshotError> {
    let id = snapshot.id;
    let content = Content::of(snapshots, id);
    let damaged = || SnapshotError::Damaged { id, path: snapshots.folder(id) };
    let mut records = index::read(snapshots, id)?.peekable();
    while let Some(record) = records.next() {
        match (record?, stages.last_mut()) {
            (Record::Root { path, attributes }, _) => {
                let path = snapshots.data.join(to_path(&path));
                let mut excluded = snapshots.excluded_below(&path);
                if snapshots.is_excluded(&path) {
                    excluded.push(PathBuf::new());
                }
                while let Some(Ok(Record::Excluded { path })) = records.peek() {
                    excluded.push(to_path(path).to_owned());
                    records.next();
                }
                let opened = match attributes {
                    Some(_) => folder::open_or_create(&snapshots.bounds, &path).map(Some),
                    None => snapshots.bounds.folder(&path),
                };
                if let Some(folder) = opened.at(&path)? {
                    check_replaceable(&folder, &snapshots.root, &excluded).at(&path)?;
                    check_apart(&folder, stages).at(&path)?;
                    stages.push(Stage::begin(folder, &path, attributes, excluded).at(&path)?);
                }
            }
            (Record::Entry { path, mut attributes, kind }, Some(stage)) => {
                if snapshot.reason == Reason::Fetched && would_pass_for_roots_link(&attributes, &kind) {
                    attributes.user = FOREIGN_LINK_OWNER;
                }
                let path = to_path(&path);
                stage.add(path, attributes, &kind)?;
                if let Kind::File { length, .. } = kind {
                    let segments = take_segments(&mut records);
                    if !stage.adopt(path, length, &segments, &mut ahead, &content) {
                        stage.write(&segments, &content)?;
                    }
                }
            }
            (Record::Part(part @ Part::Reflink { .. }), Some(Stage { file: Some(file), shown, .. })) => {
                content.unpack_reflink(&part, file, shown)?;
            }
            _ => return Err(damaged()),
        }
    }
    stages.iter_mut().try_for_each(Stage::seal)
}

/// Takes the segments that come next, which are those of the latest file.
fn take_segments(
    records: &mut Peekable<impl Iterator<Item = Result<Record, SnapshotError>>>,
) -> Vec<Segment> {
    let mut segments = Vec::new();
    while let Some(next) = records.peek().and_then(|next| next.as_ref().ok()?.segment()) {
        segments.push(next);
        records.next();
    }
    segments
}

/// Whether an entry is a link that can lead out of its directory, and that the agent would follow for its owner's sake.
fn would_pass_for_roots_link(attributes: &Attributes, kind: &Kind) -> bool {
    let Kind::Symlink { target } = kind else { return false };
    let mut parts = to_path(target).components();
    let can_leave = parts.any(|part| matches!(part, Component::RootDir | Component::ParentDir));
    // An id of -1 leaves the owner as it is, which is root.
    can_leave && geteuid().is_root() && matches!(attributes.user, 0 | u32::MAX)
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
    /// The paths from the state folder that are left alone.
    excluded: Vec<PathBuf>,
    /// The folders above those, with the attributes that they are to get. Noted renames lead through their handles.
    entered: Vec<(Handle, Option<Attributes>)>,
}

impl Stage {
    fn begin(
        folder: Handle,
        shown: &Path,
        attributes: Option<Attributes>,
        excluded: Vec<PathBuf>,
    ) -> io::Result<Self> {
        remove_stage(&folder)?;
        let private = create_private(&folder).inspect_err(|_| drop(remove_stage(&folder)))?;
        let shown = shown.to_owned();
        let flush = Flush::default();
        Ok(Self {
            shown,
            folder,
            attributes,
            private,
            unfinished: Vec::new(),
            file: None,
            flush,
            excluded,
            entered: Vec::new(),
        })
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

    /// Unpacks the content of the latest entry, which is a file.
    fn write(&self, segments: &[Segment], content: &Content) -> Result<(), SnapshotError> {
        let Self { file: Some(file), shown, .. } = self else { return Ok(()) };
        let write =
            |segment: &Segment| file.write_all_at(&content.read_segment(segment)?, segment.offset).at(shown);
        side_by_side(segments, shown, write).map(drop)
    }

    /// Replaces the latest entry, an empty file, by one that was unpacked ahead. Returns whether that has worked. If
    /// not, unpacking it either works too or says what is wrong.
    fn adopt(
        &mut self,
        path: &Path,
        length: u64,
        segments: &[Segment],
        ahead: &mut Unpacked,
        content: &Content,
    ) -> bool {
        let Some(earlier) = ahead.take(&self.shown.join(path), segments) else { return false };
        let Ok(file) = earlier.update(length, segments, content, &self.shown) else { return false };
        if self.link(&file, path).is_err() {
            return false;
        }
        self.file = Some(file);
        true
    }

    fn link(&self, file: &File, path: &Path) -> io::Result<()> {
        let arriving = self.private.at(ARRIVING);
        linkat(CWD, format!("/proc/self/fd/{}", file.as_raw_fd()), CWD, &arriving, AtFlags::SYMLINK_FOLLOW)?;
        // It may have inherited a default ACL.
        clear_extended(&arriving)?;
        fs::rename(arriving, self.staged(path))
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
    fn swap(&mut self, moves: &mut Vec<(PathBuf, PathBuf)>) -> io::Result<()> {
        if self.excluded.contains(&PathBuf::new()) {
            return Ok(());
        }
        let top = self.folder.child(".".as_ref())?;
        let swapped = self.swap_entries(&top, Path::new(""), moves);
        self.entered.push((top, None));
        swapped
    }

    /// Swaps the entries of the folder `present`, which is at `path` from the state folder.
    fn swap_entries(
        &mut self,
        present: &Handle,
        path: &Path,
        moves: &mut Vec<(PathBuf, PathBuf)>,
    ) -> io::Result<()> {
        let old = self.private.at(OLD).join(path);
        let new = self.staged(path);
        let names = if path == Path::new("") { state_names(present)? } else { present.names()? };
        let mut leaving = Vec::new();
        let mut arriving = sorted_names(&new)?;
        for name in names {
            let inner = path.join(&name);
            let leads_to_excluded = self.excluded.iter().any(|excluded| excluded.starts_with(&inner));
            if leads_to_excluded && self.keep_in_place(present.child(&name)?, &inner, moves)? {
                arriving.retain(|other| *other != name);
            } else {
                leaving.push(name);
            }
        }
        move_entries(&leaving, &present.path(), &old, moves)?;
        move_entries(&arriving, &new, &present.path(), moves)
    }

    /// Returns whether an entry stays that is excluded, or above such a one. In the latter, the rest is swapped.
    fn keep_in_place(
        &mut self,
        entry: Handle,
        path: &Path,
        moves: &mut Vec<(PathBuf, PathBuf)>,
    ) -> io::Result<bool> {
        let new = self.staged(path);
        let staged = optional(new.symlink_metadata())?;
        let is_folder = entry.metadata()?.is_dir();
        if self.excluded.iter().any(|excluded| excluded == path) {
            // An empty folder has nothing to lose, and this is how an import fills it.
            let are_folders = is_folder && staged.is_some_and(|staged| staged.is_dir());
            let is_filled = are_folders && is_empty(&entry.path())? && !is_empty(&new)?;
            return Ok(!is_filled);
        }
        if !is_folder {
            return Ok(false);
        }

        let attributes = match staged {
            Some(staged) if staged.is_dir() => Some(Attributes::read(&new, &staged)?),
            Some(_) => {
                let why = format!(
                    "{path:?} holds an excluded path, and is no directory in the snapshot; move it away"
                );
                return Err(io::Error::other(why));
            }
            None => {
                fs::create_dir(&new)?;
                None
            }
        };
        fs::create_dir(self.private.at(OLD).join(path))?;
        let swapped = self.swap_entries(&entry, path, moves);
        self.entered.push((entry, attributes));
        swapped.map(|()| true)
    }

    fn remove(&self) -> io::Result<()> {
        remove_stage(&self.folder)
    }

    /// Removes the stage, and gives the state folder its own attributes back.
    fn finish(&self) -> io::Result<()> {
        self.remove()?;
        for (folder, attributes) in &self.entered {
            complete_folder(folder, attributes.as_ref())?;
        }
        complete_folder(&self.folder, self.attributes.as_ref())
    }
}

/// Gives a folder that has stayed in place its attributes, and makes its entries durable.
fn complete_folder(folder: &Handle, attributes: Option<&Attributes>) -> io::Result<()> {
    // An agent that is not root may have been given a folder that is not its own.
    let may_change = geteuid().is_root() || folder.metadata()?.uid() == geteuid().as_raw();
    if may_change && let Some(attributes) = attributes {
        clear_extended(&folder.at("."))?;
        attributes.apply(&folder.at("."))?;
    }
    folder.open()?.sync_all()
}

fn is_empty(folder: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(folder)?.next().is_none())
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
            "the agent cannot keep a directory in it to itself; stop what else uses it",
        ));
    }
    // Restored files would inherit a default ACL.
    clear_extended(&private.at("."))?;
    fs::create_dir(private.at(NEW))?;
    fs::create_dir(private.at(OLD))?;
    Ok(private)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_restore_that_cannot_be_undone_says_so() {
        let folder = tempfile::tempdir().unwrap();
        let moves = [(folder.path().join("rows"), folder.path().join("aside"))];
        assert_matches!(abandon(&[], &moves, SnapshotError::Interrupted), SnapshotError::HalfRestored(_));

        fs::write(folder.path().join("aside"), "").unwrap();
        assert_matches!(abandon(&[], &moves, SnapshotError::Interrupted), SnapshotError::Interrupted);
    }
}

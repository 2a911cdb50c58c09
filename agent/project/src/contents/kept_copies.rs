//! Keeps the copies of a large project's files between deployments, so that an unchanged file is only linked into a tree.
//!
//! A copy is named after its original's path and [`Stamp`]. The originals themselves are never linked: that would change
//! their ctime, wake up whatever watches them, and let an edit reach a release that is being built.

use std::collections::HashSet;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use groundswell_release::definition::Build;
use groundswell_release::disk::sync_file_system;
use groundswell_release::lent::Stamp;
use groundswell_release::parallel;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::is_executable;

use crate::cache::{self, Key};
use crate::files::{is_world_readable, readable_entries};

/// Every kept copy has this modification time, so that a write to it shows.
const KEPT_MTIME: Duration = Duration::from_secs(1_000_000_000);
/// Making and removing a file takes about as long as copying this much.
const FILE_COST_BYTES: u64 = 64 << 10;
/// Keeping needs a sync of the file system, which takes longer than copying less than this again.
const WORTH_KEEPING_BYTES: u64 = 32 << 20;

/// A regular file that belongs in a tree.
pub(super) struct WantedCopy {
    pub(super) from: PathBuf,
    pub(super) metadata: Metadata,
    pub(super) to: PathBuf,
}

pub(crate) struct KeptCopies {
    folder: PathBuf,
    /// Files that have changed since about then are not kept.
    opened_at: SystemTime,
    /// The names of the copies that are still of use.
    used: HashSet<String>,
    /// The new copies that may be kept, each with its name.
    new: Vec<(PathBuf, String)>,
    new_cost_bytes: u64,
}

/// How a file has got into the tree.
enum Outcome {
    Linked(String),
    /// It was copied, and the copy may be kept under this name.
    Keepable(String),
    Other,
}

impl KeptCopies {
    /// Returns `None` if there is no cache, or one whose files could be taken for the project's.
    pub(crate) fn open(project: &Path, build: &Build) -> Option<Self> {
        let mut key = Key::default();
        key.add(project.as_os_str().as_encoded_bytes());
        // Several components may be made of one folder.
        key.add(format!("{:?}", build.files));
        let folder = cache::folder("copies", &key, |_| Ok(())).ok()?.canonicalize().ok()?;
        (!folder.starts_with(project)).then(|| Self::in_folder(folder, SystemTime::now()))
    }

    fn in_folder(folder: PathBuf, opened_at: SystemTime) -> Self {
        Self { folder, opened_at, used: HashSet::new(), new: Vec::new(), new_cost_bytes: 0 }
    }

    /// Puts the files into their tree. One that the tree has already stays as it is.
    pub(super) fn copy(&mut self, files: &[WantedCopy]) -> Result<(), Problem> {
        let outcomes = parallel::map_small(files, |file| {
            self.link_or_copy(file).map_err(|error| Problem::reading(&file.from, &error))
        })?;
        for (file, outcome) in files.iter().zip(outcomes) {
            match outcome {
                Outcome::Linked(name) => {
                    self.used.insert(name);
                }
                Outcome::Keepable(name) => {
                    self.new_cost_bytes += file.metadata.len() + FILE_COST_BYTES;
                    self.new.push((file.to.clone(), name));
                }
                Outcome::Other => {}
            }
        }
        Ok(())
    }

    fn link_or_copy(&self, WantedCopy { from, metadata, to }: &WantedCopy) -> io::Result<Outcome> {
        let stamp = Stamp::of(metadata);
        let mut key = Key::default();
        key.add(from.as_os_str().as_encoded_bytes());
        key.add(stamp.to_bytes());
        let name = key.hex();

        if fs::hard_link(self.folder.join(&name), to).is_ok() {
            if is_intact(&to.symlink_metadata()?, metadata) {
                return Ok(Outcome::Linked(name));
            }
            fs::remove_file(to)?;
        } else if to.symlink_metadata().is_ok() {
            return Ok(Outcome::Other);
        }

        fs::copy(from, to)?;
        // Whether a private file stays so in a tree depends on more than its stamp.
        let may_be_kept = is_world_readable(metadata)
            && stamp.is_settled_at(self.opened_at)
            && Stamp::of(&from.symlink_metadata()?) == stamp;
        Ok(if may_be_kept { Outcome::Keepable(name) } else { Outcome::Other })
    }

    /// Removes the copies that were of no use, and keeps the new ones if that pays.
    pub(super) fn finish(self) -> io::Result<()> {
        for entry in readable_entries(&self.folder) {
            if entry.file_name().to_str().is_none_or(|name| !self.used.contains(name)) {
                fs::remove_file(entry.path())?;
            }
        }
        if self.new_cost_bytes < WORTH_KEEPING_BYTES {
            return Ok(());
        }
        parallel::map_small(&self.new, |(copy, _)| File::open(copy)?.set_modified(UNIX_EPOCH + KEPT_MTIME))?;
        // After a power cut, no name may stand for bytes that never reached the disk.
        sync_file_system(File::open(&self.folder)?)?;
        parallel::map_small(&self.new, |(copy, name)| fs::hard_link(copy, self.folder.join(name)))?;
        Ok(())
    }
}

/// Whether no later step of an earlier deployment has changed the copy, through its link in that tree.
fn is_intact(copy: &Metadata, original: &Metadata) -> bool {
    copy.is_file()
        && copy.len() == original.len()
        && copy.modified().is_ok_and(|modified| modified == UNIX_EPOCH + KEPT_MTIME)
        && is_executable(copy.mode()) == is_executable(original.mode())
        && is_world_readable(copy)
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// A project of one file, with its cache.
    struct Fixture(tempfile::TempDir);

    impl Fixture {
        fn new() -> Self {
            let fixture = Self(tempfile::tempdir().unwrap());
            fs::create_dir(fixture.at("kept")).unwrap();
            fs::write(fixture.at("original"), "one").unwrap();
            fixture.set_mode("original", 0o644);
            fixture
        }

        fn at(&self, name: &str) -> PathBuf {
            self.0.path().join(name)
        }

        fn set_mode(&self, name: &str, mode: u32) {
            fs::set_permissions(self.at(name), Permissions::from_mode(mode)).unwrap();
        }

        fn stamp(&self) -> Stamp {
            Stamp::of(&self.at("original").metadata().unwrap())
        }

        /// Copies the file to `name`, as if it had many others beside it. Returns the copy's inode and content.
        fn copy_at(&self, name: &str, opened_at: SystemTime) -> (u64, String) {
            let mut kept = KeptCopies::in_folder(self.at("kept"), opened_at);
            kept.new_cost_bytes = WORTH_KEEPING_BYTES;
            let from = self.at("original");
            kept.copy(&[WantedCopy { metadata: from.metadata().unwrap(), from, to: self.at(name) }]).unwrap();
            kept.finish().unwrap();
            (self.at(name).metadata().unwrap().ino(), fs::read_to_string(self.at(name)).unwrap())
        }

        fn copy(&self, name: &str) -> (u64, String) {
            self.copy_at(name, SystemTime::now() + Duration::from_secs(60))
        }

        fn kept(&self) -> usize {
            readable_entries(&self.at("kept")).len()
        }
    }

    #[test]
    fn a_copy_serves_until_its_original_changes_even_with_the_same_size_and_mtime() {
        let fixture = Fixture::new();
        let stamp = fixture.stamp();
        assert_eq!(fixture.copy("first"), fixture.copy("second"));
        assert_eq!(fixture.stamp(), stamp, "the original is left alone");

        let modified = fixture.at("original").metadata().unwrap().modified().unwrap();
        while fixture.stamp() == stamp {
            fs::write(fixture.at("original"), "two").unwrap();
            File::open(fixture.at("original")).unwrap().set_modified(modified).unwrap();
        }
        assert_eq!(fixture.copy("third").1, "two");
        assert_eq!(fixture.kept(), 1);
    }

    #[test]
    fn a_file_that_may_change_again_within_its_tick_or_is_private_is_not_kept() {
        let fixture = Fixture::new();
        fixture.copy_at("first", fixture.at("original").metadata().unwrap().modified().unwrap());
        assert_eq!(fixture.kept(), 0);
        fixture.set_mode("original", 0o600);
        fixture.copy("second");
        assert_eq!(fixture.kept(), 0);
    }

    #[test]
    fn a_copy_that_was_changed_in_a_tree_is_replaced() {
        let fixture = Fixture::new();
        fixture.copy("first");
        fs::write(fixture.at("first"), "bad").unwrap();
        let second = fixture.copy("second");
        assert_eq!(second.1, "one");

        fixture.set_mode("second", 0o755);
        let third = fixture.copy("third");
        assert_ne!(third.0, second.0);
        assert_eq!(fixture.copy("fourth"), third);
    }

    #[test]
    fn what_the_build_has_put_into_the_tree_stays() {
        let fixture = Fixture::new();
        fixture.copy("first");
        fs::write(fixture.at("built"), "built").unwrap();
        assert_eq!(fixture.copy("built").1, "built");
    }
}

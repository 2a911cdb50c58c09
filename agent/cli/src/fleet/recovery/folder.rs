//! A backup on a disk. It holds no key, and nothing that signatures and digests do not vouch for, except history and
//! names.
//!
//! | file | |
//! |---|---|
//! | `backup.json` | replaced last, so an interrupted run leaves the backup of before |
//! | `blobs/DIGEST` | the fleet bundle, the facts of rollouts, indexes and chunks |
//! | `copies/` | encrypted state, as members keep it |

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use groundswell_api::rollouts::RolloutRecord;
use groundswell_delta::{EntryKind, Tree};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::ReleaseOrder;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::disk::{read_json, write_json, write_many};
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_storage::copies::CopyStore;
use serde::{Deserialize, Serialize};

use crate::copies::FoundCopy;

const CONTENTS: &str = "backup.json";
/// Keeps a run from pruning a folder that is something else. It is also what is locked.
const MARK: &str = groundswell_release::contents::BACKUP_MARK;

pub(super) struct BackupFolder {
    path: PathBuf,
    pub(super) copies: CopyStore,
    _lock: File,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Contents {
    pub(super) unix_ms: u64,
    pub(super) bundle: Digest,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) inventory: Option<Digest>,
    pub(super) releases: Vec<SavedRelease>,
    /// The newest first.
    pub(super) history: Vec<RolloutRecord>,
    pub(super) machines: Admitted,
    /// The sequences of releases that only files have carried.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) exported: BTreeMap<String, ReleaseOrder>,
    /// What could not be saved.
    pub(super) gaps: Vec<String>,
    /// Components that had state, and no copy of it.
    pub(super) uncopied: Vec<(NodeId, ComponentName)>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SavedRelease {
    pub(super) rollout: RolloutId,
    pub(super) component: ComponentName,
    pub(super) version: String,
    pub(super) order: ReleaseOrder,
    /// The version of the census that it pins.
    pub(super) census: u32,
    pub(super) facts: Digest,
    /// `None` for one that was stopped.
    pub(super) tree: Option<Digest>,
    /// Its builds for further platforms.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) other_trees: Vec<Digest>,
}

impl BackupFolder {
    pub(super) fn for_writing(path: &Path) -> Result<Self, Problem> {
        if !path.join(MARK).exists()
            && fs::read_dir(path)
                .is_ok_and(|entries| entries.flatten().any(|entry| entry.file_name() != "lost+found"))
        {
            return Err(Problem::usage(
                format!("cannot back up to {}", path.display()),
                "it holds something else",
                "name a new folder, or an earlier backup",
            ));
        }
        let make = |path: &Path| fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
        let mark = make(path)
            .and_then(|()| File::create(path.join(MARK)))
            .and_then(|mark| make(&path.join("blobs")).map(|()| mark));
        Self::lock(path, mark.map_err(|error| Problem::writing(path, &error))?, File::try_lock)
    }

    pub(super) fn for_reading(path: &Path) -> Result<(Self, Contents), Problem> {
        let none = |why| {
            Problem::not_found(
                format!("cannot use the backup {}", path.display()),
                why,
                "name a folder that `swell fleet backup` has completed",
            )
        };
        let mark = File::open(path.join(MARK)).map_err(|error| match error.kind() {
            std::io::ErrorKind::PermissionDenied => Problem::reading(path, &error),
            _ if !path.exists() => none("there is no such folder"),
            _ => none("it is no backup, or one of a newer program"),
        })?;
        let folder = Self::lock(path, mark, File::try_lock_shared)?;
        folder.contents()?.map(|contents| (folder, contents)).ok_or_else(|| none("it was never finished"))
    }

    fn lock(
        path: &Path,
        mark: File,
        how: fn(&File) -> Result<(), fs::TryLockError>,
    ) -> Result<Self, Problem> {
        if matches!(how(&mark), Err(fs::TryLockError::WouldBlock)) {
            return Err(Problem::local(
                format!("cannot use the backup {}", path.display()),
                "another swell is using it",
                "wait until that one is done",
            ));
        }
        Ok(Self { path: path.to_owned(), copies: CopyStore::new(path.join("copies"), None), _lock: mark })
    }

    pub(super) fn contents(&self) -> Result<Option<Contents>, Problem> {
        read_json(&self.path.join(CONTENTS))
    }

    /// Also removes the blobs that it no longer needs. Returns the size of those that it does.
    pub(super) fn finish(&self, contents: &Contents) -> Result<u64, Problem> {
        let mut needed = BTreeSet::from([contents.bundle]);
        needed.extend(contents.inventory);
        for release in &contents.releases {
            needed.extend(self.files_of(release)?.into_iter().chain([release.facts]));
        }
        write_json(&self.path.join(CONTENTS), contents, 0o600)?;
        for entry in fs::read_dir(self.path.join("blobs")).into_iter().flatten().flatten() {
            if entry
                .file_name()
                .to_string_lossy()
                .parse()
                .is_ok_and(|digest: Digest| !needed.contains(&digest))
            {
                // The next run tries again.
                let _ = fs::remove_file(entry.path());
            }
        }
        Ok(needed.iter().filter_map(|digest| self.size(digest)).sum())
    }

    pub(super) fn size(&self, digest: &Digest) -> Option<u64> {
        Some(self.blob_path(digest).metadata().ok()?.len())
    }

    pub(super) fn add<'a>(&self, blobs: impl IntoIterator<Item = &'a [u8]>) -> Result<Vec<Digest>, Problem> {
        let (digests, files): (Vec<_>, Vec<_>) = blobs
            .into_iter()
            .map(|bytes| (Digest::of(bytes), bytes))
            .map(|(digest, bytes)| (digest, (digest.to_string(), bytes)))
            .unzip();
        write_many(&self.path.join("blobs"), &files).map_err(|error| Problem::writing(&self.path, &error))?;
        Ok(digests)
    }

    /// A damaged blob is removed, so that the next run fetches it again.
    pub(super) fn read(&self, digest: &Digest) -> Result<Vec<u8>, Problem> {
        match fs::read(self.blob_path(digest)) {
            Ok(bytes) if Digest::of(&bytes) == *digest => Ok(bytes),
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(Problem::reading(&self.blob_path(digest), &error))
            }
            _ => {
                let _ = fs::remove_file(self.blob_path(digest));
                Err(self.damage(format!("the blob {} is missing or damaged", digest.short())))
            }
        }
    }

    pub(super) fn bundle(&self, contents: &Contents) -> Result<FleetBundle, Problem> {
        let bundle = FleetBundle::decode(&self.read(&contents.bundle)?).map_err(|why| self.damage(why))?;
        let Some(inventory) = &contents.inventory else { return Ok(bundle) };
        bundle.with_inventory(&self.read(inventory)?).map_err(|why| self.damage(why))
    }

    pub(super) fn facts(&self, release: &SavedRelease) -> Result<Vec<SignedFact>, Problem> {
        codec::decode(&self.read(&release.facts)?).map_err(|why| self.damage(why.to_string()))
    }

    /// With their sizes.
    pub(super) fn chunks(&self, tree: &Digest) -> Result<BTreeMap<Digest, u64>, Problem> {
        let tree = Tree::decode(&self.read(tree)?).map_err(|why| self.damage(why.to_string()))?;
        let files = tree.entries().iter().filter_map(|entry| {
            if let EntryKind::File { chunks, .. } = &entry.kind { Some(chunks) } else { None }
        });
        Ok(files.flatten().map(|chunk| (Digest(*chunk.digest.as_bytes()), chunk.bytes.into())).collect())
    }

    /// Its index and its chunks.
    pub(super) fn files_of(&self, release: &SavedRelease) -> Result<Vec<Digest>, Problem> {
        let mut all = BTreeSet::new();
        for tree in release.tree.iter().chain(&release.other_trees) {
            all.extend(self.chunks(tree)?.into_keys().chain([*tree]));
        }
        Ok(all.into_iter().collect())
    }

    pub(super) fn state(&self) -> Vec<FoundCopy> {
        self.copies.copies().into_iter().map(|copy| FoundCopy { copy, holders: Vec::new() }).collect()
    }

    pub(super) fn damage(&self, why: String) -> Problem {
        Problem::bad_input(
            format!("cannot use the backup {}", self.path.display()),
            why,
            "back up into it again, or use another",
        )
    }

    fn blob_path(&self, digest: &Digest) -> PathBuf {
        self.path.join("blobs").join(digest.to_string())
    }
}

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
use groundswell_protocol::state::Claim;
use groundswell_protocol::trust::directive::Directive;
use groundswell_protocol::trust::kill::Kill;
use groundswell_protocol::trust::manifest::ReleaseOrder;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::pin::Pin;
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::disk::{read_json, write_json, write_many};
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use serde::{Deserialize, Serialize};

use super::{BackupError, FolderFault};
use crate::copies::{CopyStore, Head};
use crate::restore_points::{FoundCopy, current_copies};

const CONTENTS: &str = "backup.json";
/// The file that marks a backup, and keeps a run from pruning a folder that is something else. It is also what is locked.
const MARK: &str = groundswell_release::contents::BACKUP_MARK;

/// An open backup, which is locked until this is dropped.
pub struct BackupFolder {
    path: PathBuf,
    pub copies: CopyStore,
    _lock: File,
}

/// The operators' standing orders, lifted ones too. They are not signed: a restore shows them, and signs them again.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct SavedOrders {
    /// The fleet's policy at the time.
    pub policy: u32,
    pub kills: Vec<Kill>,
    pub pins: Vec<Pin>,
    pub directives: Vec<Directive>,
}

/// What `backup.json` holds. Each digest names a blob.
#[derive(Clone, Serialize, Deserialize)]
pub struct Contents {
    pub unix_ms: u64,
    pub bundle: Digest,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inventory: Option<Digest>,
    pub releases: Vec<SavedRelease>,
    /// The outcomes of rollouts, the newest first.
    pub history: Vec<RolloutRecord>,
    pub machines: Admitted,
    /// The sequences of releases that only files have carried.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub exported: BTreeMap<String, ReleaseOrder>,
    #[serde(default)]
    pub orders: SavedOrders,
    /// What could not be saved.
    pub gaps: Vec<String>,
    /// Components that had state, and no copy of it.
    pub uncopied: Vec<(NodeId, ComponentName)>,
    /// State that a move or a removal has left behind. It is saved, since it may be wanted back, but it only gets older.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unused: Vec<(NodeId, ComponentName)>,
    /// The newest claim to each dataset. They tell which copies a restore has undone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<Claim>,
}

impl Contents {
    pub fn is_in_use(&self, head: &Head) -> bool {
        !self.unused.iter().any(|(node, component)| *node == head.owner && *component == head.component)
    }

    /// Returns all its blobs but the chunks of files.
    pub fn documents(&self) -> BTreeSet<Digest> {
        let mut documents = BTreeSet::from([self.bundle]);
        documents.extend(self.inventory);
        for release in &self.releases {
            documents.insert(release.facts);
            documents.extend(release.trees().copied());
        }
        documents
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub struct SavedRelease {
    pub rollout: RolloutId,
    pub component: ComponentName,
    pub version: String,
    pub order: ReleaseOrder,
    /// The version of the census that it pins.
    pub census: u32,
    pub facts: Digest,
    /// The index of its files, or `None` if its rollout was stopped.
    pub tree: Option<Digest>,
    /// Its builds for further platforms.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_trees: Vec<Digest>,
}

impl SavedRelease {
    /// Returns its component and version, like `web 1.4`.
    pub fn name(&self) -> String {
        format!("{} {}", self.component, self.version)
    }

    pub fn trees(&self) -> impl Iterator<Item = &Digest> {
        self.tree.iter().chain(&self.other_trees)
    }

    pub fn is_completed(&self) -> bool {
        self.tree.is_some()
    }
}

fn failure(path: &Path, fault: FolderFault) -> BackupError {
    BackupError::Folder { path: path.to_owned(), fault }
}

fn has_content(path: &Path) -> bool {
    let Ok(entries) = fs::read_dir(path) else { return false };
    entries.flatten().any(|entry| entry.file_name() != "lost+found")
}

/// Makes the folders of a backup, and returns its open mark.
fn create_layout(path: &Path) -> std::io::Result<File> {
    let mut folders = fs::DirBuilder::new();
    folders.recursive(true).mode(0o700);
    folders.create(path)?;
    let mark = File::create(path.join(MARK))?;
    folders.create(path.join("blobs"))?;
    Ok(mark)
}

impl BackupFolder {
    /// Opens an earlier backup, or begins one in a new or empty folder.
    pub fn for_writing(path: &Path) -> Result<Self, BackupError> {
        if !path.join(MARK).exists() && has_content(path) {
            return Err(failure(path, FolderFault::Occupied));
        }
        let mark = create_layout(path).map_err(|error| Problem::writing(path, &error))?;
        Self::lock(path, mark, File::try_lock)
    }

    /// Opens a finished backup.
    pub fn for_reading(path: &Path) -> Result<(Self, Contents), BackupError> {
        let mark = File::open(path.join(MARK)).map_err(|error| match error.kind() {
            std::io::ErrorKind::PermissionDenied => Problem::reading(path, &error).into(),
            _ if !path.exists() => failure(path, FolderFault::Missing),
            _ => failure(path, FolderFault::Unknown),
        })?;
        let folder = Self::lock(path, mark, File::try_lock_shared)?;
        let contents = folder.contents()?.ok_or_else(|| failure(path, FolderFault::Unfinished))?;
        Ok((folder, contents))
    }

    fn lock(
        path: &Path,
        mark: File,
        try_lock: fn(&File) -> Result<(), fs::TryLockError>,
    ) -> Result<Self, BackupError> {
        if matches!(try_lock(&mark), Err(fs::TryLockError::WouldBlock)) {
            return Err(failure(path, FolderFault::Locked));
        }
        Ok(Self { path: path.to_owned(), copies: CopyStore::new(path.join("copies"), None), _lock: mark })
    }

    pub fn contents(&self) -> Result<Option<Contents>, BackupError> {
        Ok(read_json(&self.path.join(CONTENTS))?)
    }

    /// Writes `backup.json`, and removes the blobs that it no longer needs. Returns the size of those that it does.
    pub fn finish(&self, contents: &Contents) -> Result<u64, BackupError> {
        let mut needed = contents.documents();
        needed.extend(self.all_chunks(&contents.releases)?.into_keys());
        write_json(&self.path.join(CONTENTS), contents, 0o600)?;
        self.remove_blobs_except(&needed);
        Ok(needed.iter().filter_map(|digest| self.size(digest)).sum())
    }

    fn remove_blobs_except(&self, needed: &BTreeSet<Digest>) {
        let Ok(entries) = fs::read_dir(self.path.join("blobs")) else { return };
        for entry in entries.filter_map(Result::ok) {
            let Ok(digest) = entry.file_name().to_string_lossy().parse::<Digest>() else { continue };
            if !needed.contains(&digest) {
                // The next run tries again.
                let _ = fs::remove_file(entry.path());
            }
        }
    }

    pub fn size(&self, digest: &Digest) -> Option<u64> {
        Some(self.blob_path(digest).metadata().ok()?.len())
    }

    pub fn add_blob(&self, bytes: &[u8]) -> Result<Digest, BackupError> {
        Ok(self.add_blobs([bytes])?[0])
    }

    /// Stores blobs, and returns their digests in the same order.
    pub fn add_blobs<'a>(
        &self,
        blobs: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<Vec<Digest>, BackupError> {
        let mut digests = Vec::new();
        let mut files = Vec::new();
        for bytes in blobs {
            let digest = Digest::of(bytes);
            digests.push(digest);
            files.push((digest.to_string(), bytes));
        }
        write_many(&self.path.join("blobs"), &files).map_err(|error| Problem::writing(&self.path, &error))?;
        Ok(digests)
    }

    /// Reads and verifies a blob. A damaged one is removed, so that the next run fetches it again.
    pub fn read(&self, digest: &Digest) -> Result<Vec<u8>, BackupError> {
        match fs::read(self.blob_path(digest)) {
            Ok(bytes) if Digest::of(&bytes) == *digest => Ok(bytes),
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(Problem::reading(&self.blob_path(digest), &error).into())
            }
            _ => {
                let _ = fs::remove_file(self.blob_path(digest));
                Err(self.damage(format!("the blob {} is missing or damaged", digest.short())))
            }
        }
    }

    pub fn bundle(&self, contents: &Contents) -> Result<FleetBundle, BackupError> {
        let bundle =
            FleetBundle::decode(&self.read(&contents.bundle)?).map_err(|why| self.damage(why.to_string()))?;
        let Some(inventory) = &contents.inventory else { return Ok(bundle) };
        bundle.with_inventory(&self.read(inventory)?).map_err(|why| self.damage(why.to_string()))
    }

    pub fn facts(&self, release: &SavedRelease) -> Result<Vec<SignedFact>, BackupError> {
        codec::decode(&self.read(&release.facts)?).map_err(|why| self.damage(why.to_string()))
    }

    /// Returns the chunks of a tree's files, with their sizes.
    pub fn chunks(&self, tree: &Digest) -> Result<BTreeMap<Digest, u64>, BackupError> {
        let tree = Tree::decode(&self.read(tree)?).map_err(|why| self.damage(why.to_string()))?;
        let mut sizes = BTreeMap::new();
        for entry in tree.entries() {
            let EntryKind::File { chunks, .. } = &entry.kind else { continue };
            for chunk in chunks {
                sizes.insert(Digest(*chunk.digest.as_bytes()), chunk.bytes.into());
            }
        }
        Ok(sizes)
    }

    pub fn all_chunks(&self, releases: &[SavedRelease]) -> Result<BTreeMap<Digest, u64>, BackupError> {
        let mut sizes = BTreeMap::new();
        for tree in releases.iter().flat_map(SavedRelease::trees) {
            sizes.extend(self.chunks(tree)?);
        }
        Ok(sizes)
    }

    /// Returns the blobs that hold a release's files: its indexes and its chunks.
    pub fn files_of(&self, release: &SavedRelease) -> Result<Vec<Digest>, BackupError> {
        let mut blobs = BTreeSet::new();
        for tree in release.trees() {
            blobs.insert(*tree);
            blobs.extend(self.chunks(tree)?.into_keys());
        }
        Ok(blobs.into_iter().collect())
    }

    /// Returns [`Contents::claims`]. A backup whose contents cannot be read has none.
    pub fn claims(&self) -> Vec<Claim> {
        self.contents().ok().flatten().map(|contents| contents.claims).unwrap_or_default()
    }

    /// Returns all copies of state in the backup.
    pub fn state(&self) -> Vec<FoundCopy> {
        self.copies.list().into_iter().map(|copy| FoundCopy { copy, holders: Vec::new() }).collect()
    }

    /// Returns the current copy of each component of `members`, which must be sorted.
    pub fn current_state_of(&self, members: &[NodeId], claims: &[Claim]) -> Vec<Head> {
        let heads = current_copies(self.state(), claims).into_iter().map(|found| found.copy.head);
        heads.filter(|head| members.binary_search(&head.owner).is_ok()).collect()
    }

    /// Returns the error for a backup that is damaged.
    pub fn damage(&self, why: String) -> BackupError {
        failure(&self.path, FolderFault::Damaged(why))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    fn blob_path(&self, digest: &Digest) -> PathBuf {
        self.path.join("blobs").join(digest.to_string())
    }
}

//! Reads the files of an earlier release: from a release directory here, or else from members that have them.
//!
//! Everything is verified by its digest, from the manifest down.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use groundswell_api::calls::message::batch_items;
use groundswell_api::calls::{BATCH_ITEMS, Call, Caller};
use groundswell_delta::{
    CHUNK_BYTES_MIN, ChunkRef, Entry, EntryKind, Private, TREE_ENCODING_BYTES_MAX, Tree,
};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::status::MemberStatus;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::disk::read_bounded;
use groundswell_release::encryption::release::KEYS_FILE;
use groundswell_release::rollback::PastRelease;

use crate::daemon::Daemon;
use crate::members::is_heard;

/// Besides the agent itself.
const MEMBERS_ASKED_MAX: usize = 4;
const CHUNKS_AT_ONCE: usize = 256;
/// More than an index needs for the names in an encrypted tree, and for each of its chunks.
const ENCRYPTED_NAMES_BYTES: u64 = 2_048;
const CHUNK_ENTRY_BYTES: u64 = 48;

/// Where to look.
#[derive(Clone, Copy)]
pub(crate) struct Holders<'a> {
    pub(crate) local: &'a [ReleaseDirectory],
    pub(crate) agent: Option<(&'a Daemon, &'a Status)>,
}

pub(crate) struct ReleasedFiles<'a> {
    pub(crate) tree: Tree,
    blobs: Blobs<'a>,
}

pub(super) struct Blobs<'a> {
    local: Option<&'a ReleaseDirectory>,
    daemon: Option<&'a Daemon>,
    members: Vec<NodeId>,
}

impl<'a> Holders<'a> {
    /// Those of its first build. `None` if nobody who answers has its index.
    pub(crate) fn open(self, release: &PastRelease) -> Option<ReleasedFiles<'a>> {
        self.open_for(release, "")
    }

    /// Those that machines of the platform have of it.
    pub(crate) fn open_for(self, release: &PastRelease, platform: &str) -> Option<ReleasedFiles<'a>> {
        let tree = if platform.is_empty() {
            release.manifest.tree
        } else {
            release.manifest.for_platform(platform)?.tree
        };
        let blobs = self.blobs(release, tree);
        Some(ReleasedFiles { tree: Tree::decode(&blobs.join(&[tree])?).ok()?, blobs })
    }

    pub(super) fn blobs(self, release: &PastRelease, tree: Digest) -> Blobs<'a> {
        Blobs {
            local: self
                .local
                .iter()
                .find(|one| one.manifest().trees().any(|own| own == tree) && !one.is_rollback()),
            daemon: self.agent.map(|(daemon, _)| daemon),
            members: self.agent.map(|(_, node)| likely_holders(node, release)).unwrap_or_default(),
        }
    }

    /// `None` if that cannot be found out. A manifest does not say it.
    pub(crate) fn is_encrypted(self, release: &PastRelease) -> Option<bool> {
        if !may_be_encrypted(&release.manifest) {
            return Some(false);
        }
        Some(self.open(release)?.is_encrypted())
    }
}

/// An encrypted tree has at most three files, so a large index need not be fetched.
fn may_be_encrypted(manifest: &Manifest) -> bool {
    let of_chunks = manifest.bytes / CHUNK_BYTES_MIN as u64 * CHUNK_ENTRY_BYTES;
    !manifest.needs_agent.is_first() && manifest.index_bytes <= ENCRYPTED_NAMES_BYTES + of_chunks
}

/// The agent itself, then those that run it, then others that it was for.
fn likely_holders(node: &Status, release: &PastRelease) -> Vec<NodeId> {
    let may_have = |member: &&MemberStatus| {
        member.enrolment.node != node.node
            && is_heard(member, node)
            && (release.manifest.select.selects(&member.enrolment)
                || member.enrolment.elector && !release.manifest.devices.is_empty())
    };
    let mut members: Vec<_> = node.members.iter().filter(may_have).collect();
    members.sort_by_key(|one| {
        (
            one.installed.iter().all(|slot| slot.rollout != release.rollout),
            !one.linked,
            one.installed.is_empty(),
        )
    });
    // It is not known which build each has.
    let others = members
        .iter()
        .take(MEMBERS_ASKED_MAX + release.manifest.other_builds().len() * MEMBERS_ASKED_MAX * 4)
        .map(|member| member.enrolment.node);
    std::iter::once(node.node).chain(others).collect()
}

impl Blobs<'_> {
    /// These blobs, one after the other.
    pub(super) fn join(&self, digests: &[Digest]) -> Option<Vec<u8>> {
        let here = |digest| read_bounded(&self.local?.blob_path(digest), TREE_ENCODING_BYTES_MAX).ok();
        let named = |bytes: Vec<u8>| (Digest::of(&bytes), bytes);
        let mut found: BTreeMap<Digest, Vec<u8>> = digests.iter().filter_map(here).map(named).collect();
        for member in &self.members {
            loop {
                let missing = digests.iter().filter(|digest| !found.contains_key(digest));
                let asked: Vec<Digest> = missing.take(BATCH_ITEMS).copied().collect();
                let Some(first) = asked.first().copied() else { break };
                let call = Call::Blobs { digests: asked };
                let answer = self.daemon?.run(async |client| client.call_with(*member, call, &[]).await);
                let Ok(((), batch)) = answer else { break };
                found.extend(batch_items(&batch).map(|(_, bytes)| named(bytes.to_vec())));
                if !found.contains_key(&first) {
                    break;
                }
            }
        }
        Some(digests.iter().map(|digest| Some(&found.get(digest)?[..])).collect::<Option<Vec<_>>>()?.concat())
    }
}

pub(crate) fn chunks_of(tree: &Tree) -> impl Iterator<Item = &ChunkRef> {
    tree.entries()
        .iter()
        .flat_map(|entry| if let EntryKind::File { chunks, .. } = &entry.kind { &chunks[..] } else { &[] })
}

pub(crate) fn digest_of(chunk: &ChunkRef) -> Digest {
    Digest(*chunk.digest.as_bytes())
}

impl ReleasedFiles<'_> {
    pub(crate) fn is_encrypted(&self) -> bool {
        self.chunks(KEYS_FILE).is_some()
    }

    fn chunks(&self, path: &str) -> Option<&[ChunkRef]> {
        let entry = self.tree.entries().iter().find(|entry| entry.path.as_str() == path)?;
        if let EntryKind::File { chunks, .. } = &entry.kind { Some(chunks) } else { None }
    }

    pub(crate) fn chunk_digests(&self) -> impl Iterator<Item = Digest> {
        chunks_of(&self.tree).map(digest_of)
    }

    /// Writes all its files into the new folder `out`. Those that the folder `near` has too, with the index `of_near`, are
    /// taken from there, and those that `cached` has by their paths from here.
    pub(crate) fn write(
        &self,
        out: &Path,
        near: Option<(&Path, &Tree)>,
        cached: &BTreeMap<String, PathBuf>,
        progress: &dyn Fn(u64),
    ) -> io::Result<()> {
        let digest = |entry: &Entry| {
            if let EntryKind::File { digest, .. } = entry.kind { Some(*digest.as_bytes()) } else { None }
        };
        let local =
            near.iter().flat_map(|(folder, tree)| tree.entries().iter().map(move |entry| (folder, entry)));
        let local: BTreeMap<_, _> =
            local.filter_map(|(folder, entry)| Some((digest(entry)?, folder.join(&entry.path)))).collect();
        let mut wanted = Vec::new();
        fs::create_dir(out)?;
        for entry in self.tree.entries() {
            let path = out.join(&entry.path);
            match (&entry.kind, cached.get(entry.path.as_str()).or_else(|| local.get(&digest(entry)?))) {
                (EntryKind::Directory, _) => fs::create_dir(&path)?,
                (EntryKind::Symlink { target }, _) => symlink(target, &path)?,
                // Its mode is set below, which a link shares.
                (EntryKind::File { .. }, Some(same))
                    if cached.contains_key(entry.path.as_str()) && fs::hard_link(same, &path).is_ok() => {}
                (EntryKind::File { .. }, Some(same)) => drop(fs::copy(same, &path)?),
                (EntryKind::File { chunks, .. }, None) => {
                    File::create(&path)?;
                    wanted.extend(chunks.iter().map(|chunk| (&entry.path, chunk)));
                }
            }
        }
        let mut done = 0;
        for batch in wanted.chunks(CHUNKS_AT_ONCE) {
            let bytes = self.blobs.join(&batch.iter().map(|(_, chunk)| digest_of(chunk)).collect::<Vec<_>>());
            let bytes = bytes.ok_or_else(|| io::Error::other("no machine that answers has all its files"))?;
            let mut rest = bytes.as_slice();
            for (path, chunk) in batch {
                io::copy(
                    &mut (&mut rest).take(chunk.bytes.into()),
                    &mut File::options().append(true).open(out.join(path))?,
                )?;
            }
            done += bytes.len() as u64;
            progress(done);
        }
        self.tree.entries().iter().try_for_each(|entry| {
            let usual = match entry.kind {
                EntryKind::Symlink { .. } => return Ok(()),
                EntryKind::File { executable: false, .. } => 0o644,
                _ => 0o755,
            };
            fs::set_permissions(
                out.join(&entry.path),
                Permissions::from_mode(entry.private.map_or(usual, Private::mode)),
            )
        })
    }

    pub(crate) fn read(&self, path: &str) -> Option<Vec<u8>> {
        self.read_chunks(self.chunks(path)?)
    }

    pub(crate) fn read_chunks(&self, chunks: &[ChunkRef]) -> Option<Vec<u8>> {
        self.blobs.join(&chunks.iter().map(digest_of).collect::<Vec<_>>())
    }

    /// Up to `bytes` from `offset` on.
    pub(crate) fn read_part(&self, path: &str, offset: u64, bytes: u64) -> Option<Vec<u8>> {
        let mut wanted = Vec::new();
        let mut at = 0;
        let mut skipped = 0;
        for chunk in self.chunks(path)? {
            let end = at + u64::from(chunk.bytes);
            if end <= offset {
                skipped = end;
            } else if at < offset.saturating_add(bytes) {
                wanted.push(digest_of(chunk));
            }
            at = end;
        }
        let all = self.blobs.join(&wanted)?;
        Some(
            all.into_iter()
                .skip(usize::try_from(offset - skipped).ok()?)
                .take(usize::try_from(bytes).ok()?)
                .collect(),
        )
    }
}

//! Test fixtures: versions made of real files.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use groundswell_delta::{ReadTree, Reading, Tree, chunks, diff_trees, scan, verify};
use groundswell_protocol::digest::Digest;
use tempfile::TempDir;

use super::super::{Component, DeltaSource, Slots, StageError, Staged, StagingSource};
use groundswell_release::tree_files::Directory;

/// A version's files, with its index and chunks.
pub(super) struct Version {
    dir: TempDir,
    pub(super) tree: Tree,
    pub(super) digest: Digest,
    pub(super) index: Vec<u8>,
    pub(super) chunks: BTreeMap<Digest, Vec<u8>>,
}

/// Bytes that look random and are the same in every run.
pub(super) fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

pub(super) enum TestEntry {
    File(Vec<u8>),
    Program(Vec<u8>),
    /// A file with this mode.
    Private(u32, Vec<u8>),
    Link(&'static str),
    Directory,
}

impl Version {
    pub(super) fn new(things: &[(&str, TestEntry)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        for (path, thing) in things {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            match thing {
                TestEntry::File(bytes) => fs::write(path, bytes).unwrap(),
                TestEntry::Program(bytes) => {
                    fs::write(&path, bytes).unwrap();
                    fs::set_permissions(path, fs::Permissions::from_mode(0o4755)).unwrap();
                }
                TestEntry::Private(mode, bytes) => {
                    fs::write(&path, bytes).unwrap();
                    fs::set_permissions(path, fs::Permissions::from_mode(*mode)).unwrap();
                }
                TestEntry::Link(target) => symlink(target, path).unwrap(),
                TestEntry::Directory => fs::create_dir_all(path).unwrap(),
            }
        }
        let files = Directory::open(dir.path()).unwrap();
        let tree = scan(&files).unwrap();
        let index = tree.encode();
        let mut held = BTreeMap::new();
        for entry in tree.entries().iter().filter(|entry| entry.bytes() > 0) {
            for chunk in chunks(Reading::new(files.open(&entry.path).unwrap())) {
                let chunk = chunk.unwrap();
                held.insert(Digest(*chunk.digest.as_bytes()), chunk.bytes);
            }
        }
        Self { dir, digest: Digest::of(&index), tree, index, chunks: held }
    }

    /// A version with files, links and directories. Different numbers differ in a few bytes.
    pub(super) fn numbered(number: u8) -> Self {
        Self::sized(number, 300_000, 200_000)
    }

    /// Like [`Self::numbered`], with the given file sizes.
    pub(super) fn sized(number: u8, program_bytes: usize, data_bytes: usize) -> Self {
        let mut program = noise(1, program_bytes);
        program[program_bytes / 2] = number;
        Self::new(&[
            ("bin/server", TestEntry::Program(program)),
            ("bin/latest", TestEntry::Link("server")),
            ("etc/deep/er/settings", TestEntry::File(vec![b'a' + number])),
            ("etc/empty", TestEntry::Directory),
            ("share/data", TestEntry::File(noise(2, data_bytes))),
            ("share/nothing", TestEntry::File(Vec::new())),
        ])
    }

    pub(super) fn files(&self) -> Directory {
        Directory::open(self.dir.path()).unwrap()
    }

    pub(super) fn delta_from(&self, old: &Self) -> Vec<u8> {
        let mut delta = Vec::new();
        diff_trees(
            &old.tree,
            &old.files(),
            &self.tree,
            &self.files(),
            &groundswell_delta::Options::default(),
            &mut delta,
            &mut |_| {},
        )
        .unwrap();
        delta
    }

    pub(super) fn stage_by_chunks(&self, component: &Component) -> Result<Staged, StageError> {
        self.stage_with(component, &|digest| Ok(self.chunks.get(digest).cloned()))
    }

    pub(super) fn stage_with(
        &self,
        component: &Component,
        blobs: &dyn Fn(&Digest) -> io::Result<Option<Vec<u8>>>,
    ) -> Result<Staged, StageError> {
        let source = StagingSource::Chunks { index: &self.index, blobs };
        component.stage(&self.digest, self.tree.bytes(), source, &|_| ControlFlow::Continue(()))
    }

    pub(super) fn stage_by_delta(
        &self,
        component: &Component,
        old: &Digest,
        delta: &[u8],
    ) -> Result<Staged, StageError> {
        self.stage_by_deltas(component, old, &[(self, delta)])
    }

    /// Stages this version from a chain of deltas, each paired with its resulting version.
    pub(super) fn stage_by_deltas(
        &self,
        component: &Component,
        old: &Digest,
        deltas: &[(&Self, &[u8])],
    ) -> Result<Staged, StageError> {
        let steps: Vec<_> = deltas
            .iter()
            .map(|(to, delta)| DeltaSource {
                tree: to.digest,
                tree_bytes: to.tree.bytes(),
                delta,
                delta_bytes: delta.len() as u64,
            })
            .collect();
        let source = StagingSource::Deltas { old: *old, steps: &steps, cancelled: None };
        let last = Cell::new(0);
        let progress = |bytes| {
            assert!(bytes > last.replace(bytes), "progress goes forward");
            ControlFlow::Continue(())
        };
        component.stage(&self.digest, self.tree.bytes(), source, &progress)
    }

    /// Asserts that a slot holds exactly this version.
    pub(super) fn assert_in(&self, path: &Path) {
        verify(&self.tree, &Directory::open(path).unwrap()).unwrap();
    }
}

/// Opens the component `web`, as a starting agent would.
pub(super) fn open(dir: &TempDir) -> Component {
    Slots::open(&dir.path().join("components")).unwrap().component("web").unwrap()
}

/// Names in the component's directory of slots, sorted.
pub(super) fn names(dir: &TempDir) -> Vec<String> {
    let entries = fs::read_dir(dir.path().join("components/web/slots")).unwrap();
    let mut names: Vec<String> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

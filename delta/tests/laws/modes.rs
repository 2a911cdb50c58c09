//! The three modes under test, behind one interface: fast patch, best patch and tree delta.

use std::collections::BTreeMap;
use std::io::{self, Write};

use groundswell_delta::{
    ApplyError, Effort, Limits, Listed, ListedKind, Options, Private, ReadTree, ScratchMemory, TreePath,
    WriteTree, apply, apply_tree, diff, diff_trees, scan,
};

/// The bytes written and the result.
type ApplyOutcome = (Vec<u8>, Result<(), ApplyError>);

pub(crate) struct DeltaMode {
    pub(crate) name: &'static str,
    pub(crate) make: fn(&[u8], &[u8]) -> Vec<u8>,
    /// Takes the old file, the delta and the expected file, which sets the size limit.
    pub(crate) apply: fn(&[u8], &[u8], &[u8]) -> ApplyOutcome,
}

pub(crate) const MODES: [DeltaMode; 3] = [
    DeltaMode { name: "fast patch", make: |old, new| patch(old, new, Effort::Fast), apply: apply_patch },
    DeltaMode { name: "best patch", make: |old, new| patch(old, new, Effort::Best), apply: apply_patch },
    DeltaMode { name: "tree", make: tree_delta, apply: apply_tree_delta },
];

fn patch(old: &[u8], new: &[u8], effort: Effort) -> Vec<u8> {
    let mut patch = Vec::new();
    let options = Options { effort, ..Options::default() };
    let bytes = diff(&old, &new, &options, &mut |_| {}, &mut patch).unwrap();
    assert_eq!(bytes, patch.len() as u64);
    patch
}

fn apply_patch(old: &[u8], patch: &[u8], new: &[u8]) -> ApplyOutcome {
    let limits = Limits { new_bytes: new.len() as u64, ..Limits::default() };
    let mut output = Vec::new();
    let result = apply(&old, &patch, &mut output, &ScratchMemory, &limits);
    (output, result.map(|_| ()))
}

fn tree_delta(old: &[u8], new: &[u8]) -> Vec<u8> {
    let old = SingleFileTree::of(old);
    let new = SingleFileTree::of(new);
    let old_tree = scan(&old).unwrap();
    let new_tree = scan(&new).unwrap();
    let mut delta = Vec::new();
    let options = Options::default();
    diff_trees(&old_tree, &old, &new_tree, &new, &options, &mut delta, &mut |_| {}).unwrap();
    delta
}

fn apply_tree_delta(old: &[u8], delta: &[u8], new: &[u8]) -> ApplyOutcome {
    let old = SingleFileTree::of(old);
    let old_tree = scan(&old).unwrap();
    let expected = scan(&SingleFileTree::of(new)).unwrap().digest();
    let limits = Limits { new_bytes: new.len() as u64, ..Limits::default() };
    let mut output = SingleFileTree::default();
    let result =
        apply_tree(&old_tree, &old, &delta.to_vec(), &expected, &mut output, &ScratchMemory, &limits);
    (output.0.remove(NAME).unwrap_or_default(), result.map(|_| ()))
}

const NAME: &str = "file";

/// A tree of at most one file.
#[derive(Default)]
struct SingleFileTree(BTreeMap<&'static str, Vec<u8>>);

impl SingleFileTree {
    fn of(content: &[u8]) -> Self {
        Self(BTreeMap::from([(NAME, content.to_vec())]))
    }
}

impl ReadTree for SingleFileTree {
    type File = Vec<u8>;

    fn list(&self) -> io::Result<Vec<Listed>> {
        let kind = ListedKind::File { executable: false };
        Ok(vec![Listed { path: TreePath::new(NAME)?, kind, private: None }])
    }

    fn open(&self, _: &TreePath) -> io::Result<Vec<u8>> {
        Ok(self.0[NAME].clone())
    }
}

struct PendingFile(Vec<u8>);

impl Write for PendingFile {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.0.write(buffer)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl WriteTree for SingleFileTree {
    type File = PendingFile;

    fn directory(&mut self, path: &TreePath, _: Option<Private>) -> io::Result<()> {
        panic!("{path} is no directory");
    }

    fn symlink(&mut self, path: &TreePath, _: &str) -> io::Result<()> {
        panic!("{path} is no link");
    }

    fn create(&mut self, _: &TreePath, _: bool, _: Option<Private>) -> io::Result<PendingFile> {
        Ok(PendingFile(Vec::new()))
    }

    fn finish(&mut self, file: PendingFile) -> io::Result<()> {
        self.0.insert(NAME, file.0);
        Ok(())
    }
}

//! Tests of applying chains of deltas.

use std::assert_matches;
use std::cell::Cell;
use std::io;

use proptest::prelude::*;

use crate::memory::{MemoryTree, path};
use crate::tree::tests::trees;
use crate::{
    ApplyError, Fault, Limits, Options, Reason, Scratch, ScratchFile, Tree, diff_trees, scan, verify,
};

use super::{CHAIN_STEPS_MAX, ChainStep, apply_chain};

/// Counts the files created, and can simulate a full disk.
#[derive(Default)]
struct CountingScratch {
    files: Cell<usize>,
    is_full: bool,
}

impl Scratch for CountingScratch {
    fn file(&self) -> io::Result<Box<dyn ScratchFile>> {
        if self.is_full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.files.set(self.files.get() + 1);
        Ok(Box::new(Vec::new()))
    }
}

/// Consecutive versions and the deltas between them.
struct History {
    versions: Vec<(MemoryTree, Tree)>,
    deltas: Vec<Vec<u8>>,
}

impl History {
    fn new(versions: Vec<MemoryTree>) -> Self {
        let versions: Vec<_> = versions
            .into_iter()
            .map(|files| {
                let tree = scan(&files).unwrap();
                (files, tree)
            })
            .collect();
        let delta = |pair: &[(MemoryTree, Tree)]| {
            let [(old_files, old), (new_files, new)] = pair else { unreachable!() };
            let mut delta = Vec::new();
            diff_trees(old, old_files, new, new_files, &Options::default(), &mut delta, &mut |_| {}).unwrap();
            delta
        };
        let deltas = versions.windows(2).map(delta).collect();
        Self { versions, deltas }
    }

    fn apply(
        &self,
        deltas: &[Vec<u8>],
        output: &mut MemoryTree,
        scratch: &CountingScratch,
    ) -> Result<Tree, ApplyError> {
        self.apply_within(u64::MAX, deltas, output, scratch)
    }

    fn apply_within(
        &self,
        memory: u64,
        deltas: &[Vec<u8>],
        output: &mut MemoryTree,
        scratch: &CountingScratch,
    ) -> Result<Tree, ApplyError> {
        let (files, tree) = &self.versions[0];
        let steps: Vec<_> = deltas
            .iter()
            .zip(&self.versions[1..])
            .map(|(delta, (_, tree))| ChainStep { delta, to: tree.digest(), limits: Limits::default() })
            .collect();
        apply_chain(tree, files, &steps, output, memory, scratch)
    }

    /// Applies all deltas and verifies the result.
    fn check(&self) -> CountingScratch {
        let mut output = MemoryTree::default();
        let scratch = CountingScratch::default();
        let tree = self.apply(&self.deltas, &mut output, &scratch).unwrap();
        let (files, last) = self.versions.last().unwrap();
        assert_eq!(tree, *last);
        assert_eq!(output.entries, files.entries);
        verify(&tree, &output).unwrap();
        let counts =
            |thing: &&(crate::ListedKind, Vec<u8>)| matches!(thing.0, crate::ListedKind::File { .. });
        let files = output.entries.values().filter(counts).count();
        assert_eq!(output.created, output.entries.len(), "{files} files and nothing else");
        scratch
    }
}

fn noise(seed: u8, bytes: usize) -> Vec<u8> {
    let mut out = vec![0; bytes];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut out);
    out
}

fn sample() -> History {
    let edit = |at: usize| {
        let mut bytes = noise(1, 100_000);
        for at in (1..=at).map(|at| at * 7000) {
            bytes[at] ^= 1;
        }
        bytes
    };
    let first =
        MemoryTree::default().with("bin/tool", edit(0)).with("stays", noise(2, 3000)).with("back", "again");
    let second = MemoryTree::default()
        .with("bin/tool", edit(1))
        .with("stays", noise(2, 3000))
        .with("passing", noise(3, 900));
    let third = MemoryTree::default()
        .with("lib/tool", edit(2))
        .with("stays", noise(2, 3000))
        .with("stayed", noise(3, 900))
        .with("empty", "");
    let fourth = MemoryTree::default()
        .with("tool", edit(3))
        .with("stays", noise(2, 3000))
        .with("copy", noise(3, 900))
        .with("also", "")
        .with("back", "again")
        .with_link("link", "tool");
    History::new(vec![first, second, third, fourth])
}

#[test]
fn a_chain_writes_no_intermediate_versions() {
    assert_eq!(sample().check().files.get(), 0);
}

#[test]
fn the_longest_chain_writes_its_files_once() {
    let mut tool = noise(1, 20_000);
    let versions = (0..=CHAIN_STEPS_MAX).map(|number| {
        tool[number * 500] ^= 1;
        MemoryTree::default().with("tool", tool.clone())
    });
    assert_eq!(History::new(versions.collect()).check().files.get(), 0);
}

#[test]
fn a_chain_is_neither_empty_nor_too_long() {
    let mut history = sample();
    history.versions.truncate(2);
    history.deltas.truncate(1);
    history.check();
    let mut output = MemoryTree::default();
    assert!(history.apply(&[], &mut output, &CountingScratch::default()).is_err());
    let many = vec![history.deltas[0].clone(); CHAIN_STEPS_MAX + 1];
    history.versions = vec![history.versions[0].clone(); CHAIN_STEPS_MAX + 2];
    let error = history.apply(&many, &mut output, &CountingScratch::default()).unwrap_err();
    assert_matches!(error.reason, Reason::Limit { what: "chained deltas", .. });
    assert_eq!(output.created, 0);
}

#[test]
fn files_over_the_memory_limit_go_to_scratch_space() {
    let history = sample();
    let apply = |memory, scratch: &CountingScratch| {
        let mut output = MemoryTree::default();
        let done = history.apply_within(memory, &history.deltas, &mut output, scratch);
        done.map(|_| assert_eq!(output.entries, history.versions[3].0.entries))
    };
    // Intermediate files: a 100,000-byte tool in each of versions 2 and 3, and one shared 900-byte file.
    for (memory, files) in [(0, 3), (900, 2), (100_000, 2), (100_900, 1), (200_900, 0)] {
        let scratch = CountingScratch::default();
        apply(memory, &scratch).unwrap();
        assert_eq!(scratch.files.get(), files, "{memory}");
    }
    let error = apply(1000, &CountingScratch { is_full: true, ..CountingScratch::default() }).unwrap_err();
    assert_eq!(error.fault(), Fault::New);
}

#[test]
fn a_broken_chain_is_refused_before_writing() {
    let history = sample();
    for swapped in [[1, 0, 2], [0, 0, 2], [0, 1, 1]] {
        let deltas: Vec<_> = swapped.iter().map(|at| history.deltas[*at].clone()).collect();
        let mut output = MemoryTree::default();
        let error = history.apply(&deltas, &mut output, &CountingScratch::default()).unwrap_err();
        assert_eq!((error.fault(), output.created), (Fault::Delta, 0));
    }
}

#[test]
fn a_changed_old_file_is_this_disks_fault() {
    let mut history = sample();
    let changed = history.versions[0].0.clone().with("bin/tool", noise(9, 100_000));
    history.versions[0].0 = changed;
    let error =
        history.apply(&history.deltas, &mut MemoryTree::default(), &CountingScratch::default()).unwrap_err();
    assert_eq!((error.fault(), error.file), (Fault::Old, Some(path("bin/tool"))));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn any_chain_builds_its_last_version(versions in proptest::collection::vec(trees(), 2..5)) {
        History::new(versions).check();
    }

    #[test]
    fn a_corrupt_chain_never_yields_a_wrong_tree(
        versions in proptest::collection::vec(trees(), 3..5),
        which: proptest::sample::Index, at: proptest::sample::Index, flip in 1_u8..,
    ) {
        let history = History::new(versions);
        let mut deltas = history.deltas.clone();
        let delta = which.index(deltas.len());
        let at = at.index(deltas[delta].len());
        deltas[delta][at] ^= flip;
        let mut output = MemoryTree::default();
        if history.apply(&deltas, &mut output, &CountingScratch::default()).is_ok() {
            prop_assert_eq!(&output.entries, &history.versions.last().unwrap().0.entries);
        }
    }
}

//! Applies a chain of deltas without building the intermediate versions.
//!
//! All deltas are parsed first, and their plans show which files each reads. An intermediate file is built only if a
//! later delta needs it and it is not on disk. It stays in memory or scratch space.

use blake3::Hash;

use crate::access::{ReadAt, ReadTree, Scratch, WriteTree};
use crate::blob::{FilesByDigest, ParsedDelta, file, write_groups, write_tree};
use crate::error::{ApplyError, Reason};
use crate::limits::Limits;
use crate::tree::Tree;

use super::cache::{CHAIN_MEMORY_BYTES, CacheWriter, Digests, FileCache, VersionView};

/// Limited because each step keeps a tree in memory.
pub const CHAIN_STEPS_MAX: usize = 8;

/// One delta of a chain.
#[derive(Clone, Copy, Debug)]
pub struct ChainStep<'a, D: ?Sized> {
    pub delta: &'a D,
    /// The expected digest of its new tree.
    pub to: Hash,
    pub limits: Limits,
}

/// Builds and returns the last delta's tree, verifying trees and files as [`apply_tree`](crate::apply_tree) does.
/// Nothing is written until all deltas are parsed. Needs [`CHAIN_MEMORY_BYTES`] and one tree per step on top of the
/// memory for one delta.
pub fn apply_chain<D: ReadAt + ?Sized>(
    old: &Tree,
    old_files: &impl ReadTree,
    steps: &[ChainStep<'_, D>],
    new_files: &mut impl WriteTree,
    scratch: &dyn Scratch,
) -> Result<Tree, ApplyError> {
    apply_within(CHAIN_MEMORY_BYTES, old, old_files, steps, new_files, scratch)
}

/// Returns the tree that [`apply_chain`] would build, without reading any old file.
pub fn chain_target<D: ReadAt + ?Sized>(old: &Tree, steps: &[ChainStep<'_, D>]) -> Result<Tree, ApplyError> {
    Chain::open(old, steps)?.into_last()
}

/// [`apply_chain`] with a custom memory limit for intermediate files.
pub(super) fn apply_within<D: ReadAt + ?Sized>(
    memory: u64,
    old: &Tree,
    old_files: &impl ReadTree,
    steps: &[ChainStep<'_, D>],
    new_files: &mut impl WriteTree,
    scratch: &dyn Scratch,
) -> Result<Tree, ApplyError> {
    let chain = Chain::open(old, steps)?;
    let known = FilesByDigest::new(old);
    let needs = chain.needed_files(&known)?;
    let mut cache = FileCache::new();
    for (number, wanted) in needs.iter().enumerate() {
        let (before, opened) = chain.step(number)?;
        let view = VersionView { tree: before, old: &known, old_files, cache: &cache };
        let mut writer = CacheWriter::new(&opened.new, wanted, scratch, cache.free_memory(memory));
        write_groups(opened, before, &view, &mut writer, scratch, &|digest| {
            wanted.contains(digest.as_bytes())
        })?;
        let written = writer.cache;
        cache.retain(wanted);
        cache.merge(written);
    }
    let (before, last) = chain.step(needs.len())?;
    let view = VersionView { tree: before, old: &known, old_files, cache: &cache };
    write_tree(last, before, &view, new_files, scratch)?;
    chain.into_last()
}

/// Each delta starts from the tree that the previous one produces.
struct Chain<'a, D: ?Sized> {
    old: &'a Tree,
    opened: Vec<ParsedDelta<'a, D>>,
}

impl<'a, D: ReadAt + ?Sized> Chain<'a, D> {
    fn open(old: &'a Tree, steps: &[ChainStep<'a, D>]) -> Result<Self, Reason> {
        if steps.len() > CHAIN_STEPS_MAX {
            let found = steps.len() as u64;
            let limit = CHAIN_STEPS_MAX as u64;
            return Err(Reason::Limit { what: "chained deltas", found, limit });
        }
        let mut opened: Vec<ParsedDelta<'a, D>> = Vec::new();
        for step in steps {
            let before = opened.last().map_or(old, |opened| &opened.new);
            opened.push(ParsedDelta::read(before, step.delta, &step.to, &step.limits)?);
        }
        Ok(Self { old, opened })
    }

    /// A delta, and the tree before it.
    fn step(&self, number: usize) -> Result<(&Tree, &ParsedDelta<'a, D>), Reason> {
        let opened = self.opened.get(number).ok_or(Reason::Malformed("the chain is empty"))?;
        let before = number.checked_sub(1).and_then(|number| self.opened.get(number));
        Ok((before.map_or(self.old, |before| &before.new), opened))
    }

    fn into_last(mut self) -> Result<Tree, ApplyError> {
        let last = self.opened.pop().ok_or(Reason::Malformed("the chain is empty"))?;
        Ok(last.new)
    }

    /// For each intermediate tree, the files that later deltas read and that are not on disk. Computed backwards.
    fn needed_files(&self, known: &FilesByDigest<'_>) -> Result<Vec<Digests>, Reason> {
        let mut needs = Vec::new();
        let mut wanted: Option<Digests> = None;
        for number in (1..self.opened.len()).rev() {
            let reads = self.files_read(number, wanted.as_ref())?;
            let unknown = |digest: &[u8; 32]| known.get(&Hash::from_bytes(*digest)).is_none();
            let reads: Digests = reads.into_iter().filter(unknown).collect();
            needs.push(reads.clone());
            wanted = Some(reads);
        }
        needs.reverse();
        Ok(needs)
    }

    /// The old files that a delta reads to produce `wanted`. `None` means all its files.
    fn files_read(&self, number: usize, wanted: Option<&Digests>) -> Result<Digests, Reason> {
        let (before, opened) = self.step(number)?;
        let is_wanted = |digest: &Hash| wanted.is_none_or(|wanted| wanted.contains(digest.as_bytes()));
        let copies = opened.copies().map(|file| file.digest);
        let mut reads: Digests =
            copies.filter(|digest| is_wanted(digest)).map(|digest| *digest.as_bytes()).collect();
        for group in opened.plan.iter().filter(|group| opened.makes_any(group, &is_wanted)) {
            reads.extend(
                group.sources().iter().filter_map(|at| file(before, *at)).map(|old| *old.digest.as_bytes()),
            );
        }
        Ok(reads)
    }
}

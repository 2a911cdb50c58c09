//! Applies a chain of deltas without building the intermediate versions.
//!
//! All deltas are parsed first, and their plans show which files each reads. An intermediate file is built only if a
//! later delta needs it and it is not on disk. It stays in memory or scratch space. Each delta is parsed again for its
//! turn, so that a long chain holds no more trees in memory than a short one.

use std::borrow::Cow;

use blake3::Hash;

use crate::access::{ReadAt, ReadTree, Scratch, WriteTree};
use crate::blob::{FilesByDigest, ParsedDelta, file, write_groups, write_tree};
use crate::error::{ApplyError, Reason};
use crate::limits::Limits;
use crate::tree::Tree;

use super::cache::{CacheWriter, Digests, FileCache, VersionView};

/// Limits the work that one chain may ask for.
pub const CHAIN_STEPS_MAX: usize = 32;

/// One delta of a chain.
#[derive(Clone, Copy, Debug)]
pub struct ChainStep<'a, D: ?Sized> {
    pub delta: &'a D,
    /// The expected digest of its new tree.
    pub to: Hash,
    pub limits: Limits,
}

impl<'a, D: ReadAt + ?Sized> ChainStep<'a, D> {
    fn parse(&self, before: &Tree) -> Result<ParsedDelta<'a, D>, Reason> {
        ParsedDelta::read(before, self.delta, &self.to, &self.limits)
    }
}

/// Builds and returns the last delta's tree, verifying trees and files as [`apply_tree`](crate::apply_tree) does.
///
/// Nothing is written until all deltas are parsed. Intermediate files take up to `memory` bytes, on top of the memory for
/// one delta. Those that do not fit go to `scratch`.
pub fn apply_chain<D: ReadAt + ?Sized>(
    old: &Tree,
    old_files: &impl ReadTree,
    steps: &[ChainStep<'_, D>],
    new_files: &mut impl WriteTree,
    memory: u64,
    scratch: &dyn Scratch,
) -> Result<Tree, ApplyError> {
    let (last, earlier) = split_last(steps)?;
    let known = FilesByDigest::new(old);
    let needs = needed_files(old, &known, steps)?;

    let mut before = Cow::Borrowed(old);
    let mut cache = FileCache::new();
    for (step, wanted) in earlier.iter().zip(&needs) {
        let parsed = step.parse(&before)?;
        let view = VersionView { tree: &before, old: &known, old_files, cache: &cache };
        let mut writer = CacheWriter::new(&parsed.new, wanted, scratch, cache.free_memory(memory));
        write_groups(&parsed, &before, &view, &mut writer, scratch, &|digest| {
            wanted.contains(digest.as_bytes())
        })?;
        let written = writer.cache;
        cache.retain(wanted);
        cache.merge(written);
        before = Cow::Owned(parsed.new);
    }

    let parsed = last.parse(&before)?;
    let view = VersionView { tree: &before, old: &known, old_files, cache: &cache };
    write_tree(&parsed, &before, &view, new_files, scratch)?;
    Ok(parsed.new)
}

/// Returns the tree that [`apply_chain`] would build, without reading any old file.
pub fn chain_target<D: ReadAt + ?Sized>(old: &Tree, steps: &[ChainStep<'_, D>]) -> Result<Tree, ApplyError> {
    split_last(steps)?;
    let mut tree = Cow::Borrowed(old);
    for step in steps {
        tree = Cow::Owned(step.parse(&tree)?.new);
    }
    Ok(tree.into_owned())
}

/// Refuses a chain that is empty or too long.
fn split_last<T>(steps: &[T]) -> Result<(&T, &[T]), Reason> {
    if steps.len() > CHAIN_STEPS_MAX {
        let found = steps.len() as u64;
        return Err(Reason::Limit { what: "chained deltas", found, limit: CHAIN_STEPS_MAX as u64 });
    }
    steps.split_last().ok_or(Reason::Malformed("the chain is empty"))
}

/// For each intermediate tree, the files that later deltas read and that are not on disk.
fn needed_files<D: ReadAt + ?Sized>(
    old: &Tree,
    known: &FilesByDigest<'_>,
    steps: &[ChainStep<'_, D>],
) -> Result<Vec<Digests>, Reason> {
    if steps.len() == 1 {
        return Ok(Vec::new());
    }
    let mut all_reads = Vec::new();
    let mut before = Cow::Borrowed(old);
    for step in steps {
        let parsed = step.parse(&before)?;
        all_reads.push(Reads::of(&parsed, &before, known));
        before = Cow::Owned(parsed.new);
    }

    let mut needs: Vec<Digests> = Vec::new();
    for reads in all_reads.iter().skip(1).rev() {
        needs.push(reads.needed_for(needs.last()));
    }
    needs.reverse();
    Ok(needs)
}

/// What one delta reads of the version before it, as far as that is not on disk.
struct Reads {
    copies: Digests,
    groups: Vec<GroupReads>,
}

struct GroupReads {
    makes: Digests,
    sources: Digests,
}

impl Reads {
    fn of<D: ReadAt + ?Sized>(parsed: &ParsedDelta<'_, D>, before: &Tree, known: &FilesByDigest<'_>) -> Self {
        let if_unknown = |digest: &Hash| known.get(digest).is_none().then_some(*digest.as_bytes());
        let groups = parsed.plan.iter().map(|group| {
            let sources = group.sources().iter().filter_map(|at| file(before, *at));
            GroupReads {
                makes: group.files(&parsed.new).map(|made| *made.digest.as_bytes()).collect(),
                sources: sources.filter_map(|source| if_unknown(source.digest)).collect(),
            }
        });
        Self {
            copies: parsed.copies().filter_map(|copy| if_unknown(copy.digest)).collect(),
            groups: groups.collect(),
        }
    }

    /// The files that it reads to produce `wanted`. `None` means all its files.
    fn needed_for(&self, wanted: Option<&Digests>) -> Digests {
        let is_wanted = |digest: &[u8; 32]| wanted.is_none_or(|wanted| wanted.contains(digest));
        let mut needed: Digests = self.copies.iter().copied().filter(is_wanted).collect();
        for group in self.groups.iter().filter(|group| group.makes.iter().any(is_wanted)) {
            needed.extend(&group.sources);
        }
        needed
    }
}

//! Deltas of earlier releases, which lead a machine that has missed some to a release's tree.
//!
//! A manifest lists them, so a machine needs no retired manifest to find its way, and those that have the deltas keep
//! them. Each builder passes on what still leads to its tree, within a budget.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::builds::Build;
use super::manifest::{DeltaOffer, Manifest};
use crate::bounds::{DELTA_CHAIN_MAX, EARLIER_DELTA_BYTES_MAX, EARLIER_DELTAS_MAX};
use crate::digest::Digest;

/// A delta with both of its ends.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
pub struct DeltaLink {
    pub from: Digest,
    pub to: Digest,
    /// Size of the files of `to`.
    pub to_bytes: u64,
    pub blob: Digest,
    pub bytes: u64,
}

/// The cheapest chain from one tree. The order of the fields ranks chains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Chain {
    bytes: u64,
    steps: usize,
    first: DeltaLink,
}

/// The cheapest chain to one tree, from each tree that has one.
#[derive(Debug)]
pub struct Chains {
    by_base: BTreeMap<Digest, Chain>,
}

impl Chains {
    /// Dijkstra's search, backwards from `tree`.
    pub fn to(tree: Digest, links: &[DeltaLink]) -> Self {
        let longer = |end: Digest, bytes: u64, steps: usize| {
            let fitting = links.iter().filter(move |link| link.to == end && steps < DELTA_CHAIN_MAX);
            fitting.map(move |link| Chain {
                bytes: bytes.saturating_add(link.bytes),
                steps: steps + 1,
                first: *link,
            })
        };
        let mut by_base = BTreeMap::new();
        let mut candidates: BTreeSet<Chain> = longer(tree, 0, 0).collect();
        while let Some(chain) = candidates.pop_first() {
            let base = chain.first.from;
            if base != tree && !by_base.contains_key(&base) {
                by_base.insert(base, chain);
                candidates.extend(longer(base, chain.bytes, chain.steps));
            }
        }
        Self { by_base }
    }

    /// The deltas of the cheapest chain from any of `bases`, in their order. Empty if there is none.
    pub fn cheapest_from(&self, bases: &[Digest]) -> Vec<DeltaLink> {
        let cheapest = bases.iter().filter_map(|base| self.by_base.get(base)).min();
        let rests = std::iter::successors(cheapest, |chain| self.by_base.get(&chain.first.to));
        rests.map(|chain| chain.first).collect()
    }

    /// The cheapest come first, so each comes after its own rest.
    fn by_cost(&self) -> BTreeSet<Chain> {
        self.by_base.values().copied().collect()
    }
}

impl Build {
    fn links(&self) -> impl Iterator<Item = DeltaLink> {
        self.deltas.iter().map(|&DeltaOffer { from, blob, bytes }| DeltaLink {
            from,
            to: self.tree,
            to_bytes: self.bytes,
            blob,
            bytes,
        })
    }
}

impl Manifest {
    /// The deltas of all its builds, and the earlier ones.
    pub fn all_deltas(&self) -> Vec<DeltaLink> {
        let builds = self.all_builds();
        builds.iter().flat_map(Build::links).chain(self.earlier_deltas.iter().copied()).collect()
    }

    /// Fills [`Self::earlier_deltas`] from `known`, the manifests whose deltas the fleet has.
    ///
    /// Those of one build are together no larger than its files, nor than [`EARLIER_DELTA_BYTES_MAX`].
    #[must_use]
    pub fn with_earlier_deltas<'a>(mut self, known: impl IntoIterator<Item = &'a Self>) -> Self {
        self.earlier_deltas.clear();
        let own = self.all_deltas();
        let mut links = own.clone();
        links.extend(known.into_iter().flat_map(Self::all_deltas));
        links.sort_unstable();
        links.dedup();

        let builds = self.all_builds();
        for build in &builds {
            let chains = Chains::to(build.tree, &links).by_cost();
            let earlier = chains.iter().map(|chain| chain.first).filter(|link| !own.contains(link));
            let mut budget = build.bytes.min(EARLIER_DELTA_BYTES_MAX);
            for link in earlier.take(EARLIER_DELTAS_MAX / builds.len()) {
                let Some(rest) = budget.checked_sub(link.bytes) else { break };
                budget = rest;
                if !self.earlier_deltas.contains(&link) {
                    self.earlier_deltas.push(link);
                }
            }
        }
        self
    }
}

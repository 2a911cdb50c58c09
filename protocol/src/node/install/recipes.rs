//! Ranks the recipes for building a tree: already present, deltas, or chunks.
//!
//! Earlier manifests offer deltas to intermediate trees, and a chain of those may be smaller than a direct delta.

use std::collections::BTreeMap;

use crate::bounds::DELTA_CHAIN_MAX;
use crate::digest::Digest;
use crate::node::outbox::{DeltaStep, Recipe};
use crate::trust::manifest::{DeltaOffer, Manifest};

/// Recipes that start from the trees in `slots`, cheapest first. `earlier` are the component's earlier manifests.
pub(super) fn recipes(manifest: &Manifest, earlier: &[&Manifest], slots: &[Digest]) -> Vec<Recipe> {
    if slots.contains(&manifest.tree) {
        return vec![Recipe::Present];
    }
    let offers = manifest.deltas.iter().filter(|delta| slots.contains(&delta.from));
    let mut direct: Vec<DeltaChain> =
        offers.map(|delta| DeltaChain::begin(delta.from).with(manifest, delta)).collect();
    direct.sort_by_key(|route| route.bytes);
    // An upper bound: the real cost of chunks is unknown until the index arrives.
    let whole = manifest.index_bytes.saturating_add(manifest.bytes);
    let least = direct.first().map_or(whole, |route| route.bytes);
    let chain = cheapest_chain(manifest, earlier, slots).filter(|route| route.bytes < least);
    let deltas =
        chain.into_iter().chain(direct).map(|route| Recipe::Deltas { from: route.from, steps: route.steps });
    deltas.chain([Recipe::Chunks]).collect()
}

#[derive(Clone)]
struct DeltaChain {
    from: Digest,
    bytes: u64,
    steps: Vec<DeltaStep>,
}

impl DeltaChain {
    fn begin(from: Digest) -> Self {
        Self { from, bytes: 0, steps: Vec::new() }
    }

    fn with(&self, to: &Manifest, delta: &DeltaOffer) -> Self {
        let mut steps = self.steps.clone();
        steps.push(DeltaStep { tree: to.tree, tree_bytes: to.bytes, blob: delta.blob, bytes: delta.bytes });
        Self { from: self.from, bytes: self.bytes.saturating_add(delta.bytes), steps }
    }
}

/// The cheapest chain of two or more deltas. Each round extends the best chains by one step.
fn cheapest_chain(manifest: &Manifest, earlier: &[&Manifest], slots: &[Digest]) -> Option<DeltaChain> {
    let mut best: BTreeMap<Digest, DeltaChain> =
        slots.iter().map(|tree| (*tree, DeltaChain::begin(*tree))).collect();
    for _ in 1..DELTA_CHAIN_MAX {
        let before = best.clone();
        for (to, delta) in earlier.iter().flat_map(|to| to.deltas.iter().map(move |delta| (*to, delta))) {
            let Some(route) = before.get(&delta.from).map(|route| route.with(to, delta)) else { continue };
            if best.get(&to.tree).is_none_or(|known| route.bytes < known.bytes) {
                best.insert(to.tree, route);
            }
        }
    }
    let last = manifest.deltas.iter().filter_map(|delta| Some(best.get(&delta.from)?.with(manifest, delta)));
    last.filter(|route| route.steps.len() > 1).min_by_key(|route| route.bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trust::left_out::LeftOut;
    use crate::trust::manifest::{ComponentKind, ReleaseOrder, Select};
    use crate::trust::names::ComponentName;
    use crate::trust::plan::Plan;
    use crate::version::AgentVersion;

    fn tree(number: u8) -> Digest {
        Digest([number; 32])
    }

    fn blob(from: u8, to: u8) -> Digest {
        Digest([from * 16 + to; 32])
    }

    /// A release of 1,000 bytes, with deltas given as (source tree, size).
    fn release(number: u8, deltas: &[(u8, u64)]) -> Manifest {
        let offer = |(from, bytes): &(u8, u64)| DeltaOffer {
            from: tree(*from),
            blob: blob(*from, number),
            bytes: *bytes,
        };
        Manifest {
            component: ComponentName::new("web").unwrap(),
            kind: ComponentKind::Service,
            version: number.to_string(),
            order: ReleaseOrder { epoch: 1, sequence: number.into() },
            policy: 1,
            census: tree(0),
            tree: tree(number),
            index_bytes: 100,
            bytes: 1000,
            deltas: deltas.iter().map(offer).collect(),
            requires: Vec::new(),
            select: Select::default(),
            plan: Plan::default(),
            expires: 0,
            note: String::new(),
            needs_agent: AgentVersion::FIRST,
            left_out: LeftOut::default(),
            definition: None,
            rolls_back: false,
            migrates: false,
            changes: Default::default(),
            with_clients: Default::default(),
            removes: false,
            devices: crate::trust::left_out::MemberSet::default(),
            large_fleet: false,
            confines_to: Vec::new(),
            labelled: None,
            placement: None,
            builds: None,
            uses: Vec::new(),
            bundle: None,
        }
    }

    /// Each recipe as the trees that it passes through; empty for chunks.
    fn paths(manifest: &Manifest, earlier: &[&Manifest], slots: &[u8]) -> Vec<Vec<u8>> {
        let slots: Vec<Digest> = slots.iter().copied().map(tree).collect();
        let over = |recipe: Recipe| match recipe {
            Recipe::Present => vec![0],
            Recipe::Chunks => Vec::new(),
            Recipe::Deltas { from, steps } => {
                let trees = std::iter::once(from).chain(steps.iter().map(|step| step.tree));
                trees.map(|tree| tree.0[0]).collect()
            }
        };
        recipes(manifest, earlier, &slots).into_iter().map(over).collect()
    }

    #[test]
    fn the_cheapest_delta_comes_first_and_chunks_last() {
        let third = release(3, &[(1, 90), (2, 50)]);
        assert_eq!(paths(&third, &[], &[1, 2]), [vec![2, 3], vec![1, 3], vec![]]);
        assert_eq!(paths(&third, &[], &[4]), [vec![]]);
        assert_eq!(paths(&third, &[], &[3, 1]), [[0]]);
    }

    #[test]
    fn chains_earlier_deltas_when_that_is_cheaper() {
        let second = release(2, &[(1, 30)]);
        let third = release(3, &[(2, 50)]);
        assert_eq!(paths(&third, &[&second], &[1]), [vec![1, 2, 3], vec![]]);
        let with_direct = release(3, &[(2, 50), (1, 90)]);
        assert_eq!(paths(&with_direct, &[&second], &[1]), [vec![1, 2, 3], vec![1, 3], vec![]]);
        let cheap_direct = release(3, &[(2, 50), (1, 80)]);
        assert_eq!(paths(&cheap_direct, &[&second], &[1]), [vec![1, 3], vec![]]);
        let dear = release(2, &[(1, 1050)]);
        assert_eq!(
            paths(&third, &[&dear], &[1]),
            [vec![]],
            "chunks are never more than the files and their index"
        );
    }

    #[test]
    fn a_chain_lists_its_blobs_and_sizes() {
        let second = release(2, &[(1, 30)]);
        let third = release(3, &[(2, 50)]);
        let step = |from: u8, to: u8, bytes| DeltaStep {
            tree: tree(to),
            tree_bytes: 1000,
            blob: blob(from, to),
            bytes,
        };
        let steps = vec![step(1, 2, 30), step(2, 3, 50)];
        let found = recipes(&third, &[&second], &[tree(1)]);
        assert_eq!(found.first(), Some(&Recipe::Deltas { from: tree(1), steps }));
    }

    #[test]
    fn chains_are_bounded_even_with_cycles() {
        let rings = [release(2, &[(1, 0), (3, 0)]), release(3, &[(2, 0)]), release(1, &[(3, 0)])];
        let rings: Vec<&Manifest> = rings.iter().collect();
        assert_eq!(paths(&release(9, &[(3, 1)]), &rings, &[1]), [vec![1, 2, 3, 9], vec![]]);
        let line: Vec<Manifest> = (2..9).map(|number| release(number, &[(number - 1, 1)])).collect();
        let line: Vec<&Manifest> = line.iter().collect();
        assert_eq!(paths(&release(9, &[(8, 1)]), &line, &[1]), [vec![]], "too many in turn");
        assert_eq!(paths(&release(9, &[(8, 1)]), &line, &[5]), [vec![5, 6, 7, 8, 9], vec![]]);
    }
}

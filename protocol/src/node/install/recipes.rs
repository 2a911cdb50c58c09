//! Ranks the recipes for building a tree: already present, deltas, or chunks.

use crate::digest::Digest;
use crate::facts::RolloutId;
use crate::node::outbox::{DeltaStep, Recipe, Work};
use crate::trust::earlier_deltas::{Chains, DeltaLink};
use crate::trust::manifest::Manifest;

/// Recipes that start from the trees in `slots`: the cheapest chain, the release's own deltas by their size, and chunks.
pub(super) fn recipes(manifest: &Manifest, slots: &[Digest]) -> Vec<Recipe> {
    if slots.contains(&manifest.tree) {
        return vec![Recipe::Present];
    }
    let links = manifest.all_deltas();
    let is_earlier = |link: &DeltaLink| manifest.earlier_deltas.contains(link);
    let is_direct = |link: &&DeltaLink| link.to == manifest.tree && slots.contains(&link.from);
    let mut own: Vec<&DeltaLink> = links.iter().filter(is_direct).filter(|link| !is_earlier(link)).collect();
    own.sort_by_key(|link| link.bytes);
    let mut chains: Vec<Vec<DeltaLink>> = own.into_iter().map(|link| vec![*link]).collect();

    // An upper bound: the real cost of chunks is unknown until the index arrives.
    let whole = manifest.index_bytes.saturating_add(manifest.bytes);
    let cheapest = Chains::to(manifest.tree, &links).cheapest_from(slots);
    let bytes = cheapest.iter().map(|link| link.bytes).fold(0, u64::saturating_add);
    if cheapest.iter().any(is_earlier) && bytes < whole {
        chains.insert(0, cheapest);
    }

    let step = |link: &DeltaLink| DeltaStep {
        tree: link.to,
        tree_bytes: link.to_bytes,
        blob: link.blob,
        bytes: link.bytes,
        is_earlier: is_earlier(link),
    };
    let recipe = |chain: &Vec<DeltaLink>| {
        Some(Recipe::Deltas { from: chain.first()?.from, steps: chain.iter().map(step).collect() })
    };
    chains.iter().filter_map(recipe).chain([Recipe::Chunks]).collect()
}

impl Work {
    pub(super) fn new(rollout: RolloutId, manifest: &Manifest, recipe: Recipe) -> Self {
        Self {
            rollout,
            component: manifest.component.clone(),
            tree: manifest.tree,
            index_bytes: manifest.index_bytes,
            bytes: manifest.bytes,
            recipe,
        }
    }
}

impl Recipe {
    /// Whether it needs a delta that came with an earlier release.
    pub fn has_earlier_deltas(&self) -> bool {
        matches!(self, Self::Deltas { steps, .. } if steps.iter().any(|step| step.is_earlier))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::bounds::{DELTA_CHAIN_MAX, EARLIER_DELTAS_MAX};
    use crate::trust::left_out::LeftOut;
    use crate::trust::manifest::{ComponentKind, DeltaOffer, ReleaseOrder, Select};
    use crate::trust::names::ComponentName;
    use crate::trust::plan::Plan;
    use crate::version::AgentVersion;

    fn tree(number: u8) -> Digest {
        Digest([number; 32])
    }

    fn blob(from: u8, to: u8) -> Digest {
        Digest::of(&[from, to])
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
            earlier_deltas: Vec::new(),
            whole_files: Vec::new(),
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
        let manifest = manifest.clone().with_earlier_deltas(earlier.iter().copied());
        recipes(&manifest, &slots).into_iter().map(over).collect()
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
        let third = release(3, &[(2, 50)]).with_earlier_deltas([&release(2, &[(1, 30)])]);
        let step = |from: u8, to: u8, bytes, is_earlier| DeltaStep {
            tree: tree(to),
            tree_bytes: 1000,
            blob: blob(from, to),
            bytes,
            is_earlier,
        };
        let steps = vec![step(1, 2, 30, true), step(2, 3, 50, false)];
        assert_eq!(recipes(&third, &[tree(1)]).first(), Some(&Recipe::Deltas { from: tree(1), steps }));
    }

    /// The last of releases that each know only the one before.
    fn last_of_line(count: u8, delta_bytes: u64) -> Manifest {
        let next = |before: Manifest, number: u8| {
            release(number, &[(number - 1, delta_bytes)]).with_earlier_deltas([&before])
        };
        (2..=count).fold(release(1, &[]), next)
    }

    #[test]
    fn each_release_passes_the_chain_on_as_far_as_the_limits_allow() {
        let steps_from = |last: &Manifest, base: u8| match recipes(last, &[tree(base)]).first() {
            Some(Recipe::Deltas { steps, .. }) => steps.len(),
            _ => 0,
        };
        let last = last_of_line(50, 10);
        assert_eq!([49, 48, 20, 18, 17].map(|base| steps_from(&last, base)), [1, 2, 30, DELTA_CHAIN_MAX, 0]);
        assert_eq!(last_of_line(50, 300).earlier_deltas.len(), 3, "no more than the files themselves");
    }

    #[test]
    fn a_rollback_has_no_delta_of_its_own_and_keeps_the_chain_to_its_version() {
        let rollback = release(4, &[]).with_earlier_deltas([&last_of_line(5, 10)]);
        assert_eq!(paths(&rollback, &[&rollback], &[2, 5]), [vec![2, 3, 4], vec![]]);
        assert_eq!(paths(&release(6, &[(4, 10)]), &[&rollback], &[3]), [vec![3, 4, 6], vec![]]);
    }

    proptest! {
        #[test]
        fn every_chain_is_whole_and_bounded_whatever_deltas_exist(
            graph in proptest::collection::vec(
                (0_u8..12, proptest::collection::vec((0_u8..12, 0_u64..400), 0..4)), 1..40),
            slots in proptest::collection::vec(0_u8..12, 0..3),
        ) {
            let releases: Vec<Manifest> = graph.iter().map(|(number, deltas)| release(*number, deltas)).collect();
            let last = releases[0].clone().with_earlier_deltas(&releases);
            prop_assert!(last.earlier_deltas.len() <= EARLIER_DELTAS_MAX);
            prop_assert!(last.earlier_deltas.iter().map(|link| link.bytes).sum::<u64>() <= last.bytes);
            let chains = Chains::to(last.tree, &last.all_deltas());
            for link in &last.earlier_deltas {
                prop_assert!(!chains.cheapest_from(&[link.from]).is_empty(), "it leads nowhere");
            }

            let slots: Vec<Digest> = slots.into_iter().map(tree).collect();
            for recipe in recipes(&last, &slots) {
                let Recipe::Deltas { from, steps } = recipe else { continue };
                prop_assert!(slots.contains(&from) && steps.len() <= DELTA_CHAIN_MAX);
                let mut at = from;
                for step in steps {
                    prop_assert_eq!(step.blob, blob(at.0[0], step.tree.0[0]));
                    at = step.tree;
                }
                prop_assert_eq!(at, last.tree);
            }
        }
    }
}

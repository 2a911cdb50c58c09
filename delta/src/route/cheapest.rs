//! Finds the route to a tree that downloads the fewest bytes within a work limit.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use blake3::Hash;

/// The search gives up after this many partial routes, far more than a fleet's few versions produce.
const SEARCH_STEPS_MAX: usize = 1 << 16;

/// An available delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offer {
    /// Digest of the old tree.
    pub from: Hash,
    /// Digest of the new tree.
    pub to: Hash,
    /// Bytes to download; 0 if it is stored locally.
    pub bytes: u64,
    /// The work of applying it, in any additive unit such as milliseconds.
    pub cost: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouteLimits {
    /// Maximum total [`Offer::cost`].
    pub cost: u64,
    /// Maximum number of deltas.
    pub steps: usize,
}

/// How to obtain a tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Way {
    /// It is already present.
    Here,
    /// Apply a chain of deltas.
    Deltas {
        /// The local tree to start from.
        from: Hash,
        /// Indices into the offers, in order of application.
        offers: Vec<usize>,
    },
    /// Assemble it from chunks.
    Chunks,
}

/// The result of [`cheapest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    pub way: Way,
    /// Bytes to be fetched.
    pub bytes: u64,
    /// Total [`Offer::cost`].
    pub cost: u64,
}

/// Field order gives the ranking: fewer bytes, less work, fewer deltas, earlier offers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PartialRoute {
    bytes: u64,
    cost: u64,
    steps: usize,
    offers: Vec<usize>,
    from: [u8; 32],
    at: [u8; 32],
}

/// The route with the fewest bytes, or `None` if there is none. Ties go to less work, then fewer deltas, then earlier
/// offers.
///
/// `chunks` is the size of the missing chunks, if they are available. Chunks win unless deltas are strictly smaller.
#[must_use]
pub fn cheapest(
    have: &[Hash],
    want: &Hash,
    offers: &[Offer],
    chunks: Option<u64>,
    limits: RouteLimits,
) -> Option<Route> {
    if have.contains(want) {
        return Some(Route { way: Way::Here, bytes: 0, cost: 0 });
    }
    let deltas = by_deltas(have, want, offers, limits).map(|route| Route {
        way: Way::Deltas { from: Hash::from_bytes(route.from), offers: route.offers },
        bytes: route.bytes,
        cost: route.cost,
    });
    let chunks = chunks.map(|bytes| Route { way: Way::Chunks, bytes, cost: 0 });
    match (deltas, chunks) {
        (Some(deltas), Some(chunks)) if chunks.bytes <= deltas.bytes => Some(chunks),
        (deltas, chunks) => deltas.or(chunks),
    }
}

/// Best-first search. Prunes a route if a better one reached the same tree with no more work and no more deltas.
fn by_deltas(have: &[Hash], want: &Hash, offers: &[Offer], limits: RouteLimits) -> Option<PartialRoute> {
    let mut leaving = BTreeMap::<[u8; 32], Vec<usize>>::new();
    for (index, offer) in offers.iter().enumerate() {
        leaving.entry(*offer.from.as_bytes()).or_default().push(index);
    }
    let begin = have.iter().map(|tree| *tree.as_bytes()).map(|tree| {
        Reverse(PartialRoute { bytes: 0, cost: 0, steps: 0, offers: Vec::new(), from: tree, at: tree })
    });
    let mut open: BinaryHeap<_> = begin.collect();
    let mut seen = BTreeMap::<[u8; 32], Vec<(u64, usize)>>::new();
    for _ in 0..SEARCH_STEPS_MAX {
        let Reverse(route) = open.pop()?;
        if route.at == *want.as_bytes() {
            return Some(route);
        }
        let seen = seen.entry(route.at).or_default();
        if seen.iter().any(|(cost, steps)| *cost <= route.cost && *steps <= route.steps) {
            continue;
        }
        seen.push((route.cost, route.steps));
        let next = leaving.get(&route.at).into_iter().flatten();
        let next = next.filter_map(|index| Some(route.extended(*index, offers.get(*index)?)));
        open.extend(next.filter(|next| next.cost <= limits.cost && next.steps <= limits.steps).map(Reverse));
    }
    None
}

impl PartialRoute {
    fn extended(&self, index: usize, offer: &Offer) -> Self {
        let mut offers = self.offers.clone();
        offers.push(index);
        Self {
            bytes: self.bytes.saturating_add(offer.bytes),
            cost: self.cost.saturating_add(offer.cost),
            steps: self.steps + 1,
            offers,
            from: self.from,
            at: *offer.to.as_bytes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn tree(number: u8) -> Hash {
        Hash::from_bytes([number; 32])
    }

    fn offer(from: u8, to: u8, bytes: u64, cost: u64) -> Offer {
        Offer { from: tree(from), to: tree(to), bytes, cost }
    }

    const LIMITS: RouteLimits = RouteLimits { cost: 1000, steps: 8 };

    fn way(have: &[u8], want: u8, offers: &[Offer], chunks: Option<u64>, limits: RouteLimits) -> Option<Way> {
        let have: Vec<Hash> = have.iter().copied().map(tree).collect();
        cheapest(&have, &tree(want), offers, chunks, limits).map(|route| route.way)
    }

    fn deltas(from: u8, offers: &[usize]) -> Option<Way> {
        Some(Way::Deltas { from: tree(from), offers: offers.to_vec() })
    }

    #[test]
    fn the_route_with_fewest_bytes_is_chosen() {
        let offers = [offer(1, 2, 10, 5), offer(2, 3, 10, 5), offer(1, 3, 30, 5)];
        assert_eq!(way(&[1], 3, &offers, None, LIMITS), deltas(1, &[0, 1]));
        assert_eq!(way(&[1, 2], 3, &offers, None, LIMITS), deltas(2, &[1]));
        assert_eq!(way(&[1, 3], 3, &offers, None, LIMITS), Some(Way::Here));
        assert_eq!(way(&[1], 3, &offers, Some(20), LIMITS), Some(Way::Chunks));
        assert_eq!(way(&[1], 3, &offers, Some(21), LIMITS), deltas(1, &[0, 1]));
        assert_eq!(way(&[4], 3, &offers, None, LIMITS), None);
        assert_eq!(way(&[4], 3, &offers, Some(9000), LIMITS), Some(Way::Chunks));
    }

    #[test]
    fn work_and_step_limits_can_force_a_larger_download() {
        let offers = [offer(1, 2, 10, 600), offer(2, 3, 10, 600), offer(1, 3, 30, 5), offer(1, 2, 15, 1)];
        assert_eq!(way(&[1], 3, &offers, None, LIMITS), deltas(1, &[3, 1]));
        let short = RouteLimits { steps: 1, ..LIMITS };
        assert_eq!(way(&[1], 3, &offers, None, short), deltas(1, &[2]));
        let little = RouteLimits { cost: 4, ..LIMITS };
        assert_eq!(way(&[1], 3, &offers, None, little), None);
    }

    #[test]
    fn ties_are_decided_by_work_then_steps_then_order() {
        let offers = [offer(1, 2, 10, 5), offer(2, 3, 10, 5), offer(1, 3, 20, 9), offer(1, 3, 20, 9)];
        assert_eq!(way(&[1], 3, &offers, None, LIMITS), deltas(1, &[2]));
        let offers = [offer(1, 2, 10, 5), offer(2, 3, 10, 5), offer(1, 3, 20, 10)];
        assert_eq!(way(&[1], 3, &offers, None, LIMITS), deltas(1, &[2]));
    }

    /// Bytes, cost and steps of the best route.
    fn brute_force(
        have: &[Hash],
        want: &Hash,
        offers: &[Offer],
        limits: RouteLimits,
    ) -> Option<(u64, u64, usize)> {
        let mut best = have.contains(want).then_some((0, 0, 0));
        let mut open: Vec<_> = have.iter().map(|tree| (*tree, 0, 0, 0)).collect();
        while let Some((at, bytes, cost, steps)) = open.pop() {
            for offer in offers.iter().filter(|offer| offer.from == at) {
                let next = (bytes + offer.bytes, cost + offer.cost, steps + 1);
                if next.1 > limits.cost || next.2 > limits.steps {
                    continue;
                }
                if offer.to == *want {
                    best = Some(best.map_or(next, |best| best.min(next)));
                }
                open.push((offer.to, next.0, next.1, next.2));
            }
        }
        best
    }

    proptest! {
        #[test]
        fn the_search_agrees_with_brute_force(
            offers in proptest::collection::vec((0_u8..6, 0_u8..6, 0_u64..9, 0_u64..9), 0..9),
            cost in 0_u64..30, steps in 0_usize..5,
        ) {
            let offers: Vec<Offer> = offers.into_iter().map(|(f, t, b, c)| offer(f, t, b, c)).collect();
            let limits = RouteLimits { cost, steps };
            let found = cheapest(&[tree(0)], &tree(5), &offers, None, limits);
            let steps = |way: &Way| if let Way::Deltas { offers, .. } = way { offers.len() } else { 0 };
            let found = found.map(|route| (route.bytes, route.cost, steps(&route.way)));
            prop_assert_eq!(found, brute_force(&[tree(0)], &tree(5), &offers, limits));
        }
    }
}

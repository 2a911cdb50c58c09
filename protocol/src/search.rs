//! Interpolation search for node ids.
//!
//! Ids are near uniform, so their first bytes predict their position. Adversarial ids only degrade it to logarithmic
//! time.

use crate::digest::prefix_u64;
use crate::identity::NodeId;

pub fn id_prefix(node: &NodeId) -> u64 {
    prefix_u64(&node.0)
}

/// The first index whose value, given by `at`, is at least `wanted`. Values must be sorted.
pub fn lower_bound(length: usize, wanted: u64, at: impl Fn(usize) -> u64) -> usize {
    let guess = (u128::from(wanted) * length as u128) >> 64;
    let guess = usize::try_from(guess).unwrap_or(length);
    partition_point_near(length, guess, 8, |index| at(index) < wanted)
}

/// The first index for which `before` is false. Gallops outwards from `guess`, starting with `step`.
pub(crate) fn partition_point_near(
    length: usize,
    guess: usize,
    step: usize,
    before: impl Fn(usize) -> bool,
) -> usize {
    let mut low = 0;
    let mut high = length;
    let mut step = step;
    if guess < length && before(guess) {
        low = guess + 1;
        while low + step < length {
            if !before(low + step) {
                high = low + step;
                break;
            }
            low += step + 1;
            step *= 4;
        }
    } else {
        high = guess.min(length);
        while step < high {
            if before(high - step) {
                low = high - step + 1;
                break;
            }
            high -= step;
            step *= 4;
        }
    }
    while low < high {
        let middle = low + (high - low) / 2;
        if before(middle) { low = middle + 1 } else { high = middle }
    }
    low
}

/// The ids that `at` returns must be sorted.
pub fn index_of<'a>(length: usize, node: &NodeId, at: impl Fn(usize) -> &'a NodeId) -> Option<usize> {
    let wanted = id_prefix(node);
    let from = lower_bound(length, wanted, |index| id_prefix(at(index)));
    (from..length).take_while(|index| at(*index) <= node).find(|position| at(*position) == node)
}

/// An index into an unsorted list of node ids.
#[derive(Clone, Debug, Default)]
pub struct NodeIndex {
    /// Id prefixes with their positions, sorted.
    list: Vec<(u64, u32)>,
}

impl NodeIndex {
    /// `nodes` must be distinct.
    pub fn of(nodes: &[NodeId]) -> Self {
        let mut list: Vec<(u64, u32)> = (0..).zip(nodes).map(|(index, n)| (id_prefix(n), index)).collect();
        list.sort_unstable();
        Self { list }
    }

    /// `nodes` must be the list that this index was built from.
    pub fn find(&self, nodes: &[NodeId], node: &NodeId) -> Option<u32> {
        let wanted = id_prefix(node);
        let from = lower_bound(self.list.len(), wanted, |index| self.list[index].0);
        let alike = self.list[from..].iter().take_while(|(first, _)| *first == wanted);
        alike.map(|(_, index)| *index).find(|position| nodes.get(*position as usize) == Some(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::Digest;

    /// Shape 0 is uniform, 1 shares a long prefix, and 2 clusters at both ends.
    fn ids(count: u32, shape: u32) -> Vec<NodeId> {
        let name = |number: u32| {
            let mut bytes = Digest::of(&number.to_be_bytes()).0;
            match shape {
                1 => bytes[..9].fill(7),
                2 => bytes[..3].fill(if number.is_multiple_of(5) { 255 } else { 0 }),
                _ => {}
            }
            crate::identity::PublicKey(bytes)
        };
        (0..count).map(name).collect()
    }

    #[test]
    fn finds_exactly_the_listed_nodes() {
        for (count, distribution) in [(0, 0), (1, 0), (2, 0), (63, 0), (5_000, 0), (300, 1), (3_000, 2)] {
            let all = ids(count + count.min(50), distribution);
            let (there, others) = all.split_at(count as usize);
            let node_index = NodeIndex::of(there);
            let mut sorted = there.to_vec();
            sorted.sort_unstable();
            for (position, node) in (0..).zip(there) {
                assert_eq!(node_index.find(there, node), Some(position));
                let found = index_of(sorted.len(), node, |index| &sorted[index]);
                assert_eq!(found, sorted.binary_search(node).ok());
            }
            for node in others {
                assert_eq!(node_index.find(there, node), None);
                assert_eq!(index_of(sorted.len(), node, |position| &sorted[position]), None);
            }
        }
    }
}

//! Sets of a census' members, such as those that a release leaves out.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use crate::bounds::MEMBERS_MAX;

/// Census indexes of members whose agents are too old for a rollout. They neither run nor judge it, and it does not
/// wait for them.
pub type LeftOut = MemberSet;

/// Census indexes. A bitmap, because a list for a large census would not fit a manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(from = "Vec<usize>", into = "Vec<usize>")]
pub struct MemberSet(Vec<u8>);

impl MemberSet {
    pub fn contains(&self, index: usize) -> bool {
        self.0.get(index / 8).is_some_and(|byte| byte & (1 << (index % 8)) != 0)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn indexes(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.0.len() * 8).filter(|index| self.contains(*index))
    }

    /// No trailing zero byte, and no longer than the largest census.
    pub fn is_valid(&self) -> bool {
        self.0.len() <= MEMBERS_MAX.div_ceil(8) && self.0.last() != Some(&0)
    }
}

impl FromIterator<usize> for MemberSet {
    fn from_iter<I: IntoIterator<Item = usize>>(indices: I) -> Self {
        let mut bits = Vec::new();
        for index in indices.into_iter().filter(|position| *position < MEMBERS_MAX) {
            if bits.len() <= index / 8 {
                bits.resize(index / 8 + 1, 0);
            }
            bits[index / 8] |= 1 << (index % 8);
        }
        Self(bits)
    }
}

impl From<Vec<usize>> for MemberSet {
    fn from(indices: Vec<usize>) -> Self {
        indices.into_iter().collect()
    }
}

impl From<MemberSet> for Vec<usize> {
    fn from(set: MemberSet) -> Self {
        set.indexes().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_round_trip_sorted_in_a_minimal_bitmap() {
        let set: MemberSet = [17, 3, 3, 8, MEMBERS_MAX].into_iter().collect();
        assert_eq!(set.indexes().collect::<Vec<_>>(), [3, 8, 17]);
        assert!(set.is_valid() && !set.is_empty() && set.0.len() == 3);
        assert!(set.contains(8) && !set.contains(9) && !set.contains(usize::MAX));
        assert!(MemberSet::default().is_valid() && MemberSet::default().is_empty());
        assert!(!MemberSet(vec![1, 0]).is_valid() && !MemberSet(vec![1; MEMBERS_MAX]).is_valid());
        let indices = Vec::from(set.clone());
        assert_eq!(indices, [3, 8, 17]);
        assert_eq!(MemberSet::from(indices), set);
    }
}

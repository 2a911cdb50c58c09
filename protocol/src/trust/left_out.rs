//! Members that a release leaves out.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use crate::bounds::MEMBERS_MAX;

/// Census indexes of members whose agents are too old for a rollout. They neither run nor judge it, and it does not
/// wait for them. A bitmap, because a list for a large census would not fit a manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(from = "Vec<usize>", into = "Vec<usize>")]
pub struct LeftOut(Vec<u8>);

impl LeftOut {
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

impl FromIterator<usize> for LeftOut {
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

impl From<Vec<usize>> for LeftOut {
    fn from(indices: Vec<usize>) -> Self {
        indices.into_iter().collect()
    }
}

impl From<LeftOut> for Vec<usize> {
    fn from(left_out: LeftOut) -> Self {
        left_out.indexes().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_round_trip_sorted_in_a_minimal_bitmap() {
        let left_out: LeftOut = [17, 3, 3, 8, MEMBERS_MAX].into_iter().collect();
        assert_eq!(left_out.indexes().collect::<Vec<_>>(), [3, 8, 17]);
        assert!(left_out.is_valid() && !left_out.is_empty() && left_out.0.len() == 3);
        assert!(left_out.contains(8) && !left_out.contains(9) && !left_out.contains(usize::MAX));
        assert!(LeftOut::default().is_valid() && LeftOut::default().is_empty());
        assert!(!LeftOut(vec![1, 0]).is_valid() && !LeftOut(vec![1; MEMBERS_MAX]).is_valid());
        let indices = Vec::from(left_out.clone());
        assert_eq!(indices, [3, 8, 17]);
        assert_eq!(LeftOut::from(indices), left_out);
    }
}

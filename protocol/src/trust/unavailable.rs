//! How many machines may be down or on trial at once.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::plan::{Rung, check_ladder};

/// Counts all machines of the newest census, whichever rollouts they are in. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Unavailable {
    pub zone: Option<Rung>,
    pub fleet: Option<Rung>,
}

impl Unavailable {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn is_valid(&self) -> bool {
        [self.zone, self.fleet].into_iter().flatten().all(|size| check_ladder(&[size]))
    }
}

/// A share is rounded down, so this may be 0. Agents then allow 1: a census may shrink after the plan was checked.
pub fn machines(budget: Rung, of: usize) -> u32 {
    match budget {
        Rung::Nodes(nodes) => nodes,
        Rung::Permille(permille) => u32::try_from(of as u64 * u64::from(permille) / 1000).unwrap_or(u32::MAX),
    }
}

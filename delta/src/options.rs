//! What a caller chooses when a delta is made.

use crate::codec::Strength;
use crate::limits::{CONTAINER_MEMORY_BYTES, LOADED_BYTES_MAX};
use crate::matching;

/// The trade-off between encoding time and delta size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Effort {
    /// Seconds for what takes [`Effort::Best`] a minute.
    Fast,
    /// The smallest delta.
    #[default]
    Best,
}

/// How a delta is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    pub effort: Effort,
    /// How many threads may work at a time. The delta does not depend on it.
    pub threads: usize,
    /// Memory that applying may use on top of [`APPLY_MEMORY_BYTES`](crate::APPLY_MEMORY_BYTES). Containers whose
    /// compressor needs more stay compressed.
    pub container_memory_bytes: u64,
}

impl Default for Options {
    /// The smallest delta, on one thread, with [`CONTAINER_MEMORY_BYTES`] for containers.
    fn default() -> Self {
        Self { effort: Effort::Best, threads: 1, container_memory_bytes: CONTAINER_MEMORY_BYTES }
    }
}

impl Options {
    /// Extra matching passes for executables, each using the previous pass's regions.
    pub(crate) fn passes(&self) -> u32 {
        match self.effort {
            Effort::Fast => 1,
            Effort::Best => 2,
        }
    }

    /// Up to this size, a single file is not streamed if a slower format makes a smaller patch.
    pub(crate) fn slow_bytes_max(&self) -> u64 {
        match self.effort {
            Effort::Fast => LOADED_BYTES_MAX,
            Effort::Best => 2 * LOADED_BYTES_MAX,
        }
    }

    pub(crate) fn matching(&self) -> matching::MatchEffort {
        match self.effort {
            Effort::Fast => matching::MatchEffort::Fast,
            Effort::Best => matching::MatchEffort::Best,
        }
    }

    pub(crate) fn strength(&self) -> Strength {
        match self.effort {
            Effort::Fast => Strength::Fast,
            Effort::Best => Strength::Best,
        }
    }
}

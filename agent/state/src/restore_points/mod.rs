//! Decides which snapshot or copy to restore. Nothing here reads a clock, a disk or the network.
//!
//! | module | job |
//! |---|---|
//! | `current` | which point is the current data, and which a restore has undone |
//! | `found` | the copies to take, for a backup, a move or a machine that replaces another |
//! | `points` | one component's history, wherever it is kept, and the point of it for a time |
//! | `saving` | what restored data still lacks to outlast its machine |

mod current;
mod found;
mod points;
#[cfg(any(test, feature = "testing"))]
pub mod samples;
mod saving;
#[cfg(test)]
mod tests;

pub use current::{Current, is_of_no_data, is_undone};
pub use found::{FoundCopy, Inheritance, current_copies, current_copy, gather, inheritance, is_newer};
pub use points::{History, Kept, LogSource, NoPoint, Point, Target};
pub use saving::{Copied, OwnData};

/// The time to which state is to go back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// The newest there is, whatever the clocks say.
    Newest,
    UnixMs(u64),
}

impl At {
    /// Whether something that was made at this time is early enough.
    pub fn includes(self, unix_ms: u64) -> bool {
        match self {
            Self::Newest => true,
            Self::UnixMs(latest) => unix_ms <= latest,
        }
    }
}

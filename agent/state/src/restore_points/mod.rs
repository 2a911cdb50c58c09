//! Decides which snapshot or copy to restore. Nothing here reads a clock, a disk or the network.
//!
//! | module | job |
//! |---|---|
//! | `found` | the newest copies, for a backup, a move or a machine that replaces another |
//! | `points` | one component's history, wherever it is kept, and the point of it for a time |

mod found;
mod points;
#[cfg(test)]
pub(crate) mod samples;
#[cfg(test)]
mod tests;

pub use found::{FoundCopy, Inheritance, gather, inheritance, is_newer, newest};
pub use points::{History, Kept, LogSource, NoPoint, Point, Target};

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

//! What a machine finds when it tries what a deployment will need.

use serde::{Deserialize, Serialize};

/// Something in the machine's own setup that is in the way.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error)]
#[error("{what}: {remedy}")]
pub struct MachineFault {
    pub what: String,
    /// What to do, as root on that machine.
    pub remedy: String,
    /// The machine refuses the releases that it would harm.
    pub blocks_releases: bool,
}

impl MachineFault {
    pub fn blocking(what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { what: what.into(), remedy: remedy.into(), blocks_releases: true }
    }

    pub fn warning(what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { what: what.into(), remedy: remedy.into(), blocks_releases: false }
    }
}
